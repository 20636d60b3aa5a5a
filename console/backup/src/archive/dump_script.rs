//! Splits a dump into statements with their exact bytes. The command-line clients would change some:
//! they join lines, and rewrite comments and escapes.
//!
//! Each statement follows a comment with its length. Dumps of earlier releases have none, so there
//! the lexer finds the delimiters, in the SQL modes and character sets that the dump sets.

use crate::server_dump::sink::stated_length;
use shardline_admin::dialect::Dialect;
use shardline_router::lexer::{LexError, Lexer, SQL_BYTES_MAX, SqlMode, charset::is_ascii_safe};
use std::io::{self, BufRead, Read};

/// A script in which each statement ends with its line.
pub(super) struct DumpScript<R> {
    text: R,
    line: Vec<u8>,
    delimiter: Vec<u8>,
    /// What the statements so far have set.
    mode: SqlMode,
    /// Whether the lexer can read the client character set.
    is_ascii_safe: bool,
    /// Whether the last statement had a stated length, so that its end is certain.
    pub(super) is_exact: bool,
}

impl<R: BufRead> DumpScript<R> {
    pub(super) fn new(text: R, dialect: Dialect) -> Self {
        // A server prints only the versioned comments that it runs.
        let server_version = if dialect == Dialect::Mariadb { 999_998 } else { 99_999 };
        let mode = SqlMode { server_version, ..SqlMode::default() };
        let (line, delimiter) = (Vec::new(), b";".to_vec());
        Self { text, line, delimiter, mode, is_ascii_safe: true, is_exact: false }
    }

    /// Returns the next statement, without its delimiter.
    pub(super) fn next_statement(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut statement = Vec::new();
        self.is_exact = false;
        while self.next_line()? {
            if statement.is_empty() {
                if let Some(length) = stated_length(&self.line) {
                    return self.read_exact(length).map(Some);
                } else if self.skip_between_statements() {
                    continue;
                }
            }
            statement.extend_from_slice(&self.line);
            if statement.len() > SQL_BYTES_MAX {
                return Err(io::Error::other(LexError::TooLong));
            }
            let text = statement.trim_ascii_end();
            if self.line.trim_ascii_end().ends_with(&self.delimiter)
                && (!self.is_ascii_safe || is_complete(text, self.mode))
            {
                let length = text[..text.len() - self.delimiter.len()].trim_ascii_end().len();
                statement.truncate(length);
                self.observe(&statement);
                if !statement.is_empty() {
                    return Ok(Some(statement));
                }
            }
        }
        Ok(Some(statement).filter(|it| !it.trim_ascii().is_empty()))
    }

    fn read_exact(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut statement = Vec::with_capacity(length.min(SQL_BYTES_MAX));
        self.text.by_ref().take(length as u64).read_to_end(&mut statement)?;
        while self.next_line()? && self.line == b"\n" {}
        if statement.len() != length || self.line.trim_ascii_end() != self.delimiter {
            return Err(io::Error::other("a statement does not have its stated length"));
        }
        self.is_exact = true;
        Ok(statement)
    }

    fn next_line(&mut self) -> io::Result<bool> {
        self.line.clear();
        Ok(self.text.read_until(b'\n', &mut self.line)? > 0)
    }

    /// Whether the line is empty, a comment or a `DELIMITER` command, which this applies.
    fn skip_between_statements(&mut self) -> bool {
        let line = self.line.trim_ascii_end();
        if let Some(delimiter) = line.strip_prefix(b"DELIMITER ") {
            self.delimiter = delimiter.to_vec();
            return true;
        }
        // The last is the command with which a dump restricts its client.
        let starts: [&[u8]; 3] = [b"#", b"--", b"/*M!999999\\-"];
        line.is_empty() || starts.iter().any(|it| line.starts_with(it))
    }

    fn observe(&mut self, statement: &[u8]) {
        if let Some(name) = charset_set_by(statement) {
            self.is_ascii_safe = is_ascii_safe(&String::from_utf8_lossy(name));
        }
        if let Some((ansi_quotes, no_backslash_escapes)) = quoting_set_by(statement) {
            self.mode = SqlMode { ansi_quotes, no_backslash_escapes, ..self.mode };
        }
    }
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|it| it.eq_ignore_ascii_case(part))
}

/// Whether the delimiter at the end of `text` is outside strings, names and comments.
fn is_complete(text: &[u8], mode: SqlMode) -> bool {
    match Lexer::tokenize(text, mode) {
        Ok(tokens) => tokens.tokens.last().is_some_and(|it| it.span.end as usize == text.len()),
        Err(error) => !matches!(error, LexError::Unterminated { .. }),
    }
}

/// The client character set that a statement sets, or a word that is none if it restores one.
fn charset_set_by(statement: &[u8]) -> Option<&[u8]> {
    const VARIABLE: &[u8] = b"character_set_client";
    let rest = statement.strip_prefix(b"SET NAMES ").or_else(|| {
        let items =
            statement.strip_prefix(b"/*!50003 ").unwrap_or(statement).strip_prefix(b"SET ")?;
        let mut items = items.split(|byte| *byte == b',').take_while(|it| !it.starts_with(b"@"));
        items.find_map(|it| it.trim_ascii_start().strip_prefix(VARIABLE))
    })?;
    rest.split(|byte| !byte.is_ascii_alphanumeric()).find(|word| !word.is_empty())
}

/// If the statement sets the SQL mode, whether that has `ANSI_QUOTES` and `NO_BACKSLASH_ESCAPES`.
fn quoting_set_by(statement: &[u8]) -> Option<(bool, bool)> {
    let sets_variables = statement.starts_with(b"/*!50003 SET sql_mode")
        || (statement.starts_with(b"SET ") && !statement.starts_with(b"SET @"));
    (sets_variables && contains(statement, b"sql_mode")).then(|| {
        (contains(statement, b"ANSI_QUOTES"), contains(statement, b"NO_BACKSLASH_ESCAPES"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server_dump::sink::Script;

    fn split(text: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        let mut script = DumpScript::new(text, Dialect::Mariadb);
        std::iter::from_fn(|| script.next_statement().transpose()).collect()
    }

    #[test]
    fn statements_with_lengths_may_have_any_bytes() {
        let all: [&[u8]; 4] = [
            b"CREATE FUNCTION f() RETURNS BLOB RETURN 'a",
            b"CREATE PROCEDURE p() DO '\x95\\', ';;\nDELIMITER ;\n# 4 bytes\nDO 1;\n' -- \xa0'\n",
            b"INSERT INTO `;\n` VALUES (1)",
            b"DO 1",
        ];
        let mut script = Script(Vec::new());
        all.iter().for_each(|sql| script.write(sql).expect("write"));
        assert_eq!(split(&script.0).expect("read"), all);
        assert!(split(&script.0[..script.0.len() - 3]).is_err());
    }

    #[test]
    fn format_2_has_lengths() {
        let all: [&[u8]; 2] = [b"USE `d`", b"CREATE PROCEDURE p() BEGIN DO ';;\n'; END"];
        let mut script = Script(Vec::new());
        all.iter().for_each(|sql| script.write(sql).expect("write"));
        assert_eq!(script.0, include_bytes!("dump-2.sql"));
        assert_eq!(split(&script.0).expect("read"), all);
    }

    #[test]
    fn a_second_byte_that_is_a_backslash_escapes_nothing() {
        let create = b"CREATE PROCEDURE p() DO '\x95\\'";
        for set in [
            "SET time_zone = 'UTC', character_set_client = 'sjis', sql_mode = ''",
            "/*!50003 SET character_set_client  = sjis */",
        ] {
            let rest = b"\n;;\nSET NAMES utf8mb4;;\nDO ';;\n';;\n";
            let text = [b"DELIMITER ;;\n", set.as_bytes(), b";;\n", create, rest].concat();
            let all = split(&text).expect("read");
            assert_eq!(all, [set.as_bytes(), create, b"SET NAMES utf8mb4", b"DO ';;\n'"]);
        }
    }

    #[test]
    fn a_dump_is_read_in_the_modes_that_it_sets() {
        let set = "/*!50003 SET sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES' */";
        let create = "CREATE PROCEDURE \"a\\\"() BEGIN DO 'b\\';\nDO 1;\nEND";
        let dump = format!(
            "/*M!999999\\- enable the sandbox mode */ \n-- it's\n\n{set} ;\nDELIMITER ;;\n{create} ;;\n\
             DELIMITER ;\nSET sql_mode = '';\nDO '\\';\n';\n"
        );
        assert_eq!(
            split(dump.as_bytes()).expect("read"),
            [set, create, "SET sql_mode = ''", "DO '\\';\n'"].map(str::as_bytes)
        );
    }
}
