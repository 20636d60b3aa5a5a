//! A cascade is the one change that cannot be repeated: on rows in a later state, it deletes or moves the
//! children of a key that has been reused. So a record describes each batch with one before that commits.
//! After a crash it shows that the batch was committed; otherwise a verification follows.

use super::batch::Batch;
use crate::{
    error::Result,
    job::{self, Position},
    server::Server,
    tables::cascading_keys,
    tracker::Tracker,
};
use serde::{Deserialize, Serialize};
use shardline_model::{catalog::Catalog, id::Epoch, import::Side};
use xxhash_rust::xxh3::xxh3_64;

/// The kind of the records, named by the job's id.
pub(crate) const KIND: &str = "import-cascades";
/// A longer query is not stored.
const QUERY_BYTES_MAX: usize = 8 << 10;

/// The stored description of an import's last batch with a cascade.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CascadeRecord {
    origin: Side,
    /// Where the last transaction with one starts in the origin's binlog.
    at: Option<Position>,
    /// Where the batch ends, and its rows that only the commit puts into that state.
    outcome: Option<(Position, Witness)>,
}

/// Some rows of the target, in one state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Witness {
    /// They lock the rows, and so wait for a commit that is in doubt.
    queries: Vec<String>,
    hash: u64,
}

impl Witness {
    /// Reads the rows of a batch's first and last change, before it is applied.
    pub(super) async fn before(batch: &Batch, target: &mut Server) -> Result<Self> {
        let mut changes = batch.changes.iter().filter(|it| !it.shape.autocommits);
        let queries =
            [changes.next(), changes.next_back()].into_iter().flatten().filter_map(|it| {
                let (shape, row) = (&it.shape, it.after.as_ref().or(it.before.as_ref())?);
                Some(shape.select_locked(&row.key(&shape.identity)))
            });
        Self::read(queries.filter(|it| it.len() <= QUERY_BYTES_MAX).collect(), target).await
    }

    async fn read(queries: Vec<String>, target: &mut Server) -> Result<Self> {
        let mut rows = Vec::new();
        for query in &queries {
            rows.push(target.rows(query).await?);
        }
        Ok(Self { queries, hash: xxh3_64(&serde_json::to_vec(&rows).unwrap_or_default()) })
    }

    /// Reads the same rows again.
    async fn reread(&self, target: &mut Server) -> Result<Self> {
        Self::read(self.queries.clone(), target).await
    }
}

/// A batch with cascades that is applied, and about to be committed.
pub(super) struct PendingCascades {
    /// The start of its last transaction with one.
    pub(super) at: Position,
    /// The position that it reaches.
    pub(super) end: Option<Position>,
    pub(super) before: Option<Witness>,
}

/// The owner's handle to that record.
#[derive(Default)]
pub(super) struct CascadeLog {
    version: Option<Epoch>,
    /// The last recorded position.
    last: Option<Position>,
}

impl CascadeLog {
    /// Call it before the binlog is read from the checkpoint, which it may advance.
    pub(super) async fn resume(
        &mut self,
        target: &mut Server,
        tracker: &mut Tracker,
    ) -> Result<()> {
        let (catalog, job) = (tracker.importer.fresh_catalog().await?, &mut tracker.job);
        let name = job.id.to_string();
        self.version = version_of(&catalog, &name);
        let Some((record, _)) = job::read::<CascadeRecord>(&catalog, KIND, &name) else {
            // Earlier releases keep no record. The cluster's own binlog has the rows of its cascades.
            job.checkpoint.is_suspect |= job.origin == Side::Source
                && cascading_keys(&catalog, &job.settings.databases).next().is_some();
            tracker.save().await?;
            return self.store(None, None, tracker).await;
        };

        self.last = record.at.filter(|_| record.origin == job.origin);
        if self.may_be_repeated(&job.checkpoint.position) {
            match record.outcome {
                Some((end, after)) if after.reread(target).await? == after => {
                    job.checkpoint.advance(end);
                }
                // Other rows do not prove a rollback: a repair or a failover may have changed them.
                _ => job.checkpoint.is_suspect = true,
            }
        }
        tracker.save().await
    }

    fn may_be_repeated(&self, checkpoint: &Position) -> bool {
        self.last.as_ref().is_some_and(|it| !it.precedes(checkpoint))
    }

    /// Call it in the batch's transaction, right before the commit.
    pub(super) async fn record(
        &mut self,
        PendingCascades { at, end, before }: PendingCascades,
        target: &mut Server,
        tracker: &Tracker,
    ) -> Result<()> {
        let checkpoint = &tracker.job.checkpoint;
        // A transaction that is committed in parts is repeated from the first, and a suspicion must be raised again.
        let is_skippable = !self.may_be_repeated(&checkpoint.position)
            && !checkpoint.is_suspect
            && !target.has_guessed_zone;
        let mut outcome = None;
        if let Some((end, before)) = end.filter(|end| is_skippable && at.precedes(end)).zip(before)
        {
            let after = before.reread(target).await?;
            outcome = (after != before).then_some((end, after));
        }
        self.store(Some(at), outcome, tracker).await
    }

    async fn store(
        &mut self,
        at: Option<Position>,
        outcome: Option<(Position, Witness)>,
        tracker: &Tracker,
    ) -> Result<()> {
        let record = CascadeRecord { origin: tracker.job.origin, at, outcome };
        let change = job::put(KIND, tracker.job.id.to_string(), self.version, &record);
        self.version = Some(tracker.importer.meta.propose(change).await?.epoch);
        self.last = record.at;
        Ok(())
    }
}

fn version_of(catalog: &Catalog, name: &str) -> Option<Epoch> {
    Some(catalog.records.get(KIND)?.get(name)?.version)
}
