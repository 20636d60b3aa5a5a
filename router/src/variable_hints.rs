//! MySQL's `SET_VAR` optimizer hints on writes. The proxy reads some variables itself, and derives
//! statements from a write that lack its hints, so it sets those variables for the whole statement.

use crate::{
    lexer::{Lexer, SqlMode, TokenKind, Tokens},
    plan::Assignment,
};

/// The hintable variables that change what a write stores or rejects.
const VARIABLES: [&str; 12] = [
    "auto_increment_increment",
    "auto_increment_offset",
    "cte_max_recursion_depth",
    "div_precision_increment",
    "foreign_key_checks",
    "group_concat_max_len",
    "sql_auto_is_null",
    "sql_mode",
    "sql_safe_updates",
    "time_zone",
    "timestamp",
    "unique_checks",
];
const WRITES: [&str; 4] = ["INSERT", "REPLACE", "UPDATE", "DELETE"];
const OPENER: &[u8] = b"/*+";

/// A write, separated from the hints that the proxy applies.
#[derive(Debug)]
pub struct VariableHints {
    /// The first hint for each variable; a server ignores later ones.
    pub assignments: Vec<Assignment>,
    /// The statement with spaces in place of those hints.
    pub sql: Vec<u8>,
}

impl VariableHints {
    /// Returns None unless the statement is a write with such hints.
    pub fn of(sql: &[u8], mode: SqlMode) -> Option<Self> {
        if mode.is_mariadb()
            || !memchr::memchr_iter(b'/', sql).any(|at| sql[at..].starts_with(OPENER))
        {
            return None;
        }
        let tokens = Lexer::tokenize(sql, mode).ok()?;
        let is_write = |at| tokens.is_any_keyword(at, &WRITES);
        if !is_write(0) && !tokens.is_keyword(0, "WITH") {
            return None;
        }

        let mut hints = Self { assignments: Vec::new(), sql: sql.to_vec() };
        for comment in &tokens.comments {
            let range = comment.span.range();
            let Some(keyword) = (comment.before_token as usize).checked_sub(1) else { continue };
            let gap = &sql[tokens.tokens[keyword].span.range().end..range.start];
            if (is_write(keyword) || tokens.is_keyword(keyword, "SELECT"))
                && gap.trim_ascii().is_empty()
                && let Some(text) = sql[range.clone()].strip_prefix(OPENER)
                && let Some(Ok(list)) = text.strip_suffix(b"*/").map(|it| Lexer::tokenize(it, mode))
            {
                hints.take_from(&list, range.start + OPENER.len());
            }
        }
        (!hints.assignments.is_empty()).then_some(hints)
    }

    /// Takes the hints of one comment, whose content starts at byte `offset` of the statement.
    fn take_from(&mut self, list: &Tokens<'_>, offset: usize) {
        for at in 0..list.tokens.len() {
            // A server stops at a syntax error: an empty string, or a comma between hints.
            let is_between = at == 0 || list.text(at - 1) == b")";
            if matches!(list.text(at), b"''" | b"\"\"") || (is_between && list.text(at) == b",") {
                return;
            }
            let Some((name, value)) = set_var(list, at) else { continue };
            let (first, last) = (list.tokens[at].span.range(), list.tokens[at + 5].span.range());
            self.sql[offset + first.start..offset + last.end].fill(b' ');

            let is_same =
                |it: &_| matches!(it, Assignment::Session { name: own, .. } if *own == name);
            if !self.assignments.iter().any(is_same) {
                self.assignments.push(Assignment::Session { name, value });
            }
        }
    }
}

/// Reads the six tokens of `SET_VAR(name = value)`.
fn set_var(list: &Tokens<'_>, at: usize) -> Option<(String, String)> {
    let is_complete = list.is_keyword(at, "SET_VAR")
        && list.kind(at + 5) == Some(TokenKind::RightParen)
        && list.text(at + 1) == b"("
        && list.text(at + 3) == b"=";
    if !is_complete {
        return None;
    }

    let name = list.identifier(at + 2)?.to_lowercase();
    let value = str::from_utf8(list.text(at + 4)).ok()?;
    let text = Some(value.trim_matches(['\'', '"'])).filter(|it| !it.is_empty())?;
    let changes_parsing = name == "sql_mode"
        && !list.mode.changed_to(text).is_ok_and(|mode| parse_alike(mode, list.mode));
    (VARIABLES.contains(&name.as_str()) && !changes_parsing).then(|| (name, value.to_owned()))
}

/// Whether a text means the same in both modes. A server applies a statement's own `sql_mode` only
/// after parsing it, which a session variable cannot imitate otherwise.
pub fn parse_alike(one: SqlMode, other: SqlMode) -> bool {
    SqlMode { no_auto_value_on_zero: other.no_auto_value_on_zero, ..one } == other
}
