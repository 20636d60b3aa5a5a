//! Catalog changes for DDL. Every stage transition is a compare-and-set, and the resulting catalog
//! is validated before any shard is modified.

use super::{check_limit, unknown};
use crate::{
    catalog::{Catalog, Table},
    change::{Change, ChangeError, ChangeResult, JOB_TEXT_BYTES_MAX},
    id::{Epoch, Incarnation, JobId, MoveId},
    moves::{DesiredState, JobKind, JobPhase, JobState, JobTotals, MoveState, StopPoint, Throttle},
    schema::{
        NewSchemaChange, SCHEMA_CHANGES_MAX, SCHEMA_JOBS_KEPT, SCHEMA_SQL_BYTES_MAX, SchemaChange,
        SchemaEnd, SchemaStage,
    },
};
use std::sync::Arc;

impl Catalog {
    pub(super) fn begin_schema_change(
        &mut self,
        new: &NewSchemaChange,
    ) -> Result<ChangeResult, ChangeError> {
        check_limit(
            "concurrent schema changes",
            self.schema_changes.len() + 1,
            SCHEMA_CHANGES_MAX,
        )?;
        let bytes = new.work.forward.len() + new.work.back.as_ref().map_or(0, String::len);
        check_limit("bytes in a schema change", bytes, SCHEMA_SQL_BYTES_MAX)?;
        let overlapping = new.objects.iter().find_map(|object| self.schema_change_of(object));
        if let Some(other) = overlapping.or(self.swapping()) {
            return Err(ChangeError::SchemaChanges { job: other.job });
        }
        for table in &new.tables {
            let table = self.table_by_id(*table).cloned();
            let table = table.ok_or_else(|| unknown("table", "(target of the schema change)"))?;
            self.check_not_moving(&table)?;
        }
        let mut trial = self.clone();
        for change in &new.work.changes {
            trial.step(change)?;
        }
        let over = |kind: &JobKind| match kind {
            JobKind::Schema => true,
            JobKind::Partial | JobKind::Full { .. } => false,
        };
        let over: Vec<JobId> = self
            .jobs
            .values()
            .filter(|job| over(&job.kind) && job.state.phase.is_over())
            .map(|job| job.id)
            .collect();
        for id in over.iter().take((over.len() + 1).saturating_sub(SCHEMA_JOBS_KEPT)) {
            self.jobs.remove(id);
        }
        let shadow = new.work.shadow.as_ref();
        let state = JobState {
            phase: JobPhase::Preparing,
            wish: shadow.map_or(DesiredState::GoOn(StopPoint::Moved), |shadow| shadow.wish),
            owner: shadow.is_none().then_some(new.owner),
            throttle: Throttle::default(),
            last_error: None,
            totals: JobTotals::default(),
        };
        let made = self.create_job(JobKind::Schema, &new.summary, new.created_unix_s, &state)?;
        let job = made.job.ok_or_else(|| unknown("job", "(new schema change)"))?;
        self.last_ids.unit_move += 1;
        let id = MoveId(self.last_ids.unit_move);
        let begun = SchemaChange {
            id,
            job,
            objects: new.objects.clone(),
            tables: new.tables.clone(),
            online: new.online,
            work: Arc::new(new.work.clone()),
            owner: new.owner,
            stage: SchemaStage::Waiting,
            since: Epoch(self.epoch.0 + 1),
            copy: shadow.map(|_| (MoveState::Incoming, 0)),
        };
        self.schema_changes.insert(id, Arc::new(begun));
        Ok(ChangeResult { job: Some(job), first_move: Some(id), ..ChangeResult::default() })
    }

    pub(super) fn set_schema_change(
        &mut self,
        id: MoveId,
        from: Epoch,
        owner: Incarnation,
        stage: &SchemaStage,
        error: Option<&str>,
    ) -> Result<(), ChangeError> {
        let found = self.expect_schema_change(id, from)?;
        let since = Epoch(self.epoch.0 + 1);
        let next =
            SchemaChange { owner, stage: stage.clone(), since, ..SchemaChange::clone(&found) };
        if matches!(stage, SchemaStage::Swapping(..)) {
            self.check_may_swap(&found)?;
        }
        self.schema_changes.insert(id, Arc::new(next));
        // The rebalancer reports the phase of a copy.
        if found.copy.is_some() {
            return Ok(());
        }
        let phase = if stage.holds() { JobPhase::Cutover } else { JobPhase::Preparing };
        self.update_schema_job(found.job, owner, phase, error)
    }

    /// Releases the hold of a schema change for a waiter that timed out, or advances a copy.
    pub(super) fn release_schema_change(
        &mut self,
        id: MoveId,
        from: (MoveState, Epoch),
        to: Option<MoveState>,
    ) -> Result<(), ChangeError> {
        let found = self.expect_schema_change(id, from.1)?;
        if let Some(shadow) = &found.work.shadow {
            return self.set_shadow((&found, shadow), from, to);
        }
        if found.stage != SchemaStage::Locking || to != Some(MoveState::Incoming) {
            return Err(ChangeError::MoveOrder { id, from: from.0, to });
        }
        self.set_schema_change(id, from.1, found.owner, &SchemaStage::Waiting, None)
    }

    pub(super) fn end_schema_change(
        &mut self,
        (id, from): (MoveId, Epoch),
        end: SchemaEnd,
        also: &[Change],
        error: Option<&str>,
    ) -> Result<(), ChangeError> {
        let found = self.expect_schema_change(id, from)?;
        self.schema_changes.remove(&id);
        let phase = match end {
            SchemaEnd::Done => {
                for change in found.work.changes.iter().chain(also) {
                    self.step(change)?;
                }
                JobPhase::Finished
            }
            SchemaEnd::Undone => JobPhase::RolledBack,
        };
        self.update_schema_job(found.job, found.owner, phase, error)
    }

    fn update_schema_job(
        &mut self,
        id: JobId,
        owner: Incarnation,
        phase: JobPhase,
        error: Option<&str>,
    ) -> Result<(), ChangeError> {
        let job = self.jobs.get(&id).ok_or_else(|| unknown("job", &id.to_string()))?;
        let mut state = JobState { phase, owner: Some(owner), ..job.state.clone() };
        if let Some(error) = error {
            let cut = error.floor_char_boundary(JOB_TEXT_BYTES_MAX);
            state.last_error = Some(error[..cut].to_owned());
        }
        let since = job.since;
        self.set_job(id, since, &state)
    }

    fn expect_schema_change(
        &self,
        id: MoveId,
        from: Epoch,
    ) -> Result<Arc<SchemaChange>, ChangeError> {
        match self.schema_changes.get(&id) {
            Some(found) if found.since == from => Ok(found.clone()),
            Some(_) | None => Err(ChangeError::MoveMoved { id, now: None }),
        }
    }

    /// Rejects moving rows of a table that has a schema change in progress.
    pub(super) fn check_tables_not_altering<'a>(
        &self,
        mut tables: impl Iterator<Item = &'a Arc<Table>>,
    ) -> Result<(), ChangeError> {
        let changing = |table: &Arc<Table>| {
            self.schema_changes.values().find(|one| one.tables.contains(&table.id))
        };
        match tables.find_map(changing) {
            Some(one) => Err(ChangeError::SchemaChanges { job: one.job }),
            None => Ok(()),
        }
    }

    /// Rejects adding or removing shards while their schemas may differ.
    pub(super) fn check_no_schema_change(&self) -> Result<(), ChangeError> {
        match self.schema_changes.values().next() {
            Some(one) => Err(ChangeError::SchemaChanges { job: one.job }),
            None => Ok(()),
        }
    }

    pub(crate) fn validate_schema_changes(&self) -> Result<(), ChangeError> {
        check_limit("concurrent schema changes", self.schema_changes.len(), SCHEMA_CHANGES_MAX)?;
        for (id, one) in &self.schema_changes {
            let numbered = one.id == *id && self.last_ids.unit_move >= id.0;
            if !numbered || one.since > self.epoch || !self.jobs.contains_key(&one.job) {
                return Err(unknown("schema change", &id.to_string()));
            }
        }
        Ok(())
    }
}
