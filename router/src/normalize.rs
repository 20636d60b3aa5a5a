//! Rewrites a statement that a server might read otherwise than the proxy.
//!
//! - Whether an executable comment runs depends on the server's version, and shards differ during an
//!   upgrade. The proxy decides for all, or it would not check the privileges for what they run.
//! - A server stores and logs views and programs without those comments, so `RETURN/*!99999 x*/5`
//!   becomes `RETURN5`. MySQL also ends them at a NUL. Either would break replicas and recoveries.
//! - MariaDB accepts a schema before a built-in function, which would then pass for a stored one.

use crate::{
    clause,
    cursor::Cursor,
    lexer::{Comment, CommentKind, Lexer, SqlMode, TokenKind, Tokens, raw_string::RawString},
    plan::{Refusal, Rewrite},
    planner::functions,
    session::routine::defined_object,
};
use std::ops::Range;

/// Requests [`normalize`] for a statement that needs it, and rejects one that it cannot help.
pub(crate) fn check(tokens: &Tokens<'_>) -> Result<(), Refusal> {
    if !edits(tokens).is_empty() {
        return Err(Refusal::unless(
            Rewrite::Normalize,
            "the statement has an executable comment, a NUL byte or a schema before a built-in function",
            "remove it",
        ));
    }
    let Some(kind) = defined_object(tokens) else { return Ok(()) };
    if tokens.is_keyword(kind, "FUNCTION") && has_supplementary_member(tokens, kind) {
        return Err(Refusal::not_supported(
            "a server stores the ENUM or SET type of a function's result without 4-byte characters",
            "return VARCHAR instead",
        ));
    }
    // The catalog has all but routines, in UTF-8.
    let is_routine = tokens.is_any_keyword(kind, &["FUNCTION", "PROCEDURE"]);
    let needs_conversion = match tokens.mode.utf8_names {
        true => RawString::find(tokens).iter().any(|it| str::from_utf8(&it.value).is_err()),
        false => !tokens.sql.is_ascii(),
    };
    if needs_conversion && !is_routine {
        return Err(Refusal::of_encoded_name());
    }
    if !tokens.mode.is_mariadb() && tokens.sql.contains(&0) {
        return Err(Refusal::not_supported(
            "MySQL cannot store a definition that has a NUL byte",
            "write it as CHAR(0)",
        ));
    }
    Ok(())
}

/// Returns an equivalent statement without such comments, NULs and schemas.
///
/// # Errors
/// The text cannot be tokenized.
pub fn normalize(sql: &[u8], mode: SqlMode) -> Result<Vec<u8>, Refusal> {
    let (mut out, mut done) = (Vec::with_capacity(sql.len()), 0);
    for (range, replacement) in edits(&Lexer::tokenize(sql, mode)?) {
        out.extend_from_slice(&sql[done..range.start]);
        done = range.end;
        let is_text = |byte: Option<&u8>| {
            byte.is_some_and(|it| !it.is_ascii_whitespace() && !b"(),;".contains(it))
        };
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

/// The ranges to replace, in order. One without a replacement separates tokens.
fn edits(tokens: &Tokens<'_>) -> Vec<(Range<usize>, Option<&'static str>)> {
    let is_stored = defined_object(tokens).is_some();
    let ends_at_nul = is_stored && !tokens.mode.is_mariadb();
    let depends =
        |it: &Comment| it.depends_on_version(tokens.sql, tokens.mode) && !has_clause(tokens, *it);
    // All go at once, because their ends do not show which comment they close.
    let is_resolved = is_stored || tokens.comments.iter().any(depends);
    let mut edits = Vec::new();
    for comment in &tokens.comments {
        let is_removed = match comment.kind {
            CommentKind::Line | CommentKind::Block => {
                ends_at_nul && comment.span.of(tokens.sql).contains(&0)
            }
            _ => is_resolved && (is_stored || !has_clause(tokens, *comment)),
        };
        edits.extend(is_removed.then(|| (comment.span.range(), None)));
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
    if tokens.mode.is_mariadb() && !is_stored {
        edits.extend((3..tokens.len()).filter_map(|at| Some((needless_schema(tokens, at)?, None))));
    }
    edits.sort_by_key(|(range, _)| range.start);
    edits
}

/// Returns the schema and dot before the call whose parenthesis is at `open`, if the proxy must
/// recognize that function. It is the same in every schema.
fn needless_schema(tokens: &Tokens<'_>, open: usize) -> Option<Range<usize>> {
    const SCHEMAS: [&str; 3] = ["mariadb_schema", "oracle_schema", "maxdb_schema"];
    if tokens.kind(open) != Some(TokenKind::LeftParen)
        || tokens.kind(open - 2) != Some(TokenKind::Dot)
    {
        return None;
    }
    let (schema, name) = (tokens.identifier(open - 3)?, tokens.identifier(open - 1)?);
    let is_needless = SCHEMAS.contains(&&*schema) && functions::depends_on_server(name.as_bytes());
    let range = tokens[open - 3].span.range().start..tokens[open - 2].span.range().end;
    // A comment in between may be an edit of its own.
    (is_needless && !tokens.comments.iter().any(|it| range.contains(&it.span.range().start)))
        .then_some(range)
}

/// Whether a comment holds the sharding clause of a DDL statement.
fn has_clause(tokens: &Tokens<'_>, comment: Comment) -> bool {
    let CommentKind::Skipped { content, .. } = comment.kind else { return false };
    (tokens.is_keyword(0, "CREATE") || tokens.is_keyword(0, "ALTER"))
        && Lexer::tokenize(content.of(tokens.sql), tokens.mode).is_ok_and(|it| {
            clause::starts(&Cursor::new(&it)) && clause::parse_alone(it.sql, it.mode, "").is_ok()
        })
}

/// Whether a function returns an `ENUM` or `SET` with a character that utf8mb3 lacks.
fn has_supplementary_member(tokens: &Tokens<'_>, from: usize) -> bool {
    let returns = (from + 1..tokens.len()).find(|at| {
        tokens.is_keyword(*at, "RETURNS") && tokens.kind(at - 1) == Some(TokenKind::RightParen)
    });
    let is_list = |at: &usize| tokens.is_any_keyword(at + 1, &["ENUM", "SET"]);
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
    fn a_volatile_function_loses_its_schema() {
        let sql = b"SELECT mariadb_schema.uuid(), `oracle_schema`.rand(), oracle_schema.concat(1), d.uuid()";
        let normalized = normalize(sql, SqlMode::default()).expect("text");
        assert_eq!(normalized, b"SELECT uuid(), rand(), oracle_schema.concat(1), d.uuid()");
    }

    #[test]
    fn comments_still_separate_tokens() {
        for (written, stored) in [
            ("INT RETURN/*!99999 x*/5", "INT RETURN 5"),
            ("INT RETURN 1 /*!50001 + 1 */ /* kept */", "INT RETURN 1  + 1  /* kept */"),
            ("INT RETURN /*!50001 MAX*/(1)", "INT RETURN  MAX(1)"),
            ("INT RETURN/*!*//*!*/5", "INT RETURN 5"),
            ("INT RETURN 5--/*!50001 1*/", "INT RETURN 5- - 1"),
            ("TEXT RETURN 'a'/*M!'b'*/", "TEXT RETURN 'a' 'b'"),
            ("TEXT RETURN '/*!99999 \0*/'", "TEXT RETURN '/*!99999 \0*/'"),
        ] {
            assert_eq!(normalized(written, SqlMode::default()).as_deref(), Ok(stored));
        }
    }

    #[test]
    fn comments_that_depend_on_the_version_reach_no_server() {
        let (mariadb, mysql) = (SqlMode::of_server("10.11.2"), SqlMode::of_server("8.4.2"));
        for (mode, sql, sent) in [
            (mariadb, "DO 1/*!110800 ,2*//*M!101100 ,3*/", "DO 1  ,3"),
            (mariadb, "DO /*!40001 1*//*!80000 ,2*//*M!999999 ,3*/", ""),
            (mariadb, "CREATE TABLE t (a INT) /*!110800 SHARD BY HASH (a) */", ""),
            (mysql, "DO 1/*!80403 ,2*//*!80402 ,3*//*!260700 ,4*/", "DO 1  ,3 "),
            (mysql, "DO /*!40001 1*//*M!110800 ,2*//*!99999 ,3*/", ""),
        ] {
            let expected = if sent.is_empty() { sql } else { sent };
            assert_eq!(
                normalize(sql.as_bytes(), mode).as_deref(),
                Ok(expected.as_bytes()),
                "{sql}"
            );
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
