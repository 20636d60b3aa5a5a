//! Registers what a shard's server had in a database before the cluster did. Its tables become
//! single tables of that shard, and the other shards get their definitions. Nothing that exists is
//! changed, and nothing is dropped if this fails.

use super::{admin, change::SchemaChangeSpec, prepare, view};
use crate::{
    Cluster,
    information_schema::{self, Definition, TextRow},
    inherited_collation::without_inherited_collations,
    shard::{definition::texts, exact_definition::correct_on_shard},
    spec::full_name,
};
use shardline_backend::state::{Names, SessionState, SqlLiteral};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    binlog::Logged,
    catalog::Catalog,
    change::Change,
    definer::{Definer, SqlSecurity},
    er,
    id::ShardId,
    reserved_names::{is_index_table, is_staged},
    schema::ApplyDetection,
    sql::quote_identifier,
    table_definition::TableSharding,
    version::ClusterVersion,
};
use shardline_router::{definer::Clauses, expand, lexer::SqlMode, plan::TableName, utf8_literal};
use shardline_syntax::ddl::ShownTable;
use std::{collections::BTreeMap, ops::Range, sync::Arc};

/// Maps each unregistered object, as (is a view, name), to the shards that have it.
type Unregistered = BTreeMap<(bool, String), Vec<ShardId>>;

/// A no-op rollback statement.
const NOTHING: &str = "DO 0";

/// The schema change for CREATE DATABASE. If a shard has the database, the others get one like it.
pub(super) async fn database(cluster: &Cluster, name: &str, sql: &[u8]) -> SchemaChangeSpec {
    for shard in shards(cluster) {
        // If a shard does not answer, the change itself reports that.
        let found = query(cluster, shard, &information_schema::collation_sql(name))
            .await
            .unwrap_or_default();
        if let Some(collation) = found.into_iter().flatten().flatten().next() {
            let sql = format!(
                "CREATE DATABASE IF NOT EXISTS {} COLLATE {collation}",
                quote_identifier(name)
            );
            let wanted = prepare::new_database(name, sql.as_bytes());
            return SchemaChangeSpec {
                back: Some(NOTHING.into()),
                told: ApplyDetection::Again(Vec::new()),
                ..wanted
            };
        }
    }
    prepare::new_database(name, sql)
}

/// Registers the objects of a database that the catalog lacks. Returns a message for each one that
/// stays unregistered, or does not work as it did. `is_new` says that the catalog lacked the database.
pub async fn register(cluster: &Arc<Cluster>, database: &str, is_new: bool) -> Vec<String> {
    let found = async {
        let tables = unregistered(cluster, database).await?;
        let has_any = !tables.is_empty() || has_programs(cluster, database, is_new).await?;
        Ok::<_, SqlError>(has_any.then_some(tables))
    };
    let (views, tables) = match found.await {
        Ok(Some(found)) => found.into_iter().partition(|((is_view, _), _)| *is_view),
        Ok(None) => return Vec::new(),
        Err(error) => {
            return vec![format!("Cannot list the existing tables: {}", error.message_text())];
        }
    };
    // Triggers need their tables, and views their functions.
    let mut problems = register_all(cluster, database, tables).await;
    problems.extend((cluster.register_programs)(database.to_owned()).await);
    problems.extend(register_all(cluster, database, views).await);
    problems.extend(outside_children(cluster, database).await);
    problems
}

/// A view that uses a later one is tried again.
async fn register_all(
    cluster: &Arc<Cluster>,
    database: &str,
    mut waiting: Unregistered,
) -> Vec<String> {
    let mut warnings = Vec::new();
    loop {
        let (count, mut problems) = (waiting.len(), Vec::new());
        for ((is_view, table), shards) in std::mem::take(&mut waiting) {
            let name = TableName { database: database.to_owned(), table: table.clone() };
            match register_one(cluster, &name, is_view, &shards).await {
                Ok(more) => warnings.extend(more),
                Err(error) => {
                    problems.push(format!(
                        "{} is not registered: {}",
                        full_name(&name),
                        error.message_text()
                    ));
                    waiting.insert((is_view, table), shards);
                }
            }
        }
        if waiting.is_empty() || waiting.len() == count {
            return [problems, warnings].concat();
        }
    }
}

/// Whether a shard has a routine that no proxy has created. The catalog lists only functions.
async fn has_programs(cluster: &Cluster, database: &str, is_new: bool) -> Result<bool, SqlError> {
    let sql = format!(
        "SELECT routine_type, routine_name FROM information_schema.routines WHERE routine_schema = {}",
        utf8_literal(database)
    );
    for shard in shards(cluster) {
        for row in query(cluster, shard, &sql).await? {
            let [Some(kind), Some(name)] = row.as_slice() else { continue };
            if is_new
                || (kind == "FUNCTION" && cluster.meta.catalog().function(database, name).is_none())
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Whether a shard has a table or view of this name that the catalog lacks.
pub(super) async fn is_unregistered(cluster: &Cluster, name: &TableName) -> Result<bool, SqlError> {
    Ok(unregistered(cluster, &name.database).await?.keys().any(|(_, table)| *table == name.table))
}

async fn unregistered(cluster: &Cluster, database: &str) -> Result<Unregistered, SqlError> {
    let sql = format!(
        "SELECT table_schema, table_name, table_type, @@lower_case_table_names \
         FROM information_schema.tables WHERE table_schema = {}",
        utf8_literal(database)
    );
    let mut found: BTreeMap<_, Vec<ShardId>> = BTreeMap::new();
    for shard in shards(cluster) {
        for row in query(cluster, shard, &sql).await? {
            let [Some(schema), Some(name), Some(kind), Some(lower_case)] = row.as_slice() else {
                continue;
            };
            let catalog = cluster.meta.catalog();
            let object =
                super::change::object(&TableName { database: schema.clone(), table: name.clone() });
            let is_known = catalog.table(schema, name).is_some()
                || is_index_table(name)
                || is_staged(name)
                || (lower_case == "1"
                    && catalog
                        .tables()
                        .any(|it| it.database == *schema && it.name.to_lowercase() == *name))
                || catalog.schema_change_of(&object).is_some();
            if schema == database && !is_known {
                found.entry((kind == "VIEW", name.clone())).or_default().push(shard);
            }
        }
    }
    Ok(found)
}

/// Returns warnings.
async fn register_one(
    cluster: &Arc<Cluster>,
    name: &TableName,
    is_view: bool,
    shards: &[ShardId],
) -> Result<Vec<String>, SqlError> {
    let TableName { database, table } = name;
    let missing = || SqlError::no_such_table(database, table);
    let shard = if is_view { shards[0] } else { owner(cluster, name, shards).await? };
    check_copies(cluster, name, shard, shards).await?;
    let columns = query(cluster, shard, &information_schema::columns_sql(database, table)).await?;
    let keys = query(cluster, shard, &information_schema::unique_keys_sql(database, table)).await?;
    let definition = information_schema::definition(columns, keys).ok_or_else(missing)?;
    let create = show_create(cluster, shard, name).await?;
    let create =
        correct_on_shard(cluster, shard, name, create).await.map_err(|failure| match failure {
            Failure::Sql(error) => error,
            Failure::Forwarded | Failure::Client(_) => missing(),
        })?;
    let mut warnings = Vec::new();
    let (sql, change) = match is_view {
        true => view_change(&cluster.meta.catalog(), name, definition, &create, &mut warnings)?,
        false => (
            without_inherited_collations(&ShownTable::parse(&create).without_counter()),
            table_change(name, definition, shard),
        ),
    };
    let wanted = SchemaChangeSpec {
        back: Some(NOTHING.into()),
        told: ApplyDetection::Again(vec![er::TABLE_EXISTS_ERROR]),
        changes: vec![change],
        logged: Some(Logged::incident(
            &name.database,
            &name.table,
            "it already existed on a shard",
        )),
        ..prepare::of_table(name, None, sql.as_bytes())
    };
    let mut state = SessionState::new(Names::utf8mb4(), Some(database));
    for (variable, value) in
        [("foreign_key_checks", "0"), ("sql_mode", "'NO_ENGINE_SUBSTITUTION,ALLOW_INVALID_DATES'")]
    {
        state.set_variable(variable, SqlLiteral::from_trusted(value))?;
    }
    admin::make(cluster, &state, wanted, |catalog| catalog.table(database, table).is_some())
        .await?;
    let defaults = shardline_router::unsupported_defaults(&ShownTable::parse(&create));
    let warning = |(column, span): (String, Range<usize>)| {
        format!(
            "{} of {}.{column} is not supported: it sees only the proxy's session on one shard, and a restore omits it",
            &create[span],
            full_name(name)
        )
    };
    Ok(defaults.into_iter().map(warning).chain(warnings).collect())
}

async fn show_create(
    cluster: &Cluster,
    shard: ShardId,
    name: &TableName,
) -> Result<String, SqlError> {
    let shown = query(cluster, shard, &format!("SHOW CREATE TABLE {}", full_name(name))).await?;
    let mut values = shown.into_iter().flatten().skip(1).flatten();
    let create =
        values.next().ok_or_else(|| SqlError::no_such_table(&name.database, &name.table))?;
    // Only a view has a character set.
    let is_damaged = |charset: String| {
        create.contains(char::REPLACEMENT_CHARACTER)
            || shardline_router::stored_text::may_be_damaged(
                create.as_bytes(),
                &charset,
                SqlMode::default(),
            )
    };
    if values.next().is_some_and(is_damaged) {
        let reason = "the view has a string whose bytes the server does not print exactly";
        return Err(SqlError::not_supported(
            reason,
            "drop it, and create it again through Shardline",
        ));
    }
    Ok(create)
}

/// Refuses an object if another server has one of its name with another definition or other triggers.
async fn check_copies(
    cluster: &Cluster,
    name: &TableName,
    owner: ShardId,
    shards: &[ShardId],
) -> Result<(), SqlError> {
    let triggers = format!(
        "SELECT trigger_name, action_timing, event_manipulation, action_statement \
         FROM information_schema.triggers WHERE event_object_schema = {} AND event_object_table = {}",
        utf8_literal(&name.database),
        utf8_literal(&name.table)
    );
    let essence = |create: String| match create.starts_with("CREATE TABLE") {
        true => Some(ShownTable::parse(&create).without_counter()),
        false => expand::of_create(&create),
    };
    for shard in shards.iter().filter(|it| **it != owner) {
        let own = query(cluster, owner, &triggers).await?;
        if essence(show_create(cluster, owner, name).await?)
            != essence(show_create(cluster, *shard, name).await?)
            || query(cluster, *shard, &triggers).await?.iter().any(|it| !own.contains(it))
        {
            let [owner, other] = [owner, *shard].map(|it| cluster.meta.catalog().shard_name(it));
            return Err(SqlError::not_supported(
                format!("its definition or triggers differ between shards {owner} and {other}"),
                "drop the outdated one on its server, then run CREATE DATABASE IF NOT EXISTS again",
            ));
        }
    }
    Ok(())
}

/// Returns a message for each unregistered table with a foreign key into the database.
async fn outside_children(cluster: &Cluster, database: &str) -> Vec<String> {
    let sql = format!(
        "SELECT DISTINCT constraint_schema, table_name FROM information_schema.referential_constraints \
         WHERE unique_constraint_schema = {}",
        utf8_literal(database)
    );
    let mut messages = Vec::new();
    for shard in shards(cluster) {
        for row in query(cluster, shard, &sql).await.unwrap_or_default() {
            if let [Some(other), Some(table)] = row.as_slice()
                && cluster.meta.catalog().table(other, table).is_none()
            {
                messages.push(format!(
                    "{other}.{table} has a foreign key to this database; register it too"
                ));
            }
        }
    }
    messages
}

/// The shard that has a table's rows. `shard add` has copied its definition to the others.
async fn owner(
    cluster: &Cluster,
    name: &TableName,
    shards: &[ShardId],
) -> Result<ShardId, SqlError> {
    let mut with_rows = Vec::new();
    for shard in shards {
        let create = show_create(cluster, *shard, name).await?;
        let history =
            if ShownTable::parse(&create).is_versioned() { " FOR SYSTEM_TIME ALL" } else { "" };
        if !query(cluster, *shard, &format!("SELECT 1 FROM {}{history} LIMIT 1", full_name(name)))
            .await?
            .is_empty()
        {
            with_rows.push(*shard);
        }
    }
    match with_rows.as_slice() {
        [] => Ok(shards[0]),
        [shard] => Ok(*shard),
        several => {
            let catalog = cluster.meta.catalog();
            let names: Vec<String> =
                several.iter().map(|shard| catalog.shard_name(*shard)).collect();
            Err(SqlError::not_supported(
                format!("it has rows on several shards ({})", names.join(", ")),
                "merge the rows onto one of these servers, then run CREATE DATABASE IF NOT \
                 EXISTS again",
            ))
        }
    }
}

fn table_change(name: &TableName, definition: Definition, shard: ShardId) -> Change {
    let table = definition.named(&name.database, &name.table);
    Change::CreateTable { table, sharding: TableSharding::Single { shard: Some(shard) } }
}

fn view_change(
    catalog: &Catalog,
    name: &TableName,
    definition: Definition,
    create: &str,
    warnings: &mut Vec<String>,
) -> Result<(String, Change), SqlError> {
    let select = expand::of_create(create).ok_or_else(|| {
        SqlError::not_supported(
            "the view definition is not in UTF-8",
            "recreate the view in utf8mb4",
        )
    })?;
    let Clauses { account, .. } =
        Clauses::of(create.as_bytes(), SqlMode::default()).in_catalog(catalog);
    let mut is_invoker =
        create.split(" VIEW ").next().is_some_and(|head| head.ends_with(" INVOKER"));
    // Server accounts are not cluster accounts, and no proxy knows their privileges.
    if let Some(unknown) =
        account.as_ref().filter(|it| !is_invoker && !catalog.users.contains_key(*it))
    {
        warnings.push(format!(
            "VIEW {} runs with its invoker's privileges, because the cluster has no account {unknown}",
            full_name(name)
        ));
        is_invoker = true;
    }
    let security = if is_invoker { SqlSecurity::Invoker } else { SqlSecurity::Definer };
    let account = account.or_else(|| is_invoker.then(|| "root".to_owned()));
    let definer = account
        .filter(|_| catalog.version >= ClusterVersion(3))
        .map(|account| Definer { account, security });
    let sql = format!("CREATE SQL SECURITY INVOKER VIEW {} AS {select}", full_name(name));
    Ok((sql, view::created(name, definition, select, definer)))
}

fn shards(cluster: &Cluster) -> Vec<ShardId> {
    let catalog = cluster.meta.catalog();
    catalog.shards.keys().copied().filter(|shard| !catalog.is_joining(*shard)).collect()
}

pub(super) async fn query(
    cluster: &Cluster,
    shard: ShardId,
    sql: &str,
) -> Result<Vec<TextRow>, SqlError> {
    let rows = cluster.distributed.control.query(shard, sql).await;
    rows.map(texts).map_err(|error| {
        SqlError::shard_unreachable(&cluster.meta.catalog().shard_name(shard), &error.to_string())
    })
}
