//! The identity of a statement in statistics.

use std::sync::Arc;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Identifies a statement in statistics by its normalized text and database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatementDigest {
    /// A hash of the untruncated text and the database.
    pub key: u64,
    /// The normalized text, truncated; markers replace the values.
    pub text: Arc<str>,
    /// The session's current database, if any.
    pub database: Option<Arc<str>>,
}

/// Maximum length of a [`StatementDigest`]'s text, in bytes.
const DIGEST_TEXT_BYTES_MAX: usize = 1_024;

impl StatementDigest {
    /// Formats a normalized text for people: every number and parameter is a plain `?`.
    pub fn display_text(text: &[u8]) -> String {
        let (mut shown, mut is_quoted, mut before) = (Vec::with_capacity(text.len()), false, 0);
        for &byte in text {
            is_quoted ^= byte == b'`';
            if is_quoted || before != b'?' || !b"pdf".contains(&byte) {
                shown.push(byte);
            }
            before = byte;
        }
        String::from_utf8_lossy(&shown).into_owned()
    }

    /// Builds the digest from a normalized text and the current database.
    pub fn new(text: &[u8], database: Option<&str>) -> Self {
        let seed = xxh3_64(database.unwrap_or_default().as_bytes());
        let cut = &text[..text.len().min(DIGEST_TEXT_BYTES_MAX)];
        let (key, text) = (xxh3_64_with_seed(text, seed), Self::display_text(cut));
        Self { key, text: text.into(), database: database.map(Into::into) }
    }
}
