//! Records the latest self-check mismatch (two executions of a read returned different rows) in the
//! catalog, where it raises an alarm. Anyone who can see alarms can read the record, so it contains
//! no row values; those are in the proxy's log.

use crate::MetaClient;
use serde::{Deserialize, Serialize};
use shardline_model::{catalog::Catalog, change::Change, id::Epoch};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const KIND: &str = "self-check";
const NAME: &str = "difference";
/// Further mismatches within this many seconds of the recorded one are not recorded.
const PAUSE_S: u64 = 60;
/// How long a session waits for the metadata service to store the record.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum length of the stored evidence, in bytes.
const EVIDENCE_BYTES_MAX: usize = 1_000;

/// A mismatch between two results of the same read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Difference")]
pub struct SelfCheckMismatch {
    /// When it was detected, in Unix seconds.
    pub unix_s: u64,
    /// The row count and checksum of both results, and the statement without its literals.
    pub evidence: String,
}

impl SelfCheckMismatch {
    /// Returns the latest mismatch reported by any proxy.
    pub fn last(catalog: &Catalog) -> Option<Self> {
        Self::read_record(catalog)?.1
    }

    fn read_record(catalog: &Catalog) -> Option<(Epoch, Option<Self>)> {
        let record = catalog.records.get(KIND)?.get(NAME)?;
        Some((record.version, serde_json::from_str(&record.text).ok()))
    }

    /// Records a mismatch, unless one was recorded within [`PAUSE_S`].
    pub async fn report(meta: &MetaClient, mut evidence: String) {
        let unix_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let (from, last) = Self::read_record(&meta.catalog()).unzip();
        if last.flatten().is_some_and(|last| unix_s.abs_diff(last.unix_s) < PAUSE_S) {
            return;
        }
        evidence.truncate(evidence.floor_char_boundary(EVIDENCE_BYTES_MAX));
        let text = serde_json::json!(Self { unix_s, evidence }).to_string();
        let change = Change::PutRecord { kind: KIND.into(), name: NAME.into(), from, text };
        if !matches!(tokio::time::timeout(STORE_TIMEOUT, meta.propose(change)).await, Ok(Ok(_))) {
            tracing::warn!(
                "cannot store the self-check mismatch in the catalog; it may not raise an alarm"
            );
        }
    }
}
