//! Dry runs of CREATE and ALTER on an empty table in Shardline's internal schema. They yield the
//! new catalog entry and the rollback SQL, and catch invalid changes, before any real table
//! changes.

use super::foreign_keys::{self, ForeignKey};
use crate::{
    cluster::schema::Definition,
    error::{SqlError, failure::Failure},
    execute::Executor,
    session::statements::ddl,
};
use shardline_backend::state::SqlLiteral;
use shardline_ddl::{
    inherited_collation,
    inverse::{self, AlterDiff},
};
use shardline_model::{
    catalog::{Catalog, Column},
    id::ShardId,
    sql::quote_identifier,
};
use shardline_router::{
    lexer::{Lexer, SqlMode, TokenKind, Tokens},
    plan::TableName,
    reserved::OWN_SCHEMA,
};

/// A database that does not exist. Unqualified parent tables of a copy are placed in it, so that
/// none of Shardline's own tables is taken for one.
const NO_SCHEMA: &str = "_shardline_parents";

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
pub(super) async fn dry_run_create(
    exec: &mut Executor,
    shard: ShardId,
    table: &TableName,
    sql: &[u8],
) -> Result<(Definition, Vec<ForeignKey>, String), Failure> {
    let copy = copy(exec, "new");
    let retargeted = retarget_create(exec, sql, table, &copy)?;
    let made = async |exec: &mut Executor| {
        exec.on_shard(shard, &retargeted).await?;
        read_copy(exec, shard, &copy).await
    };
    let made = in_own_schema(exec, "TABLE", shard, &[&copy], made).await;
    let (definition, mut keys, text) = made.map_err(|failure| renamed(failure, &copy, table))?;
    // Foreign keys that reference the table may predate it.
    let connection = exec.connection(shard).await?;
    let mariadb = connection.server_version().contains("MariaDB");
    exec.hold_or_release(connection);
    // This needs PROCESS, which the backend account for client statements lacks.
    let leading = foreign_keys::leading_sql(table, mariadb);
    let leading = exec.shared.distributed.control.query(shard, &leading).await;
    let leading = leading.map_err(|error| {
        SqlError::shard_unreachable(&exec.shard_name(shard), &error.to_string())
    })?;
    keys.extend(foreign_keys::keys(crate::cluster::schema::texts(leading)));
    let keys = keys.into_iter().map(|key| key.of_copy(&copy, table)).collect();
    // The server derives the names of constraints from the table's.
    let prefix = |name: &str| format!("CONSTRAINT `{}_", name.replace('`', "``"));
    Ok((definition, keys, text.replace(&prefix(&copy.table), &prefix(&table.table))))
}

/// Dry-runs an ALTER of an existing table.
///
/// # Errors
/// The server rejects the statement, or a foreign key cannot be enforced.
pub(super) async fn dry_run_alter(
    exec: &mut Executor,
    catalog: &Catalog,
    shard: ShardId,
    (table, now): (&TableName, &TableName),
    sql: &[u8],
) -> Result<AlterDryRun, Failure> {
    let (copy, moved) = (copy(exec, "rehearsal"), copy(exec, "moved"));
    let renames = table != now;
    let retargeted = retarget(sql, exec.mode, &copy, renames.then_some(&moved));
    let retargeted = retargeted.ok_or_else(|| not_found("ALTER TABLE"))?;
    let afterwards = if renames { &moved } else { &copy };
    let made = async |exec: &mut Executor| {
        let before = make_copy(exec, shard, table, &copy).await?;
        exec.on_shard(shard, &retargeted).await?;
        let (definition, keys, after) = read_copy(exec, shard, afterwards).await?;
        Ok((definition, keys, before, after))
    };
    let made = in_own_schema(exec, "TABLE", shard, &[&copy, &moved], made).await;
    let (definition, keys, before, after) =
        made.map_err(|failure| renamed(renamed(failure, &copy, table), &moved, now))?;
    if !catalog.has_all_details() {
        foreign_keys::check(&keys, catalog, afterwards, table)?;
    }
    let mut difference =
        inverse::difference(&crate::cluster::schema::full_name(table), &before, &after);
    if renames {
        let only = before == after;
        let back = format!(
            "RENAME TABLE {} TO {}",
            crate::cluster::schema::full_name(now),
            crate::cluster::schema::full_name(table)
        );
        difference = AlterDiff { back: only.then_some(back), only_speed: false };
    }
    Ok(AlterDryRun { definition, difference, texts: (before, after) })
}

/// Dry-runs a CREATE TABLE .. SELECT. Returns the equivalent CREATE TABLE without the query.
///
/// # Errors
/// The server rejects the statement.
pub(super) async fn dry_run_create_select(
    exec: &mut Executor,
    shard: ShardId,
    table: &TableName,
    head: &[u8],
    query: &[u8],
) -> Result<String, Failure> {
    let copy = copy(exec, "filled");
    let mut sql = retarget_create(exec, head, table, &copy)?;
    super::without_rows(&mut sql, query);
    let made = async |exec: &mut Executor| {
        exec.on_shard(shard, &sql).await?;
        definition_text(exec, shard, &copy).await
    };
    let made = in_own_schema(exec, "TABLE", shard, &[&copy], made).await;
    let text = made.map_err(|failure| renamed(failure, &copy, table))?;
    Ok(format!("CREATE TABLE {} {text}", crate::cluster::schema::full_name(table)))
}

/// Dry-runs a CREATE VIEW. Returns the view's columns and its SHOW CREATE VIEW output.
///
/// # Errors
/// The server rejects the statement.
pub(super) async fn dry_run_view(
    exec: &mut Executor,
    shard: ShardId,
    view: &TableName,
    body: &str,
) -> Result<(Definition, String), Failure> {
    let copy = copy(exec, "view");
    let create = format!("CREATE VIEW {} {body}", crate::cluster::schema::full_name(&copy));
    let made = async |exec: &mut Executor| {
        exec.on_shard(shard, create.as_bytes()).await?;
        let definition = super::read_definition(exec, shard, &copy).await?;
        // An empty sql_mode gives the quoting and escaping that the parser expects.
        let no_mode = SqlLiteral::text(b"", None);
        let no_mode = no_mode.map_err(|error| SqlError::internal(error.to_string()))?;
        let unmoded = exec.state.set_variable("sql_mode", no_mode);
        unmoded.map_err(|error| SqlError::internal(error.to_string()))?;
        exec.state.set_names(shardline_backend::state::Names::utf8mb4());
        // MySQL omits the default database from qualified names.
        exec.state.set_database(Some(OWN_SCHEMA));
        let sql = format!("SHOW CREATE VIEW {}", crate::cluster::schema::full_name(&copy));
        let rows = crate::cluster::schema::texts(exec.query_shard(shard, &sql).await?);
        let text = rows.into_iter().next().and_then(|row| row.into_iter().nth(1).flatten());
        let text = text.ok_or_else(|| SqlError::no_such_table(&copy.database, &copy.table))?;
        Ok((definition, text))
    };
    let made = in_own_schema(exec, "VIEW", shard, &[&copy], made).await;
    made.map_err(|failure| renamed(failure, &copy, view))
}

/// Has a server parse the body of a stored program.
///
/// # Errors
/// The server rejects it.
pub(crate) async fn dry_run_program(exec: &mut Executor, body: &str) -> Result<(), Failure> {
    let (shard, copy) = (super::prepare::first_shard(&exec.catalog())?, copy(exec, "program"));
    let create = format!("CREATE PROCEDURE {}() {body}", crate::cluster::schema::full_name(&copy));
    let made = async |exec: &mut Executor| exec.on_shard(shard, create.as_bytes()).await.map(drop);
    in_own_schema(exec, "PROCEDURE", shard, &[&copy], made).await
}

/// A CREATE TABLE for the copy, with the default collation of the real table's database.
fn retarget_create(
    exec: &Executor,
    sql: &[u8],
    table: &TableName,
    copy: &TableName,
) -> Result<Vec<u8>, SqlError> {
    let sql = retarget(sql, exec.mode, copy, None).ok_or_else(|| not_found("CREATE TABLE"))?;
    let catalog = exec.catalog();
    let database = catalog.databases.get(&table.database);
    let inherited = database
        .and_then(|one| inherited_collation::with_collation(&sql, exec.mode, &one.collation));
    Ok(inherited.unwrap_or(sql))
}

fn copy(exec: &Executor, kind: &str) -> TableName {
    let table = format!("{kind}_{}", exec.registration.id);
    TableName { database: OWN_SCHEMA.to_owned(), table }
}

/// Runs `made`, dropping the scratch tables or views in `copies` before and after it.
async fn in_own_schema<T>(
    exec: &mut Executor,
    kind: &str,
    shard: ShardId,
    copies: &[&TableName],
    made: impl AsyncFnOnce(&mut Executor) -> Result<T, Failure>,
) -> Result<T, Failure> {
    // The tables that the foreign keys reference do not exist in this schema.
    let own = exec.state.clone();
    let unchecked = exec.state.set_variable("foreign_key_checks", SqlLiteral::integer(0));
    unchecked.map_err(|error| SqlError::internal(error.to_string()))?;
    let names: Vec<String> =
        copies.iter().map(|copy| crate::cluster::schema::full_name(copy)).collect();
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
    exec.state = own;
    exec.diagnostics.clear();
    done
}

/// Creates an empty copy of the table and returns its definition text.
async fn make_copy(
    exec: &mut Executor,
    shard: ShardId,
    table: &TableName,
    copy: &TableName,
) -> Result<String, Failure> {
    let text = definition_text(exec, shard, table).await?;
    if !text.contains(" FOREIGN KEY (") {
        let like = format!(
            "CREATE TABLE {} LIKE {}",
            crate::cluster::schema::full_name(copy),
            crate::cluster::schema::full_name(table)
        );
        exec.on_shard(shard, like.as_bytes()).await?;
        return definition_text(exec, shard, copy).await;
    }
    // CREATE TABLE .. LIKE omits foreign keys.
    let body = text.split_once("(\n").map(|(_, body)| body).unwrap_or_default();
    let create = format!("CREATE TABLE {} (\n{body}", crate::cluster::schema::full_name(copy));
    let own = exec.state.clone();
    let no_mode = SqlLiteral::text(b"", None);
    let no_mode = no_mode.map_err(|error| SqlError::internal(error.to_string()))?;
    let unmoded = exec.state.set_variable("sql_mode", no_mode);
    unmoded.map_err(|error| SqlError::internal(error.to_string()))?;
    exec.state.set_names(shardline_backend::state::Names::utf8mb4());
    let made =
        exec.on_shard(shard, &with_parents_apart(create.as_bytes(), SqlMode::default())).await;
    exec.state = own;
    made?;
    definition_text(exec, shard, copy).await
}

async fn read_copy(
    exec: &mut Executor,
    shard: ShardId,
    copy: &TableName,
) -> Result<(Definition, Vec<ForeignKey>, String), Failure> {
    let definition = ddl::read_definition(exec, shard, copy).await?;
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
    let mut keys = crate::cluster::schema::texts(keys);
    for name in keys.iter_mut().flatten().flatten().filter(|name| *name == NO_SCHEMA) {
        OWN_SCHEMA.clone_into(name);
    }
    Ok((definition, foreign_keys::keys(keys), text))
}

/// Returns the SHOW CREATE TABLE output without the table name and the AUTO_INCREMENT counter.
pub(super) async fn definition_text(
    exec: &mut Executor,
    shard: ShardId,
    table: &TableName,
) -> Result<String, Failure> {
    let sql = format!("SHOW CREATE TABLE {}", crate::cluster::schema::full_name(table));
    // Use an sql_mode that gives the quoting that the parsers expect.
    let own = exec.state.clone();
    let mode = if exec.mode.no_backslash_escapes { "NO_BACKSLASH_ESCAPES" } else { "" };
    let mode = SqlLiteral::text(mode.as_bytes(), None);
    let mode = mode.map_err(|error| SqlError::internal(error.to_string()))?;
    let set = exec.state.set_variable("sql_mode", mode);
    set.map_err(|error| SqlError::internal(error.to_string()))?;
    let shown = exec.query_shard(shard, &sql).await;
    exec.state = own;
    let rows = crate::cluster::schema::texts(shown?);
    let text = rows.into_iter().next().and_then(|row| row.into_iter().nth(1).flatten());
    let text = text.ok_or_else(|| SqlError::no_such_table(&table.database, &table.table))?;
    let body = text.split_once("(\n").map_or(text.as_str(), |(_, body)| body);
    let body = body.replace(&format!(" REFERENCES `{NO_SCHEMA}`."), " REFERENCES ");
    Ok(crate::cluster::schema_change::without_counter(&format!("(\n{body}")))
}

/// Returns the value of the table option `AUTO_INCREMENT [=] number`. The column attribute of the
/// same name has no number.
pub(super) fn asked_counter(sql: &[u8], mode: SqlMode) -> Option<u64> {
    let tokens = Lexer::tokenize(sql, mode).ok()?;
    let number = |at: usize| {
        let at = if tokens.kind(at + 1) == Some(TokenKind::Equal) { at + 2 } else { at + 1 };
        let digits = tokens.kind(at) == Some(TokenKind::Integer);
        std::str::from_utf8(tokens.text(at)).ok().filter(|_| digits)?.parse().ok()
    };
    let words = (0..tokens.len()).filter(|at| tokens.is_keyword(*at, "AUTO_INCREMENT"));
    words.filter_map(number).next_back()
}

fn not_found(what: &str) -> SqlError {
    SqlError::not_supported(
        format!("cannot find the table name in this {what} statement"),
        "put the name directly after TABLE or ON",
    )
}

/// Replaces the copy's name with the real table's name in a server error.
fn renamed(failure: Failure, copy: &TableName, table: &TableName) -> Failure {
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

/// Rewrites the statement to target `copy`, replacing the name after TABLE (after ON in an index
/// statement). `renamed` replaces the new name of a RENAME clause.
fn retarget(
    sql: &[u8],
    mode: SqlMode,
    copy: &TableName,
    renamed: Option<&TableName>,
) -> Option<Vec<u8>> {
    let tokens = Lexer::tokenize(sql, mode).ok()?;
    let count = tokens.tokens.len();
    let words = [("INDEX", "ON"), ("TABLE", "TABLE"), ("SEQUENCE", "SEQUENCE")];
    let (_, before_name) = (0..count)
        .find_map(|at| words.into_iter().find(|(word, _)| tokens.is_keyword(at, word)))?;
    let mut at = (0..count).find(|index| tokens.is_keyword(*index, before_name))? + 1;
    if tokens.is_keyword(at, "IF") {
        at += if tokens.is_keyword(at + 1, "NOT") { 3 } else { 2 };
    }
    let mut places = vec![(at, copy)];
    if let Some(moved) = renamed {
        places.push((new_name(&tokens, at)?, moved));
    }
    let (mut text, mut done) = (Vec::new(), 0);
    for (at, name) in places {
        tokens.identifier(at)?;
        let mut end = at;
        if tokens.kind(at + 1) == Some(TokenKind::Dot) {
            tokens.identifier(at + 2)?;
            end = at + 2;
        }
        let first = tokens.tokens.get(at)?.span.range();
        text.extend_from_slice(&sql[done..first.start]);
        text.extend_from_slice(crate::cluster::schema::full_name(name).as_bytes());
        done = tokens.tokens.get(end)?.span.range().end;
    }
    text.extend_from_slice(&sql[done..]);
    Some(with_parents_apart(&text, mode))
}

/// Qualifies the unqualified tables after REFERENCES with [`NO_SCHEMA`].
fn with_parents_apart(sql: &[u8], mode: SqlMode) -> Vec<u8> {
    let Ok(tokens) = Lexer::tokenize(sql, mode) else { return sql.to_vec() };
    let mut text = sql.to_vec();
    for at in (1..tokens.len()).rev() {
        let is_parent = tokens.is_keyword(at - 1, "REFERENCES") && tokens.identifier(at).is_some();
        if is_parent && tokens.kind(at + 1) != Some(TokenKind::Dot) {
            let start = tokens.tokens[at].span.range().start;
            text.splice(start..start, format!(" {NO_SCHEMA}.").bytes());
        }
    }
    text
}

/// Returns the token index of the new name in `RENAME [TO | AS | =] name`.
fn new_name(tokens: &Tokens<'_>, from: usize) -> Option<usize> {
    let mut depth = 0_usize;
    for at in from..tokens.tokens.len() {
        match tokens.kind(at) {
            Some(TokenKind::LeftParen) => depth += 1,
            Some(TokenKind::RightParen) => depth = depth.saturating_sub(1),
            _ => {}
        }
        let of_part = ["COLUMN", "INDEX", "KEY"].iter().any(|word| tokens.is_keyword(at + 1, word));
        if depth == 0 && tokens.is_keyword(at, "RENAME") && !of_part {
            let to = tokens.is_keyword(at + 1, "TO")
                || tokens.is_keyword(at + 1, "AS")
                || tokens.kind(at + 1) == Some(TokenKind::Equal);
            return Some(if to { at + 2 } else { at + 1 });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_number_is_an_option_of_the_table() {
        let asked = |sql: &str| asked_counter(sql.as_bytes(), SqlMode::default());
        assert_eq!(
            asked("CREATE TABLE t (a INT AUTO_INCREMENT PRIMARY KEY) AUTO_INCREMENT=7"),
            Some(7)
        );
        assert_eq!(asked("ALTER TABLE t ADD b INT, auto_increment 1"), Some(1));
        assert_eq!(asked("ALTER TABLE t ADD b INT AUTO_INCREMENT, ADD c INT DEFAULT 5"), None);
    }

    #[test]
    fn the_name_is_replaced_wherever_it_stands() {
        let copy = TableName { database: "d".into(), table: "c".into() };
        let moved = TableName { database: "d".into(), table: "m".into() };
        let check = |sql: &str, renamed| {
            let text = retarget(sql.as_bytes(), SqlMode::default(), &copy, renamed);
            text.map(|text| String::from_utf8(text).unwrap())
        };
        let expected = |text: &str| Some(text.to_owned());
        let alter = "ALTER TABLE t ADD a int";
        assert_eq!(check(alter, None), expected("ALTER TABLE `d`.`c` ADD a int"));
        assert_eq!(
            check("alter online table if exists `x`.`t` drop b", None),
            expected("alter online table if exists `d`.`c` drop b")
        );
        assert_eq!(
            check("CREATE UNIQUE INDEX i ON x . t (a)", None),
            expected("CREATE UNIQUE INDEX i ON `d`.`c` (a)")
        );
        assert_eq!(check("DROP INDEX i ON t", None), expected("DROP INDEX i ON `d`.`c`"));
        assert_eq!(
            check("CREATE TABLE t (INDEX (a), a int)", None),
            expected("CREATE TABLE `d`.`c` (INDEX (a), a int)")
        );
        assert_eq!(
            check("ALTER TABLE t RENAME COLUMN a TO b, RENAME AS x.u", Some(&moved)),
            expected("ALTER TABLE `d`.`c` RENAME COLUMN a TO b, RENAME AS `d`.`m`")
        );
        assert_eq!(check("ALTER TABLE", None), None);
    }
}
