//! Normalizes the definitions of views and stored programs to a text that a server can parse again.
//! A server stores and logs them without their executable comments, so `RETURN/*!99999 x*/5` becomes
//! `RETURN5`. MySQL also ends them at a NUL. Either would break replicas and recoveries.
//! Also keeps the bytes of their strings when the proxy reads a definition back.

use crate::{
    lexer::{
        CommentKind, Lexer, SqlMode, TokenKind, Tokens, charset::is_ascii_safe, literal::unquote,
        raw_string::RawString,
    },
    plan::{Refusal, Rewrite},
    session::routine::defined_object,
};
use data_encoding::HEXLOWER;
use shardline_syntax::ddl::splice;
use std::ops::Range;

/// Requests [`normalize`] for a definition that needs it, and rejects one that it cannot help.
pub(crate) fn check(tokens: &Tokens<'_>) -> Result<(), Refusal> {
    let Some(kind) = defined_object(tokens) else { return Ok(()) };
    if tokens.is_keyword(kind, "FUNCTION") && has_supplementary_member(tokens, kind) {
        return Err(Refusal::not_supported(
            "a server stores the ENUM or SET type of a function's result without 4-byte characters",
            "return VARCHAR instead",
        ));
    }
    // The catalog has all but routines, in UTF-8.
    let is_routine = ["FUNCTION", "PROCEDURE"].iter().any(|word| tokens.is_keyword(kind, word));
    let needs_conversion = match tokens.mode.utf8_names {
        true => RawString::find(tokens).iter().any(|it| str::from_utf8(&it.value).is_err()),
        false => !tokens.sql.is_ascii(),
    };
    if needs_conversion && !is_routine {
        return Err(Refusal::of_encoded_name());
    }
    if !edits(tokens).is_empty() {
        return Err(Refusal::unless(
            Rewrite::NormalizeDefinition,
            "the definition has an executable comment or a NUL byte",
            "run it as a statement of its own",
        ));
    }
    if !tokens.mode.is_mariadb() && tokens.sql.contains(&0) {
        return Err(Refusal::not_supported(
            "MySQL cannot store a definition that has a NUL byte",
            "write it as CHAR(0)",
        ));
    }
    Ok(())
}

/// Returns an equivalent statement without executable comments and, for MySQL, with escaped NULs.
///
/// # Errors
/// The text cannot be tokenized.
pub fn normalize(sql: &[u8], mode: SqlMode) -> Result<Vec<u8>, Refusal> {
    let (mut out, mut done) = (Vec::with_capacity(sql.len()), 0);
    for (range, replacement) in edits(&Lexer::tokenize(sql, mode)?) {
        out.extend_from_slice(&sql[done..range.start]);
        done = range.end;
        let is_text = |byte: Option<&u8>| byte.is_some_and(|it| !it.is_ascii_whitespace());
        if replacement.is_none() && out.ends_with(b"--") {
            // Before white space, two minus signs would start a comment.
            out.insert(out.len() - 1, b' ');
        }
        let separator = if is_text(out.last()) && is_text(sql.get(done)) { " " } else { "" };
        out.extend_from_slice(replacement.unwrap_or(separator).as_bytes());
    }
    out.extend_from_slice(&sql[done..]);
    Ok(out)
}

/// Writes in hexadecimal the strings of a definition that a conversion to UTF-8 would change. `sql` is
/// as a server stores it, in `charset`. Returns `None` if the lexer cannot read it.
pub fn with_exact_strings(sql: &[u8], charset: &str, mode: SqlMode) -> Option<Vec<u8>> {
    let tokens = Lexer::tokenize(sql, mode).ok().filter(|_| is_ascii_safe(charset))?;
    let mut edits = RawString::edits(&tokens);
    if charset.starts_with("utf8") || charset == "binary" {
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

/// The ranges to replace, in order. One without a replacement separates tokens.
fn edits(tokens: &Tokens<'_>) -> Vec<(Range<usize>, Option<&'static str>)> {
    let ends_at_nul = !tokens.mode.is_mariadb();
    let mut edits = Vec::new();
    for comment in &tokens.comments {
        let is_plain = matches!(comment.kind, CommentKind::Line | CommentKind::Block);
        if !is_plain || (ends_at_nul && comment.span.of(tokens.sql).contains(&0)) {
            edits.push((comment.span.range(), None));
        }
    }
    let strings =
        tokens.iter().filter(|it| matches!(it.kind, TokenKind::String | TokenKind::NationalString));
    for string in strings.filter(|_| ends_at_nul && !tokens.mode.no_backslash_escapes) {
        let mut is_escaped = false;
        for at in string.span.range() {
            if tokens.sql[at] == 0 {
                edits.push((at..at + 1, Some(if is_escaped { "0" } else { "\\0" })));
            }
            is_escaped = !is_escaped && tokens.sql[at] == b'\\';
        }
    }
    edits.sort_by_key(|(range, _)| range.start);
    edits
}

/// Whether a function returns an `ENUM` or `SET` with a character that utf8mb3 lacks.
fn has_supplementary_member(tokens: &Tokens<'_>, from: usize) -> bool {
    let returns = (from + 1..tokens.len()).find(|at| {
        tokens.is_keyword(*at, "RETURNS") && tokens.kind(at - 1) == Some(TokenKind::RightParen)
    });
    let is_list = |at: &usize| ["ENUM", "SET"].iter().any(|word| tokens.is_keyword(at + 1, word));
    returns.filter(is_list).filter(|_| tokens.mode.utf8_names).is_some_and(|at| {
        (at..tokens.len())
            .take_while(|at| tokens.kind(*at) != Some(TokenKind::RightParen))
            .any(|at| tokens.text(at).iter().any(|byte| *byte >= 0xf0))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalized(body: &str, mode: SqlMode) -> Result<String, u16> {
        const HEAD: &str = "CREATE FUNCTION f() RETURNS ";
        let mut sql = format!("{HEAD}{body}").into_bytes();
        let checked = |sql: &[u8]| check(&Lexer::tokenize(sql, mode).expect("tokens"));
        if checked(&sql).is_err_and(|it| it.rewrite.is_some()) {
            sql = normalize(&sql, mode).expect("text");
        }
        checked(&sql).map_err(|it| it.code)?;
        Ok(String::from_utf8_lossy(&sql[HEAD.len()..]).into_owned())
    }

    #[test]
    fn comments_still_separate_tokens() {
        for (written, stored) in [
            ("INT RETURN/*!99999 x*/5", "INT RETURN 5"),
            ("INT RETURN 1 /*!50001 + 1 */ /* kept */", "INT RETURN 1  + 1  /* kept */"),
            ("INT RETURN/*!*//*!*/5", "INT RETURN 5"),
            ("INT RETURN 5--/*!50001 1*/", "INT RETURN 5- - 1"),
            ("TEXT RETURN 'a'/*M!'b'*/", "TEXT RETURN 'a' 'b'"),
            ("TEXT RETURN '/*!99999 \0*/'", "TEXT RETURN '/*!99999 \0*/'"),
        ] {
            assert_eq!(normalized(written, SqlMode::default()).as_deref(), Ok(stored));
        }
    }

    #[test]
    fn mysql_gets_no_nul() {
        let mode = SqlMode::of_server("8.4.0");
        let written = "BLOB RETURN/*\0*/'a\0\\\0\\\\\0'";
        assert_eq!(normalized(written, mode).as_deref(), Ok(r"BLOB RETURN 'a\0\0\\\0'"));
        assert_eq!(normalized(written, SqlMode { no_backslash_escapes: true, ..mode }), Err(1235));
    }

    #[test]
    fn a_result_type_has_no_4_byte_characters() {
        assert_eq!(normalized("ENUM('a', '😀') RETURN 1", SqlMode::default()), Err(1235));
        assert!(normalized("ENUM('é') RETURN LENGTH('😀')", SqlMode::default()).is_ok());
    }
}
