//! Edits a statement so that the command-line clients send it as it was. No I/O.

use shardline_router::lexer::{CommentKind, Lexer, SqlMode, TokenKind};
use shardline_syntax::{cursor::Sql, ddl::splice};

const DELIMITER: &[u8] = b"delimiter";

/// Returns the text that a client with `--binary-mode --comments` turns into `sql`, or its equal.
pub(crate) fn for_client(sql: &[u8], mode: SqlMode) -> Vec<u8> {
    if mode.ansi_quotes {
        with_line_breaks(&with_backticks(sql, mode), mode)
    } else {
        with_line_breaks(sql, mode)
    }
}

/// MySQL's client ignores `ANSI_QUOTES`. It takes the end of a name such as `"a\"` for an escape,
/// and then misreads the rest of its input.
fn with_backticks(sql: &[u8], mode: SqlMode) -> Vec<u8> {
    let Ok(tokens) = Sql::new(sql, mode) else { return sql.to_vec() };
    let names = tokens.cursor().positions().filter_map(|mut at| {
        let (span, text) = (at.token_span(), str::from_utf8(at.text()).ok()?);
        let is_misread = at.kind() == Some(TokenKind::QuotedIdentifier) && text.contains("\\\"");
        Some((span, shardline_model::sql::quote_identifier(&is_misread.then(|| at.name())??)))
    });
    splice(sql, names)
}

/// Outside quotes and block comments, the clients drop the break after a line that starts with
/// `delimiter`, such as a column `delimiter_char`. They keep that of an empty line.
fn with_line_breaks(sql: &[u8], mode: SqlMode) -> Vec<u8> {
    let (mut breaks, mut end) = (Vec::new(), 0);
    for line in sql.split_inclusive(|byte| *byte == b'\n') {
        end += line.len();
        let is_taken =
            line.get(..DELIMITER.len()).is_some_and(|it| it.eq_ignore_ascii_case(DELIMITER));
        breaks.extend((is_taken && line.ends_with(b"\n")).then(|| end - 1));
    }
    if !breaks.is_empty()
        && let Ok(lexed) = Lexer::tokenize(sql, mode)
    {
        let comments = lexed.comments.iter().filter(|it| it.kind == CommentKind::Block);
        for span in lexed.iter().map(|it| it.span).chain(comments.map(|it| it.span)) {
            breaks.retain(|at| !span.range().contains(at));
        }
    }
    splice(sql, breaks.into_iter().map(|at| (at..at, "\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_line_breaks_that_a_client_drops_are_doubled() {
        let sql =
            "SELECT\nDelimiter_char\n, '\ndelimiter\ndelimiter'\n/*\ndelimiter\n*/\n delimiter\n";
        let expected = sql.replace("char\n", "char\n\n").replace("delimiter'\n", "delimiter'\n\n");
        assert_eq!(for_client(sql.as_bytes(), SqlMode::default()), expected.as_bytes());
    }
}
