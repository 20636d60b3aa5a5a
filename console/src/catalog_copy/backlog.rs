//! The recent catalog changes of a proxy, and when each must reach the shards. No I/O.

use super::{COPY_VERSION, holders};
use shardline_failover::record::{self, GroupRecord};
use shardline_meta_client::{
    codec::{Encoded, Message},
    generation::ClusterIdentity,
    timeline,
};
use shardline_model::{
    catalog::{Catalog, Shard},
    change::Change,
    id::Epoch,
};
use std::{collections::VecDeque, sync::Arc};

/// Limits of the retained changes. A shard that is further behind gets a snapshot.
const CHANGES_MAX: usize = 4_096;
const BYTES_MAX: usize = 8 << 20;
/// The kinds of records that only describe what was observed. Writing the copy for them would be
/// wasted, or would itself change what they observe.
const OBSERVATIONS: [&str; 13] = [
    "alarm",
    "binlog-incident",
    "disk-use",
    "distant-replicas",
    "import-rehearsal",
    "inspection",
    "inspection-news",
    "panics",
    "self-check",
    "server_history",
    "data_marks",
    "redo_marks",
    "unsubscribed",
];

/// When a change is written to the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// Before the proxy uses it.
    BeforeUse,
    /// At once, but nothing waits for it.
    Background,
    /// Together with the next more urgent change.
    Deferred,
}

impl Urgency {
    fn of(change: &Change) -> Self {
        match change {
            Change::RaiseBarrier { .. }
            | Change::EndBarrier { .. }
            | Change::LockTables { .. }
            | Change::UnlockTables { .. }
            | Change::NoteSupervision { .. } => Self::Deferred,
            // A recovered catalog must not let a server that has lost data serve.
            Change::PutRecord { kind, text, .. }
                if kind == record::KIND
                    && serde_json::from_str::<GroupRecord>(text).is_ok_and(|it| it.is_fenced()) =>
            {
                Self::Background
            }
            Change::PutRecord { kind, .. } | Change::DropRecord { kind, .. }
                if OBSERVATIONS.contains(&kind.as_str()) =>
            {
                Self::Deferred
            }
            Change::PutRecord { kind, name, .. }
                if kind == timeline::KIND && name != timeline::INCARNATION =>
            {
                Self::Background
            }
            // No statement reaches a new primary before `EndHandover`.
            Change::NoteAudit(_) | Change::BeginHandover { .. } | Change::SetPrimary { .. } => {
                Self::Background
            }
            _ => Self::BeforeUse,
        }
    }
}

/// What the shards must store.
pub(super) struct Backlog {
    /// The catalog after the last change that is not deferred. It is a clone, since holding the
    /// client's own would keep the proxy from acknowledging later epochs.
    pub(super) target: Arc<Catalog>,
    /// The newest epoch received.
    pub(super) received: Epoch,
    /// The changes that led to `received`, without gaps.
    changes: VecDeque<Arc<Encoded>>,
    bytes: usize,
}

impl Backlog {
    pub(super) fn new(catalog: &Catalog) -> Self {
        Self {
            target: Arc::new(catalog.clone()),
            received: catalog.epoch,
            changes: VecDeque::new(),
            bytes: 0,
        }
    }

    /// Adds a catalog, with the change that led to it if that is known.
    pub(super) fn push(&mut self, catalog: &Catalog, change: Option<&Change>) -> Urgency {
        let next = change.filter(|_| catalog.epoch.0 == self.received.0 + 1);
        let Some((urgency, Ok(encoded))) = next.map(|it| (Urgency::of(it), it.encode())) else {
            *self = Self::new(catalog);
            return Urgency::BeforeUse;
        };
        self.received = catalog.epoch;
        self.bytes += encoded.bytes.len();
        self.changes.push_back(Arc::new(encoded));
        while self.changes.len() > CHANGES_MAX || self.bytes > BYTES_MAX {
            self.bytes -= self.changes.pop_front().map_or(0, |oldest| oldest.bytes.len());
        }
        if urgency != Urgency::Deferred {
            self.target = Arc::new(catalog.clone());
        }
        urgency
    }

    /// Returns the changes that lead from epoch `from` to `to`, if all are retained.
    pub(super) fn between(&self, from: Epoch, to: Epoch) -> Option<Vec<Arc<Encoded>>> {
        let index = |epoch: Epoch| {
            let age = usize::try_from(self.received.0.checked_sub(epoch.0)?).ok()?;
            self.changes.len().checked_sub(age)
        };
        Some(self.changes.range(index(from)?..index(to)?).cloned().collect())
    }

    /// Returns the shards to write to. A primary that is being replaced gets nothing.
    pub(super) fn destinations(&self) -> Vec<Arc<Shard>> {
        let catalog = &self.target;
        if catalog.version < COPY_VERSION || ClusterIdentity::of(catalog).is_none() {
            return Vec::new();
        }
        holders(catalog).filter(|it| !catalog.handovers.contains_key(&it.id)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn observations_wait_for_the_next_change_and_a_gap_needs_a_snapshot() {
        let mut catalog = Catalog::default();
        let mut backlog = Backlog::new(&catalog);
        for (kind, target) in [("server_history", 0), ("zone", 2), ("alarm", 2)] {
            let change = Change::PutRecord {
                kind: kind.into(),
                name: "a".into(),
                from: None,
                text: "".into(),
            };
            catalog.apply(&change).expect("valid");
            backlog.push(&catalog, Some(&change));
            assert_eq!(backlog.target.epoch, Epoch(target));
        }
        assert_eq!(backlog.between(Epoch(0), Epoch(2)).map(|all| all.len()), Some(2));
        catalog.epoch = Epoch(9);
        assert_eq!(backlog.push(&catalog, None), Urgency::BeforeUse);
        assert_eq!(backlog.between(Epoch(2), Epoch(9)), None);
    }
}
