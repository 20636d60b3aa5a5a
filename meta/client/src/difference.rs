//! The last read that was answered in two ways with different rows, kept in the catalog for whoever raises alarms. It has no
//! value of a row, since all who may see alarms read it: those are in the proxy's log.

use crate::MetaClient;
use serde::{Deserialize, Serialize};
use shardline_model::{catalog::Catalog, change::Change, id::Epoch};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const KIND: &str = "self-check";
const NAME: &str = "difference";
/// One stands for all that follow it within so many seconds.
const PAUSE_S: u64 = 60;
/// How long a session waits for the metadata service to keep it.
const PATIENCE: Duration = Duration::from_secs(2);
/// The longest text that is kept.
const EVIDENCE_BYTES_MAX: usize = 1_000;

/// Two answers that differ.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// When, in seconds since 1970.
    pub unix_s: u64,
    /// Both answers by their numbers of rows and checksums, and the statement without its values.
    pub evidence: String,
}

impl Difference {
    /// The last one of any proxy.
    pub fn last(catalog: &Catalog) -> Option<Self> {
        Self::kept(catalog)?.1
    }

    fn kept(catalog: &Catalog) -> Option<(Epoch, Option<Self>)> {
        let record = catalog.records.get(KIND)?.get(NAME)?;
        Some((record.version, serde_json::from_str(&record.text).ok()))
    }

    /// Keeps one of now.
    pub async fn report(meta: &MetaClient, mut evidence: String) {
        let unix_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let (from, last) = Self::kept(&meta.catalog()).unzip();
        if last.flatten().is_some_and(|last| unix_s.abs_diff(last.unix_s) < PAUSE_S) {
            return;
        }
        evidence.truncate(evidence.floor_char_boundary(EVIDENCE_BYTES_MAX));
        let text = serde_json::json!(Self { unix_s, evidence }).to_string();
        let change = Change::PutRecord { kind: KIND.into(), name: NAME.into(), from, text };
        if !matches!(tokio::time::timeout(PATIENCE, meta.propose(change)).await, Ok(Ok(_))) {
            tracing::warn!(
                "the difference may raise no alarm: the metadata service has not taken it"
            );
        }
    }
}
