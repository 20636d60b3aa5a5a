//! Takes the shards that have lost commits through the [`Stage`]s of their repair. Clients use one
//! only when those are complete, or when the operator says so.

use super::{Check, plan::Subject, replay::Replay, replicas, report::ObjectReport, serves};
use crate::{Operations, accepted_loss::AcceptedLoss, control::ControlPlane};
use shardline_admin::error::OperationError;
use shardline_failover::Supervisor;
use shardline_model::{
    catalog::{Catalog, Shard},
    id::{JobId, ShardId},
    moves::JobKind,
    repair::lost_commits::{self, IndexState, Stage},
    supervision::NoteKind,
};
use std::{sync::atomic::Ordering, time::Duration};

/// Timeout for an operator's decision, whose writes may wait for a replica.
const DECISION_MAX: Duration = Duration::from_secs(20);

/// Whether a shard may have rows that have moved away. Looking for them reads all its rows, which
/// must not delay the promotion of a replica that lacks only seconds.
fn may_have_unowned_rows(catalog: &Catalog, shard: ShardId) -> bool {
    AcceptedLoss::of(catalog, shard).is_none_or(|it| it.is_outdated)
        && catalog.jobs.values().any(|it| it.kind != JobKind::Schema && it.state.phase.is_over())
}

impl ControlPlane {
    async fn repair_counters(
        &self,
        supervisor: &Supervisor,
        shard: &Shard,
    ) -> Result<(), OperationError> {
        if !crate::counters::tables(&self.catalog(), shard.id).is_empty() {
            supervisor.wait_for_replica(shard).await?;
        }
        if let Some(warning) = self.advance_counters(shard).await? {
            supervisor.note(shard, NoteKind::Seen, &warning).await;
        }
        Ok(())
    }
}

impl Check<'_> {
    /// Makes one attempt to complete the stages. Returns whether clients may use every shard.
    pub(super) async fn readmit(&mut self) -> bool {
        let (object, repaired) = ("schema changes".to_owned(), self.replay.repaired);
        self.replay = ObjectReport { object, repaired, ..ObjectReport::default() };
        if let Err(error) = self.complete_stages().await {
            self.replay.set_error(&error.message);
        }
        Stage::Rows.pending(&self.control.catalog()).is_empty()
    }

    async fn complete_stages(&mut self) -> Result<(), OperationError> {
        let (control, catalog) = (self.control, self.control.catalog());
        let [outdated, waiting] = [Stage::Schema, Stage::Rows].map(|stage| {
            let mut pending = stage.pending(&catalog);
            // A later mark needs a check that knows of it.
            pending.retain(|id, mark| self.marks.get(id) == Some(mark));
            pending
        });
        if waiting.is_empty() {
            return Ok(());
        }
        if let Some(shard) = catalog.shards.values().find(|it| !serves(&catalog, it.id)) {
            return Err(OperationError::precondition(
                "fenced",
                format!("shard {} is fenced", shard.name),
            ));
        }

        for id in outdated.keys() {
            let mut replay = Replay::open(control, self.supervisor, &catalog.shards[id]).await?;
            self.is_replaying.store(true, Ordering::Relaxed);
            let stopped = replay.run(&mut self.saved, &mut self.replay.repaired).await;
            self.is_replaying.store(false, Ordering::Relaxed);
            if let [reason, advice @ ..] = &stopped?[..] {
                self.replay.rows = advice.to_vec();
                replicas::suspect(control, &catalog.shards[id]).await?;
                return Err(OperationError::precondition("replay", reason.clone()));
            }
        }
        let differing = self.check_definitions().await;
        for id in waiting.keys().filter(|id| differing.contains(id)) {
            replicas::suspect(control, &catalog.shards[id]).await?;
        }
        if self.definitions.error.is_some() || waiting.keys().any(|id| differing.contains(id)) {
            return Ok(());
        }
        for (id, mark) in outdated {
            control.repair_counters(self.supervisor, &catalog.shards[&id]).await?;
            control.propose(Stage::Schema.complete(&control.catalog(), id, mark)).await?;
        }

        let reads_all = waiting.keys().any(|id| may_have_unowned_rows(&catalog, *id));
        // A saved row that was not restored leaves its table consistent.
        let is_consistent = |subject: &Subject, report: &ObjectReport| {
            report.inconsistent == 0 || matches!(subject, Subject::SavedRows(..))
        };
        self.objects.retain(|subject, report| is_consistent(subject, report));
        self.check_subjects(|subject| match subject {
            Subject::SavedRows(..) | Subject::Broadcast(_) => true,
            Subject::Ownership(_) => reads_all,
            Subject::GlobalIndex(_) | Subject::Recycled(_) | Subject::ForeignKey(..) => false,
        })
        .await?;
        if self
            .objects
            .iter()
            .all(|(it, report)| report.error.is_none() && is_consistent(it, report))
        {
            for (id, mark) in waiting {
                control.propose(Stage::Rows.complete(&control.catalog(), id, mark)).await?;
            }
        }
        Ok(())
    }
}

impl Operations {
    /// Carries out the operator's decision about a repair that has stopped: it skips one schema
    /// change, or without `skip`, lets the shard serve as it is.
    pub(super) async fn overrule_repair(
        &self,
        shard: &Shard,
        skip: Option<JobId>,
    ) -> Result<(), OperationError> {
        let (control, supervisor) = (&self.control, self.topology.supervisor()?);
        let catalog = control.catalog();
        let mark = lost_commits::marked(&catalog).remove(&shard.id).ok_or_else(|| {
            OperationError::precondition(
                "not_stopped",
                format!("shard {} is not being repaired", shard.name),
            )
        })?;
        let decided = async {
            if let Some(job) = skip {
                replicas::suspect(control, shard).await?;
                Replay::open(control, supervisor, shard).await?.skip(job).await?;
                return Ok(format!("the operator skipped the replay of job {}", job.0));
            }
            let mut text = "the operator let the shard serve unrepaired".to_owned();
            if Stage::Schema.is_pending(&catalog, shard.id) {
                Replay::open(control, supervisor, shard).await?.skip_all().await?;
                if let Err(error) = control.repair_counters(supervisor, shard).await {
                    text += &format!("; its counters may repeat values: {}", error.message);
                }
            }
            control.propose(Stage::Rows.complete(&control.catalog(), shard.id, mark)).await?;
            control
                .update_indexes(IndexState::of(&catalog).mark, |it| it.blocks_writes.clear())
                .await?;
            Ok::<_, OperationError>(text)
        };
        let text = tokio::time::timeout(DECISION_MAX, decided).await.map_err(|_| {
            OperationError::timed_out("shard", format!("shard {} does not commit", shard.name))
                .hint("commits need a replica: add one, or remove all lost servers")
        })??;
        supervisor.note(shard, NoteKind::Done, &text).await;
        Ok(())
    }
}
