//! The events that a forced cutover has disabled on the old server, and that the cluster lacks. A
//! rollback enables them again.

use crate::{
    error::Result,
    job::{self, Name},
    tracker::Tracker,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The kind of the records, named by the job's id.
pub(crate) const KIND: &str = "import-suspended-events";

/// The stored list of one import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuspendedEvents {
    pub(super) events: BTreeSet<Name>,
}

impl SuspendedEvents {
    pub(super) async fn read(tracker: &Tracker) -> Result<Self> {
        let catalog = tracker.importer.fresh_catalog().await?;
        let stored = job::read(&catalog, KIND, &tracker.job.id.to_string());
        Ok(stored.map(|(list, _)| list).unwrap_or_default())
    }

    pub(super) async fn store(&self, tracker: &Tracker) -> Result<()> {
        let (catalog, name) = (tracker.importer.fresh_catalog().await?, tracker.job.id.to_string());
        let (stored, version) = job::read::<Self>(&catalog, KIND, &name).unzip();
        if stored.unwrap_or_default() != *self {
            tracker.importer.meta.propose(job::put(KIND, name, version, self)).await?;
        }
        Ok(())
    }
}
