//! Splits the output of the binlog tools into statements with their exact bytes. A delimiter ends a
//! statement unless the binlog files show that it is part of one, so no SQL is lexed.

use super::log_file::LogFile;
use shardline_admin::error::OperationError;
use shardline_binlog::{Decoder, EventBody, EventHeader, EventKind, control::Checksum};
use shardline_model::sql::quote_identifier;
use std::{
    collections::BTreeSet,
    io::{self, BufRead},
    ops::Bound,
    path::PathBuf,
};

/// What the tools print after each statement of an event.
const DELIMITER: &[u8] = b"/*!*/;";
/// Starts the comment that has a table's name, unescaped.
const TABLE_MAP: &[u8] = b"\tTable_map: `";
/// The longest name of a database or table, in characters.
const NAME_MAX: usize = 64;

/// The logged statements that contain [`DELIMITER`], and such `USE` statements as the tools print them.
#[derive(Default)]
pub(super) struct AmbiguousStatements(BTreeSet<Vec<u8>>);

impl AmbiguousStatements {
    /// Finds them in binlog files.
    pub(super) fn read(files: &[PathBuf]) -> Result<Self, OperationError> {
        use EventKind::{CompressedQuery, FormatDescription, Query};
        let mut found = BTreeSet::new();
        for path in files {
            let Some(mut file) = LogFile::open(path)? else { continue };
            let mut decoder = Decoder::new(Checksum::None);
            while let Some(event) = file.next()? {
                let header = EventHeader::decode(&event).ok();
                let kind = header.and_then(|it| EventKind::from_byte(it.kind));
                // The tool reports a damaged event, if the replay needs it.
                if matches!(kind, Some(FormatDescription | Query | CompressedQuery))
                    && let Ok(EventBody::Query(query)) = decoder.decode(event).map(|it| it.body)
                {
                    let select = format!("use {}", quote_identifier(&query.database));
                    let texts = [select.as_bytes(), &query.sql].into_iter();
                    found.extend(texts.filter(|it| contains(it, DELIMITER)).map(<[u8]>::to_vec));
                }
            }
        }
        Ok(Self(found))
    }

    fn has_one_starting_with(&self, text: &[u8]) -> bool {
        let mut later = self.0.range::<[u8], _>((Bound::Included(text), Bound::Unbounded));
        later.next().is_some_and(|it| it.starts_with(text))
    }
}

/// The output of a binlog tool.
pub(super) struct BinlogScript<R> {
    text: R,
    ambiguous: AmbiguousStatements,
    line: Vec<u8>,
    delimiter: Vec<u8>,
    /// Whether a logged statement is to come. It may start with any comment.
    is_in_query_event: bool,
}

impl<R: BufRead> BinlogScript<R> {
    pub(super) fn new(text: R, ambiguous: AmbiguousStatements) -> Self {
        let (line, delimiter) = (Vec::new(), b";".to_vec());
        Self { text, ambiguous, line, delimiter, is_in_query_event: false }
    }

    /// Returns the next statement, without its delimiter.
    pub(super) fn next_statement(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut statement = Vec::new();
        while self.next_line()? {
            if statement.is_empty() && !self.is_in_query_event && self.skip_between_statements()? {
                continue;
            }
            statement.extend_from_slice(&self.line);
            let (line, text) = (self.line.trim_ascii_end(), statement.trim_ascii_end());
            if !line.ends_with(&self.delimiter) || self.ambiguous.has_one_starting_with(text) {
                continue;
            }
            // The tools put the delimiter of a logged statement on a line of its own.
            if line == self.delimiter {
                self.is_in_query_event = false;
            } else if text.starts_with(b"SET TIMESTAMP=") {
                self.is_in_query_event = true;
            }
            statement.truncate(text[..text.len() - self.delimiter.len()].trim_ascii_end().len());
            if !statement.is_empty() {
                return Ok(Some(statement));
            }
        }
        if statement.trim_ascii().is_empty() {
            return Ok(None);
        }
        Err(io::Error::other("its output ends within a statement"))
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
            return Ok(line.is_empty() || line.starts_with(b"#"));
        }
        Ok(true)
    }
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|it| it == part)
}

/// Whether this is the heading of an event that has no names. A name may have any text and line
/// breaks, but a line without a backtick is too long to be part of one.
fn is_past_names(line: &[u8]) -> bool {
    let length = String::from_utf8_lossy(line).trim_end().chars().count();
    line.starts_with(b"#") && !line.contains(&b'`') && length > NAME_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str, logged: &str) -> Vec<String> {
        let ambiguous = [logged.into()].into_iter().filter(|it: &Vec<u8>| contains(it, DELIMITER));
        let mut script =
            BinlogScript::new(text.as_bytes(), AmbiguousStatements(ambiguous.collect()));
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
                split(&format!("DELIMITER /*!*/;\n{map}{map}{heading}\n{rows}/*!*/;\n"), ""),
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
            "ALTER TABLE [it's] FORCE",
            "#\tTable_map: `\nALTER TABLE t FORCE",
        ] {
            let log = format!(
                "DELIMITER /*!*/;\nSET TIMESTAMP=1/*!*/;\n{sql}\n/*!*/;\n# at 9\nDELIMITER ;\nROLLBACK;\n"
            );
            assert_eq!(split(&log, sql), ["SET TIMESTAMP=1", sql, "ROLLBACK"]);
        }
    }
}
