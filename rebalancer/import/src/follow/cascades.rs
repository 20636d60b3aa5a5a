//! A cascade is the one change that cannot be repeated: on rows in a later state, it deletes or moves the
//! children of a key that has been reused. So a record names the last transaction with one before that
//! commits, and the checkpoint is saved right after. If the follower still reads it again, a verification follows.

use crate::{
    error::Result,
    job::{self, Position},
    tables::has_cascades,
    tracker::Tracker,
};
use shardline_model::{catalog::Catalog, change::Change, id::Epoch, import::Side};

/// The kind of the records, named by the job's id.
const KIND: &str = "import-cascades";

/// The origin, and where the transaction starts in its binlog.
type LastCascade = (Side, Option<Position>);

/// The owner's handle to that record.
#[derive(Default)]
pub(super) struct CascadeLog {
    version: Option<Epoch>,
}

impl CascadeLog {
    /// Call it before the binlog is read from the checkpoint.
    pub(super) async fn resume(&mut self, tracker: &mut Tracker) -> Result<()> {
        let (catalog, job) = (tracker.importer.fresh_catalog().await?, &mut tracker.job);
        let record = job::read::<LastCascade>(&catalog, KIND, &job.id.to_string());
        self.version = record.as_ref().map(|it| it.1);
        job.checkpoint.is_suspect |= match record {
            Some(((origin, at), _)) => {
                origin == job.origin && at.is_some_and(|it| !it.precedes(&job.checkpoint.position))
            }
            // Earlier releases keep no record. The cluster's own binlog has the rows of its cascades.
            None => job.origin == Side::Source && has_cascades(&catalog, &job.settings.databases),
        };
        tracker.save().await?;
        match self.version {
            Some(_) => Ok(()),
            None => self.record(None, tracker).await,
        }
    }

    /// Call it before a commit with the cascades of the transaction at `at`.
    pub(super) async fn record(&mut self, at: Option<Position>, tracker: &Tracker) -> Result<()> {
        let last: LastCascade = (tracker.job.origin, at);
        let change = job::put(KIND, tracker.job.id.to_string(), self.version, &last);
        self.version = Some(tracker.importer.meta.propose(change).await?.epoch);
        Ok(())
    }
}

/// The change that removes an import's record, if it has one.
pub(crate) fn forget(catalog: &Catalog, id: u32) -> Option<Change> {
    let name = id.to_string();
    let from = catalog.records.get(KIND)?.get(&name)?.version;
    Some(Change::DropRecord { kind: KIND.to_owned(), name, from })
}
