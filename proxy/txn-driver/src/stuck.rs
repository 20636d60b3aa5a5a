//! Stuck branches: branches of aborted transactions that cannot be compensated, because their rows
//! were changed directly on a shard or their binlog is gone. An operator must resolve them.
//!
//! Their keys stay locked. Each proxy finds them independently, so any can list and resolve them.

use parking_lot::Mutex;
use shardline_binlog::undo::RowReport;
use shardline_model::id::ShardId;
use shardline_txn::recovery::SCAN_AGE;
use shardline_txn::{sql::TxnParticipants, xid::Xid};
use std::{
    collections::{BTreeMap, BTreeSet},
    str::FromStr,
    time::{Duration, Instant, SystemTime},
};

/// Maximum number of tracked stuck branches. Others are rediscovered when there is room.
const STUCK_MAX: usize = 1_024;
/// Interval between compensation retries; the rows may match again by then.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// Maximum length of a row image as text, in bytes.
const TEXT_MAX: usize = 2_048;

/// A row that differs from what the branch wrote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StuckRow {
    /// `database.table`.
    pub table: String,
    /// The row's primary key.
    pub key: String,
    /// The row as the transaction left it; `None` if it deleted the row.
    pub(crate) expected: Option<String>,
    /// The current row; `None` if it does not exist.
    pub(crate) found: Option<String>,
    /// Why the change cannot be undone.
    pub reason: String,
}

/// A stuck branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StuckBranch {
    /// The aborted transaction.
    pub xid: Xid,
    /// The branch's shard.
    pub shard: ShardId,
    /// The shard that records the decision.
    pub anchor: ShardId,
    /// All branches of the transaction.
    pub branches: Vec<ShardId>,
    /// Why the branch cannot be compensated.
    pub reason: String,
    /// The first few rows that differ.
    pub rows: Vec<StuckRow>,
    /// The number of changes that cannot be undone; 0 if none could be examined.
    pub(crate) differing: usize,
    /// When this proxy discovered the stuck branch.
    pub since: SystemTime,
}

/// How an operator resolves a stuck branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// Leave all rows as they are.
    Keep,
    /// Restore all rows to their state before the transaction, overwriting later writes.
    Restore,
    /// Undo the changes to rows that were not modified since, and leave the other rows.
    Merge,
}

/// The result of resolving a stuck branch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StuckResolution {
    /// The number of changes that were undone or overwritten.
    pub undone: usize,
    /// The number of changes that were left in place.
    pub kept: usize,
}

/// A string that is not a valid [`Choice`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid choice {0:?}: expected keep, restore or merge")]
pub struct ChoiceError(String);

impl FromStr for Choice {
    type Err = ChoiceError;

    fn from_str(text: &str) -> Result<Self, ChoiceError> {
        match text.to_ascii_lowercase().as_str() {
            "keep" => Ok(Choice::Keep),
            "restore" => Ok(Choice::Restore),
            "merge" => Ok(Choice::Merge),
            other => Err(ChoiceError(other.chars().take(32).collect())),
        }
    }
}

impl StuckRow {
    pub(super) fn new(subject: &RowReport, found: Option<String>, reason: String) -> Self {
        StuckRow {
            table: subject.table.clone(),
            key: shortened(subject.key.clone()),
            expected: subject.expected.clone().map(shortened),
            found: found.map(shortened),
            reason: shortened(reason),
        }
    }
}

fn shortened(mut text: String) -> String {
    if text.len() > TEXT_MAX {
        let end = (0..=TEXT_MAX).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
        text.truncate(end);
        text.push('…');
    }
    text
}

/// The stuck branches that this proxy knows of.
#[derive(Debug, Default)]
pub struct StuckBranches {
    known: Mutex<BTreeMap<(Xid, ShardId), (StuckBranch, Instant)>>,
}

impl StuckBranches {
    /// Whether the branch was found stuck within the last [`RETRY_AFTER`].
    pub(super) fn is_fresh(&self, xid: Xid, shard: ShardId) -> bool {
        let known = self.known.lock();
        known.get(&(xid, shard)).is_some_and(|(_, tried)| tried.elapsed() < RETRY_AFTER)
    }

    /// Records a stuck branch. Returns true if it was not tracked before.
    pub(super) fn add(
        &self,
        names: TxnParticipants<'_>,
        shard: ShardId,
        reason: String,
        differing: usize,
        rows: Vec<StuckRow>,
    ) -> bool {
        let mut known = self.known.lock();
        let key = (names.xid, shard);
        let since = known.get(&key).map(|(branch, _)| branch.since);
        if since.is_none() && known.len() >= STUCK_MAX {
            return true;
        }
        let branch = StuckBranch {
            xid: names.xid,
            shard,
            anchor: names.anchor,
            branches: names.branches.to_vec(),
            reason: shortened(reason),
            rows,
            differing,
            since: since.unwrap_or_else(SystemTime::now),
        };
        known.insert(key, (branch, Instant::now()));
        since.is_none()
    }

    /// Removes a branch that is no longer stuck.
    pub(super) fn remove(&self, xid: Xid, shard: ShardId) {
        self.known.lock().remove(&(xid, shard));
    }

    /// Removes the shard's entries whose xid is not in `there`, the result of a scan that began at
    /// `scanned`. A scan omits the branches that are younger than [`SCAN_AGE`].
    pub(super) fn retain(&self, shard: ShardId, there: &BTreeSet<Xid>, scanned: Instant) {
        self.known.lock().retain(|(xid, on), (_, tried)| {
            *on != shard || there.contains(xid) || scanned < *tried + SCAN_AGE
        });
    }

    /// Looks up a stuck branch.
    pub fn get(&self, xid: Xid, shard: ShardId) -> Option<StuckBranch> {
        self.known.lock().get(&(xid, shard)).map(|(branch, _)| branch.clone())
    }

    /// The xids of all stuck branches; each of these transactions is aborted.
    pub fn xids(&self) -> BTreeSet<Xid> {
        self.known.lock().keys().map(|(xid, _)| *xid).collect()
    }

    /// Lists the stuck branches.
    pub fn all(&self) -> Vec<StuckBranch> {
        self.known.lock().values().map(|(branch, _)| branch.clone()).collect()
    }

    /// The number of stuck rows, counting at least one per branch.
    pub(super) fn rows(&self) -> usize {
        self.known.lock().values().map(|(branch, _)| branch.differing.max(1)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::id::Incarnation;

    #[test]
    fn they_are_kept_until_their_branch_is_gone() {
        let stuck = StuckBranches::default();
        let xid = |counter| Xid { incarnation: Incarnation(1), counter };
        let add = |counter| {
            let branches = [ShardId(2)];
            let names =
                TxnParticipants { xid: xid(counter), anchor: ShardId(1), branches: &branches };
            stuck.add(names, ShardId(2), "a reason".into(), 3, Vec::new())
        };
        let early = Instant::now();
        assert!(add(1) && add(2) && !add(1));
        assert!(stuck.is_fresh(xid(1), ShardId(2)) && !stuck.is_fresh(xid(1), ShardId(3)));
        assert_eq!(stuck.rows(), 6);
        stuck.retain(ShardId(2), &BTreeSet::new(), early);
        let late = Instant::now() + SCAN_AGE;
        stuck.retain(ShardId(3), &BTreeSet::new(), late);
        stuck.retain(ShardId(2), &[xid(2)].into(), late);
        assert!(stuck.get(xid(1), ShardId(2)).is_none());
        assert_eq!(stuck.all().len(), 1);
    }

    #[test]
    fn long_texts_are_cut_between_characters() {
        let text = shortened("é".repeat(TEXT_MAX));
        assert!(text.len() <= TEXT_MAX + 3 && text.ends_with('…'));
        assert_eq!("Merge".parse(), Ok(Choice::Merge));
        assert!("drop".parse::<Choice>().is_err());
    }
}
