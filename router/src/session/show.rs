//! Parses SHOW. Either the session answers it, or any shard does, since all have the full schema.

use crate::{
    cursor::Cursor,
    lexer::{TokenKind, Tokens},
    parse::Pieces,
    plan::{Plan, Refusal, SessionList, SessionStatement, ShowTarget, TableName},
    session::{Recognised, any_shard, end, transactions},
    splice::{Edits, Splicer},
};

/// SHOW variants that any one shard can answer for the cluster.
const ON_ANY_SHARD: &[&str] = &[
    "TABLE TYPES",
    "COLUMNS",
    "FIELDS",
    "FULL COLUMNS",
    "FULL FIELDS",
    "VARIABLES",
    "GLOBAL VARIABLES",
    "SESSION VARIABLES",
    "LOCAL VARIABLES",
    "ENGINES",
    "STORAGE ENGINES",
    "ENGINE",
    "CHARSET",
    "CHARACTER SET",
    "COLLATION",
    "COLLATIONS",
    "CREATE VIEW",
    "CREATE DATABASE",
    "CREATE SCHEMA",
    "CREATE PROCEDURE",
    "CREATE FUNCTION",
    "CREATE PACKAGE",
    "CREATE SEQUENCE",
    "CREATE USER",
    "SLAVE STATUS",
    "SLAVE HOSTS",
    "ALL SLAVES STATUS",
    "REPLICA STATUS",
    "ALL REPLICAS STATUS",
    "REPLICA HOSTS",
    "PLUGINS",
    "PRIVILEGES",
    "PROFILES",
    "PROFILE",
    "CONTRIBUTORS",
    "AUTHORS",
    "LOCALES",
];

pub(super) fn recognise(
    cursor: &mut Cursor<'_, '_>,
    database: Option<&str>,
) -> Result<Recognised, Refusal> {
    cursor.index += 1;
    let session = |statement| Ok(Recognised::Plan(Plan::Session(statement)));
    if let Some(statement) = filtered(cursor.tokens, needs_cluster) {
        return session(statement);
    }
    let otherwise = |cursor: &Cursor<'_, '_>| {
        filtered(cursor.tokens, |_, _| true).ok_or_else(|| cursor.unexpected("LIKE or WHERE"))
    };
    if cursor.accept_any(&["DATABASES", "SCHEMAS"]) {
        return session(match pattern(cursor, &["Database", "schema_name"]) {
            Some(like) => SessionStatement::ShowDatabases { like },
            None => otherwise(cursor)?,
        });
    }
    if cursor.is("EVENTS") || cursor.are("CREATE EVENT") {
        return session(otherwise(cursor).unwrap_or(SessionStatement::Event));
    }
    if cursor.accept("CREATE TABLE") {
        let table = cursor.table(database)?;
        end(cursor)?;
        return session(SessionStatement::ShowCreateTable { table });
    }
    if cursor.accept("CREATE VIEW") {
        return session(SessionStatement::ShowDefinitions(ShowTarget::View(
            cursor.table(database)?,
        )));
    }
    if cursor.accept("CREATE FUNCTION") {
        return session(SessionStatement::ShowDefinitions(ShowTarget::Function(
            cursor.table(database)?,
        )));
    }
    if cursor.are("CREATE DATABASE") || cursor.are("CREATE SCHEMA") {
        return Ok(Recognised::Plan(any_shard(true)));
    }
    if ["CREATE TRIGGER", "TRIGGERS", "FULL TRIGGERS"].iter().any(|words| cursor.are(words)) {
        return session(SessionStatement::ShowDefinitions(ShowTarget::Triggers));
    }
    if ["TABLES", "FULL TABLES"].iter().any(|words| cursor.are(words)) {
        return session(SessionStatement::ShowDefinitions(ShowTarget::Tables));
    }
    if cursor.are("OPEN TABLES") {
        return session(SessionStatement::ShowDefinitions(ShowTarget::OpenTables));
    }
    let lists = ["PROCEDURE STATUS", "FUNCTION STATUS", "PACKAGE STATUS", "PACKAGE BODY STATUS"];
    if lists.iter().any(|words| cursor.are(words)) {
        return session(SessionStatement::ShowDefinitions(ShowTarget::Routines));
    }
    if cursor.accept_any(&["INDEX", "INDEXES", "KEYS"]) {
        let table = table_from(cursor, database)?;
        return session(SessionStatement::ShowDefinitions(ShowTarget::Indexes(table)));
    }
    if cursor.accept_any(&["COLUMNS", "FIELDS", "FULL COLUMNS", "FULL FIELDS"]) {
        let table = table_from(cursor, database)?;
        return session(SessionStatement::ShowDefinitions(ShowTarget::Columns(table)));
    }
    if cursor.accept("TABLE STATUS") {
        return session(table_status(cursor)?);
    }
    if cursor.accept_any(&["MASTER STATUS", "BINLOG STATUS", "BINARY LOG STATUS"]) {
        end(cursor)?;
        return session(SessionStatement::ShowBinlog { files: false });
    }
    if cursor.accept_any(&["MASTER LOGS", "BINARY LOGS"]) {
        end(cursor)?;
        return session(SessionStatement::ShowBinlog { files: true });
    }
    if cursor.accept("BINLOG EVENTS") {
        return session(super::binlog::events(cursor)?);
    }
    if cursor.accept("CREATE USER") {
        let user = if cursor.at_end() { None } else { super::account::account(cursor)? };
        end(cursor)?;
        return session(SessionStatement::ShowCreateUser { user });
    }
    if cursor.accept("GRANTS") {
        return session(grants(cursor)?);
    }
    if cursor.accept("SHARDS") {
        end(cursor)?;
        return session(SessionStatement::ShowShards);
    }
    if cursor.accept("JOBS") {
        end(cursor)?;
        return session(SessionStatement::ShowJobs);
    }
    if let Some(statement) = transactions::show(cursor)? {
        return session(statement);
    }
    let errors_only = cursor.is("ERRORS");
    if cursor.accept_any(&["WARNINGS", "ERRORS"]) {
        let (offset, limit) = limit(cursor)?;
        let statement =
            SessionStatement::ShowWarnings { errors_only, count_only: false, offset, limit };
        return session(statement);
    }
    if cursor.is("COUNT") {
        return session(count(cursor)?);
    }
    if cursor.are("PROCESSLIST") || cursor.are("FULL PROCESSLIST") {
        let full = cursor.accept("FULL");
        cursor.index += 1;
        end(cursor)?;
        return session(SessionStatement::ShowSessions(SessionList::Processes { full }));
    }
    if cursor.is("SESSIONS") {
        cursor.index += 1;
        end(cursor)?;
        return session(SessionStatement::ShowSessions(SessionList::Sessions));
    }
    let start = cursor.index;
    let global = cursor.is("GLOBAL");
    cursor.accept_any(&["GLOBAL", "SESSION", "LOCAL"]);
    if cursor.accept("VARIABLES")
        && let Some(Some(like)) = pattern(cursor, &["Variable_name"])
        && OWN.iter().any(|own| like.replace('\\', "").to_ascii_lowercase().starts_with(own))
    {
        return session(SessionStatement::ShowVariables { global, like });
    }
    cursor.index = start;
    cursor.accept_any(&["GLOBAL", "SESSION", "LOCAL"]);
    if cursor.accept("STATUS") {
        return session(match pattern(cursor, &["Variable_name"]) {
            Some(like) => SessionStatement::ShowStatus { like },
            None => otherwise(cursor)?,
        });
    }
    cursor.index = start;
    if ON_ANY_SHARD.iter().any(|words| cursor.are(words)) {
        return Ok(Recognised::Plan(any_shard(true)));
    }
    Err(Refusal::not_supported(
        format!("SHOW {} is not supported", cursor.describe_next().trim_matches('\'')),
        "see docs/reference/sql.md for the supported SHOW statements",
    ))
}

/// `FROM table [FROM database]`.
fn table_from(cursor: &mut Cursor<'_, '_>, database: Option<&str>) -> Result<TableName, Refusal> {
    cursor.accept_any(&["FROM", "IN"]);
    let mut table = cursor.table(database.or(Some("")))?;
    if cursor.accept_any(&["FROM", "IN"]) {
        table.database = cursor.identifier().ok_or_else(|| cursor.unexpected("a database name"))?;
    }
    if table.database.is_empty() {
        return Err(Refusal::no_database());
    }
    Ok(table)
}

/// Columns for which a shard has only partial values: table statistics and key uniqueness.
const OF_CLUSTER: [&str; 10] = [
    "Key",
    "Non_unique",
    "Rows",
    "Avg_row_length",
    "Data_length",
    "Max_data_length",
    "Index_length",
    "Data_free",
    "Auto_increment",
    "Update_time",
];

/// Splits a SHOW at WHERE if `is_one` matches a token, so the cluster-wide result is filtered.
fn filtered(
    tokens: &Tokens<'_>,
    is_one: fn(&Tokens<'_>, usize) -> bool,
) -> Option<SessionStatement> {
    let at = (1..tokens.len()).find(|at| tokens.is_keyword(*at, "WHERE"))?;
    (at + 1..tokens.len()).find(|at| is_one(tokens, *at))?;
    let pieces = Pieces::from_tokens(tokens);
    let at = (1..pieces.len()).find(|at| pieces.is_word(*at, "WHERE"))?;
    let splicer = Splicer { pieces: &pieces, edits: Edits::default(), params: None };
    let (show, condition) = (splicer.text(0..at), splicer.text(at + 1..pieces.len()));
    Some(SessionStatement::ShowWhere { show, condition })
}

/// Whether one shard may evaluate this token wrongly: a subquery, call or [`OF_CLUSTER`] column.
fn needs_cluster(tokens: &Tokens<'_>, at: usize) -> bool {
    let Some(name) = tokens.identifier(at) else { return false };
    let is = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(&name));
    let is_call =
        tokens.kind(at + 1) == Some(TokenKind::LeftParen) && !is(&["AND", "OR", "NOT", "IN"]);
    is_call || is(&["SELECT"]) || is(&OF_CLUSTER)
}

/// `[FROM | IN database] [LIKE .. | WHERE ..]`.
fn table_status(cursor: &mut Cursor<'_, '_>) -> Result<SessionStatement, Refusal> {
    let mut database = None;
    if cursor.accept_any(&["FROM", "IN"]) {
        database = Some(cursor.identifier().ok_or_else(|| cursor.unexpected("a database name"))?);
    }
    Ok(SessionStatement::ShowTableStatus { database })
}

/// Name prefixes of the variables that only the proxy knows.
const OWN: [&str; 2] = ["shardline", "event_s"];

/// `[FOR CURRENT_USER[()] | FOR user[@host]]` to the end.
fn grants(cursor: &mut Cursor<'_, '_>) -> Result<SessionStatement, Refusal> {
    let mut user = None;
    if cursor.accept("FOR") {
        if cursor.is("CURRENT_ROLE") {
            return Err(Refusal::not_supported(
                "SHOW GRANTS FOR CURRENT_ROLE is not supported",
                "use the role name, which SELECT CURRENT_ROLE() returns",
            ));
        }
        if cursor.accept("CURRENT_USER") {
            cursor.accept_kind(TokenKind::LeftParen);
            cursor.accept_kind(TokenKind::RightParen);
        } else {
            let name = cursor.name_or_string().ok_or_else(|| cursor.unexpected("a user name"))?;
            let host = cursor.host().unwrap_or_default();
            user = Some(shardline_model::account::AccountName { user: &name, host: &host }.key());
        }
    }
    end(cursor)?;
    Ok(SessionStatement::ShowGrants { user })
}

/// `COUNT(*) WARNINGS | ERRORS`.
fn count(cursor: &mut Cursor<'_, '_>) -> Result<SessionStatement, Refusal> {
    cursor.index += 1;
    let star = cursor.accept_kind(TokenKind::LeftParen)
        && cursor.accept_kind(TokenKind::Star)
        && cursor.accept_kind(TokenKind::RightParen);
    let errors_only = cursor.is("ERRORS");
    if !star || !cursor.accept_any(&["WARNINGS", "ERRORS"]) {
        return Err(cursor.unexpected("COUNT(*) WARNINGS or COUNT(*) ERRORS"));
    }
    end(cursor)?;
    Ok(SessionStatement::ShowWarnings { errors_only, count_only: true, offset: 0, limit: None })
}

/// `[LIMIT [offset,] count]` to the end.
fn limit(cursor: &mut Cursor<'_, '_>) -> Result<(u64, Option<u64>), Refusal> {
    if !cursor.accept("LIMIT") {
        return end(cursor).map(|()| (0, None));
    }
    let first = cursor.integer().ok_or_else(|| cursor.unexpected("a number"))?;
    let result = if cursor.accept_kind(TokenKind::Comma) {
        (first, Some(cursor.integer().ok_or_else(|| cursor.unexpected("a number"))?))
    } else if cursor.accept("OFFSET") {
        (cursor.integer().ok_or_else(|| cursor.unexpected("a number"))?, Some(first))
    } else {
        (0, Some(first))
    };
    end(cursor).map(|()| result)
}

/// Parses a final `[LIKE 'p' | WHERE column LIKE 'p' | WHERE column = 'name']`; None otherwise.
fn pattern(cursor: &mut Cursor<'_, '_>, columns: &[&str]) -> Option<Option<String>> {
    if cursor.at_end() {
        return Some(None);
    }
    let mut equal = false;
    if !cursor.accept("LIKE") {
        let named = cursor.accept("WHERE")
            && cursor.identifier().is_some_and(|name| {
                columns.iter().any(|column| column.eq_ignore_ascii_case(&name))
            });
        equal = named && cursor.accept_kind(TokenKind::Equal);
        if !named || (!equal && !cursor.accept("LIKE")) {
            return None;
        }
    }
    let text = cursor.string().filter(|_| cursor.at_end())?;
    let plain = || text.replace('\\', "\\\\").replace('%', "\\%").replace('_', "\\_");
    Some(Some(if equal { plain() } else { text }))
}
