//! The statements that an application runs, counted by their text without its values.

use shardline_lexer::TokenKind;
use shardline_syntax::cursor::Sql;
use std::collections::BTreeMap;

/// Maximum number of distinct statements. Later ones are only counted.
const DIGESTS_MAX: usize = 10_000;
/// The bytes of a statement that are read.
pub(crate) const STATEMENT_BYTES_MAX: usize = 16 << 10;

/// Statements and how often each ran.
#[derive(Debug, Default)]
pub struct Workload {
    /// Executions by default database and normalized text.
    pub(crate) digests: BTreeMap<(String, String), u64>,
    /// Executions of the statements beyond [`DIGESTS_MAX`].
    pub(crate) dropped: u64,
}

impl Workload {
    /// Adds `count` executions of a statement or digest. An empty `database` is unknown.
    pub fn add(&mut self, database: &str, text: &[u8], count: u64) {
        let Some(sql) = Sql::of_prefix(&text[..text.len().min(STATEMENT_BYTES_MAX)]) else {
            return;
        };
        let mut first = sql.cursor();
        while first.eat_kind(TokenKind::LeftParen) {}
        if !first.is_any("SELECT WITH INSERT REPLACE UPDATE DELETE XA") {
            return;
        }
        let key = (database.to_owned(), normalize(&sql));
        let has_room = self.digests.len() < DIGESTS_MAX || self.digests.contains_key(&key);
        let total = if has_room { self.digests.entry(key).or_default() } else { &mut self.dropped };
        *total = total.saturating_add(count);
    }

    /// Whether it has no statement.
    pub fn is_empty(&self) -> bool {
        self.digests.is_empty()
    }
}

/// Replaces values with `?` and lists of values with one, so that no data reaches the advice.
fn normalize(sql: &Sql<'_>) -> String {
    let mut text = String::new();
    let mut cursor = sql.cursor();
    while let Some(kind) = cursor.kind() {
        let is_value = kind.is_literal() || kind == TokenKind::Parameter;
        let word = if is_value { "?".into() } else { String::from_utf8_lossy(cursor.text()) };
        cursor.step();
        if kind == TokenKind::Semicolon {
            break;
        }
        let is_attached = matches!(kind, TokenKind::Comma | TokenKind::RightParen | TokenKind::Dot);
        if !is_attached && !text.is_empty() && !text.ends_with(['(', '.']) {
            text.push(' ');
        }
        text.push_str(&word);
        for (list, one) in [("?, ?", "?"), ("(...)", "(?)"), ("(?), (?)", "(?)")] {
            if text.ends_with(list) {
                text.replace_range(text.len() - list.len().., one);
            }
        }
    }
    text
}
