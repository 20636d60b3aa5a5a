//! Catalog state of unit moves and their jobs: the valid transitions, which shard owns the units in
//! each state, and which may hold unowned rows. The rebalancer drives the moves. Progress is not
//! stored here, because each change is a new epoch that makes every proxy replan.

use crate::{
    id::{Epoch, GroupId, Incarnation, JobId, MoveId, ShardId, TableId},
    placement::Units,
    version::Since,
};
use serde::{Deserialize, Serialize};
use std::{fmt, time::Duration};

/// A move of units from one shard to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitMove {
    /// The move id.
    pub id: MoveId,
    /// The job that owns the move.
    pub job: JobId,
    /// The colocation group whose placement changes.
    pub group: GroupId,
    /// The units to move.
    pub units: Units,
    /// The source shard.
    pub from: ShardId,
    /// The target shard.
    pub to: ShardId,
    /// The current state.
    pub state: MoveState,
    /// The epoch that set the state. A proxy that acknowledges it uses no older state.
    pub since: Epoch,
    /// The epoch of the last ownership change; 0 before the first cutover. An older snapshot of the
    /// owner may lack rows.
    pub owned_since: Epoch,
    /// Consecutive holds that were released without a cutover; see [`hold_max`].
    #[serde(default)]
    pub released: u32,
    /// The first move of its batch. The moves of a job between two shards share one change stream,
    /// and change state together. `None` before cluster version 4.
    #[serde(default, with = "Since::<4>")]
    pub batch: Option<MoveId>,
}

/// Returns how long statements may wait for a cutover after `released` consecutive holds ended
/// without one: 500 ms for the first three holds, then 1.5x longer each time, up to 2 s. When every
/// message is slow, as on a machine with no idle core, 500 ms is never enough.
pub fn hold_max(released: u32) -> Duration {
    let longer = released.saturating_sub(2).min(8);
    (Duration::from_millis(500) * 3_u32.pow(longer) / 2_u32.pow(longer)).min(Duration::from_secs(2))
}

/// The state of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MoveState {
    /// `from` owns the units; `to` may hold copies of their rows.
    Incoming,
    /// Like `Incoming`, but new statements on the units wait for the cutover.
    Held,
    /// `to` owns the units; `from` keeps their rows current by reverse replication.
    Outgoing,
    /// Like `Outgoing`, but new statements on the units wait for the rollback.
    HeldBack,
    /// `to` owns the units permanently; their rows are being deleted from `from`.
    Purging,
    /// `from` owns the units permanently; the copies are being deleted from `to`.
    Clearing,
}

impl MoveState {
    /// Whether `next` may follow `before`. `None` means that the move is removed.
    pub fn may_follow(next: Option<MoveState>, before: MoveState) -> bool {
        use MoveState::{Clearing, Held, HeldBack, Incoming, Outgoing, Purging};
        match before {
            Incoming => matches!(next, Some(Held | Clearing)),
            Held => matches!(next, Some(Incoming | Outgoing)),
            Outgoing => matches!(next, Some(HeldBack | Purging)),
            HeldBack => matches!(next, Some(Outgoing | Incoming)),
            Purging | Clearing => next.is_none(),
        }
    }

    /// Whether new statements on the units wait.
    pub fn holds(self) -> bool {
        match self {
            MoveState::Held | MoveState::HeldBack => true,
            MoveState::Incoming
            | MoveState::Outgoing
            | MoveState::Purging
            | MoveState::Clearing => false,
        }
    }

    /// Returns the state after releasing the hold without a cutover; `self` if there is no hold.
    pub fn released(self) -> MoveState {
        match self {
            MoveState::Held => MoveState::Incoming,
            MoveState::HeldBack => MoveState::Outgoing,
            MoveState::Incoming
            | MoveState::Outgoing
            | MoveState::Purging
            | MoveState::Clearing => self,
        }
    }

    /// Returns the updated count of released holds for the transition from `before` to `self`.
    pub(crate) fn holds_released(self, before: MoveState, released: u32) -> u32 {
        if self.is_owned_by_source() != before.is_owned_by_source() {
            return 0;
        }
        released.saturating_add(u32::from(before.holds()))
    }

    /// Whether the source shard owns the units.
    pub fn is_owned_by_source(self) -> bool {
        match self {
            MoveState::Incoming | MoveState::Held | MoveState::Clearing => true,
            MoveState::Outgoing | MoveState::HeldBack | MoveState::Purging => false,
        }
    }
}

impl fmt::Display for MoveState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MoveState::Incoming => "incoming",
            MoveState::Held => "held",
            MoveState::Outgoing => "outgoing",
            MoveState::HeldBack => "held back",
            MoveState::Purging => "purging",
            MoveState::Clearing => "clearing",
        })
    }
}

impl UnitMove {
    /// Returns the move that stands for its batch.
    pub fn first(&self) -> MoveId {
        self.batch.unwrap_or(self.id)
    }

    /// Returns the shard that owns the units.
    pub fn owner(&self) -> ShardId {
        if self.state.is_owned_by_source() { self.from } else { self.to }
    }

    /// Returns the shard that may hold unowned rows of the units.
    pub fn non_owner(&self) -> ShardId {
        if self.state.is_owned_by_source() { self.to } else { self.from }
    }
}

/// A request to start a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMove {
    /// The colocation group whose placement changes.
    pub group: GroupId,
    /// The units to move, all of which `from` must own.
    pub units: Units,
    /// The source shard.
    pub from: ShardId,
    /// The target shard.
    pub to: ShardId,
}

/// A long-running cluster operation that survives restarts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The job id.
    pub id: JobId,
    /// The kind of job.
    pub kind: JobKind,
    /// A human-readable, one-line summary of the plan.
    pub summary: String,
    /// Creation time as Unix time in seconds, by the creator's clock.
    pub created_unix_s: u64,
    /// The mutable state.
    pub state: JobState,
    /// The epoch that set the state.
    pub since: Epoch,
}

/// The kind of work that a job performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobKind {
    /// Moves units of colocation groups between shards.
    Partial,
    /// Applies a schema change on all shards.
    Schema,
    /// Reshards a table.
    Full {
        /// The table to reshard.
        table: TableId,
    },
}

/// The state of a job that the operator has requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename = "Wish")]
pub enum DesiredState {
    /// Run up to and including the given stage.
    GoOn(StopPoint),
    /// Pause. Changes are not replicated while the job is paused.
    Pause,
    /// Cancel the job, and roll back any units already cut over.
    Cancel,
    /// Return all units to their source shards.
    RollBack,
    /// Finalize the job, after which it cannot be rolled back.
    Finish,
}

/// How far a job runs without operator action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename = "Until")]
pub enum StopPoint {
    /// Until all units are ready for cutover.
    Ready,
    /// Until all units are cut over. Rollback is still possible.
    Moved,
}

/// The mutable state of a job, updated only at step boundaries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobState {
    /// The current phase.
    pub phase: JobPhase,
    /// The state that the operator has requested.
    pub wish: DesiredState,
    /// The proxy incarnation that drives the job, if any.
    pub owner: Option<Incarnation>,
    /// The job's rate limits.
    pub throttle: Throttle,
    /// The most recent error, if any.
    pub last_error: Option<String>,
    /// The job's figures as of its last change of phase.
    #[serde(default, with = "Since::<4>")]
    pub totals: JobTotals,
}

/// The figures of a job that outlast its driver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobTotals {
    /// Rows copied.
    pub rows: u64,
    /// Bytes copied.
    pub bytes: u64,
    /// The longest cutover pause, in milliseconds.
    pub pause_ms: Option<u64>,
}

impl JobState {
    /// Whether the job makes no progress until an operator acts.
    pub fn needs_operator(&self) -> bool {
        matches!(
            (self.phase, self.wish),
            (JobPhase::Failed, _)
                | (_, DesiredState::Pause)
                | (JobPhase::Ready, DesiredState::GoOn(StopPoint::Ready))
                | (JobPhase::Watching, DesiredState::GoOn(_))
        )
    }
}

impl crate::catalog::Catalog {
    /// Whether a job exists and makes progress by itself, so that others can wait for it.
    pub fn is_job_running(&self, id: JobId) -> bool {
        self.jobs.get(&id).is_some_and(|it| !it.state.phase.is_over() && !it.state.needs_operator())
    }
}

/// The phase of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum JobPhase {
    /// Not started.
    Planned,
    /// Running checks before the copy starts.
    Preparing,
    /// Copying rows.
    Copying,
    /// Applying the changes made since the copy.
    CatchingUp,
    /// Comparing source and target.
    Verifying,
    /// Waiting for the cutover.
    Ready,
    /// Transferring ownership of the units.
    Cutover,
    /// All units are cut over; rollback is still possible.
    Watching,
    /// Complete; rollback is not possible.
    Finished,
    /// Paused by the operator.
    Paused,
    /// Stopped by an error; can be retried.
    Failed,
    /// Cancelled before any cutover.
    Cancelled,
    /// All changes were rolled back.
    RolledBack,
}

impl JobPhase {
    /// Whether the phase is final. A job in a final phase has no moves.
    pub fn is_over(self) -> bool {
        match self {
            JobPhase::Finished | JobPhase::Cancelled | JobPhase::RolledBack => true,
            JobPhase::Planned
            | JobPhase::Preparing
            | JobPhase::Copying
            | JobPhase::CatchingUp
            | JobPhase::Verifying
            | JobPhase::Ready
            | JobPhase::Cutover
            | JobPhase::Watching
            | JobPhase::Paused
            | JobPhase::Failed => false,
        }
    }
}

impl fmt::Display for JobPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            JobPhase::Planned => "planned",
            JobPhase::Preparing => "preparing",
            JobPhase::Copying => "copying",
            JobPhase::CatchingUp => "catching up",
            JobPhase::Verifying => "verifying",
            JobPhase::Ready => "ready",
            JobPhase::Cutover => "cutover",
            JobPhase::Watching => "watching",
            JobPhase::Finished => "finished",
            JobPhase::Paused => "paused",
            JobPhase::Failed => "failed",
            JobPhase::Cancelled => "cancelled",
            JobPhase::RolledBack => "rolled back",
        })
    }
}

/// Rate limits of a job. `None` means that the job sets no limit of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Throttle {
    /// Maximum copy rate, in MB/s.
    pub max_mbps: Option<u32>,
    /// Replica lag above which the job slows down, in milliseconds; `None` means 10 s.
    pub lag_max_ms: Option<u32>,
    /// Client p99 latency above which the job slows down, in milliseconds. `None` derives it from
    /// the latency without the copy.
    pub p99_max_ms: Option<u32>,
    /// Daily window in which the job may run: start and exclusive end, in minutes of the UTC day.
    pub window: Option<(u16, u16)>,
    /// The rate below which client latency does not slow the copy, in MB/s.
    #[serde(default, with = "Since::<4>")]
    pub min_mbps: Option<u32>,
    /// When the copy must be complete, in Unix seconds. It overrides the latency limit.
    #[serde(default, with = "Since::<4>")]
    pub finish_by_unix_s: Option<u64>,
}
