//! Derives the statement that the cluster binlog gets for a client's schema change.

use crate::{clauses::without_async, row_id};
use shardline_lexer::{Lexer, SqlMode, TokenKind};
use shardline_model::reserved_names::is_index_table;
use shardline_model::{binlog::Logged, details::ROW_ID};
use shardline_router::plan::{Ddl, DdlKind, TableName};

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
/// without the lock that a shadow table avoids.
fn without_method(sql: &[u8], mode: SqlMode) -> Vec<u8> {
    const VALUES: [&str; 7] =
        ["COPY", "INPLACE", "INSTANT", "NOCOPY", "NONE", "SHARED", "EXCLUSIVE"];
    let Ok(tokens) = Lexer::tokenize(sql, mode) else { return sql.to_vec() };
    let is_any = |at: usize, words: &[&str]| words.iter().any(|it| tokens.is_keyword(at, it));
    let (mut text, mut done, mut depth) = (Vec::new(), 0, 0_usize);
    for at in 1..tokens.len() {
        match tokens.kind(at) {
            Some(TokenKind::LeftParen) => depth += 1,
            Some(TokenKind::RightParen) => depth = depth.saturating_sub(1),
            _ => {}
        }
        let name =
            at.saturating_sub(1 + usize::from(tokens.kind(at - 1) == Some(TokenKind::Equal)));
        // ALGORITHM is not reserved: `CHANGE algorithm copy INT` renames a column.
        let is_column = is_any(name.saturating_sub(1), &["CHANGE", "COLUMN", "EXISTS"]);
        let is_value = is_any(at, &VALUES) && is_any(name, &["ALGORITHM", "LOCK"]) && !is_column;
        let is_online = at == 1 && is_any(at, &["ONLINE"]);
        if is_online || (is_value && depth == 0) {
            let span = tokens.tokens[at].span.range();
            text.extend_from_slice(&sql[done..span.start]);
            text.extend_from_slice(if is_online { b"" } else { b"DEFAULT" });
            done = span.end;
        }
    }
    [&text, &sql[done..]].concat()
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
                "ALTER TABLE t FORCE, lock=DEFAULT, ALGORITHM DEFAULT",
            ),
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
