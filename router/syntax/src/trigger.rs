//! The columns that a trigger names. A server keeps a trigger when one of them is dropped or renamed,
//! but does not create it again.

use crate::ddl::ShownTable;
use shardline_lexer::{Lexer, SqlMode, TokenKind};
use std::collections::BTreeSet;

/// The `NEW` and `OLD` columns in a trigger's text that the table lacks, in lower case.
pub fn missing_columns(text: &str, sql_mode: &str, table: &ShownTable<'_>) -> BTreeSet<String> {
    let mode =
        SqlMode { utf8: true, utf8_names: true, ..SqlMode::parse(sql_mode).unwrap_or_default() };
    let Ok(tokens) = Lexer::tokenize(text.as_bytes(), mode) else { return BTreeSet::new() };
    let is_row = |at: &usize| {
        tokens.identifier(*at).is_some_and(|it| ["new", "old"].contains(&&*it.to_lowercase()))
            && tokens.kind(at + 1) == Some(TokenKind::Dot)
            // A database may have such a name too.
            && !matches!(tokens.kind(at + 3), Some(TokenKind::Dot | TokenKind::LeftParen))
            && !["INTO", "JOIN", "UPDATE"].iter().any(|word| tokens.is_keyword(at - 1, word))
    };
    let named = (1..tokens.len()).filter(is_row).filter_map(|at| tokens.identifier(at + 2));
    named
        .map(|it| it.to_lowercase())
        .filter(|name| table.columns().all(|it| it.name.to_lowercase() != *name))
        .collect()
}
