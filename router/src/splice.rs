//! Builds the SQL for shards from the client's bytes, with some pieces replaced. Text is copied
//! piece by piece, so a comment is never split and adjacent pieces stay adjacent.

use crate::{
    lexer::{SqlMode, TokenKind, push_space},
    parse::Pieces,
};
use data_encoding::{HEXLOWER, HEXUPPER};
use shardline_model::key::Literal;
use std::ops::Range;

/// Typical number of bytes that edits add.
const EDITS_BYTES: usize = 32;

/// Appended to a number, yields the most decimal places that all servers support.
pub(crate) const ALL_DIGITS: &[u8] = b"+0.000000000000000000000000000000";

/// A replacement of pieces. An empty range inserts before its start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Edit {
    pub(crate) pieces: Range<usize>,
    pub(crate) text: Vec<u8>,
}

/// Non-overlapping edits sorted by position, so that a large multi-row statement is built in one
/// pass. Edits at the same position keep their insertion order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Edits(Vec<Edit>);

impl From<Vec<Edit>> for Edits {
    fn from(mut edits: Vec<Edit>) -> Self {
        edits.sort_by_key(|edit| edit.pieces.start);
        Self(edits)
    }
}

impl Edits {
    pub(crate) fn push(&mut self, edit: Edit) {
        let place = self.0.partition_point(|before| before.pieces.start <= edit.pieces.start);
        self.0.insert(place, edit);
    }

    pub(crate) fn extend(&mut self, edits: Vec<Edit>) {
        edits.into_iter().for_each(|edit| self.push(edit));
    }

    pub(crate) fn retain(&mut self, keep: impl FnMut(&Edit) -> bool) {
        self.0.retain(keep);
    }

    /// Removes and returns the pure insertions.
    pub(crate) fn take_insertions(&mut self) -> Vec<Edit> {
        self.0.extract_if(.., |edit| edit.pieces.is_empty()).collect()
    }
}

/// Renders pieces with edits applied and parameters substituted.
pub(crate) struct Splicer<'a> {
    pub(crate) pieces: &'a Pieces<'a>,
    pub(crate) edits: Edits,
    /// Values for `?`; None keeps the placeholders.
    pub(crate) params: Option<&'a [Literal<'a>]>,
}

impl<'a> Splicer<'a> {
    /// Returns a copy with more edits, which precede existing ones at the same position.
    pub(crate) fn with(&self, more: Vec<Edit>) -> Splicer<'a> {
        let edits: Vec<Edit> = more.into_iter().chain(self.edits.0.iter().cloned()).collect();
        Splicer { pieces: self.pieces, edits: edits.into(), params: self.params }
    }

    /// Appends the edited text of `range`, including insertions at its end.
    pub(crate) fn copy(&self, range: Range<usize>, text: &mut Vec<u8>) {
        let mut index = range.start;
        let mut edits = self.edits.0.as_slice();
        while index <= range.end {
            if edits.first().is_some_and(|edit| edit.pieces.start < index) {
                edits = &edits[edits.partition_point(|edit| edit.pieces.start < index)..];
            }
            let mut here = edits.iter().take_while(move |edit| edit.pieces.start == index);
            for edit in here.clone().filter(|edit| edit.pieces.is_empty()) {
                space(text);
                text.extend_from_slice(&edit.text);
                text.push(b' ');
            }
            if index == range.end {
                return;
            }
            if let Some(edit) = here.find(|edit| !edit.pieces.is_empty()) {
                space(text);
                text.extend_from_slice(&edit.text);
                text.push(b' ');
                index = edit.pieces.end.max(index + 1);
                continue;
            }
            self.piece(index, text);
            index += 1;
        }
    }

    /// Returns the edited text of `range`.
    pub(crate) fn text(&self, range: Range<usize>) -> Vec<u8> {
        let bytes = self.pieces.end_of(range.end).saturating_sub(self.pieces.start_of(range.start));
        let mut text = Vec::with_capacity(bytes + EDITS_BYTES);
        self.copy(range, &mut text);
        while text.last() == Some(&b' ') {
            text.pop();
        }
        text
    }

    fn piece(&self, index: usize, text: &mut Vec<u8>) {
        let Some(piece) = self.pieces.get(index) else { return };
        if piece.gap {
            space(text);
        }
        let parameter = (piece.kind == TokenKind::Parameter)
            .then_some(self.params)
            .flatten()
            .and_then(|params| params.get(piece.ordinal as usize));
        match parameter {
            Some(literal) => {
                space(text);
                write_literal(literal, self.pieces.mode.no_backslash_escapes, text);
                text.push(b' ');
            }
            None => text.extend_from_slice(piece.span.of(self.pieces.sql)),
        }
        if index == 0 {
            text.extend_from_slice(self.hints().unwrap_or_default());
        }
    }

    /// Returns the optimizer hint comment that follows the first keyword.
    fn hints(&self) -> Option<&[u8]> {
        let gap = self.pieces.sql.get(self.pieces.end_of(1)..self.pieces.start_of(1))?;
        let end = gap.windows(2).position(|two| two == b"*/")? + 2;
        gap.trim_ascii_start().starts_with(b"/*+").then(|| &gap[..end])
    }
}

fn space(text: &mut Vec<u8>) {
    if text.last().is_some_and(|last| *last != b' ') {
        push_space(text);
    }
}

/// Renders a value as an SQL literal.
pub fn literal_text(literal: &Literal<'_>, mode: SqlMode) -> Vec<u8> {
    let mut text = Vec::new();
    write_literal(literal, mode.no_backslash_escapes, &mut text);
    text
}

/// Appends a value as an SQL literal.
pub(crate) fn write_literal(literal: &Literal<'_>, no_escapes: bool, text: &mut Vec<u8>) {
    match literal {
        Literal::Null => text.extend_from_slice(b"NULL"),
        Literal::Integer(value) => text.extend_from_slice(value.to_string().as_bytes()),
        Literal::Decimal(value) => text.extend_from_slice(value.as_bytes()),
        Literal::Float(value) => text.extend_from_slice(format!("{value:e}").as_bytes()),
        Literal::Text(value) | Literal::Temporal(value) => {
            write_string(value.as_bytes(), no_escapes, text);
        }
        Literal::Encoded(value) => write_string(value, no_escapes, text),
        Literal::Bytes(value) if value.is_empty() => text.extend_from_slice(b"''"),
        Literal::Bytes(value) => {
            text.extend_from_slice(b"_binary X'");
            text.extend(HEXUPPER.encode(value).into_bytes());
            text.push(b'\'');
        }
    }
}

/// Renders UTF-8 text as a literal that is independent of session settings.
pub fn utf8_literal(text: impl AsRef<[u8]>) -> String {
    format!("_utf8mb4 x'{}'", HEXLOWER.encode(text.as_ref()))
}

/// Appends a quoted string.
pub(crate) fn write_string(value: &[u8], no_escapes: bool, text: &mut Vec<u8>) {
    text.push(b'\'');
    for &byte in value {
        match byte {
            b'\'' => text.extend_from_slice(b"''"),
            b'\\' if !no_escapes => text.extend_from_slice(b"\\\\"),
            0 if !no_escapes => text.extend_from_slice(b"\\0"),
            _ => text.push(byte),
        }
    }
    text.push(b'\'');
}
