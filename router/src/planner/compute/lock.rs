//! Rows that are brought to one server are locked where they are.

use crate::parse::{Pieces, locking_clause};

/// How the rows are locked that are read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Lock {
    /// By a write that changes them.
    Update,
    /// By a write that looks at them.
    Share,
    /// As a query says.
    Asked(Box<str>),
}

impl Lock {
    /// What a query asks for, whichever of its levels says so: the strongest for all.
    pub(super) fn of_query(pieces: &Pieces<'_>) -> Option<Self> {
        let clauses = (0..pieces.len()).map(|index| (index, locking_clause(pieces, index)));
        let (start, length) = clauses
            .filter(|(_, length)| *length > 0)
            .max_by_key(|(index, _)| pieces.is_word(index + 1, "UPDATE"))?;
        let end = start + length;
        let mut text = match pieces.is_word(start + 1, "UPDATE") {
            true => "FOR UPDATE".to_owned(),
            false if pieces.is_word(start, "LOCK") => "LOCK IN SHARE MODE".to_owned(),
            false => "FOR SHARE".to_owned(),
        };
        let waits = if pieces.is_word(end - 1, "NOWAIT") {
            end - 1..end
        } else if pieces.is_any_word(end - 2, &["SKIP", "WAIT"]) {
            end - 2..end
        } else {
            end..end
        };
        for piece in waits.filter_map(|index| pieces.get(index)) {
            text.push(' ');
            text.push_str(&String::from_utf8_lossy(piece.span.of(pieces.sql)));
        }
        Some(Self::Asked(text.into()))
    }

    pub(super) fn sql(&self) -> &str {
        match self {
            Self::Update => "FOR UPDATE",
            Self::Share => "LOCK IN SHARE MODE",
            Self::Asked(text) => text,
        }
    }
}
