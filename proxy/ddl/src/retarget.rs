//! Redirects a CREATE or ALTER statement to another table.

use crate::spec::full_name;
use shardline_lexer::{Lexer, SqlMode, TokenKind, Tokens};
use shardline_router::plan::TableName;

/// A database that does not exist. Unqualified parent tables of a copy are placed in it, so that
/// none of Shardline's own tables is taken for one.
pub const NO_SCHEMA: &str = "_shardline_parents";

/// Returns the value of the table option `AUTO_INCREMENT [=] number`. The column attribute of the
/// same name has no number.
pub fn asked_counter(sql: &[u8], mode: SqlMode) -> Option<u64> {
    let tokens = Lexer::tokenize(sql, mode).ok()?;
    let number = |at: usize| {
        let at = if tokens.kind(at + 1) == Some(TokenKind::Equal) { at + 2 } else { at + 1 };
        let digits = tokens.kind(at) == Some(TokenKind::Integer);
        std::str::from_utf8(tokens.text(at)).ok().filter(|_| digits)?.parse().ok()
    };
    let words = (0..tokens.len()).filter(|at| tokens.is_keyword(*at, "AUTO_INCREMENT"));
    words.filter_map(number).next_back()
}

/// Rewrites the statement to target `copy`, replacing the name after TABLE (after ON in an index
/// statement). `renamed` replaces the new name of a RENAME clause.
pub fn retarget(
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
        text.extend_from_slice(full_name(name).as_bytes());
        done = tokens.tokens.get(end)?.span.range().end;
    }
    text.extend_from_slice(&sql[done..]);
    Some(with_parents_apart(&text, mode))
}

/// Qualifies the unqualified tables after REFERENCES with [`NO_SCHEMA`].
pub fn with_parents_apart(sql: &[u8], mode: SqlMode) -> Vec<u8> {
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
