//! Locking of fetched rows, which happens on the shards that store them.

use crate::{
    lexer::TokenKind,
    parse::{Pieces, locking_clause},
};

/// The lock that a fetch takes on its rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FetchLock {
    /// Exclusive lock, for the target table of a write.
    Update,
    /// Shared lock, for a table that a write only reads.
    Share,
    /// The query's own locking clause.
    Requested(Box<str>),
}

impl FetchLock {
    /// The strongest locking clause at any level of a query; it is applied to all tables.
    pub(crate) fn of_query(pieces: &Pieces<'_>) -> Option<Self> {
        let clauses = (0..pieces.len()).map(|index| (index, locking_clause(pieces, index)));
        let (start, length) = clauses
            .filter(|(_, length)| *length > 0)
            .max_by_key(|(index, _)| pieces.is_word(index + 1, "UPDATE"))?;
        Some(Self::of_clause(pieces, start, start + length))
    }

    /// The FOR UPDATE clause of the query block that contains token `at`, unless it names tables.
    pub(super) fn of_reference(pieces: &Pieces<'_>, mut at: usize) -> Option<Self> {
        while locking_clause(pieces, at) == 0 {
            at = match pieces.kind(at)? {
                TokenKind::LeftParen => pieces.after_parenthesis(at),
                TokenKind::RightParen => return None,
                _ if pieces.is_word(at, "SELECT") => return None,
                _ => at + 1,
            };
        }
        let is_for_all = pieces.is_word(at + 1, "UPDATE") && !pieces.is_word(at + 2, "OF");
        is_for_all.then(|| Self::of_clause(pieces, at, at + locking_clause(pieces, at)))
    }

    fn of_clause(pieces: &Pieces<'_>, start: usize, end: usize) -> Self {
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
        Self::Requested(text.into())
    }

    pub(crate) fn sql(&self) -> &str {
        match self {
            Self::Update => "FOR UPDATE",
            Self::Share => "LOCK IN SHARE MODE",
            Self::Requested(text) => text,
        }
    }
}
