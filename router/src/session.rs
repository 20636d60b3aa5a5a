//! Recognizes statements that bypass the planner: those that the session executes (SET, USE,
//! transactions, KILL, some SHOW), those that any shard can answer, and unsupported ones. It works
//! on tokens, because sqlparser supports too few of them.

pub(crate) mod account;
mod administrative;
mod binlog;
pub(crate) mod body_assignments;
mod lock;
mod maintain;
mod operations;
mod prepared;
mod refused;
pub(crate) mod routine;
pub(crate) mod set;
mod show;
mod transactions;
pub mod trigger;

use crate::{
    cursor::Cursor,
    ddl::temporary,
    lexer::{Span, TokenKind, Tokens},
    plan::{
        InsertId, Plan, Refusal, SessionStatement, ShardSql, ShowTarget, Single, StatementTraits,
        Target,
    },
};

/// The class of a statement, determined from its leading keywords.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "the value is short-lived")]
pub(crate) enum Recognised {
    /// A finished plan.
    Plan(Plan),
    /// A prefix followed by a statement that needs planning.
    Prefixed {
        /// The kind of prefix.
        prefix: Prefix,
        /// The statement's first token.
        statement: usize,
    },
    /// A schema change, for the DDL recogniser.
    Ddl,
    /// A query or DML statement, for the planner.
    Statement,
}

/// A prefix that wraps another statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prefix {
    /// EXPLAIN: nothing is executed.
    Explain,
    /// `ANALYZE`: executed.
    Analyze,
    /// `SET STATEMENT .. FOR`: executed.
    Set,
}

/// Classifies a statement. `tokens` must be non-empty and have no trailing semicolon.
pub(crate) fn recognise(
    tokens: &Tokens<'_>,
    database: Option<&str>,
) -> Result<Recognised, Refusal> {
    let mut cursor = Cursor::new(tokens);
    let first = tokens.text(0).to_ascii_uppercase();
    if tokens.kind(0) == Some(TokenKind::LeftParen) {
        return Ok(Recognised::Statement);
    }
    if matches!(first.as_slice(), b"EXPLAIN" | b"DESCRIBE" | b"DESC" | b"SET") {
        check_prefixes(tokens)?;
    }
    let session = |statement| Ok(Recognised::Plan(Plan::Session(statement)));
    let reads = matches!(first.as_slice(), b"SELECT" | b"WITH");
    let own = if reads { operations::tables(tokens) } else { Vec::new() };
    let recognised = match first.as_slice() {
        b"SELECT" | b"WITH" if !own.is_empty() => {
            session(SessionStatement::ReadOperations { tables: own })
        }
        b"SELECT" | b"TABLE" | b"INSERT" | b"REPLACE" | b"UPDATE" | b"DELETE" | b"WITH"
        | b"VALUES" | b"DO" | b"LOAD" => {
            return Ok(Recognised::Statement);
        }
        b"GRANT" | b"REVOKE" | b"CREATE" | b"ALTER" | b"DROP" | b"RENAME" | b"SET"
            if account::is(&cursor) =>
        {
            let statement = account::recognise(&mut cursor, database)?;
            session(SessionStatement::Account(Box::new(statement)))
        }
        _ if routine::is_event(tokens) => session(SessionStatement::Event),
        b"HANDLER" => session(SessionStatement::Handler),
        b"CREATE" | b"DROP" if temporary::is(&cursor) => {
            let statement = temporary::recognise(tokens, database)?;
            session(SessionStatement::Temporary(Box::new(statement)))
        }
        b"CREATE" | b"DROP" if routine::is(tokens) => {
            let statement = routine::recognise(tokens, database)?;
            session(SessionStatement::Routine(Box::new(statement)))
        }
        b"CREATE" | b"DROP" if trigger::is(tokens) => {
            let statement = trigger::recognise(tokens, database)?;
            session(SessionStatement::Trigger(Box::new(statement)))
        }
        b"PREPARE" | b"EXECUTE" | b"DEALLOCATE" => session(prepared::recognise(&mut cursor)?),
        b"DROP" if cursor.are("DROP PREPARE") => session(prepared::recognise(&mut cursor)?),
        b"CREATE" | b"ALTER" | b"DROP" | b"TRUNCATE" | b"RENAME" => {
            if let Some(statement) = maintain::of_partitions(cursor, database) {
                return session(statement);
            }
            refused::statement(&cursor)?;
            return Ok(Recognised::Ddl);
        }
        _ if routine::is_program(tokens) => session(SessionStatement::Program),
        b"BEGIN" | b"START" | b"COMMIT" | b"ROLLBACK" | b"SAVEPOINT" | b"RELEASE" => {
            session(transaction(&mut cursor)?)
        }
        b"SET" => set::recognise(&mut cursor),
        b"SHOW" => show::recognise(&mut cursor, database),
        b"USE" => {
            cursor.index += 1;
            let database =
                cursor.identifier().ok_or_else(|| cursor.unexpected("a database name"))?;
            end(&cursor)?;
            session(SessionStatement::Use { database })
        }
        b"CALL" => match transactions::call(&mut cursor)? {
            Some(statement) => session(statement),
            None => {
                cursor.index += 1;
                session(SessionStatement::Call { name: cursor.table(database)? })
            }
        },
        b"PURGE" if cursor.accept_any(&["PURGE BINARY LOGS", "PURGE MASTER LOGS"]) => {
            session(binlog::purge(&mut cursor)?)
        }
        b"KILL" => session(kill(&mut cursor)?),
        b"ANALYZE" | b"OPTIMIZE" | b"CHECK" | b"REPAIR" | b"CHECKSUM" if maintain::is(&cursor) => {
            session(maintain::recognise(&mut cursor, database)?)
        }
        b"EXPLAIN" | b"DESCRIBE" | b"DESC" | b"ANALYZE" => explain(&mut cursor, database),
        b"HELP" => Ok(Recognised::Plan(any_shard(true))),
        b"LOCK" | b"UNLOCK" | b"FLUSH" => match lock::recognise(&mut cursor, database)? {
            Some(statement) => session(statement),
            None => Err(refused::statement(&cursor)
                .err()
                .unwrap_or_else(|| cursor.unexpected("a supported statement"))),
        },
        _ => {
            refused::statement(&cursor)?;
            Err(Refusal::syntax(
                format!("unknown statement starting with {}", cursor.describe_next()),
                "check the spelling; docs/reference/sql.md lists the supported statements",
            ))
        }
    }?;
    let parameters = tokens.iter().any(|token| token.kind == TokenKind::Parameter);
    let is_call =
        matches!(recognised, Recognised::Plan(Plan::Session(SessionStatement::Call { .. })));
    if parameters && !is_call && matches!(recognised, Recognised::Plan(Plan::Session(_))) {
        return Err(Refusal::not_supported(
            "parameters (?) are not supported in statements that the proxy executes itself",
            "replace the parameter with a literal",
        ));
    }
    Ok(recognised)
}

/// Returns a plan that runs the statement unchanged on any shard.
pub(crate) fn any_shard(returns_rows: bool) -> Plan {
    Plan::Single(Single {
        target: Target::Any,
        sql: ShardSql::Unchanged,
        traits: StatementTraits { returns_rows, ..StatementTraits::default() },
        insert_id: InsertId::None,
    })
}

fn end(cursor: &Cursor<'_, '_>) -> Result<(), Refusal> {
    if cursor.at_end() { Ok(()) } else { Err(cursor.unexpected("the end of the statement")) }
}

fn transaction(cursor: &mut Cursor<'_, '_>) -> Result<SessionStatement, Refusal> {
    let name = |cursor: &mut Cursor<'_, '_>| {
        let name = cursor.identifier().ok_or_else(|| cursor.unexpected("a savepoint name"))?;
        end(cursor).map(|()| name)
    };
    if cursor.accept("SAVEPOINT") {
        return Ok(SessionStatement::Savepoint { name: name(cursor)? });
    }
    if cursor.accept("RELEASE SAVEPOINT") {
        return Ok(SessionStatement::ReleaseSavepoint { name: name(cursor)? });
    }
    if cursor.is("BEGIN") {
        refused::statement(cursor)?;
        cursor.index += 1;
        cursor.accept("WORK");
        end(cursor)?;
        return Ok(SessionStatement::Begin { read_only: false, consistent_snapshot: false });
    }
    if cursor.accept("START TRANSACTION") {
        return start_transaction(cursor);
    }
    if cursor.accept("COMMIT") {
        let (chain, release) = completion(cursor)?;
        return Ok(SessionStatement::Commit { chain, release });
    }
    if cursor.accept("ROLLBACK") {
        cursor.accept("WORK");
        if cursor.accept("TO") {
            cursor.accept("SAVEPOINT");
            return Ok(SessionStatement::RollbackTo { name: name(cursor)? });
        }
        let (chain, release) = completion(cursor)?;
        return Ok(SessionStatement::Rollback { chain, release });
    }
    refused::statement(cursor)?;
    cursor.index += 1;
    Err(cursor.unexpected("TRANSACTION or SAVEPOINT"))
}

fn start_transaction(cursor: &mut Cursor<'_, '_>) -> Result<SessionStatement, Refusal> {
    let (mut read_only, mut consistent_snapshot) = (false, false);
    if cursor.at_end() {
        return Ok(SessionStatement::Begin { read_only, consistent_snapshot });
    }
    loop {
        if cursor.accept("READ ONLY") {
            read_only = true;
        } else if cursor.accept("WITH CONSISTENT SNAPSHOT") {
            consistent_snapshot = true;
        } else if !cursor.accept("READ WRITE") {
            return Err(cursor.unexpected("READ ONLY, READ WRITE or WITH CONSISTENT SNAPSHOT"));
        }
        if !cursor.accept_kind(TokenKind::Comma) {
            break;
        }
    }
    end(cursor)?;
    Ok(SessionStatement::Begin { read_only, consistent_snapshot })
}

/// `[WORK] [AND [NO] CHAIN] [[NO] RELEASE]` to the end: chain and release.
fn completion(cursor: &mut Cursor<'_, '_>) -> Result<(bool, bool), Refusal> {
    cursor.accept("WORK");
    let chain = !cursor.accept("AND NO CHAIN") && cursor.accept("AND CHAIN");
    let release = !cursor.accept("NO RELEASE") && cursor.accept("RELEASE");
    end(cursor)?;
    Ok((chain, release))
}

fn kill(cursor: &mut Cursor<'_, '_>) -> Result<SessionStatement, Refusal> {
    cursor.index += 1;
    cursor.accept_any(&["HARD", "SOFT"]);
    let query_only = cursor.accept("QUERY");
    if !query_only {
        cursor.accept("CONNECTION");
    }
    let Some(id) = cursor.integer() else {
        return Err(Refusal::not_supported(
            format!("KILL requires a numeric connection id, not {}", cursor.describe_next()),
            "find the id with SHOW PROCESSLIST",
        ));
    };
    end(cursor)?;
    Ok(SessionStatement::Kill { id, query_only })
}

/// Each EXPLAIN SHARDING and SET STATEMENT reads the rest of the text again, while the outer ones keep
/// their tokens. Without a limit, memory would grow with the square of the text's length.
fn check_prefixes(tokens: &Tokens<'_>) -> Result<(), Refusal> {
    const PREFIXES_MAX: usize = 16;
    let is_prefix = |at: &usize| {
        (tokens.is_any_keyword(at + 1, &["SHARDING", "ROUTE"])
            && tokens.is_any_keyword(*at, &["EXPLAIN", "DESCRIBE", "DESC"]))
            || Cursor { tokens, index: *at }.are("SET STATEMENT")
    };
    match (0..tokens.len()).filter(is_prefix).nth(PREFIXES_MAX) {
        None => Ok(()),
        Some(_) => Err(Refusal::syntax(
            format!(
                "the statement has more than {PREFIXES_MAX} EXPLAIN SHARDING or SET STATEMENT prefixes"
            ),
            "set all variables in one SET STATEMENT",
        )),
    }
}

fn explain(cursor: &mut Cursor<'_, '_>, database: Option<&str>) -> Result<Recognised, Refusal> {
    let analyze = cursor.is("ANALYZE");
    if analyze {
        refused::statement(cursor)?;
    }
    cursor.index += 1;
    if !analyze && cursor.accept_any(&["SHARDING", "ROUTE"]) {
        let statement = explained(cursor)?;
        return Ok(Recognised::Plan(Plan::Session(SessionStatement::ExplainSharding {
            statement,
        })));
    }
    if !analyze && cursor.accept("ANALYZE SHARDING") {
        let statement = explained(cursor)?;
        return match is_planned(cursor.tokens, cursor.index) {
            true => {
                Ok(Recognised::Plan(Plan::Session(SessionStatement::AnalyzeSharding { statement })))
            }
            false => Err(cursor.unexpected("SELECT, INSERT, REPLACE, UPDATE or DELETE")),
        };
    }
    if cursor.accept("FORMAT") {
        cursor.accept_kind(TokenKind::Equal);
        cursor.index += 1;
    } else {
        cursor.accept_any(&["EXTENDED", "PARTITIONS"]);
    }
    let statement = cursor.index;
    if is_planned(cursor.tokens, statement) {
        let prefix = if analyze { Prefix::Analyze } else { Prefix::Explain };
        return Ok(Recognised::Prefixed { prefix, statement });
    }
    if analyze || cursor.tokens.identifier(statement).is_none() {
        return Err(cursor.unexpected("a statement or a table name"));
    }
    let shown = ShowTarget::Columns(cursor.table(database)?);
    Ok(Recognised::Plan(Plan::Session(SessionStatement::ShowDefinitions(shown))))
}

/// Whether a query or DML statement starts at token `first`.
pub(crate) fn is_planned(tokens: &Tokens<'_>, first: usize) -> bool {
    let verbs = ["SELECT", "INSERT", "REPLACE", "UPDATE", "DELETE", "WITH", "VALUES"];
    tokens.kind(first) == Some(TokenKind::LeftParen)
        || verbs.iter().any(|verb| tokens.is_keyword(first, verb))
}

/// Returns the byte range of the statement after EXPLAIN SHARDING.
fn explained(cursor: &mut Cursor<'_, '_>) -> Result<std::ops::Range<usize>, Refusal> {
    if cursor.accept("FORMAT") {
        return Err(Refusal::not_supported(
            "EXPLAIN SHARDING does not support FORMAT",
            "remove the FORMAT option",
        ));
    }
    let (Some(first), Some(last)) = (cursor.tokens.get(cursor.index), cursor.tokens.last()) else {
        return Err(cursor.unexpected("a statement"));
    };
    Ok(Span { start: first.span.start, end: last.span.end }.range())
}
