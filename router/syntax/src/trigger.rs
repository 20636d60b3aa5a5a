//! What a trigger takes from its table and its database when it is created. Both may change later.

use crate::ddl::{ShownTable, splice};
use shardline_lexer::{Lexer, SqlMode, TokenKind, Tokens};
use std::collections::BTreeSet;

/// The `NEW` and `OLD` columns in a trigger's text that the table lacks, in lower case. A server keeps
/// such a trigger, but does not create it again.
pub fn missing_columns(text: &str, sql_mode: &str, table: &ShownTable<'_>) -> BTreeSet<String> {
    let Some(tokens) = tokenize(text, sql_mode) else { return BTreeSet::new() };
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

/// Spells out the database's `collation` for the string variables that inherit it.
pub fn with_variable_collation(text: &str, sql_mode: &str, collation: &str) -> String {
    let Some(tokens) = tokenize(text, sql_mode) else { return text.to_owned() };
    let is_any = |at: usize, words: &str| words.split(' ').any(|it| tokens.is_keyword(at, it));
    let character_set = collation.split('_').next().unwrap_or(collation);
    let edits = (0..tokens.len()).filter(|at| is_any(*at, "DECLARE")).filter_map(|declare| {
        let start =
            (declare + 2..).step_by(2).find(|at| tokens.kind(*at) != Some(TokenKind::Comma))?;
        let end = (start..tokens.len())
            .find(|at| is_any(*at, "DEFAULT") || tokens.kind(*at) == Some(TokenKind::Semicolon))?;
        let has = |words: &str| (start + 1..end).any(|at| is_any(at, words));
        if !is_any(start, "CHAR CHARACTER VARCHAR TINYTEXT TEXT MEDIUMTEXT LONGTEXT LONG ENUM SET")
            || has("SET CHARSET COLLATE ASCII UNICODE BYTE VARBINARY")
        {
            return None;
        }
        let collate = if has("BINARY") || collation == character_set {
            String::new()
        } else {
            format!(" COLLATE {collation}")
        };
        let end = tokens.tokens[end - 1].span.end as usize;
        Some((end..end, format!(" CHARACTER SET {character_set}{collate} ")))
    });
    String::from_utf8_lossy(&splice(text.as_bytes(), edits)).into_owned()
}

fn tokenize<'a>(text: &'a str, sql_mode: &str) -> Option<Tokens<'a>> {
    let mode = SqlMode::parse(sql_mode).unwrap_or_default();
    Lexer::tokenize(text.as_bytes(), SqlMode { utf8: true, utf8_names: true, ..mode }).ok()
}
