//! Shows whether one catalog descends from another. Epochs cannot: a metadata service that is
//! restored from disk images issues them again. Each leader therefore begins a timeline with a
//! random id before it serves, and the catalog lists the timelines that led to it. No I/O.

use crate::generation::ClusterIdentity;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::{Epoch, Incarnation, ShardId},
    version::ClusterVersion,
};
use std::collections::BTreeSet;

/// The kind of these records.
pub const KIND: &str = "timeline";
/// The name of the record with the newest [`Incarnation`].
pub const INCARNATION: &str = "incarnation";
const HISTORY: &str = "history";
const SEQUENCE_CHECK: &str = "sequence-check";
/// The cluster version from which every proxy compares the metadata with the shards.
const VERSION: ClusterVersion = ClusterVersion(11);
/// Number of timelines that are kept. More are while no proxy has compared them with the shards.
const KEPT: usize = 128;
const KEPT_UNCHECKED: usize = 2_048;

/// The epochs of one leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    id: u64,
    start: Epoch,
    /// The leader had only its disk to go by: it had followed no other leader since it started.
    is_restart: bool,
}

/// The latest timelines of a catalog, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineHistory {
    timelines: Vec<Timeline>,
    is_truncated: bool,
}

/// How far the sequences have been compared with the shards' counters. Reservations are not catalog
/// changes, so nothing else shows that a restart has lost some.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceCheck {
    /// The start of the timeline that required it.
    pub restart: Epoch,
    /// The shards that are still to be read.
    pub unread: BTreeSet<ShardId>,
}

impl TimelineHistory {
    /// Reads the history; it is empty until the first leader change.
    pub fn of(catalog: &Catalog) -> Self {
        read(catalog, HISTORY)
    }

    /// Returns the first epoch of the newest timeline.
    pub fn last_start(&self) -> Option<Epoch> {
        self.timelines.last().map(|it| it.start)
    }

    /// Whether this history and another lead to different catalogs of `epoch`, which both reached.
    pub fn differs_at(&self, other: &Self, epoch: Epoch) -> bool {
        let at = |history: &Self| {
            let found = history.timelines.iter().rfind(|it| it.start <= epoch).copied();
            (found.is_some() || !history.is_truncated).then_some(found)
        };
        at(self).zip(at(other)).is_some_and(|(one, other)| one != other)
    }
}

/// Whether neither of two catalogs of a cluster descends from the other.
pub fn have_diverged(one: &Catalog, other: &Catalog) -> bool {
    TimelineHistory::of(one).differs_at(&TimelineHistory::of(other), one.epoch.min(other.epoch))
}

/// Whether the service has restarted, and no proxy has used it since. The start that follows a
/// recovery does not count, since that has compared the catalog with the shards.
pub fn is_unconfirmed(catalog: &Catalog) -> bool {
    let checked = read::<SequenceCheck>(catalog, SEQUENCE_CHECK).restart;
    let is_recovered = ClusterIdentity::of(catalog)
        .and_then(|it| it.recovered_from)
        .is_some_and(|from| checked <= from);
    SequenceCheck::blocks_reservations(catalog) && !is_recovered
}

/// Returns the change that begins a timeline. It must be the next one.
pub fn begin(catalog: &Catalog, id: u64, is_restart: bool) -> Option<Change> {
    let mut history = TimelineHistory::of(catalog);
    if !SequenceCheck::blocks_reservations(catalog) && history.timelines.len() >= KEPT {
        history.timelines.drain(..=history.timelines.len() - KEPT);
        history.is_truncated = true;
    }
    history.timelines.push(Timeline { id, start: Epoch(catalog.epoch.0 + 1), is_restart });
    (is_copied(catalog) && history.timelines.len() <= KEPT_UNCHECKED)
        .then(|| put(catalog, HISTORY, &history))
}

/// Returns the change that a new incarnation waits for. A service that has forgotten the incarnation,
/// and would issue its transaction ids again, has then lost a catalog that the shards have.
pub fn record_incarnation(catalog: &Catalog, incarnation: Incarnation) -> Option<Change> {
    (is_copied(catalog) && read::<u64>(catalog, INCARNATION) != incarnation.0)
        .then(|| put(catalog, INCARNATION, &incarnation.0))
}

impl SequenceCheck {
    /// Returns what is left to check, if anything.
    pub fn pending(catalog: &Catalog) -> Option<Self> {
        let all = catalog.shards.keys().copied();
        if let Some(restart) = Self::unchecked_restart(catalog) {
            return Some(Self { restart, unread: all.collect() });
        }
        Some(read::<Self>(catalog, SEQUENCE_CHECK)).filter(|it| !it.unread.is_empty())
    }

    /// Whether no shard has been read since the last restart.
    pub fn blocks_reservations(catalog: &Catalog) -> bool {
        Self::unchecked_restart(catalog).is_some()
    }

    fn unchecked_restart(catalog: &Catalog) -> Option<Epoch> {
        let restart =
            TimelineHistory::of(catalog).timelines.iter().rfind(|it| it.is_restart)?.start;
        (read::<Self>(catalog, SEQUENCE_CHECK).restart < restart).then_some(restart)
    }

    /// Returns the change that stores it, provided that its record is still as in `catalog`.
    pub fn put(&self, catalog: &Catalog) -> Change {
        put(catalog, SEQUENCE_CHECK, self)
    }
}

fn is_copied(catalog: &Catalog) -> bool {
    catalog.version >= VERSION && ClusterIdentity::of(catalog).is_some()
}

fn read<T: DeserializeOwned + Default>(catalog: &Catalog, name: &str) -> T {
    let record = catalog.records.get(KIND).and_then(|all| all.get(name));
    record.and_then(|it| serde_json::from_str(&it.text).ok()).unwrap_or_default()
}

fn put(catalog: &Catalog, name: &str, value: &impl Serialize) -> Change {
    let from = catalog.records.get(KIND).and_then(|all| all.get(name)).map(|it| it.version);
    let text = serde_json::json!(value).to_string();
    Change::PutRecord { kind: KIND.into(), name: name.into(), from, text }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> Catalog {
        let mut catalog = Catalog { version: VERSION, ..Catalog::default() };
        let identity = ClusterIdentity { id: "1".into(), recovered_from: None };
        catalog.apply(&identity.put(&catalog)).expect("valid");
        catalog
    }

    fn elect(catalog: &Catalog, ids: std::ops::Range<u64>, is_restart: bool) -> Catalog {
        let mut catalog = catalog.clone();
        for id in ids {
            catalog.apply(&begin(&catalog, id, is_restart).expect("a change")).expect("valid");
        }
        catalog
    }

    #[test]
    fn a_restored_image_stays_diverged_however_often_it_restarts() {
        let image = cluster();
        let changed = Catalog { epoch: Epoch(image.epoch.0 + 1), ..image.clone() };
        let restored = elect(&image, 1..200, true);
        assert!(!have_diverged(&restored, &image));
        for lost in [elect(&image, 500..501, true), changed] {
            assert!(have_diverged(&restored, &lost) && have_diverged(&lost, &restored));
        }
    }

    #[test]
    fn an_ancestor_from_before_the_kept_timelines_has_not_diverged() {
        let old = elect(&cluster(), 0..1, false);
        let new = elect(&old, 1..200, false);
        assert_eq!(TimelineHistory::of(&new).timelines.len(), KEPT);
        assert!(!have_diverged(&new, &old));
    }

    #[test]
    fn only_a_restart_blocks_reservations() {
        assert!(!SequenceCheck::blocks_reservations(&elect(&cluster(), 0..1, false)));
        let mut catalog = elect(&elect(&cluster(), 0..1, true), 1..2, false);
        assert!(SequenceCheck::blocks_reservations(&catalog));
        let check = SequenceCheck::pending(&catalog).expect("a check");
        catalog.apply(&check.put(&catalog)).expect("valid");
        assert!(!SequenceCheck::blocks_reservations(&catalog));
    }
}
