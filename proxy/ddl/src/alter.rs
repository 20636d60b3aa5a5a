//! What an ALTER TABLE or DROP INDEX says that the definitions before and after it do not show.

use shardline_error::SqlError;
use shardline_lexer::{Lexer, SqlMode, TokenKind, Tokens};

/// ER_BAD_NULL_ERROR, which an INSERT gives and an ALTER TABLE does not.
const NULL_IN_COLUMN: u16 = 1048;

/// Returns an index's name after the statement; `None` if the statement drops it.
pub fn index_name(sql: &[u8], mode: SqlMode, name: &str) -> Option<String> {
    let Ok(tokens) = Lexer::tokenize(sql, mode) else { return Some(name.to_owned()) };
    let is_it = |at: usize| tokens.identifier(at).is_some_and(|it| it.eq_ignore_ascii_case(name));
    for at in 1..tokens.len() {
        let named = after_if_exists(&tokens, at + 1);
        if !["INDEX", "KEY"].iter().any(|word| tokens.is_keyword(at, word)) || !is_it(named) {
            continue;
        }
        if tokens.is_keyword(at - 1, "DROP") {
            return None;
        }
        if tokens.is_keyword(at - 1, "RENAME") {
            return tokens.identifier(named + 2).map(String::from);
        }
    }
    Some(name.to_owned())
}

/// If the statement declares a primary key, returns it with `clause` before its own clauses.
pub fn before_primary_key(sql: &[u8], mode: SqlMode, clause: &str) -> Option<Vec<u8>> {
    let tokens = Lexer::tokenize(sql, mode).ok()?;
    let is_declared =
        |at: usize| tokens.is_keyword(at, "PRIMARY") && !tokens.is_keyword(at - 1, "DROP");
    (1..tokens.len()).find(|at| is_declared(*at))?;
    let table = (0..tokens.len()).find(|at| tokens.is_keyword(*at, "TABLE"))?;
    let first = crate::clauses::first_clause(&tokens, table);
    let (head, rest) = sql.split_at(tokens.get(first)?.span.range().start);
    Some([head, clause.as_bytes(), b", ", rest].concat())
}

/// Removes `index` from each `CONSTRAINT name FOREIGN KEY index (`; `None` if there is none. MariaDB
/// ignores it, but names the constraint after it when it does not check the existing rows.
pub fn without_ignored_index_names(sql: &[u8], mode: SqlMode) -> Option<Vec<u8>> {
    let tokens = Lexer::tokenize(sql, mode).ok()?;
    let is_ignored = |at: &usize| {
        tokens.is_keyword(at - 4, "CONSTRAINT")
            && tokens.is_keyword(at - 2, "FOREIGN")
            && tokens.kind(at + 1) == Some(TokenKind::LeftParen)
    };
    let mut edited = sql.to_vec();
    for at in (4..tokens.len()).rev().filter(is_ignored) {
        edited.drain(tokens.get(at)?.span.range());
    }
    (edited.len() < sql.len()).then_some(edited)
}

/// Turns each `DROP CONSTRAINT` of a name that `is_index` into `DROP INDEX`; `None` if there is none.
/// The shards have a global unique key as a plain index, which is no constraint.
pub fn with_indexes_dropped(
    sql: &[u8],
    mode: SqlMode,
    is_index: impl Fn(&str) -> bool,
) -> Option<Vec<u8>> {
    let tokens = Lexer::tokenize(sql, mode).ok()?;
    let drops_index = |at: &usize| {
        tokens.is_keyword(at - 1, "DROP")
            && tokens.is_keyword(*at, "CONSTRAINT")
            && tokens.identifier(after_if_exists(&tokens, at + 1)).is_some_and(|it| is_index(&it))
    };
    let mut edited = sql.to_vec();
    for at in (1..tokens.len()).rev().filter(drops_index) {
        edited.splice(tokens.get(at)?.span.range(), *b"INDEX");
    }
    (edited.len() < sql.len()).then_some(edited)
}

/// Turns the error of a job that copied a table into the one that the server's ALTER TABLE gives.
pub fn error_of_job(text: &str, mode: SqlMode) -> SqlError {
    let parse = || {
        let (number, rest) = text.split_once(": ERROR ")?.1.split_once(" (")?;
        let (state, message) = rest.split_once("): ")?;
        Some((number.parse().ok()?, state.as_bytes().try_into().ok()?, message.to_owned()))
    };
    let (number, state, message) = match parse() {
        Some((NULL_IN_COLUMN, _, message)) if mode.is_mariadb() => {
            let column = message.split('\'').nth(1).unwrap_or_default();
            (1265, *b"01000", format!("Data truncated for column '{column}' at row 1"))
        }
        Some((NULL_IN_COLUMN, ..)) => (1138, *b"22004", "Invalid use of NULL value".to_owned()),
        Some(error) => error,
        None => return SqlError::invalid_sharding(text.to_owned()),
    };
    SqlError::from_server(number, state, message.into_bytes())
}

fn after_if_exists(tokens: &Tokens<'_>, at: usize) -> usize {
    if tokens.is_keyword(at, "IF") && tokens.is_keyword(at + 1, "EXISTS") { at + 2 } else { at }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_is_followed_through_the_statement() {
        let name = |sql: &str| index_name(sql.as_bytes(), SqlMode::default(), "u");
        assert_eq!(name("ALTER TABLE t DROP KEY IF EXISTS `U`, ADD KEY u (a)"), None);
        assert_eq!(name("DROP INDEX u ON t"), None);
        assert_eq!(name("ALTER TABLE t RENAME INDEX u TO v").as_deref(), Some("v"));
        assert_eq!(name("ALTER TABLE t DROP u, DROP FOREIGN KEY u").as_deref(), Some("u"));
    }
}
