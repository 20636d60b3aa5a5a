//! Finds what a statement in the binlog changes. No I/O.

use shardline_binlog::control::Query;
use shardline_lexer::{Lexer, SqlMode, TokenKind, Tokens};

/// Bits of the logged `sql_mode`.
const ANSI_QUOTES: u64 = 1 << 2;
const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;
/// The keywords that say what CREATE, ALTER, DROP or RENAME applies to.
const OBJECTS: [&str; 15] = [
    "TABLE",
    "TABLES",
    "INDEX",
    "TRIGGER",
    "DATABASE",
    "SCHEMA",
    "TEMPORARY",
    "VIEW",
    "USER",
    "ROLE",
    "PROCEDURE",
    "FUNCTION",
    "EVENT",
    "PACKAGE",
    "SERVER",
];

/// What a statement does to a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// It changes the definition, or renames or drops the table.
    Definition,
    /// It removes all rows.
    Truncation,
    /// It may write rows, which are not logged.
    Rows,
}

/// Returns the effect of a logged statement on one table, if any. Names match in any letter case.
pub(crate) fn effect_on(query: &Query, database: &str, table: &str) -> Option<Effect> {
    let mode = SqlMode {
        ansi_quotes: query.sql_mode & ANSI_QUOTES != 0,
        no_backslash_escapes: query.sql_mode & NO_BACKSLASH_ESCAPES != 0,
        ..SqlMode::default()
    };
    let (database, table) = (database.to_lowercase(), table.to_lowercase());
    let Ok(tokens) = Lexer::tokenize(&query.sql, mode) else {
        let text = String::from_utf8_lossy(&query.sql).to_lowercase();
        return text.contains(&table).then_some(Effect::Definition);
    };
    let is_named =
        |at: usize, name: &str| tokens.identifier(at).is_some_and(|it| it.to_lowercase() == name);
    let is_table = |at: usize| match tokens.kind(at + 1) {
        Some(TokenKind::Dot) => is_named(at, &database) && is_named(at + 2, &table),
        _ => query.database.to_lowercase() == database && is_named(at, &table),
    };

    let verb = if tokens.is_keyword(1, "STATEMENT") { find(&tokens, 2, &["FOR"])? + 1 } else { 0 };
    let is_anywhere = || {
        (verb + 1..tokens.len())
            .any(|at| tokens.kind(at - 1) != Some(TokenKind::Dot) && is_table(at))
    };
    if is_any(&tokens, verb, &["INSERT", "UPDATE", "DELETE", "REPLACE", "LOAD"]) {
        return is_anywhere().then_some(Effect::Rows);
    }
    if tokens.is_keyword(verb, "TRUNCATE") {
        return is_anywhere().then_some(Effect::Truncation);
    }
    if !is_any(&tokens, verb, &["CREATE", "ALTER", "DROP", "RENAME"]) {
        return None;
    }

    let object = find(&tokens, verb + 1, &OBJECTS)?;
    let name = skip(&tokens, object + 1, &["IF", "NOT", "EXISTS"]);
    let is_changed = if is_any(&tokens, object, &["DATABASE", "SCHEMA"]) {
        let drops = tokens.is_keyword(verb, "DROP") || tokens.is_keyword(verb + 2, "REPLACE");
        drops && is_named(name, &database)
    } else if is_any(&tokens, object, &["INDEX", "TRIGGER"]) {
        find(&tokens, name, &["ON"]).is_some_and(|on| is_table(on + 1))
    } else if !is_any(&tokens, object, &["TABLE", "TABLES"]) {
        false
    } else if is_any(&tokens, verb, &["DROP", "RENAME"]) {
        is_anywhere()
    } else {
        // A second TABLE names the other side of an exchanged or converted partition.
        is_table(name) || find(&tokens, name, &["TABLE"]).is_some_and(|other| is_table(other + 1))
    };
    is_changed.then_some(Effect::Definition)
}

fn is_any(tokens: &Tokens<'_>, at: usize, keywords: &[&str]) -> bool {
    keywords.iter().any(|keyword| tokens.is_keyword(at, keyword))
}

fn find(tokens: &Tokens<'_>, from: usize, keywords: &[&str]) -> Option<usize> {
    (from..tokens.len()).find(|at| is_any(tokens, *at, keywords))
}

fn skip(tokens: &Tokens<'_>, from: usize, keywords: &[&str]) -> usize {
    (from..tokens.len()).find(|at| !is_any(tokens, *at, keywords)).unwrap_or(tokens.len())
}
