//! Derives the statement that the cluster binlog gets for a client's schema change.

use crate::{clauses::without_async, row_id};
use shardline_lexer::{Lexer, SqlMode, TokenKind};
use shardline_model::reserved_names::is_index_table;
use shardline_model::{binlog::Logged, details::ROW_ID};
use shardline_router::plan::{Ddl, DdlKind, TableName};
use shardline_syntax::ddl::{AlterSpec, AlterTable, AttributeKind, Column, splice};

/// Returns the statement as a plain server accepts it; `None` if it changes an internal table.
pub fn of_statement(ddl: &Ddl, mode: SqlMode, user: &str) -> Option<Logged> {
    let sql = match &ddl.kind {
        DdlKind::CreateTable { table, .. } | DdlKind::AlterTable { table, .. }
            if is_index_table(&table.table) =>
        {
            return None;
        }
        DdlKind::AlterTable { .. } | DdlKind::DropGlobalIndex { .. } => {
            without_method(without_async(&ddl.sql, mode).0, mode)
        }
        // A restore brings each definition as the shards had it.
        DdlKind::CreateTable { .. } => match std::str::from_utf8(&ddl.sql) {
            Ok(text) if text.contains(ROW_ID) => row_id::hide(text).into_bytes(),
            Ok(_) | Err(_) => ddl.sql.clone(),
        },
        _ => with_definer(&ddl.sql, mode, user),
    };
    Some(Logged::Statement { sql, user: user.to_owned() })
}

/// Returns a statement on one table that Shardline has built; `None` if the table is internal.
pub fn of_table(table: &TableName, sql: &str) -> Option<Logged> {
    let statement = Logged::Statement { sql: sql.as_bytes().to_vec(), user: String::new() };
    (!is_index_table(&table.table)).then_some(statement)
}

/// Names `user` as the definer of a new view or stored program that has none, or has CURRENT_USER.
/// A replica has no current user: MySQL rejects such a statement, and MariaDB leaves the definer empty.
pub fn with_definer(sql: &[u8], mode: SqlMode, user: &str) -> Vec<u8> {
    const KINDS: [&str; 7] =
        ["SQL", "VIEW", "AGGREGATE", "FUNCTION", "PROCEDURE", "TRIGGER", "EVENT"];
    let Ok(tokens) = Lexer::tokenize(sql, mode) else { return sql.to_vec() };
    let is = |at: usize, word: &str| tokens.is_keyword(at, word);
    let span = |at: usize| tokens.tokens[at].span.range();
    let mut at = if is(1, "OR") { 3 } else { 1 };
    at += if is(at, "ALGORITHM") { 3 } else { 0 };
    let kinds = match (is(0, "CREATE"), is(0, "ALTER")) {
        _ if user.is_empty() => return sql.to_vec(),
        (true, _) => &KINDS[..],
        (_, true) => &KINDS[..2],
        _ => return sql.to_vec(),
    };
    let replaced = if kinds.iter().any(|kind| is(at, kind)) {
        span(at).start..span(at).start
    } else if is(at, "DEFINER") && is(at + 2, "CURRENT_USER") {
        let is_call = tokens.kind(at + 4) == Some(TokenKind::RightParen);
        span(at).start..span(at + if is_call { 4 } else { 2 }).end
    } else {
        return sql.to_vec();
    };
    let clause = format!("DEFINER={} ", shardline_model::account::AccountName::of(user).in_sql());
    [&sql[..replaced.start], clause.as_bytes(), &sql[replaced.end..]].concat()
}

/// Sets ALGORITHM and LOCK to DEFAULT, and removes ONLINE. A server may be unable to run a change
/// without the lock that a shadow table avoids. COPY stays, as it can change values. MySQL numbers rows as the shards do only with COPY.
fn without_method(sql: &[u8], mode: SqlMode) -> Vec<u8> {
    let Some(alter) = AlterTable::parse(sql, mode) else { return sql.to_vec() };
    let is_numbered =
        |it: &Column| it.has(&AttributeKind::AutoIncrement) || it.type_name == "serial";
    let copies = !mode.is_mariadb()
        && alter
            .specs
            .iter()
            .any(|spec| matches!(spec, AlterSpec::Add(it) if it.column().is_some_and(is_numbered)));
    let methods = alter.options().filter(|it| it.name == "ALGORITHM" || it.name == "LOCK");
    let edits = methods.map(|option| {
        let is_copy =
            option.name == "ALGORITHM" && (copies || option.value.eq_ignore_ascii_case("COPY"));
        (option.value_span.clone(), if is_copy { "COPY" } else { "DEFAULT" })
    });
    let copy = copies.then_some((alter.specs_start..alter.specs_start, " ALGORITHM = COPY, "));
    splice(sql, edits.chain(copy).chain(alter.online.clone().map(|span| (span, ""))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definer_is_always_named() {
        for (sql, expected) in [
            ("CREATE TRIGGER g", "CREATE # TRIGGER g"),
            (
                "create or replace algorithm=merge view v",
                "create or replace algorithm=merge # view v",
            ),
            ("ALTER SQL SECURITY INVOKER VIEW v", "ALTER # SQL SECURITY INVOKER VIEW v"),
            ("/*!50003 CREATE*/ /*!50003 EVENT e*/", "/*!50003 CREATE*/ /*!50003 # EVENT e*/"),
            ("CREATE DEFINER = CURRENT_USER() FUNCTION f()", "CREATE #  FUNCTION f()"),
            ("CREATE DEFINER=CURRENT_USER EVENT e", "CREATE #  EVENT e"),
            ("CREATE DEFINER=b EVENT e", "CREATE DEFINER=b EVENT e"),
            ("ALTER PROCEDURE p COMMENT ''", "ALTER PROCEDURE p COMMENT ''"),
            ("CREATE DATABASE event", "CREATE DATABASE event"),
            ("DROP VIEW v", "DROP VIEW v"),
        ] {
            let named = with_definer(sql.as_bytes(), SqlMode::default(), "a");
            assert_eq!(String::from_utf8_lossy(&named), expected.replace('#', "DEFINER=`a`@`%`"));
        }
    }

    #[test]
    fn the_method_is_left_to_the_replica() {
        for (sql, expected) in [
            (
                "ALTER TABLE t FORCE, lock=none, ALGORITHM COPY",
                "ALTER TABLE t FORCE, lock=DEFAULT, ALGORITHM COPY",
            ),
            ("ALTER TABLE t FORCE, ALGORITHM=INPLACE", "ALTER TABLE t FORCE, ALGORITHM=DEFAULT"),
            ("CREATE INDEX i ON t (a) LOCK SHARED", "CREATE INDEX i ON t (a) LOCK DEFAULT"),
            ("ALTER ONLINE TABLE t FORCE", "ALTER  TABLE t FORCE"),
            ("ALTER TABLE t CHANGE algorithm copy INT", "ALTER TABLE t CHANGE algorithm copy INT"),
            (
                "ALTER TABLE t ADD CHECK (algorithm = copy)",
                "ALTER TABLE t ADD CHECK (algorithm = copy)",
            ),
        ] {
            assert_eq!(without_method(sql.as_bytes(), SqlMode::default()), expected.as_bytes());
        }
    }
}
