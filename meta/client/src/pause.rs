//! The activities that a recovered cluster leaves paused until an operator resumes them.
//!
//! Each has a catalog record. A pause is recorded only before the proxies start, so an activity
//! waits at its beginning and is never interrupted.

use crate::MetaClient;
use serde::{Deserialize, Serialize};
use shardline_base::Shutdown;
use shardline_model::{catalog::Catalog, change::Change, id::Epoch, record::Record};

/// The kind of the records that hold a [`Pause`], named by their activity.
const KIND: &str = "pause";

/// Something that the cluster does by itself, and that changes or deletes data or files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// Scheduled SQL events.
    Events,
    /// Range rotation.
    Rotation,
    /// The imports that were open at the pause.
    Imports,
    /// The data moves and shadow table changes that were open at the pause.
    Jobs,
    /// Expiry of the recycle bin.
    RecycleBin,
    /// Scheduled backups with their retention, and scheduled inspections.
    Schedules,
    /// The binlog archive, with its retention.
    Archive,
    /// Merging and purging the cluster binlog.
    Binlog,
}

/// The last pause of an activity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// The Unix time at which it ended; `None` while it lasts.
    pub resumed_unix_s: Option<u64>,
}

impl Activity {
    /// Every activity.
    pub const ALL: [Self; 8] = [
        Self::Events,
        Self::Rotation,
        Self::Imports,
        Self::Jobs,
        Self::RecycleBin,
        Self::Schedules,
        Self::Archive,
        Self::Binlog,
    ];

    /// Returns its public name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Events => "events",
            Self::Rotation => "rotation",
            Self::Imports => "imports",
            Self::Jobs => "jobs",
            Self::RecycleBin => "recycle-bin",
            Self::Schedules => "schedules",
            Self::Archive => "archive",
            Self::Binlog => "binlog",
        }
    }

    fn record(self, catalog: &Catalog) -> Option<&Record> {
        catalog.records.get(KIND)?.get(self.name())
    }

    /// Returns the Unix time at which its last pause ended, if it has.
    pub fn resumed_unix_s(self, catalog: &Catalog) -> Option<u64> {
        serde_json::from_str::<Pause>(&self.record(catalog)?.text).ok()?.resumed_unix_s
    }

    /// Whether it is paused.
    pub fn is_paused(self, catalog: &Catalog) -> bool {
        self.holds(catalog, Epoch::default())
    }

    /// Whether the pause holds a job that last changed at `changed`. A job that an operator has
    /// started or steered since is not held.
    pub fn holds(self, catalog: &Catalog, changed: Epoch) -> bool {
        self.record(catalog).is_some_and(|record| changed < record.version)
            && self.resumed_unix_s(catalog).is_none()
    }

    /// Returns the change that stores `pause`, provided that the record is still as in `catalog`.
    pub fn put(self, catalog: &Catalog, pause: Pause) -> Change {
        let from = self.record(catalog).map(|record| record.version);
        let text = serde_json::json!(pause).to_string();
        Change::PutRecord { kind: KIND.into(), name: self.name().into(), from, text }
    }

    /// Waits until it is not paused. Returns false if `stop` came first.
    pub async fn resumed(self, meta: &MetaClient, stop: &Shutdown) -> bool {
        let mut epochs = meta.subscribe();
        stop.or(epochs.wait_for(|_| !self.is_paused(&meta.catalog()))).await.is_some()
    }
}

/// Returns the changes that pause everything. The archive and the cluster binlog are left out
/// unless they are enabled, so that enabling one later starts it.
pub fn pause_all(catalog: &Catalog) -> Vec<Change> {
    // The records with their settings have the kinds of these names.
    let applies = |activity: &Activity| {
        ![Activity::Archive, Activity::Binlog].contains(activity)
            || catalog.records.contains_key(activity.name())
    };
    Activity::ALL.into_iter().filter(applies).map(|it| it.put(catalog, Pause::default())).collect()
}

/// Returns the names of the paused activities.
pub fn paused(catalog: &Catalog) -> Vec<String> {
    let paused = Activity::ALL.into_iter().filter(|activity| activity.is_paused(catalog));
    paused.map(|activity| activity.name().to_owned()).collect()
}
