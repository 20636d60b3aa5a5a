//! What an ALTER TABLE or DROP INDEX says that the definitions before and after it do not show.

use shardline_lexer::{Lexer, SqlMode, TokenKind, Tokens};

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
    let name = after_if_exists(&tokens, table + 1);
    let first = if tokens.kind(name + 1) == Some(TokenKind::Dot) { name + 3 } else { name + 1 };
    let (head, rest) = sql.split_at(tokens.get(first)?.span.range().start);
    Some([head, clause.as_bytes(), b", ", rest].concat())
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
