//! Catalog changes for moves and jobs. Every state transition is a compare-and-set. At all times a
//! unit has one owner and belongs to at most one move.

use super::{check_limit, unknown};
use crate::{
    catalog::{Catalog, ColocationGroup, Table},
    change::{
        ChangeError, ChangeResult, JOB_TEXT_BYTES_MAX, JOBS_MAX, MOVE_PARTS_MAX, MOVES_MAX,
        UNBATCHED_MOVES_MAX,
    },
    id::{Epoch, GroupId, JobId, MoveId, ShardId},
    moves::{Job, JobKind, JobState, MoveState, NewMove, UnitMove},
    placement::{Placement, Units},
    validate,
    version::ClusterVersion,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The cluster version from which the moves between two shards form a batch.
const BATCH_VERSION: ClusterVersion = ClusterVersion(4);

/// The previous assignment of a cutover and its result. Most groups of a batch are alike, and
/// rebuilding each slot map would prolong the hold.
type Assignments = Option<(Arc<ColocationGroup>, Units, Placement)>;

/// Checks that the move is still in state `from`, and that `to` is a valid transition.
pub(super) fn check_step(
    id: MoveId,
    now: (MoveState, Epoch),
    from: (MoveState, Epoch),
    to: Option<MoveState>,
) -> Result<(), ChangeError> {
    if now != from {
        return Err(ChangeError::MoveMoved { id, now: Some(now) });
    }
    match MoveState::may_follow(to, now.0) {
        true => Ok(()),
        false => Err(ChangeError::MoveOrder { id, from: now.0, to }),
    }
}

impl Catalog {
    fn next_epoch(&self) -> Epoch {
        Epoch(self.epoch.0 + 1)
    }

    pub(super) fn create_job(
        &mut self,
        kind: JobKind,
        summary: &str,
        created_unix_s: u64,
        state: &JobState,
    ) -> Result<ChangeResult, ChangeError> {
        check_limit("bytes in a job summary", summary.len(), JOB_TEXT_BYTES_MAX)?;
        check_state(state)?;
        if self.jobs.len() >= JOBS_MAX {
            // Evict the oldest job that has ended.
            let over = self.jobs.values().find(|job| job.state.phase.is_over());
            let over = over.map(|job| job.id);
            over.and_then(|id| self.jobs.remove(&id));
        }
        check_limit("jobs", self.jobs.len() + 1, JOBS_MAX)?;
        self.last_ids.job += 1;
        let id = JobId(self.last_ids.job);
        let job = Job {
            id,
            kind,
            summary: summary.to_owned(),
            created_unix_s,
            state: state.clone(),
            since: self.next_epoch(),
        };
        self.jobs.insert(id, Arc::new(job));
        Ok(ChangeResult { job: Some(id), ..ChangeResult::default() })
    }

    pub(super) fn set_job(
        &mut self,
        id: JobId,
        from: Epoch,
        state: &JobState,
    ) -> Result<(), ChangeError> {
        let job = self.jobs.get(&id).ok_or_else(|| unknown("job", &id.to_string()))?;
        if job.since != from {
            return Err(ChangeError::JobMoved {
                job: id,
                phase: job.state.phase,
                since: job.since,
            });
        }
        check_state(state)?;
        if job.state.phase.is_over() && state.phase != job.state.phase {
            return Err(ChangeError::JobOver { job: id, phase: job.state.phase });
        }
        if state.phase.is_over()
            && let Some(open) = self.moves.values().find(|open| open.job == id)
        {
            return Err(ChangeError::JobHasMoves { job: id, open: open.id, state: open.state });
        }
        if state.phase.is_over()
            && let Some(open) = self.reshards.values().find(|open| open.job == id)
        {
            return Err(ChangeError::JobHasMoves { job: id, open: open.id, state: open.state });
        }
        let job = Job { state: state.clone(), since: self.next_epoch(), ..Job::clone(job) };
        self.jobs.insert(id, Arc::new(job));
        Ok(())
    }

    pub(super) fn begin_moves(
        &mut self,
        job: JobId,
        moves: &[NewMove],
    ) -> Result<ChangeResult, ChangeError> {
        let known = self.jobs.get(&job).ok_or_else(|| unknown("job", &job.to_string()))?;
        if known.state.phase.is_over() {
            return Err(ChangeError::JobOver { job, phase: known.state.phase });
        }
        let is_batched = self.version >= BATCH_VERSION;
        let limit = if is_batched { MOVES_MAX } else { UNBATCHED_MOVES_MAX };
        check_limit("moves", self.moves.len() + moves.len(), limit)?;
        let mut batches = BTreeMap::new();
        let first = MoveId(self.last_ids.unit_move + 1);
        for new in moves {
            self.last_ids.unit_move += 1;
            let id = MoveId(self.last_ids.unit_move);
            let begun = UnitMove {
                id,
                job,
                group: new.group,
                units: new.units.clone(),
                from: new.from,
                to: new.to,
                state: MoveState::Incoming,
                since: self.next_epoch(),
                owned_since: Epoch(0),
                released: 0,
                batch: is_batched.then(|| *batches.entry((new.from, new.to)).or_insert(id)),
            };
            self.shard_for_data(begun.to)?;
            self.check_move(&begun)?;
            self.moves.insert(begun.id, Arc::new(begun));
        }
        let groups: BTreeSet<GroupId> = moves.iter().map(|new| new.group).collect();
        let is_moving = |table: &&Arc<Table>| {
            table.sharding().is_some_and(|sharding| groups.contains(&sharding.group))
        };
        self.check_tables_not_altering(self.tables().filter(is_moving))?;
        for group in groups {
            self.check_group_not_resharding(group)?;
            self.check_outcome(group)?;
        }
        Ok(ChangeResult { first_move: Some(first), ..ChangeResult::default() })
    }

    pub(super) fn set_move(
        &mut self,
        id: MoveId,
        from: (MoveState, Epoch),
        to: Option<MoveState>,
    ) -> Result<(), ChangeError> {
        let found = self.moves.get(&id).cloned();
        let found = found.ok_or(ChangeError::MoveMoved { id, now: None })?;
        check_step(id, (found.state, found.since), from, to)?;
        let batch = self.moves.values().filter(|one| one.first() == found.first());
        let batch: Vec<Arc<UnitMove>> = batch.cloned().collect();
        let since = self.next_epoch();
        let mut assigned = Assignments::default();
        for one in batch {
            let Some(state) = to else {
                self.moves.remove(&one.id);
                continue;
            };
            let released = state.holds_released(one.state, one.released);
            let mut next = UnitMove { state, since, released, ..UnitMove::clone(&one) };
            if next.owner() != one.owner() {
                next.owned_since = since;
                self.assign(&next, &mut assigned)?;
            }
            self.moves.insert(one.id, Arc::new(next));
        }
        Ok(())
    }

    /// Assigns the units to the owner that the move's state implies.
    fn assign(&mut self, next: &UnitMove, last: &mut Assignments) -> Result<(), ChangeError> {
        let before = self.moving_group(next.group)?.clone();
        let is_alike = |(other, units, _): &&(Arc<ColocationGroup>, Units, Placement)| {
            (&other.placement, &other.key_types, units)
                == (&before.placement, &before.key_types, &next.units)
        };
        let mut group = ColocationGroup::clone(&before);
        if let Some((.., placement)) = last.as_ref().filter(is_alike) {
            group.placement = placement.clone();
        } else {
            group
                .placement
                .assign(&next.units, &group.key_types, next.owner())
                .map_err(|source| ChangeError::BadUnits { id: next.id, source })?;
            validate::check_placement(self, "(group)", &group.placement, &group.key_types)?;
            *last = Some((before, next.units.clone(), group.placement.clone()));
        }
        self.groups.insert(next.group, Arc::new(group));
        Ok(())
    }

    fn moving_group(&self, id: GroupId) -> Result<&Arc<ColocationGroup>, ChangeError> {
        self.groups.get(&id).ok_or_else(|| unknown("colocation group", &id.to_string()))
    }

    /// Checks that a move agrees with the placement and overlaps no other move.
    pub(crate) fn check_move(&self, this: &UnitMove) -> Result<(), ChangeError> {
        let group = self.moving_group(this.group)?;
        self.require_shard(this.from)?;
        self.require_shard(this.to)?;
        if this.from == this.to {
            return Err(ChangeError::MoveToItself { shard: this.to });
        }
        if !self.jobs.contains_key(&this.job) {
            return Err(unknown("job", &this.job.to_string()));
        }
        check_limit("slot ranges or list values in one move", parts(&this.units), MOVE_PARTS_MAX)?;
        this.units
            .check(&group.placement, &group.key_types)
            .map_err(|source| ChangeError::BadUnits { id: this.id, source })?;
        if let Some(other) = self.moves.values().find(|other| {
            other.id != this.id
                && other.group == this.group
                && other.units.overlaps(&this.units, &group.key_types)
        }) {
            return Err(ChangeError::MovesOverlap {
                units: this.units.to_string(),
                other: other.id,
                job: other.job,
            });
        }
        if !group.placement.owns_all(&this.units, &group.key_types, this.owner()) {
            return Err(ChangeError::NotOwned {
                units: this.units.to_string(),
                shard: this.owner(),
            });
        }
        Ok(())
    }

    /// Checks that the placement stays within its limits once all of the group's moves complete, so
    /// that no cutover can fail on a limit.
    fn check_outcome(&self, id: GroupId) -> Result<(), ChangeError> {
        let group = self.moving_group(id)?;
        let mut placement = group.placement.clone();
        for one in self.moves.values().filter(|one| one.group == id) {
            placement
                .assign(&one.units, &group.key_types, one.to)
                .map_err(|source| ChangeError::BadUnits { id: one.id, source })?;
        }
        validate::check_placement(self, "(group)", &placement, &group.key_types)
    }

    /// Checks that a table's definition may change: none of its rows are being moved.
    ///
    /// # Errors
    /// [`ChangeError::TableMoves`], which names the job to wait for or cancel.
    pub fn check_table_not_moving(&self, database: &str, name: &str) -> Result<(), ChangeError> {
        self.table(database, name).map_or(Ok(()), |table| self.check_not_moving(table))
    }

    /// Rejects changes to a table whose rows are being moved: the copy and the change stream rely
    /// on the definition that it had when they started.
    pub(super) fn check_not_moving(&self, table: &Table) -> Result<(), ChangeError> {
        let moves = table.sharding().and_then(|sharding| self.move_of_group(sharding.group));
        let job = moves.map(|one| one.job);
        match job.or_else(|| self.reshard_of(table.id).map(|one| one.job)) {
            Some(job) => Err(ChangeError::TableMoves {
                table: format!("{}.{}", table.database, table.name),
                job,
            }),
            None => Ok(()),
        }
    }

    /// Rejects removing a shard that is the source or target of a move or reshard.
    ///
    /// # Errors
    /// It is one.
    pub fn check_shard_not_moving(&self, shard: ShardId) -> Result<(), ChangeError> {
        match self.moves.values().find(|one| one.from == shard || one.to == shard) {
            Some(one) => Err(ChangeError::ShardInUse {
                shard,
                reason: format!("it is the source or target of move {} of job {}", one.id, one.job),
            }),
            None => match self
                .reshards
                .values()
                .find(|one| one.from_shards.contains(&shard) || one.to_shards.contains(&shard))
            {
                Some(one) => Err(ChangeError::ShardInUse {
                    shard,
                    reason: format!("it is a source or target of resharding job {}", one.job),
                }),
                None => Ok(()),
            },
        }
    }

    pub(crate) fn validate_moves(&self) -> Result<(), ChangeError> {
        check_limit("moves", self.moves.len(), MOVES_MAX)?;
        check_limit("jobs", self.jobs.len(), JOBS_MAX)?;
        for (id, job) in &self.jobs {
            if job.id != *id || self.last_ids.job < id.0 || job.since > self.epoch {
                return Err(unknown("job", &id.to_string()));
            }
            check_state(&job.state)?;
        }
        for (id, one) in &self.moves {
            if one.id != *id || self.last_ids.unit_move < id.0 || one.since > self.epoch {
                return Err(unknown("move", &id.to_string()));
            }
            self.check_move(one)?;
        }
        Ok(())
    }
}

fn check_state(state: &JobState) -> Result<(), ChangeError> {
    let error = state.last_error.as_ref().map_or(0, String::len);
    check_limit("bytes in a job's error message", error, JOB_TEXT_BYTES_MAX)?;
    match state.throttle.window {
        Some((from, until)) if from.max(until) > MINUTES_OF_A_DAY => {
            Err(ChangeError::TooMany { what: "minutes in a day", limit: MINUTES_OF_A_DAY.into() })
        }
        Some(_) | None => Ok(()),
    }
}

const MINUTES_OF_A_DAY: u16 = 24 * 60;

/// Returns the number of comparisons in the units' SQL predicate.
fn parts(units: &Units) -> usize {
    match units {
        Units::Slots(runs) => runs.len(),
        Units::Interval { .. } => 1,
        Units::Values(keys) | Units::OtherValues { but: keys } => keys.len(),
    }
}
