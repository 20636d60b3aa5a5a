//! Keeps the meaning of a prepared statement when the session's SQL mode changes. A server parses
//! it once, but the proxy plans its text again, and sends that to the shards. No I/O.

use crate::{
    lexer::{Lexer, SqlMode, TokenKind, Tokens, literal::unquote},
    naming::replace_keeping_names,
};

/// The words before which `NOT` is part of another operator or clause.
const AFTER_NOT: [&str; 7] = ["BETWEEN", "EXISTS", "IN", "LIKE", "NULL", "REGEXP", "RLIKE"];

/// Whether every text has the same tokens and precedence in both modes.
#[inline]
pub fn reads_alike(one: SqlMode, other: SqlMode) -> bool {
    one.ansi_quotes == other.ansi_quotes
        && one.no_backslash_escapes == other.no_backslash_escapes
        && one.pipes_as_concat == other.pipes_as_concat
        && one.high_not_precedence == other.high_not_precedence
}

/// Returns the text that means in mode `to` what `sql` means in mode `from`.
///
/// # Errors
/// The name of the mode for which the statement has an operator with no other spelling.
pub fn respell(sql: &[u8], from: SqlMode, to: SqlMode) -> Result<Vec<u8>, &'static str> {
    // Planning reports the error.
    let Ok(tokens) = Lexer::tokenize(sql, from) else { return Ok(sql.to_vec()) };
    let quotes_differ = from.ansi_quotes != to.ansi_quotes;
    let escapes_differ = from.no_backslash_escapes != to.no_backslash_escapes;

    let mut edits = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let text = token.span.of(sql);
        let is_requoted = quotes_differ && text.starts_with(b"\"");
        let is_misread = is_requoted || (escapes_differ && text.contains(&b'\\'));
        let spelled = match token.kind {
            TokenKind::QuotedIdentifier if is_requoted => identifier(&text[1..text.len() - 1]),
            TokenKind::String if is_misread => string(&unquote(text, from), to),
            TokenKind::NationalString if is_misread => {
                [&text[..1], &string(&unquote(&text[1..], from), to)].concat()
            }
            TokenKind::PipePipe if from.pipes_as_concat && !to.pipes_as_concat => {
                return Err("PIPES_AS_CONCAT");
            }
            TokenKind::PipePipe if !from.pipes_as_concat && to.pipes_as_concat => b"OR".to_vec(),
            _ if from.high_not_precedence != to.high_not_precedence && negates(&tokens, at) => {
                return Err("HIGH_NOT_PRECEDENCE");
            }
            _ => continue,
        };
        edits.push((token.span.range(), spelled));
    }
    Ok(replace_keeping_names(sql, from, edits))
}

fn negates(tokens: &Tokens<'_>, at: usize) -> bool {
    tokens.is_keyword(at, "NOT")
        && !(at > 0 && tokens.is_keyword(at - 1, "IS"))
        && !AFTER_NOT.iter().any(|word| tokens.is_keyword(at + 1, word))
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

    fn respelled(sql: &str, from: &str, to: &str) -> Result<String, &'static str> {
        let [from, to] = [from, to].map(|it| SqlMode::parse(it).expect("a mode"));
        respell(sql.as_bytes(), from, to).map(|it| String::from_utf8(it).expect("text"))
    }

    #[test]
    fn quotes_and_escapes_keep_their_meaning() {
        for (sql, from, to, expected) in [
            (r#"DO "a""`b", '"'"#, "ANSI_QUOTES", "", r#"DO  `a"``b` , '"'"#),
            (r#"DO "it's" || b"#, "", "ANSI", "DO  'it''s'   OR  b"),
            (r"DO 'C:\', N'\n'", "NO_BACKSLASH_ESCAPES", "", r"DO  'C:\\' ,  N'\\n' "),
            (r"DO 'a\'\\'", "", "NO_BACKSLASH_ESCAPES", r"DO  'a''\' "),
            (
                "DO a IS NOT TRUE, b NOT IN (1)",
                "HIGH_NOT_PRECEDENCE",
                "",
                "DO a IS NOT TRUE, b NOT IN (1)",
            ),
        ] {
            assert_eq!(respelled(sql, from, to).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn operators_without_another_spelling_are_refused() {
        assert_eq!(respelled("DO a || b", "ANSI", ""), Err("PIPES_AS_CONCAT"));
        assert_eq!(respelled("DO NOT a", "", "HIGH_NOT_PRECEDENCE"), Err("HIGH_NOT_PRECEDENCE"));
    }
}
