//! Splits a dump, or the output of the binlog tools, into statements with their exact bytes. The
//! command-line clients would change some: they join lines, and rewrite comments and escapes.

use shardline_admin::dialect::Dialect;
use shardline_router::lexer::{LexError, Lexer, SqlMode};
use std::io::{self, BufRead};

/// Starts the comment that has a table's name, unescaped.
const TABLE_MAP: &[u8] = b"\tTable_map: `";
/// The longest name of a database or table, in characters.
const NAME_MAX: usize = 64;
/// In these, a backslash or a backtick may be the second byte of a character.
const ASCII_UNSAFE: [&[u8]; 5] = [b"big5", b"cp932", b"gb18030", b"gbk", b"sjis"];
const MODE_ANSI_QUOTES: u64 = 1 << 2;
const MODE_NO_BACKSLASH_ESCAPES: u64 = 1 << 20;

/// A script in which each statement ends with its line.
pub(super) struct Script<R> {
    text: R,
    line: Vec<u8>,
    delimiter: Vec<u8>,
    /// What the statements so far have set.
    mode: SqlMode,
    /// Whether a logged statement is to come. It may start with any comment.
    is_in_query_event: bool,
    /// Whether the client character set is one that the lexer cannot read.
    is_ascii_unsafe: bool,
}

impl<R: BufRead> Script<R> {
    pub(super) fn new(text: R, dialect: Dialect) -> Self {
        // A server logs and prints only the versioned comments that it runs.
        let server_version = if dialect == Dialect::Mariadb { 999_998 } else { 99_999 };
        let mode = SqlMode { server_version, ..SqlMode::default() };
        Self {
            text,
            line: Vec::new(),
            delimiter: b";".to_vec(),
            mode,
            is_in_query_event: false,
            is_ascii_unsafe: false,
        }
    }

    /// Returns the next statement, without its delimiter.
    pub(super) fn next_statement(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut statement = Vec::new();
        while self.next_line()? {
            if statement.is_empty() && !self.is_in_query_event && self.skip_between_statements()? {
                continue;
            }
            statement.extend_from_slice(&self.line);
            let text = statement.trim_ascii_end();
            if self.line.trim_ascii_end().ends_with(&self.delimiter)
                && (self.is_ascii_unsafe || is_complete(text, self.mode))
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

    fn next_line(&mut self) -> io::Result<bool> {
        self.line.clear();
        Ok(self.text.read_until(b'\n', &mut self.line)? > 0)
    }

    /// Consumes an empty line, a comment or a `DELIMITER` command, if the line is one.
    fn skip_between_statements(&mut self) -> io::Result<bool> {
        let line = self.line.trim_ascii_end();
        if let Some(delimiter) = line.strip_prefix(b"DELIMITER ") {
            self.delimiter = delimiter.to_vec();
        } else if line.starts_with(b"#") && contains(line, TABLE_MAP) {
            while self.next_line()? && !is_past_names(&self.line) {}
        } else {
            // The last is the command with which a dump restricts its client.
            let starts: [&[u8]; 3] = [b"#", b"--", b"/*M!999999\\-"];
            return Ok(line.is_empty() || starts.iter().any(|it| line.starts_with(it)));
        }
        Ok(true)
    }

    fn observe(&mut self, statement: &[u8]) {
        if let Some(name) = charset_set_by(statement) {
            self.is_ascii_unsafe = ASCII_UNSAFE.contains(&name);
        }
        // The tools put the delimiter of a logged statement on a line of its own.
        if self.line.trim_ascii_end() == self.delimiter {
            self.is_in_query_event = false;
        } else if statement.starts_with(b"SET TIMESTAMP=") && self.delimiter != b";" {
            self.is_in_query_event = true;
        } else if let Some((ansi_quotes, no_backslash_escapes)) = quoting_set_by(statement) {
            self.mode = SqlMode { ansi_quotes, no_backslash_escapes, ..self.mode };
        }
    }
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|it| it.eq_ignore_ascii_case(part))
}

/// Whether this is the heading of an event that has no names. A name may have any text and line
/// breaks, but a line without a backtick is too long to be part of one.
fn is_past_names(line: &[u8]) -> bool {
    let length = String::from_utf8_lossy(line).trim_end().chars().count();
    line.starts_with(b"#") && !line.contains(&b'`') && length > NAME_MAX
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
    let starts: [&[u8]; 2] = [b"/*!\\C ", b"SET NAMES "];
    let rest = starts.iter().find_map(|it| statement.strip_prefix(*it)).or_else(|| {
        let items =
            statement.strip_prefix(b"/*!50003 ").unwrap_or(statement).strip_prefix(b"SET ")?;
        let mut items = items.split(|byte| *byte == b',').take_while(|it| !it.starts_with(b"@"));
        items.find_map(|it| it.trim_ascii_start().strip_prefix(VARIABLE))
    })?;
    rest.split(|byte| !byte.is_ascii_alphanumeric()).find(|word| !word.is_empty())
}

/// If the statement sets the SQL mode, whether that has `ANSI_QUOTES` and `NO_BACKSLASH_ESCAPES`.
fn quoting_set_by(statement: &[u8]) -> Option<(bool, bool)> {
    if let Some(value) = statement.strip_prefix(b"SET @@session.sql_mode=") {
        let bits: u64 = str::from_utf8(value).ok()?.parse().ok()?;
        return Some((bits & MODE_ANSI_QUOTES != 0, bits & MODE_NO_BACKSLASH_ESCAPES != 0));
    }
    let sets_variables = statement.starts_with(b"/*!50003 SET sql_mode")
        || (statement.starts_with(b"SET ") && !statement.starts_with(b"SET @"));
    (sets_variables && contains(statement, b"sql_mode")).then(|| {
        (contains(statement, b"ANSI_QUOTES"), contains(statement, b"NO_BACKSLASH_ESCAPES"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str) -> Vec<String> {
        let mut script = Script::new(text.as_bytes(), Dialect::Mariadb);
        let statements = std::iter::from_fn(|| script.next_statement().expect("read"));
        statements.map(|it| String::from_utf8(it).expect("text")).collect()
    }

    #[test]
    fn no_table_name_ends_its_comment() {
        let heading = "#270102 23:51:16 server id 1  end_log_pos 0 \tWrite_rows: table id 7\n";
        let rows = "BINLOG '\nAA==\n'";
        for name in ["a\nb\n", "a` mapped to number 7\nDROP DATABASE d/*!*/;\n", "\n# at 9\nDO 1"] {
            let map = format!("#270102 \tTable_map: `d`.`{name}` mapped to number 7\n# at 9\n");
            assert_eq!(
                split(&format!("DELIMITER /*!*/;\n{map}{map}{heading}\n{rows}/*!*/;\n")),
                [rows]
            );
        }
    }

    #[test]
    fn a_logged_statement_keeps_its_bytes() {
        for sql in [
            "ALTER TABLE t COMMENT '/*!*/;\n#\nDELIMITER ;\n'",
            "ALTER TABLE `/*!*/;\n#`",
            "ALTER TABLE t /*!100100 COMMENT '*/ /*!*/;\n' */",
            "ALTER TABLE t -- /*!*/;\nFORCE -- it's",
            "#\tTable_map: `\nALTER TABLE t FORCE",
        ] {
            let log = format!(
                "DELIMITER /*!*/;\nSET TIMESTAMP=1/*!*/;\n{sql}\n/*!*/;\n# at 9\nDELIMITER ;\nROLLBACK;\n"
            );
            assert_eq!(split(&log), ["SET TIMESTAMP=1", sql, "ROLLBACK"]);
        }
    }

    #[test]
    fn a_second_byte_that_is_a_backslash_escapes_nothing() {
        let create = b"CREATE PROCEDURE p() DO '\x95\\'";
        for set in [
            "/*!\\C sjis */",
            "SET time_zone = 'UTC', character_set_client = 'sjis', sql_mode = ''",
            "/*!50003 SET character_set_client  = sjis */",
        ] {
            let rest = b"\n;;\nSET NAMES utf8mb4;;\nDO ';;\n';;\n";
            let text = [b"DELIMITER ;;\n", set.as_bytes(), b";;\n", create, rest].concat();
            let mut script = Script::new(&text[..], Dialect::Mariadb);
            let all = Vec::from_iter(std::iter::from_fn(|| script.next_statement().expect("read")));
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
        assert_eq!(split(&dump), [set, create, "SET sql_mode = ''", "DO '\\';\n'"]);
    }
}
