//! Checks the source's tables and objects by creating them in a private copy of the catalog.

use super::{
    Checked, CheckedTable, Options, Report,
    Severity::{Obstacle, Warning},
    other_family,
};
use crate::{
    built_in_functions::{MissingFunctions, changed_meaning},
    dialect::Dialect,
    error::{ImportError, Result},
    job::{Name, ObjectKind, Settings},
    objects::{KINDS, Object},
    other_databases,
    server::Server,
    shape::{Shape, ShapeError},
    tables::Listed,
};
use shardline_advisor::{Placement, Schema, TableName, Workload};
use shardline_ddl::{
    information_schema::{self, Definition},
    row_id, sharding, unique,
};
use shardline_model::{
    catalog::{Catalog, TableKind, TableRule},
    change::Change,
    sql::quote_identifier,
    table_definition::TableSharding,
};
use shardline_replicate::verify::virtual_index::{REMEDY, SAMPLE_ROWS, find_local_index};
use shardline_router::lexer::{charset::is_allowed_for_clients, multibyte::AsciiUnsafeCharset};
use shardline_router::{
    clause,
    lexer::{Lexer, SqlMode},
    plan::{Ddl, DdlKind, Plan, ShardingClause},
    router::{Router, RouterConfig, Scratch},
    rule,
    view::SessionView,
};
use shardline_syntax::ddl::ShownTable;
use std::sync::Arc;

/// A shard needs this much more space than its rows and indexes take, for its binlog.
const SPACE_FACTOR: u64 = 2;

/// A table of the source.
struct SourceTable {
    listed: Listed,
    create: String,
    definition: Definition,
}

pub(super) async fn check(
    (source, cluster): (&mut Server, &mut Server),
    (mut catalog, dialect): (Catalog, &Dialect),
    settings: &Settings,
    options: Options,
    checked: &mut Checked,
) -> Result<()> {
    let (report, mut tables) = (&mut checked.report, Vec::new());
    let ties = other_databases::read(source, &settings.databases, &catalog).await?;
    ties.report(!settings.follows_only, report);
    if let Some([problem, remedy]) = source.read_only_problem(&settings.databases).await? {
        let message = format!("The cutover would stop: {problem}.");
        report.add(Warning, "database", message, format!("Before it, {remedy}."));
    }
    other_family::check_sessions(dialect, report);
    for database in &settings.databases {
        check_database(source, database, &mut catalog, report).await?;
    }
    for listed in source.tables(&settings.databases).await? {
        let found =
            source.create_table(&listed.name).await?.zip(source.definition(&listed.name).await?);
        tables.extend(found.map(|(create, definition)| SourceTable { listed, create, definition }));
    }
    if options.advises {
        checked.rules = advised(&tables, &catalog);
        catalog.rules.extend(checked.rules.clone());
    }
    let (mut shared, mut whole) = (0, 0);
    let (router, before) = (Router::new(RouterConfig::default()), Arc::new(catalog.clone()));
    sort_by_colocation(&mut tables, &router, &before);
    let mut check_names = other_family::CheckNames::default();
    for mut table in tables {
        check_table(&mut table, dialect, report);
        let Listed { name, rows, bytes, .. } = table.listed.clone();
        match source.schema(&name).await {
            Err(error) if error.is_rejection() => report.add(
                Obstacle,
                "privileges",
                format!("The account cannot read the exact definition of {name}: {error}."),
                format!(
                    "GRANT CREATE TEMPORARY TABLES ON {}.* to the account.",
                    quote_identifier(&name.0)
                ),
            ),
            Err(ImportError::Blocked(reason)) => {
                let message = format!("{name} cannot be imported: {reason}.");
                report.add(Obstacle, "table", message, "Change the table's definition.");
            }
            read => {
                let schema = read?;
                if let Some(problem) = find_local_index(source, &schema, SAMPLE_ROWS).await? {
                    let message = format!("{name} cannot be imported: {problem}.");
                    report.add(Obstacle, "table", message, format!("On the source, {REMEDY}."));
                }
                table.create = schema.create;
            }
        }
        report_damaged_defaults(&name, &table.create, report);
        if let Some(change) = dialect.changed_defaults.in_table(&table.create) {
            report_collation(&format!("table {name}"), &change, dialect, report);
        }
        other_family::check_table(cluster, (&name, &table.create), dialect, report).await?;
        check_names.add((&name, &table.create), dialect, report);
        let declared = prepare(&table.create, (&name.0, SqlMode::default()), &router, &before);
        if let Err(reason) = &declared {
            let message = format!("{name} cannot be imported: {reason}.");
            report.add(Obstacle, "table", message, "Change the table's definition.");
        }
        if let Err(reason) = create(&table, declared.ok().flatten(), &mut catalog) {
            report.add(
                Obstacle,
                "rule",
                format!("{name} cannot have its rule: {reason}."),
                "Change the table's rule in cluster.yaml.",
            );
        }
        let created = catalog.table(&name.0, &name.1);
        let is_sharded = created.is_some_and(|table| matches!(table.kind, TableKind::Sharded(_)));
        *if is_sharded { &mut shared } else { &mut whole } += bytes;
        let sharding = created
            .and_then(|table| clause::of_table::readable_clause(table, &catalog))
            .unwrap_or("SINGLE".into());
        if is_sharded && row_id::is_needed(&table.create) {
            let message = format!(
                "{name} has no primary key, so its rows cannot be rebalanced or change their shard key."
            );
            let fix = format!(
                "Add one, or run ALTER TABLE {} {sharding} after the import, which adds an invisible one.",
                name.quoted()
            );
            report.add(Warning, "key", message, fix);
        }
        report.tables.push(CheckedTable { name: name.to_string(), rows, bytes, sharding });
    }
    report.tables.sort_by(|one, other| one.name.cmp(&other.name));
    let shards = catalog.open_shards().len().max(1) as u64;
    if shards > 1 && shared == 0 && whole > 0 {
        let fix = "Add rules to cluster.yaml, or pass --advise to use those that `shardline advise` proposes.";
        report.add(
            Warning,
            "rule",
            "No rule shards any table, so each database would be on one shard.",
            fix,
        );
    }
    let needed = (shared / shards + whole) * SPACE_FACTOR;
    if let Some(free) = options.free_bytes.filter(|free| *free < needed) {
        let message = format!(
            "A shard needs about {} MiB, and one has only {} MiB free.",
            needed >> 20,
            free >> 20
        );
        report.add(Obstacle, "disk", message, "Add disk space or shards.");
    }
    check_objects((source, cluster), (&router, Arc::new(catalog)), dialect, settings, report).await
}

async fn check_database(
    source: &mut Server,
    database: &str,
    catalog: &mut Catalog,
    report: &mut Report,
) -> Result<()> {
    let collation = source.value(&information_schema::collation_sql(database)).await?;
    let known = catalog.databases.get(database);
    if collation.is_empty() {
        report.add(
            Obstacle,
            "database",
            format!("The source has no database {database}."),
            "Check the name's spelling and case.",
        );
    } else if let Some((route, _)) = catalog.import_routes().find(|(route, _)| route.has(database))
    {
        report.add(
            Obstacle,
            "database",
            format!("Import {} has {database} already.", route.id),
            "Finish or cancel that import.",
        );
    } else if known.is_some_and(|known| !known.tables.is_empty()) {
        report.add(
            Obstacle,
            "database",
            format!("The cluster has tables in {database} already."),
            "Drop them.",
        );
    }
    let create = Change::CreateDatabase { name: database.to_owned(), home: None, collation };
    if let Some(Err(error)) = known.is_none().then(|| catalog.apply(&create)) {
        report.add(
            Obstacle,
            "database",
            format!("The cluster cannot have {database}: {error}."),
            "Import another database.",
        );
    }
    for name in source.packages(database).await? {
        report.add(
            Warning,
            "object",
            format!("Package {database}.{name} would be left out."),
            "Turn it into plain routines.",
        );
    }
    Ok(())
}

/// Checks what does not depend on the table's rule, and gives its columns the cluster's collations.
fn check_table(table: &mut SourceTable, dialect: &Dialect, report: &mut Report) {
    let name = &table.listed.name;
    match Shape::new(name.clone(), &table.definition, None) {
        Err(error @ ShapeError::NoKey) => {
            let fix = format!(
                "ALTER TABLE {} ADD id BIGINT AUTO_INCREMENT PRIMARY KEY INVISIBLE",
                name.quoted()
            );
            report.add(Obstacle, "key", format!("{name} cannot be imported: {error}."), fix);
        }
        Err(error) => report.add(
            Obstacle,
            "table",
            format!("{name} cannot be imported: {error}."),
            "Change the column's type.",
        ),
        Ok(_) => {}
    }
    for column in table.definition.columns.iter().filter(|it| it.column_type == "year(2)") {
        let message =
            format!("{name} cannot be imported: column {} has type YEAR(2).", column.name);
        report.add(Obstacle, "table", message, "Change the column's type to YEAR.");
    }
    if table.listed.table_type == "SYSTEM VERSIONED" {
        let fix = format!("ALTER TABLE {} DROP SYSTEM VERSIONING", name.quoted());
        report.add(
            Obstacle,
            "table",
            format!("{name} is system-versioned, and its history cannot be copied."),
            fix,
        );
    }
    if !ShownTable::parse(&table.create).has_own_rows() {
        let message = format!("{name} cannot be imported: {}.", ShapeError::NoOwnRows);
        report.add(
            Obstacle,
            "table",
            message,
            "Replace it by a view, or create it again after the import.",
        );
    } else if table.listed.engine != "InnoDB" {
        let message = format!(
            "{name} uses {}, so it cannot be part of distributed transactions or data moves.",
            table.listed.engine
        );
        report.add(
            Warning,
            "table",
            message,
            format!("ALTER TABLE {} ENGINE=InnoDB", name.quoted()),
        );
    }
    for collation in table.definition.columns.iter_mut().filter_map(|it| it.collation.as_mut()) {
        match dialect.collation(collation).map(str::to_owned) {
            Some(own) if own == *collation => {}
            Some(own) => {
                let message = format!(
                    "The shards lack {collation}, so columns get {own}, which orders some characters differently."
                );
                report.add(
                    Warning,
                    "character_set",
                    message,
                    "Use shards of the source's server family to keep it.",
                );
                *collation = own;
            }
            None => report.add(
                Obstacle,
                "character_set",
                format!("{name} uses {collation}, which the shards lack."),
                "Convert the table to another collation.",
            ),
        }
    }
}

fn report_damaged_defaults(table: &Name, create: &str, report: &mut Report) {
    let shown = ShownTable::parse(create);
    for column in shardline_ddl::introduced_strings::damaged_defaults(&shown) {
        let message = format!(
            "The default of column {} of {table} may have a non-ASCII string that the server prints as digits.",
            column.name
        );
        let fix = "If so, write that string as CONVERT(x'..' USING charset) on the source.";
        report.add(Warning, "table", message, fix);
    }
}

/// The proxy converts some client character sets to UTF-8, which merges the codes of a character.
fn report_second_codes(object: &Object, report: &mut Report) {
    let charset = object.definition.settings.as_ref().map_or("", |it| &it.character_set);
    let converted = AsciiUnsafeCharset::of(charset);
    if converted.is_some_and(|it| !it.survives_conversion(&object.definition.statement())) {
        let (word, name) = (object.kind.word(), &object.name);
        let message =
            format!("The {word} {name} has {charset} characters whose bytes would change.");
        let fix =
            format!("Create it again with such strings in hexadecimal, as in _{charset} x'8790'.");
        report.add(Obstacle, "character_set", message, fix);
    }
}

fn report_collation(object: &str, change: &str, dialect: &Dialect, report: &mut Report) {
    let message = format!("The {object} would compare strings differently: {change}.");
    let severity = if dialect.keeps_collations { Obstacle } else { Warning };
    report.add(
        severity,
        "character_set",
        message,
        format!("First {}.", crate::dialect::COLLATION_REMEDY),
    );
}

/// Puts each table after the one that its rule or its comment colocates it with.
fn sort_by_colocation(tables: &mut [SourceTable], router: &Router, catalog: &Arc<Catalog>) {
    use ShardingClause::{Hash, List, Range};
    let declared = |SourceTable { listed, create, .. }: &SourceTable| match prepare(
        create,
        (&listed.name.0, SqlMode::default()),
        router,
        catalog,
    )
    .ok()??
    {
        Hash { colocate, .. } | Range { colocate, .. } | List { colocate, .. } => {
            colocate.map(|it| (listed.name.clone(), Name(it.database, it.table)))
        }
        _ => None,
    };
    let partners = std::collections::BTreeMap::from_iter(tables.iter().filter_map(declared));
    tables.sort_by_cached_key(|table| {
        let chain = std::iter::successors(Some(&table.listed.name), |it| partners.get(it));
        let chain = Vec::from_iter(chain.take(partners.len() + 1));
        (chain.last().is_some_and(|it| super::is_colocated(catalog, it)), chain.len())
    });
}

/// Adds a table to the catalog under the clause in its comment, or else its rule. The error says why
/// that is impossible.
fn create(
    table: &SourceTable,
    declared: Option<ShardingClause>,
    catalog: &mut Catalog,
) -> Result<(), String> {
    let (Name(database, name), mut definition) = (&table.listed.name, table.definition.clone());
    if !catalog.databases.contains_key(database) || catalog.table(database, name).is_some() {
        return Ok(());
    }
    let mut placed = TableSharding::Single { shard: None };
    let clause = match (declared, catalog.rule_for(database, name)) {
        (None, Some(found)) => Some(rule::parse(&found.clause).map_err(|it| it.reason)?),
        (declared, _) => declared,
    };
    if let Some(clause) = clause {
        let clause = sharding::in_database(clause, database);
        placed = sharding::sharding_from_clause(&clause, &definition.columns, catalog)
            .map_err(|it| it.message_text().to_string())?;
    }
    let mut global_keys = Vec::new();
    if let TableSharding::Sharded { columns, .. } = &placed {
        sharding::check_key(columns, &table.create).map_err(|it| it.message_text().to_string())?;
        let id = definition.auto_increment.map(|at| definition.columns[at].name.as_str());
        global_keys = unique::global_keys(
            &table.create,
            id,
            &Vec::from_iter(columns.iter().map(String::as_str)),
        );
        definition.unique_keys.retain(|key| {
            key.name == "PRIMARY" || global_keys.iter().all(|it| it.name != key.name)
        });
    }
    let change = Change::CreateTable { table: definition.named(database, name), sharding: placed };
    catalog.apply(&change).map_err(|error| error.to_string())?;
    let Some(new) = catalog.table(database, name) else { return Ok(()) };
    global_keys
        .iter()
        .try_for_each(|key| unique::describe(new, key, &new.key_column_names()).map(drop))
}

/// The rules that the advisor proposes for the tables that have none.
fn advised(tables: &[SourceTable], catalog: &Catalog) -> Vec<TableRule> {
    let mut schema = Schema::default();
    for SourceTable { listed, create, .. } in tables {
        let Name(database, table) = listed.name.clone();
        schema.use_database(&database);
        if schema.apply(create.as_bytes()).is_ok() {
            schema.set_size(&TableName { database, table }, listed.rows, listed.bytes);
        }
    }
    let advice = shardline_advisor::advise(&schema, &Workload::default(), Default::default());
    let tables = advice.into_iter().flat_map(|advice| advice.tables);
    let new = tables.filter(|it| {
        it.placement != Placement::Single && catalog.rule_for(&it.database, &it.table).is_none()
    });
    new.map(|table| {
        let colocate =
            table.colocate.map(|other| format!(" COLOCATE ({})", quote_identifier(&other)));
        let clause = match &table.shard_key {
            Some(key) => {
                format!("SHARD BY HASH ({}){}", quote_identifier(key), colocate.unwrap_or_default())
            }
            None => "BROADCAST".to_owned(),
        };
        TableRule { database: table.database, table: table.table, clause }
    })
    .collect()
}

async fn check_objects(
    (source, cluster): (&mut Server, &mut Server),
    (router, catalog): (&Router, Arc<Catalog>),
    dialect: &Dialect,
    settings: &Settings,
    report: &mut Report,
) -> Result<()> {
    let mut missing = MissingFunctions::default();
    for (database, kind) in settings.databases.iter().flat_map(|it| KINDS.map(|kind| (it, kind))) {
        for (name, _) in source.objects(database, kind).await? {
            report.objects += 1;
            let (severity, word) =
                (if kind == ObjectKind::Trigger { Obstacle } else { Warning }, kind.word());
            let object = match read(source, kind, &name).await {
                Err(error) if error.is_rejection() => {
                    report.add(
                        severity,
                        "object",
                        format!("The {word} {name} cannot be read: {error}."),
                        "Repair or drop it.",
                    );
                    continue;
                }
                object => object?,
            };
            if object.definition.create.is_empty() {
                let fix = "GRANT SELECT ON mysql.proc (MariaDB) or SHOW_ROUTINE ON *.* (MySQL) to the account.";
                report.add(
                    Obstacle,
                    "privileges",
                    format!("The account cannot read the {word} {name}."),
                    fix,
                );
            } else if let Err(reason) = plan(&object, router, &catalog, dialect) {
                report.add(
                    severity,
                    "object",
                    format!("The {word} {name} would be left out: {reason}."),
                    "Change or drop it.",
                );
            }
            report_second_codes(&object, report);
            other_family::check_object(&object, dialect, report);
            if let Some(reason) = changed_meaning(source, cluster, &object).await? {
                let message = format!("Calls of {name} would run another function: {reason}.");
                report.add(Obstacle, "object", message, "Rename the stored function.");
            }
            for function in missing.called_by(&object, (source, cluster), dialect).await? {
                let message =
                    format!("The {word} {name} calls {function}(), which the shards lack.");
                report.add(Warning, "object", message, "Change or drop it.");
            }
            if let Some(change) = dialect.changed_defaults.in_program(&object.definition) {
                report_collation(&format!("{word} {name}"), &change, dialect, report);
            }
            for function in
                connection_functions(&object).into_iter().filter(|_| !settings.follows_only)
            {
                let message = format!(
                    "The {word} {name} calls {function}(), which uses the import's connection, \
                     not the application's, in statements that pass through."
                );
                let fix = "If it needs the application's value, keep the application on the old \
                           server until the cutover.";
                report.add(Warning, "object", message, fix);
            }
            if let Some(user) = crate::definers::definer_of(&object, source)
                .filter(|_| object.runs_as_definer())
                .map(|it| it.user)
                .filter(|it| !catalog.users.contains_key(it) && !settings.with_accounts)
            {
                let message = format!(
                    "The cluster lacks the account {user}, so its objects would get a locked substitute."
                );
                report.add(
                    Warning,
                    "object",
                    message,
                    "Create the account first, or pass --accounts.",
                );
            }
        }
    }
    Ok(())
}

/// Returns the functions with which an object that runs on the source uses its connection's state.
fn connection_functions(object: &Object) -> Vec<&'static str> {
    const NAMES: [&str; 4] = ["USER", "SESSION_USER", "SYSTEM_USER", "CONNECTION_ID"];
    let mode = SqlMode::parse(object.sql_mode()).unwrap_or_default();
    let tokens = Lexer::tokenize(object.definition.create.as_bytes(), mode).ok();
    let runs_in_proxy = matches!(object.kind, ObjectKind::Procedure | ObjectKind::Event);
    let Some(tokens) = tokens.filter(|_| !runs_in_proxy) else { return Vec::new() };
    let is_called = |name: &&str| {
        (2..tokens.len()).any(|at| {
            tokens.is_keyword(at - 2, name)
                && tokens.text(at - 1) == b"("
                && tokens.text(at) == b")"
        })
    };
    let reads_last_value = (0..tokens.len()).any(|at| {
        tokens.is_keyword(at, "LASTVAL")
            || (tokens.is_keyword(at, "PREVIOUS") && tokens.is_keyword(at + 1, "VALUE"))
    });
    NAMES.into_iter().filter(is_called).chain(reads_last_value.then_some("LASTVAL")).collect()
}

/// Reads an object. A server shows the definition of a view whose tables are gone, but no columns.
async fn read(source: &mut Server, kind: ObjectKind, name: &Name) -> Result<Object> {
    if kind == ObjectKind::View {
        source.run(format!("SHOW COLUMNS FROM {}", name.quoted())).await?;
    }
    let mut object = source.object(kind, name).await?;
    object.definition.transcode_for_proxy(source).await?;
    Ok(object)
}

/// Plans an object's `CREATE`, and returns why the cluster refuses it.
fn plan(
    object: &Object,
    router: &Router,
    catalog: &Arc<Catalog>,
    dialect: &Dialect,
) -> Result<(), String> {
    if object.kind == ObjectKind::Sequence && dialect.family == shardline_binlog::Family::Mysql {
        return Err("MySQL has no sequences".to_owned());
    }
    let charset = object.definition.settings.as_ref().map_or("", |it| &it.character_set);
    if !is_allowed_for_clients(charset) {
        return Err(format!("its text cannot be converted from {charset} without a change"));
    }
    let sql_mode = SqlMode::parse(object.sql_mode())
        .map_err(|mode| format!("sql_mode {} is not supported", mode.0))?;
    prepare(&object.definition.create, (&object.name.0, sql_mode), router, catalog).map(drop)
}

/// Plans a `CREATE`, and returns the sharding clause of a table.
fn prepare(
    sql: &str,
    (database, sql_mode): (&str, SqlMode),
    router: &Router,
    catalog: &Arc<Catalog>,
) -> Result<Option<ShardingClause>, String> {
    let view = SessionView { database: Some(database), sql_mode, ..SessionView::default() };
    let prepared = router.prepare(sql.as_bytes(), &view, catalog, &mut Scratch::new());
    Ok(match prepared.map_err(|it| it.reason)?.constant_plan() {
        Some(Plan::Ddl(Ddl { kind: DdlKind::CreateTable { sharding, .. }, .. })) => {
            sharding.clone()
        }
        _ => None,
    })
}
