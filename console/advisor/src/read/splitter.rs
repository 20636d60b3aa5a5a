//! Splits a stream of SQL into statements as the command-line client does, with `DELIMITER`. Of an
//! `INSERT` it keeps only the start and counts the rest.

use super::decode::Text;
use crate::error::AdviseError;
use memchr::{memchr_iter, memchr2};
use std::io::Read;

/// Bytes that are read at a time.
const CHUNK_BYTES: u64 = 256 << 10;
/// Bytes that must be visible to recognize a delimiter, a comment or a command.
const LOOKAHEAD_BYTES: usize = 16;
/// Maximum size of a definition.
const STATEMENT_BYTES_MAX: usize = 4 << 20;
/// The bytes that are kept of an `INSERT` or a comment, which is enough for 2 names.
const HEAD_BYTES: usize = 600;

/// A piece of a dump.
pub(super) enum Item {
    /// A `--` comment between statements.
    Comment(String),
    /// A statement without its comments, and the line on which it starts.
    Statement { text: Vec<u8>, line: u64 },
    /// An `INSERT` or `REPLACE`: its start, its top-level parentheses and its length.
    Rows { head: Vec<u8>, groups: u64, bytes: u64 },
}

/// The statement that is being read.
#[derive(Default)]
struct Pending {
    text: Vec<u8>,
    line: u64,
    bytes: u64,
    depth: u64,
    groups: u64,
    is_insert: bool,
}

pub(super) struct Splitter<'a> {
    input: Text<'a>,
    buffer: Vec<u8>,
    position: usize,
    is_at_end: bool,
    line: u64,
    delimiter: Vec<u8>,
    pending: Pending,
}

impl<'a> Splitter<'a> {
    pub(super) fn new(input: Text<'a>) -> Self {
        let (buffer, delimiter, pending) = (Vec::new(), b";".to_vec(), Pending::default());
        Self { input, buffer, position: 0, is_at_end: false, line: 1, delimiter, pending }
    }

    /// Returns the next piece; `None` at the end of the input.
    pub(super) fn next_item(&mut self) -> Result<Option<Item>, AdviseError> {
        loop {
            self.fill()?;
            let rest = &self.buffer[self.position..];
            let is_between = self.pending.bytes == 0;
            let Some(&byte) = rest.first() else {
                return match self.pending.depth {
                    0 => self.finish(),
                    _ => Err(self.cut_short("statement")),
                };
            };
            if byte == self.delimiter[0] && rest.starts_with(&self.delimiter) {
                self.discard(self.delimiter.len());
                if !is_between {
                    return self.finish();
                }
            } else if starts_line_comment(rest) {
                let comment = self.rest_of_line()?;
                if is_between {
                    return Ok(Some(Item::Comment(comment)));
                }
            } else if starts_block_comment(rest) {
                self.block_comment()?;
            } else if is_between {
                self.start_statement()?;
            } else {
                self.continue_statement(byte)?;
            }
        }
    }

    /// Handles whitespace, a client command or the first byte of a statement.
    fn start_statement(&mut self) -> Result<(), AdviseError> {
        let rest = &self.buffer[self.position..];
        let byte = rest[0];
        if byte.is_ascii_whitespace() {
            self.discard(1);
        } else if rest.starts_with(b"\xef\xbb\xbf") {
            // Files that were joined keep their byte order marks.
            self.discard(3);
        } else if starts_with_word(rest, "delimiter") {
            let (line, command) = (self.line, self.rest_of_line()?);
            let delimiter = command.split_whitespace().nth(1);
            let delimiter = delimiter.filter(|text| text.len() <= LOOKAHEAD_BYTES);
            let reason = format!("DELIMITER needs 1 to {LOOKAHEAD_BYTES} characters");
            self.delimiter = delimiter.ok_or(AdviseError::Statement { line, reason })?.into();
        } else if ["mysqldump:", "mariadb-dump:", "warning:", "enter password:"]
            .iter()
            .any(|message| starts_with_word(rest, message))
        {
            // A dump that was saved with 2>&1 has the program's messages in it.
            self.rest_of_line()?;
        } else {
            let is_insert = starts_with_word(rest, "insert") || starts_with_word(rest, "replace");
            self.pending = Pending { line: self.line, is_insert, ..Pending::default() };
            self.continue_statement(byte)?;
        }
        Ok(())
    }

    fn continue_statement(&mut self, byte: u8) -> Result<(), AdviseError> {
        match byte {
            b'\'' | b'"' | b'`' => return self.quoted(byte),
            b'(' => {
                self.pending.groups += u64::from(self.pending.depth == 0);
                self.pending.depth += 1;
            }
            b')' => self.pending.depth = self.pending.depth.saturating_sub(1),
            _ => {}
        }
        let delimiter = self.delimiter[0];
        let is_special = |byte: &u8| {
            matches!(byte, b'\'' | b'"' | b'`' | b'(' | b')' | b'#' | b'-' | b'/')
                || *byte == delimiter
        };
        let rest = &self.buffer[self.position + 1..];
        self.keep(1 + rest.iter().position(is_special).unwrap_or(rest.len()));
        Ok(())
    }

    /// Reads a string or a quoted identifier. A doubled quote reads as two strings.
    fn quoted(&mut self, quote: u8) -> Result<(), AdviseError> {
        let escape = if quote == b'`' { quote } else { b'\\' };
        self.keep(1);
        loop {
            self.fill()?;
            let rest = &self.buffer[self.position..];
            match rest.first() {
                None => return Err(self.cut_short("string")),
                Some(byte) if *byte == quote => {
                    self.keep(1);
                    return Ok(());
                }
                Some(byte) if *byte == escape => self.keep(rest.len().min(2)),
                Some(_) => self.keep(memchr2(quote, escape, rest).unwrap_or(rest.len())),
            }
        }
    }

    fn block_comment(&mut self) -> Result<(), AdviseError> {
        if self.pending.bytes == 0 {
            self.pending.line = self.line;
        } else if self.pending.text.len() < STATEMENT_BYTES_MAX {
            self.pending.text.push(b' ');
        }
        self.discard(2);
        loop {
            self.fill()?;
            match &self.buffer[self.position..] {
                [] => return Err(self.cut_short("comment")),
                [b'*', b'/', ..] => {
                    self.discard(2);
                    return Ok(());
                }
                _ => self.discard(1),
            }
        }
    }

    /// Steps to the end of the line, and returns the start of what it stepped over.
    fn rest_of_line(&mut self) -> Result<String, AdviseError> {
        let mut head = Vec::new();
        loop {
            self.fill()?;
            let rest = &self.buffer[self.position..];
            let length = memchr2(b'\n', b'\r', rest).unwrap_or(rest.len());
            if length == 0 {
                return Ok(String::from_utf8_lossy(&head).into_owned());
            }
            head.extend_from_slice(&rest[..length.min(HEAD_BYTES - head.len())]);
            self.discard(length);
        }
    }

    /// Makes [`LOOKAHEAD_BYTES`] visible, unless the input ends before.
    fn fill(&mut self) -> Result<(), AdviseError> {
        if self.buffer.len() - self.position < LOOKAHEAD_BYTES && !self.is_at_end {
            self.buffer.drain(..self.position);
            self.position = 0;
            let count = self.input.by_ref().take(CHUNK_BYTES).read_to_end(&mut self.buffer)?;
            self.is_at_end = (count as u64) < CHUNK_BYTES;
        }
        Ok(())
    }

    /// Adds the next bytes to the statement.
    fn keep(&mut self, count: usize) {
        let pending = &mut self.pending;
        let limit = if pending.is_insert { HEAD_BYTES } else { STATEMENT_BYTES_MAX };
        let kept = count.min(limit.saturating_sub(pending.text.len()));
        pending.text.extend_from_slice(&self.buffer[self.position..][..kept]);
        pending.bytes += count as u64;
        self.discard(count);
    }

    fn discard(&mut self, count: usize) {
        self.line += match &self.buffer[self.position..][..count] {
            [byte] => u64::from(*byte == b'\n'),
            bytes => memchr_iter(b'\n', bytes).count() as u64,
        };
        self.position += count;
    }

    fn finish(&mut self) -> Result<Option<Item>, AdviseError> {
        let Pending { text, line, bytes, groups, is_insert, .. } =
            std::mem::take(&mut self.pending);
        if is_insert {
            return Ok(Some(Item::Rows { head: text, groups, bytes }));
        }
        if bytes > STATEMENT_BYTES_MAX as u64 && starts_with_word(&text, "create") {
            let reason = format!("the definition exceeds {} MiB", STATEMENT_BYTES_MAX >> 20);
            return Err(AdviseError::Statement { line, reason });
        }
        Ok((bytes > 0).then_some(Item::Statement { text, line }))
    }

    fn cut_short(&self, what: &str) -> AdviseError {
        let reason = format!("the input ends inside a {what}; is the file complete, and SQL?");
        AdviseError::Statement { line: self.pending.line, reason }
    }
}

fn starts_line_comment(rest: &[u8]) -> bool {
    match rest {
        [b'#', ..] | [b'-', b'-'] => true,
        [b'-', b'-', next, ..] => next.is_ascii_whitespace() || next.is_ascii_control(),
        _ => false,
    }
}

/// Executable comments are code, except the one with which MariaDB's dumps start.
fn starts_block_comment(rest: &[u8]) -> bool {
    let Some(content) = rest.strip_prefix(b"/*") else { return false };
    let code = content.strip_prefix(b"!").or_else(|| content.strip_prefix(b"M!"));
    code.is_none_or(|code| code.starts_with(b"999999\\"))
}

fn starts_with_word(rest: &[u8], word: &str) -> bool {
    rest.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
        && rest.get(word.len()).is_none_or(|next| !next.is_ascii_alphanumeric() && *next != b'_')
}
