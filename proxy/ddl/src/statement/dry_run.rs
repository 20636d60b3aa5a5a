//! Dry runs of CREATE and ALTER on an empty table in Shardline's internal schema. They yield the
//! new catalog entry and the rollback SQL, and catch invalid changes, before any real table
//! changes.

use super::{
    foreign_keys::{self, ForeignKey},
    undo::{undo_restores, with_exact_defaults},
};
use crate::{
    DdlExecutor,
    information_schema::Definition,
    inherited_collation,
    inverse::{self, AlterDiff},
    job::unlogged_settings::{check_utf8_alias, with_defaults, with_settings},
    retarget::{NO_SCHEMA, retarget, with_real_parents},
    shard::exact_definition,
    statement,
};
use shardline_backend::state::SqlLiteral;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::{Catalog, Column},
    id::ShardId,
    sql::quote_identifier,
};
use shardline_router::{lexer::SqlMode, plan::TableName, reserved::OWN_SCHEMA, stored_text};
use shardline_syntax::ddl::{ShownTable, splice};
use shardline_txn_driver::control::ControlError;

/// The result of an ALTER TABLE dry run.
pub(super) struct AlterDryRun {
    /// The resulting table definition.
    pub(super) definition: Definition,
    /// The difference from the previous definition.
    pub(super) difference: AlterDiff,
    /// The SHOW CREATE TABLE output before and after.
    pub(super) texts: (String, String),
}

/// Dry-runs a CREATE TABLE.
///
/// # Errors
/// The server rejects the statement.
pub(super) async fn dry_run_create<E: DdlExecutor>(
    exec: &mut E,
    shard: ShardId,
    table: &TableName,
    sql: &[u8],
) -> Result<(Definition, Vec<ForeignKey>, String), Failure> {
    let copy = copy(exec, "new");
    let retargeted = retarget_create(exec, sql, table, &copy)?;
    let made = async |exec: &mut E| {
        run_ddl(exec, shard, &retargeted).await?;
        read_copy(exec, shard, &copy).await
    };
    let made = in_own_schema(exec, "TABLE", shard, &[&copy], made).await;
    let (definition, mut keys, text) = made.map_err(|failure| renamed(failure, &copy, table))?;
    // Foreign keys that reference the table may predate it.
    // This needs PROCESS, which the backend account for client statements lacks.
    let leading = foreign_keys::leading_sql(table, exec.mode().is_mariadb());
    let leading = exec.cluster().distributed.control.query(shard, &leading).await;
    let leading = leading.map_err(|error| {
        SqlError::shard_unreachable(&exec.shard_name(shard), &error.to_string())
    })?;
    keys.extend(foreign_keys::keys(crate::shard::definition::texts(leading)));
    let keys = keys.into_iter().map(|key| key.of_copy(&copy, table)).collect();
    // The server derives the names of constraints from the table's.
    let prefix = |name: &str| format!("CONSTRAINT `{}_", name.replace('`', "``"));
    Ok((definition, keys, text.replace(&prefix(&copy.table), &prefix(&table.table))))
}

/// Checks the foreign keys of a CREATE TABLE against the other tables, which a dry run does not.
///
/// # Errors
/// A server would reject one.
pub(super) async fn check_parents<E: DdlExecutor>(
    exec: &mut E,
    catalog: &Catalog,
    table: &TableName,
    sql: &[u8],
) -> Result<(), Failure> {
    let shard = super::prepare::first_shard(catalog)?;
    let (_, _, text) = dry_run_create(exec, shard, table, sql).await?;
    let keys = ShownTable::parse(&text).foreign_keys(&table.database);
    if keys.is_empty() {
        return Ok(());
    }
    let mut others = catalog
        .tables()
        .filter(|it| it.database == table.database)
        .flat_map(|it| it.foreign_keys());
    if let Some(taken) =
        others.find(|other| keys.iter().any(|key| key.name.eq_ignore_ascii_case(&other.name)))
    {
        let text = format!("Duplicate foreign key constraint name '{}'", taken.name);
        return Err(SqlError::of_program(
            if exec.mode().is_mariadb() { 1005 } else { 1826 },
            b"HY000",
            &text,
        )
        .into());
    }

    let copy = copy(exec, "child");
    let create = with_real_parents(sql, exec.mode(), table, &copy)
        .ok_or_else(|| not_found("CREATE TABLE"))?;
    let create = with_database_collation(exec, create, table);
    let own = exec.state().clone();
    let made = async |exec: &mut E| {
        *exec.state_mut() = own;
        run_ddl(exec, shard, &create).await
    };
    in_own_schema(exec, "TABLE", shard, &[&copy], made)
        .await
        .map_err(|failure| renamed(failure, &copy, table))
}

/// Dry-runs an ALTER of an existing table.
///
/// # Errors
/// The server rejects the statement, or a foreign key cannot be enforced.
pub(super) async fn dry_run_alter<E: DdlExecutor>(
    exec: &mut E,
    catalog: &Catalog,
    shard: ShardId,
    (table, now): (&TableName, &TableName),
    sql: &[u8],
) -> Result<AlterDryRun, Failure> {
    let (copy, moved) = (copy(exec, "rehearsal"), copy(exec, "moved"));
    let renames = table != now;
    let retargeted = retarget(sql, exec.mode(), &copy, renames.then_some(&moved));
    let retargeted = retargeted.ok_or_else(|| not_found("ALTER TABLE"))?;
    let afterwards = if renames { &moved } else { &copy };
    let made = async |exec: &mut E| {
        let before = make_copy(exec, shard, table, &copy, sql).await?;
        run_ddl(exec, shard, &retargeted).await?;
        let (definition, keys, after) = read_copy(exec, shard, afterwards).await?;
        let original = with_exact_defaults(exec, shard, table, &before).await?;
        let has_undo = !renames && undo_restores(exec, shard, &copy, (&original, &after)).await?;
        Ok((definition, keys, before, after, has_undo.then_some(original)))
    };
    let made = in_own_schema(exec, "TABLE", shard, &[&copy, &moved], made).await;
    let (definition, keys, before, after, restorable) =
        made.map_err(|failure| renamed(renamed(failure, &copy, table), &moved, now))?;
    if !catalog.has_all_details() {
        foreign_keys::check(&keys, catalog, afterwards, table)?;
    }
    let (old, new) = (ShownTable::parse(&before), ShownTable::parse(&after));
    let named = inverse::with_generated_names(&table.table, &copy.table, &old, &new);
    let name = crate::spec::full_name(table);
    let (named, is_mariadb) = (ShownTable::parse(&named), exec.mode().is_mariadb());
    let back =
        restorable.and_then(|it| inverse::back(&name, &ShownTable::parse(&it), &named, is_mariadb));
    // The table has no constraint that is named after the copy.
    let back = back.filter(|back| !back.contains(&copy.table));
    let mut difference = AlterDiff { back, only_speed: inverse::changes_only_speed(&old, &named) };
    if renames {
        let only = before == after;
        let back = format!(
            "RENAME TABLE {} TO {}",
            crate::spec::full_name(now),
            crate::spec::full_name(table)
        );
        difference = AlterDiff { back: only.then_some(back), only_speed: false };
    }
    Ok(AlterDryRun { definition, difference, texts: (before, after) })
}

/// Whether an ALTER TABLE takes time in proportion to the rows. It does if it builds an index, which
/// InnoDB's index ids show on an empty copy, checks a foreign key, or involves another engine.
pub(super) async fn reads_all_rows<E: DdlExecutor>(
    exec: &mut E,
    catalog: &Catalog,
    (table, now): (&TableName, &TableName),
    sql: &[u8],
) -> Result<bool, Failure> {
    let (shard, copy, moved) =
        (super::prepare::first_shard(catalog)?, copy(exec, "cost"), copy(exec, "moved"));
    let retargeted = retarget(sql, exec.mode(), &copy, (table != now).then_some(&moved));
    let retargeted = retargeted.ok_or_else(|| not_found("ALTER TABLE"))?;
    let prefix = if exec.mode().is_mariadb() { "INNODB_SYS" } else { "INNODB" };
    let ids = format!(
        "SELECT index_id FROM information_schema.{prefix}_INDEXES JOIN information_schema.{prefix}_TABLES t \
         USING (table_id) WHERE SUBSTRING_INDEX(t.name, '#', 1) IN ('{OWN_SCHEMA}/{}', '{OWN_SCHEMA}/{}')",
        copy.table, moved.table
    );
    // This needs PROCESS, which the backend account for client statements lacks.
    let index_ids = async |exec: &mut E| {
        let found = exec.cluster().distributed.control.query(shard, &ids).await;
        found.map_err(|error| {
            SqlError::shard_unreachable(&exec.shard_name(shard), &error.to_string())
        })
    };
    let made = async |exec: &mut E| {
        let keys = |text: String| ShownTable::parse(&text).foreign_keys("").len();
        let (keys_before, before) =
            (keys(make_copy(exec, shard, table, &copy, sql).await?), index_ids(exec).await?.rows);
        run_ddl(exec, shard, &retargeted).await?;
        let text = definition_text(exec, shard, if table == now { &copy } else { &moved }).await?;
        let after = index_ids(exec).await?.rows;
        Ok(keys(text) > keys_before
            || before.is_empty()
            || after.is_empty()
            || after.iter().any(|id| !before.contains(id)))
    };
    in_own_schema(exec, "TABLE", shard, &[&copy, &moved], made).await
}

/// Dry-runs a CREATE TABLE .. SELECT. Returns the equivalent CREATE TABLE without the query.
///
/// # Errors
/// The server rejects the statement.
pub async fn dry_run_create_select<E: DdlExecutor>(
    exec: &mut E,
    shard: ShardId,
    table: &TableName,
    head: &[u8],
    query: &[u8],
) -> Result<Vec<u8>, Failure> {
    let copy = copy(exec, "filled");
    let mut sql = retarget_create(exec, head, table, &copy)?;
    super::without_rows(&mut sql, query);
    let made = async |exec: &mut E| {
        run_ddl(exec, shard, &sql).await?;
        definition_text(exec, shard, &copy).await
    };
    let made = in_own_schema(exec, "TABLE", shard, &[&copy], made).await;
    let text = made.map_err(|failure| renamed(failure, &copy, table))?;
    create_statement(exec, shard, table, &text).await
}

/// Builds CREATE TABLE from a [`definition_text`], in the client character set, in which it runs.
///
/// # Errors
/// That character set, or the connection's, lacks a character of the definition.
pub(super) async fn create_statement(
    exec: &mut impl DdlExecutor,
    shard: ShardId,
    table: &TableName,
    text: &str,
) -> Result<Vec<u8>, Failure> {
    let mut create = format!("CREATE TABLE {} {text}", crate::spec::full_name(table));
    if exec.mode().no_backslash_escapes {
        create = ShownTable::parse(&create).without_backslash_escapes();
    }
    let charset = exec.state().names().client().to_owned();
    // The server converts string literals to this one.
    let connection =
        exec.state().names().collation().split('_').next().unwrap_or_default().to_owned();
    if create.is_ascii() || (charset == "utf8mb4" && connection == charset) {
        return Ok(create.into_bytes());
    }
    let bytes = format!("x'{}'", data_encoding::HEXLOWER.encode(create.as_bytes()));
    let converted = format!("CONVERT(_utf8mb4 {bytes} USING {charset})");
    let sql = format!(
        "SELECT CAST({converted} AS BINARY) FROM DUAL \
         WHERE CAST(CONVERT(CONVERT({converted} USING {connection}) USING utf8mb4) AS BINARY) = {bytes}"
    );
    let found = exec.query_shard(shard, &sql).await?.rows.into_iter().flatten().flatten().next();
    let reason =
        format!("the definition of table '{}' has characters that {connection} lacks", table.table);
    Ok(found.ok_or_else(|| SqlError::not_supported(reason, "SET NAMES utf8mb4 first"))?.to_vec())
}

/// The output of SHOW CREATE VIEW.
pub(super) struct ShownView {
    /// With its strings in UTF-8, for the session that creates it.
    pub(super) plain: String,
    /// With its strings in the character set of that session's connection, for any other.
    pub(super) encoded: String,
}

/// Dry-runs a CREATE VIEW. Returns the view's columns and its SHOW CREATE VIEW output.
///
/// # Errors
/// The server rejects the statement.
pub(super) async fn dry_run_view<E: DdlExecutor>(
    exec: &mut E,
    shard: ShardId,
    view: &TableName,
    body: &str,
) -> Result<(Definition, ShownView), Failure> {
    let copy = copy(exec, "view");
    let create = format!("CREATE VIEW {} {body}", crate::spec::full_name(&copy));
    let made = async |exec: &mut E| {
        // A server prints a view in the client character set of its creation.
        // MySQL would convert binary strings to that character set as if they were latin1.
        let names = exec.state().names();
        let charset = names.collation().split('_').next().unwrap_or_default().to_owned();
        let names = names.with_client(if charset == "binary" { "binary" } else { "utf8mb4" });
        exec.state_mut().set_names(names);
        exec.on_shard(shard, create.as_bytes()).await?;
        let definition = super::read_definition(exec, shard, &copy).await?;
        // An empty sql_mode gives the quoting and escaping that the parser expects.
        let no_mode = SqlLiteral::text(b"", None)?;
        exec.state_mut().set_variable("sql_mode", no_mode)?;
        // MariaDB resolves the view's expressions, which needs the collation that it was created with.
        let names = exec.state().names().in_utf8();
        exec.state_mut().set_names(names);
        // MySQL omits the default database from qualified names.
        exec.state_mut().set_database(Some(OWN_SCHEMA));
        let sql = format!("SHOW CREATE VIEW {}", crate::spec::full_name(&copy));
        let shown = exec.query_shard(shard, &sql).await?.rows.concat().into_iter().nth(1).flatten();
        let text = shown
            .and_then(|it| stored_text::with_exact_strings(&it, "utf8mb4", SqlMode::default()));
        let text = text.ok_or_else(|| SqlError::no_such_table(&copy.database, &copy.table))?;
        let encoded = with_strings_in(exec, shard, text.clone(), &charset).await?;
        let plain = if charset == "binary" { &encoded } else { &text };
        let [plain, encoded] = [plain, &encoded].map(|it| String::from_utf8_lossy(it).into_owned());
        Ok((definition, ShownView { plain, encoded }))
    };
    let made = in_own_schema(exec, "VIEW", shard, &[&copy], made).await;
    made.map_err(|failure| renamed(failure, &copy, view))
}

/// Gives the non-ASCII strings of a view the character set of the connection that defines it.
pub async fn with_strings_in(
    exec: &mut impl DdlExecutor,
    shard: ShardId,
    text: Vec<u8>,
    charset: &str,
) -> Result<Vec<u8>, Failure> {
    if charset.starts_with("utf8") {
        return Ok(text);
    }
    let mut edits = Vec::new();
    for (range, value) in stored_text::plain_strings(&text) {
        let sql = format!(
            "SELECT HEX(CONVERT({} USING {charset}))",
            shardline_router::utf8_literal(&value)
        );
        let digits = crate::shard::definition::texts(exec.query_shard(shard, &sql).await?).concat();
        let digits = String::from_iter(digits.into_iter().flatten());
        edits.push((range, format!(" _{charset} x'{digits}'")));
    }
    Ok(splice(&text, edits))
}

/// Has a server parse the body of a stored program.
///
/// # Errors
/// The server rejects it.
pub async fn dry_run_program<E: DdlExecutor>(exec: &mut E, body: &str) -> Result<(), Failure> {
    let (shard, copy) = (super::prepare::first_shard(&exec.catalog())?, copy(exec, "program"));
    let create = format!("CREATE PROCEDURE {}() {body}", crate::spec::full_name(&copy));
    let made = async |exec: &mut E| exec.on_shard(shard, create.as_bytes()).await.map(drop);
    in_own_schema(exec, "PROCEDURE", shard, &[&copy], made).await
}

/// A CREATE TABLE for the copy, with the default collation of the real table's database.
fn retarget_create(
    exec: &impl DdlExecutor,
    sql: &[u8],
    table: &TableName,
    copy: &TableName,
) -> Result<Vec<u8>, SqlError> {
    let sql = retarget(sql, exec.mode(), copy, None).ok_or_else(|| not_found("CREATE TABLE"))?;
    Ok(with_database_collation(exec, sql, table))
}

fn with_database_collation(exec: &impl DdlExecutor, sql: Vec<u8>, table: &TableName) -> Vec<u8> {
    let catalog = exec.catalog();
    let database = catalog.databases.get(&table.database);
    let inherited = database
        .and_then(|one| inherited_collation::with_collation(&sql, exec.mode(), &one.collation));
    inherited.unwrap_or(sql)
}

pub(super) fn copy(exec: &impl DdlExecutor, kind: &str) -> TableName {
    let table = format!("{kind}_{}", exec.registration().id);
    TableName { database: OWN_SCHEMA.to_owned(), table }
}

/// Runs `made`, dropping the scratch tables or views in `copies` before and after it.
pub(super) async fn in_own_schema<E: DdlExecutor, T>(
    exec: &mut E,
    kind: &str,
    shard: ShardId,
    copies: &[&TableName],
    made: impl AsyncFnOnce(&mut E) -> Result<T, Failure>,
) -> Result<T, Failure> {
    // The tables that the foreign keys reference do not exist in this schema.
    let own = exec.state().clone();
    exec.state_mut().set_variable("foreign_key_checks", SqlLiteral::integer(0))?;
    // MariaDB fails CREATE TABLE .. LIKE with this setting.
    exec.state_mut().set_variable_default("sql_if_exists");
    let names: Vec<String> = copies.iter().map(|copy| crate::spec::full_name(copy)).collect();
    let drop = format!("DROP {kind} IF EXISTS {}", names.join(", "));
    let schema = format!("CREATE DATABASE IF NOT EXISTS {}", quote_identifier(OWN_SCHEMA));
    let done = async {
        exec.on_shard(shard, schema.as_bytes()).await?;
        exec.on_shard(shard, drop.as_bytes()).await?;
        let made = made(exec).await;
        exec.on_shard(shard, drop.as_bytes()).await?;
        made
    };
    let done = done.await;
    *exec.state_mut() = own;
    exec.diagnostics().clear();
    done
}

/// Runs DDL on a copy. It is logged, so replicas must be able to run it too.
pub(super) async fn run_ddl(
    exec: &mut impl DdlExecutor,
    shard: ShardId,
    sql: &[u8],
) -> Result<(), Failure> {
    check_utf8_alias(exec.state(), sql)?;
    let sql = with_defaults(exec.state(), exec.mode(), sql);
    let sql = if exec.mode().is_mariadb() { with_settings(exec.state(), &sql) } else { sql };
    exec.on_shard(shard, &sql).await.map(drop)
}

/// Creates an empty copy of the table for `alter`, and returns its definition text.
pub(super) async fn make_copy(
    exec: &mut impl DdlExecutor,
    shard: ShardId,
    table: &TableName,
    copy: &TableName,
    alter: &[u8],
) -> Result<String, Failure> {
    let text = definition_text(exec, shard, table).await?;
    let alter = String::from_utf8_lossy(alter).to_lowercase();
    let names_check = !exec.mode().is_mariadb()
        && ShownTable::parse(&text).checks().any(|(name, _)| alter.contains(&name.to_lowercase()));
    // CREATE TABLE .. LIKE omits foreign keys, and on MySQL renames CHECK constraints.
    let create = if ShownTable::parse(&text).foreign_keys("").is_empty() && !names_check {
        let [copy, table] = [copy, table].map(crate::spec::full_name);
        format!("CREATE TABLE {copy} LIKE {table}").into_bytes()
    } else {
        retarget(format!("CREATE TABLE copy {text}").as_bytes(), SqlMode::default(), copy, None)
            .ok_or_else(|| not_found("CREATE TABLE"))?
    };
    // The session's mode may reject the definition that the statement corrects.
    let own = exec.state().clone();
    let signed =
        ShownTable::parse(&text).subtracts_unsigned().then_some(",NO_UNSIGNED_SUBTRACTION");
    let mode = format!("ALLOW_INVALID_DATES{}", signed.unwrap_or_default());
    let no_mode = SqlLiteral::text(mode.as_bytes(), None)?;
    exec.state_mut().set_variable("sql_mode", no_mode)?;
    if exec.mode().is_mariadb() {
        exec.state_mut().set_variable("innodb_strict_mode", SqlLiteral::integer(0))?;
    }
    exec.state_mut().set_names(shardline_backend::state::Names::utf8mb4());
    let made = run_ddl(exec, shard, &create).await;
    *exec.state_mut() = own;
    made?;
    definition_text(exec, shard, copy).await
}

async fn read_copy(
    exec: &mut impl DdlExecutor,
    shard: ShardId,
    copy: &TableName,
) -> Result<(Definition, Vec<ForeignKey>, String), Failure> {
    let definition = statement::read_definition(exec, shard, copy).await?;
    let of_two_digits = |column: &&Column| column.column_type == "year(2)";
    if let Some(column) = definition.columns.iter().find(of_two_digits) {
        return Err(SqlError::not_supported(
            format!(
                "column '{}' has type YEAR(2), which cannot be sorted across shards",
                column.name
            ),
            "use YEAR instead",
        )
        .into());
    }
    let keys = exec.query_shard(shard, &foreign_keys::own_sql(copy)).await?;
    let text = definition_text(exec, shard, copy).await?;
    check_reopens(exec, shard, copy, &text).await?;
    let mut keys = crate::shard::definition::texts(keys);
    for name in keys.iter_mut().flatten().flatten().filter(|name| *name == NO_SCHEMA) {
        OWN_SCHEMA.clone_into(name);
    }
    Ok((definition, foreign_keys::keys(keys), text))
}

/// A server parses a table's date literals whenever it opens the table, in that session's SQL mode. If the
/// default mode rejects one, neither the schema change nor a backup could read the table.
async fn check_reopens(
    exec: &mut impl DdlExecutor,
    shard: ShardId,
    copy: &TableName,
    text: &str,
) -> Result<(), Failure> {
    if !["DATE'", "TIMESTAMP'"].iter().any(|it| text.contains(it)) {
        return Ok(());
    }
    let name = crate::spec::full_name(copy);
    for sql in &[format!("FLUSH LOCAL TABLES {name}"), format!("SHOW CREATE TABLE {name}")] {
        exec.cluster().distributed.control.query(shard, sql).await.map_err(
            |error| match error {
                ControlError::Refused(error) => SqlError::not_supported(
                    format!(
                        "a session with the default SQL mode could not open this table ({error})"
                    ),
                    "write the date as a plain string",
                ),
                error => SqlError::shard_unreachable(&exec.shard_name(shard), &error.to_string()),
            },
        )?;
    }
    Ok(())
}

/// Returns the SHOW CREATE TABLE output without the table name and the AUTO_INCREMENT counter.
pub(super) async fn definition_text(
    exec: &mut impl DdlExecutor,
    shard: ShardId,
    table: &TableName,
) -> Result<String, Failure> {
    let sql = format!("SHOW CREATE TABLE {}", crate::spec::full_name(table));
    // The session's mode may change the quotes, or omit options.
    let own = exec.state().clone();
    let mode = SqlLiteral::text(b"", None)?;
    exec.state_mut().set_variable("sql_mode", mode)?;
    let shown = exec.query_shard(shard, &sql).await;
    *exec.state_mut() = own;
    let rows = crate::shard::definition::texts(shown?);
    let text = rows.into_iter().next().and_then(|row| row.into_iter().nth(1).flatten());
    let text = text.ok_or_else(|| SqlError::no_such_table(&table.database, &table.table))?;
    let text = exact_definition::correct_on_shard(exec.cluster(), shard, table, text).await?;
    let text = ShownTable::parse(&text).without_name_and_counter();
    Ok(text.replace(&format!(" REFERENCES `{NO_SCHEMA}`."), " REFERENCES "))
}

pub(super) fn not_found(what: &str) -> SqlError {
    SqlError::not_supported(
        format!("cannot find the table name in this {what} statement"),
        "put the name directly after TABLE or ON",
    )
}

/// Replaces the copy's name with the real table's name in a server error.
pub(super) fn renamed(failure: Failure, copy: &TableName, table: &TableName) -> Failure {
    match failure {
        Failure::Sql(mut error) if error.is_from_server() => {
            let text = error.message_text();
            let text = text.replace(&copy.table, &table.table);
            error.message = text.replace(OWN_SCHEMA, &table.database).into_bytes();
            Failure::Sql(error)
        }
        failure => failure,
    }
}
