//! Writes the collation that a new table inherits from its database into its CREATE TABLE, so that
//! a dry run in another database gives the same columns. No I/O.

use shardline_lexer::{Lexer, SqlMode, TokenKind, Tokens};

/// Returns the statement with a COLLATE option, or None if it inherits nothing. The table's name
/// must be qualified.
pub fn with_collation(sql: &[u8], mode: SqlMode, collation: &str) -> Option<Vec<u8>> {
    let tokens = Lexer::tokenize(sql, mode).ok()?;
    let name = (0..tokens.len()).find(|at| tokens.kind(*at) == Some(TokenKind::Dot))? + 1;
    let is_table = (0..name).any(|at| tokens.is_keyword(at, "TABLE"));
    let has_columns = tokens.kind(name + 1) == Some(TokenKind::LeftParen);
    if !is_table || tokens.is_keyword(name + 1 + usize::from(has_columns), "LIKE") {
        return None;
    }
    let outer = outside_parentheses(&tokens, name + 1);
    let last = if has_columns { *outer.first()? } else { name };
    let options = outer.into_iter().take_while(|at| !tokens.is_keyword(*at, "PARTITION"));
    let is_charset = |at: &usize| {
        tokens.is_keyword(*at, "CHARSET")
            || tokens.is_keyword(*at, "COLLATE")
            || (tokens.is_keyword(*at, "SET")
                && ["CHARACTER", "CHAR"].iter().any(|word| tokens.is_keyword(at - 1, word)))
    };
    if options.into_iter().any(|at| is_charset(&at)) {
        return None;
    }
    let (head, tail) = sql.split_at(tokens.get(last)?.span.range().end);
    Some([head, format!(" COLLATE {collation} ").as_bytes(), tail].concat())
}

/// The tokens from `first` on that are in no parentheses, and the closing parentheses among them.
fn outside_parentheses(tokens: &Tokens<'_>, first: usize) -> Vec<usize> {
    let mut depth = 0_usize;
    let is_outside = |at: &usize| {
        match tokens.kind(*at) {
            Some(TokenKind::LeftParen) => depth += 1,
            Some(TokenKind::RightParen) => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0
    };
    (first..tokens.len()).filter(is_outside).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_table_without_its_own_default_inherits() {
        for (sql, expected) in [
            (
                "CREATE TABLE d.t (a CHAR(1) CHARSET x) ENGINE=x",
                Some("CREATE TABLE d.t (a CHAR(1) CHARSET x) COLLATE c  ENGINE=x"),
            ),
            ("CREATE TABLE d.t", Some("CREATE TABLE d.t COLLATE c ")),
            ("CREATE TABLE d.t (a INT) /*!40101 DEFAULT CHARSET=latin1 */", None),
            ("CREATE TABLE d.t (a INT) CHARACTER SET latin1", None),
            ("CREATE TABLE d.t (LIKE u)", None),
            ("CREATE TABLE d.t LIKE u", None),
            ("CREATE SEQUENCE d.t", None),
        ] {
            let found = with_collation(sql.as_bytes(), SqlMode::default(), "c");
            assert_eq!(found.as_deref(), expected.map(str::as_bytes), "{sql}");
        }
    }
}
