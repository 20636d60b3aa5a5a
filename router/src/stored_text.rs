//! Keeps the bytes of the strings in a view or stored program, when the proxy reads it from a server.

use crate::lexer::{
    Lexer, SqlMode, TokenKind, Tokens, charset::is_ascii_safe, literal::unquote,
    raw_string::RawString,
};
use data_encoding::HEXLOWER;
use shardline_syntax::ddl::splice;
use std::ops::Range;

/// Writes in hexadecimal the strings of a definition that a conversion to UTF-8 would change. `sql` is
/// as a server stores it, in `charset`. Returns `None` if the lexer cannot read it.
pub fn with_exact_strings(sql: &[u8], charset: &str, mode: SqlMode) -> Option<Vec<u8>> {
    let tokens = Lexer::tokenize(sql, mode).ok().filter(|_| is_ascii_safe(charset))?;
    let mut edits = RawString::edits(&tokens);
    if charset.starts_with("utf8") || charset == "binary" {
        edits.extend(separator_edits(&tokens));
        for string in tokens.iter().filter(|it| it.kind == TokenKind::String) {
            let (range, value) = (string.span.range(), unquote(string.span.of(sql), mode));
            if str::from_utf8(&value).is_err()
                && !edits.iter().any(|it| it.0.contains(&range.start))
            {
                edits
                    .push((range, format!(" _binary x'{}'", HEXLOWER.encode(&value)).into_bytes()));
            }
        }
    }
    Some(splice(sql, edits))
}

/// Writes in hexadecimal each `GROUP_CONCAT` separator that is not UTF-8. A server prints its bytes.
pub(crate) fn with_hexadecimal_separators(sql: Vec<u8>, mode: SqlMode) -> Vec<u8> {
    match Lexer::tokenize(&sql, mode).map(|tokens| separator_edits(&tokens)) {
        Ok(edits) => splice(&sql, edits),
        Err(_) => sql,
    }
}

/// A separator takes no introducer.
fn separator_edits(tokens: &Tokens<'_>) -> Vec<(Range<usize>, Vec<u8>)> {
    let is_raw = |at: &usize| {
        tokens[*at].kind == TokenKind::String
            && tokens.is_keyword(at - 1, "SEPARATOR")
            && str::from_utf8(tokens.text(*at)).is_err()
    };
    let edit = |at: usize| {
        let digits = HEXLOWER.encode(&unquote(tokens.text(at), tokens.mode));
        (tokens[at].span.range(), format!(" x'{digits}'").into_bytes())
    };
    (1..tokens.len()).filter(is_raw).map(edit).collect()
}

/// The non-ASCII strings that have no introducer, and could have one.
pub fn plain_strings(sql: &[u8]) -> Vec<(Range<usize>, Vec<u8>)> {
    let Ok(tokens) = Lexer::tokenize(sql, SqlMode::default()) else { return Vec::new() };
    let is_plain = |at: &usize| {
        tokens[*at].kind == TokenKind::String
            && !tokens.text(*at).is_ascii()
            && tokens[at - 1].kind != TokenKind::Introducer
            && !tokens.is_keyword(at - 1, "SEPARATOR")
    };
    let string =
        |at: usize| (tokens[at].span.range(), unquote(tokens.text(at), tokens.mode).into_owned());
    (1..tokens.len()).filter(is_plain).map(string).collect()
}

/// Whether a definition that a server has converted to UTF-8 may have lost bytes of a string.
pub fn may_be_damaged(converted: &[u8], charset: &str, mode: SqlMode) -> bool {
    let is_suspect = |it: &RawString| !it.value.is_ascii() || it.value.contains(&b'?');
    str::from_utf8(converted).is_err()
        || (charset != "utf8mb4"
            && Lexer::tokenize(converted, mode)
                .is_ok_and(|it| RawString::find(&it).iter().any(is_suspect)))
}
