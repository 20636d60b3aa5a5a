//! A generation: the bucket's copy of one unbroken life of an archive directory. A directory that
//! has lost anything starts a new one, so no name in the bucket gets a second meaning.

use super::directory::GENERATION;
use crate::logical::part::to_hex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io,
    os::unix::fs::FileExt,
};

/// The current format version of a [`GenerationIndex`].
pub const INDEX_FORMAT: u32 = 2;
/// Number of bytes that a fingerprint covers.
const TAIL_BYTES: u64 = 4 << 10;

/// A generation's start in Unix milliseconds. The first one is 0, and is at the copy's root.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GenerationId(pub(super) u64);

impl GenerationId {
    /// The path in the bucket of one of its files.
    pub(super) fn path(self, file: &str) -> String {
        if self.0 == 0 { file.to_owned() } else { format!("{GENERATION}{}/{file}", self.0) }
    }

    /// The inverse of [`GenerationId::path`].
    pub(super) fn split(path: &str) -> (Self, &str) {
        let parts = path.strip_prefix(GENERATION).and_then(|rest| rest.split_once('/'));
        parts.and_then(|(id, file)| Some((Self(id.parse().ok()?), file))).unwrap_or((Self(0), path))
    }
}

/// What a directory must contain to continue a generation. Stored before the data that it covers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GenerationIndex {
    pub(super) format: u32,
    /// When a file last changed, in Unix milliseconds.
    pub(super) updated_ms: u64,
    pub(super) files: BTreeMap<String, Fingerprint>,
    /// The public keys for which all its chunks are encrypted. Format 1 lacks them.
    #[serde(default)]
    pub(super) recipients: BTreeSet<String>,
}

/// Identifies the first `length` bytes of a file that is only appended to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    pub(super) length: u64,
    tail_sha256: String,
}

impl Fingerprint {
    pub(super) fn of(file: &File, length: u64) -> io::Result<Self> {
        let mut tail = vec![0; length.min(TAIL_BYTES) as usize];
        file.read_exact_at(&mut tail, length.saturating_sub(TAIL_BYTES))?;
        Ok(Self { length, tail_sha256: to_hex(&Sha256::digest(&tail)) })
    }

    pub(super) fn matches(&self, file: &File) -> bool {
        Self::of(file, self.length).is_ok_and(|found| found == *self)
    }
}

/// The generations that ended before `cutoff_ms`, and whose successor had begun by then. The
/// second condition keeps the last history of a cluster that was down for the whole period.
pub(super) fn expired(
    updated_ms: &BTreeMap<GenerationId, u64>,
    cutoff_ms: u64,
) -> Vec<GenerationId> {
    let is_succeeded =
        |ended_ms| updated_ms.iter().any(|(id, until)| id.0 < cutoff_ms && *until > ended_ms);
    let old = updated_ms.iter().filter(|(_, ended)| **ended < cutoff_ms && is_succeeded(**ended));
    old.map(|(id, _)| *id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_still_gives_the_time_for_retention() {
        let text =
            r#"{"format":1,"updated_ms":7,"files":{"a.json":{"length":2,"tail_sha256":"00"}}}"#;
        assert_eq!(serde_json::from_str::<GenerationIndex>(text).expect("an index").updated_ms, 7);
    }

    #[test]
    fn a_generation_expires_only_when_its_successor_covers_the_period() {
        let all = [(GenerationId(0), 10), (GenerationId(50), 60), (GenerationId(61), 90)].into();
        assert_eq!(expired(&all, 40), []);
        assert_eq!(expired(&all, 55), [GenerationId(0)]);
        assert_eq!(expired(&all, 1_000), [GenerationId(0), GenerationId(50)]);
    }
}
