//! Keeps the meaning of a prepared statement when the session's SQL mode changes. A server parses
//! it once, but the proxy plans its text again, and sends that to the shards. No I/O.

use crate::{
    lexer::{Lexer, SqlMode, TokenKind, literal::unquote},
    naming::replace_keeping_names,
};
use std::collections::BTreeSet;

/// The modes that a server applies when it prepares a statement. Those for quotes and escapes are
/// not among them: responses report these to the client, so [`respell`] changes the text instead.
const PREPARE_MODES: [&str; 5] = [
    "EMPTY_STRING_IS_NULL",
    "HIGH_NOT_PRECEDENCE",
    "IGNORE_SPACE",
    "PIPES_AS_CONCAT",
    "REAL_AS_FLOAT",
];
/// MySQL also resolves types and groups then.
const MYSQL_PREPARE_MODES: [&str; 2] = ["NO_UNSIGNED_SUBTRACTION", "ONLY_FULL_GROUP_BY"];
/// The modes that imply some of those. A server lists what they imply too.
const COMBINATIONS: [&str; 7] =
    ["ANSI", "DB2", "MAXDB", "MSSQL", "MYSQL323", "MYSQL40", "POSTGRESQL"];

/// Returns the `sql_mode` in which a statement runs, or `None` if that is the `current` one.
pub fn execution_mode(prepared: &str, current: &str, is_mariadb: bool) -> Option<String> {
    let is_fixed = |name: &&str| {
        PREPARE_MODES.contains(name) || (!is_mariadb && MYSQL_PREPARE_MODES.contains(name))
    };
    let [fixed, now] =
        [prepared, current].map(|it| BTreeSet::from_iter(it.split(',').filter(is_fixed)));
    let rest = current.split(',').filter(|it| !is_fixed(it) && !COMBINATIONS.contains(it));
    (fixed != now).then(|| Vec::from_iter(rest.chain(fixed).filter(|it| !it.is_empty())).join(","))
}

/// Whether quotes and escapes mean the same in both modes.
#[inline]
pub fn quotes_alike(one: SqlMode, other: SqlMode) -> bool {
    one.ansi_quotes == other.ansi_quotes && one.no_backslash_escapes == other.no_backslash_escapes
}

/// Returns the text whose strings and names mean in mode `to` what those of `sql` mean in `from`.
/// `None` if it has a LIKE whose default escape character would differ, as it does on MySQL.
pub fn respell(sql: &[u8], from: SqlMode, to: SqlMode) -> Option<Vec<u8>> {
    // Planning reports the error.
    let Ok(tokens) = Lexer::tokenize(sql, from) else { return Some(sql.to_vec()) };
    let quotes_differ = from.ansi_quotes != to.ansi_quotes;
    let escapes_differ = from.no_backslash_escapes != to.no_backslash_escapes;
    let count = |word: &str| (0..tokens.len()).filter(|at| tokens.is_keyword(*at, word)).count();
    if escapes_differ && !from.is_mariadb() && count("LIKE") > count("ESCAPE") {
        return None;
    }

    let mut edits = Vec::new();
    for token in tokens.iter() {
        let text = token.span.of(sql);
        let is_requoted = quotes_differ && text.starts_with(b"\"");
        let is_misread = is_requoted || (escapes_differ && text.contains(&b'\\'));
        let spelled = match token.kind {
            TokenKind::QuotedIdentifier if is_requoted => identifier(&text[1..text.len() - 1]),
            TokenKind::String if is_misread => string(&unquote(text, from), to),
            TokenKind::NationalString if is_misread => {
                [&text[..1], &string(&unquote(&text[1..], from), to)].concat()
            }
            _ => continue,
        };
        edits.push((token.span.range(), spelled));
    }
    Some(replace_keeping_names(sql, from, edits))
}

/// Puts the content of a name in double quotes into backticks.
fn identifier(content: &[u8]) -> Vec<u8> {
    let mut text = vec![b'`'];
    let mut bytes = content.iter();
    while let Some(&byte) = bytes.next() {
        match byte {
            b'"' => drop(bytes.next()),
            b'`' => text.push(byte),
            _ => {}
        }
        text.push(byte);
    }
    text.push(b'`');
    text
}

fn string(value: &[u8], mode: SqlMode) -> Vec<u8> {
    let mut text = vec![b'\''];
    for &byte in value {
        if byte == b'\'' || (byte == b'\\' && !mode.no_backslash_escapes) {
            text.push(byte);
        }
        text.push(byte);
    }
    text.push(b'\'');
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_escapes_keep_their_meaning() {
        for (sql, from, to, expected) in [
            (r#"DO "a""`b", '"'"#, "ANSI_QUOTES", "", r#"DO  `a"``b` , '"'"#),
            (r#"DO "it's""#, "", "ANSI", "DO  'it''s' "),
            (r"DO 'C:\', N'\n'", "NO_BACKSLASH_ESCAPES", "", r"DO  'C:\\' ,  N'\\n' "),
            (r"DO 'a\'\\'", "", "NO_BACKSLASH_ESCAPES", r"DO  'a''\' "),
        ] {
            let [from, to] = [from, to].map(|it| SqlMode::parse(it).expect("a mode"));
            assert_eq!(respell(sql.as_bytes(), from, to), Some(expected.into()), "{sql}");
        }
    }

    #[test]
    fn syntax_is_from_the_preparation_and_strictness_from_the_execution() {
        let ansi = "REAL_AS_FLOAT,PIPES_AS_CONCAT,ANSI_QUOTES,IGNORE_SPACE,ANSI,STRICT_ALL_TABLES";
        for (prepared, current, is_mariadb, expected) in [
            ("", ansi, true, Some("ANSI_QUOTES,STRICT_ALL_TABLES")),
            (ansi, "", true, Some("IGNORE_SPACE,PIPES_AS_CONCAT,REAL_AS_FLOAT")),
            ("STRICT_ALL_TABLES,ONLY_FULL_GROUP_BY", "", true, None),
            ("STRICT_ALL_TABLES,ONLY_FULL_GROUP_BY", "", false, Some("ONLY_FULL_GROUP_BY")),
        ] {
            assert_eq!(execution_mode(prepared, current, is_mariadb).as_deref(), expected);
        }
    }
}
