//! Errors for rejected catalog changes.

use super::NAME_CHARS_MAX;
use crate::{
    barrier::Barrier,
    catalog::ShardStatus,
    column_type::KeyTypeError,
    guard::{Guard, GuardState},
    id::{Epoch, JobId, MoveId, ShardId},
    moves::{JobPhase, MoveState},
    placement::UnitsError,
    supervision::Handover,
    table_lock::LockHolder,
};

/// Why a change was rejected. The catalog is left unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// A name is empty, too long, or contains a character that the servers reject.
    #[error(
        "invalid {what} name '{name}': names must have 1 to {NAME_CHARS_MAX} characters, with no \
         NUL and no trailing space"
    )]
    BadName {
        /// The kind of object.
        what: &'static str,
        /// The invalid name.
        name: String,
    },
    /// An object with that name already exists.
    #[error("{what} '{name}' already exists")]
    Exists {
        /// The kind of object.
        what: &'static str,
        /// The object's name.
        name: String,
    },
    /// No object with that name exists.
    #[error("{what} '{name}' does not exist")]
    Unknown {
        /// The kind of object.
        what: &'static str,
        /// The object's name.
        name: String,
    },
    /// There is no shard yet.
    #[error("the cluster has no shards; add one first")]
    NoShards,
    /// The shard is still in use.
    #[error("shard {shard} cannot be removed: {reason}; move its data elsewhere first")]
    ShardInUse {
        /// The shard that was to be removed.
        shard: ShardId,
        /// What still uses the shard.
        reason: String,
    },
    /// The shard accepts no new data.
    #[error("shard '{shard}' does not accept new data: {}", shard_status_text(*.apart))]
    ShardNotOpen {
        /// The shard's name.
        shard: String,
        /// The shard's status.
        apart: ShardStatus,
    },
    /// A limit would be exceeded.
    #[error("limit exceeded: more than {limit} {what}")]
    TooMany {
        /// What is being counted.
        what: &'static str,
        /// The maximum allowed.
        limit: usize,
    },
    /// The guard was changed concurrently.
    #[error("the guard of database '{database}' changed concurrently and is now {}", shown(*.now))]
    GuardMoved {
        /// The database name.
        database: String,
        /// The current guard; `None` if it is off.
        now: Option<Guard>,
    },
    /// The guard state transition is invalid.
    #[error("the guard of database '{database}' cannot change from {from} to {to}")]
    GuardOrder {
        /// The database name.
        database: String,
        /// The current state.
        from: GuardState,
        /// The requested state.
        to: GuardState,
    },
    /// The job was changed concurrently.
    #[error("job {job} was changed concurrently (phase: {phase}, epoch {since})")]
    JobMoved {
        /// The job id.
        job: JobId,
        /// The current phase.
        phase: JobPhase,
        /// The epoch of the job's last change.
        since: Epoch,
    },
    /// The job has already ended.
    #[error("job {job} has already ended ({phase}); start a new job")]
    JobOver {
        /// The job id.
        job: JobId,
        /// The final phase.
        phase: JobPhase,
    },
    /// A job cannot end while it has active moves.
    #[error("job {job} cannot end: move {open} is still {state}")]
    JobHasMoves {
        /// The job id.
        job: JobId,
        /// One of the job's active moves.
        open: MoveId,
        /// The state of that move.
        state: MoveState,
    },
    /// The move was changed concurrently.
    #[error("move {id} changed concurrently and is now {}", shown_move(*.now))]
    MoveMoved {
        /// The move id.
        id: MoveId,
        /// The current state and its epoch; `None` if the move does not exist.
        now: Option<(MoveState, Epoch)>,
    },
    /// The move state transition is invalid.
    #[error("move {id} cannot change from {from} to {}", .to.map_or_else(|| "ended".to_owned(), |to| to.to_string()))]
    MoveOrder {
        /// The move id.
        id: MoveId,
        /// The current state.
        from: MoveState,
        /// The requested state; `None` to end the move.
        to: Option<MoveState>,
    },
    /// The source and target of a move are the same shard.
    #[error("units cannot be moved from shard {shard} to itself")]
    MoveToItself {
        /// The source and target shard.
        shard: ShardId,
    },
    /// The units are invalid for the placement.
    #[error("the units of move {id} are invalid: {source}")]
    BadUnits {
        /// The move id.
        id: MoveId,
        /// Why the units are invalid.
        source: UnitsError,
    },
    /// The units overlap those of an active move.
    #[error(
        "cannot move {units}: the keys overlap move {other} of job {job}; wait for that job to \
         finish, or cancel it"
    )]
    MovesOverlap {
        /// A description of the requested units.
        units: String,
        /// The overlapping move.
        other: MoveId,
        /// The job of the overlapping move.
        job: JobId,
    },
    /// The source shard does not own all of the units.
    #[error("cannot move {units}: shard {shard} does not own all of these keys; create a new plan")]
    NotOwned {
        /// A description of the requested units.
        units: String,
        /// The expected owner.
        shard: ShardId,
    },
    /// A table cannot be altered while its rows are being moved.
    #[error(
        "table '{table}' cannot be changed: job {job} is moving rows of the table or its \
         colocation group; wait for that job to finish, or cancel it"
    )]
    TableMoves {
        /// The qualified table name.
        table: String,
        /// The job that is moving the rows.
        job: JobId,
    },
    /// The table cannot be resharded.
    #[error("table '{table}' cannot be resharded: {reason}")]
    Reshard {
        /// The qualified table name.
        table: String,
        /// The cause and the remedy.
        reason: String,
    },
    /// A new shard would have no copy of a broadcast table.
    #[error(
        "cannot add a shard while job {job} is converting a table to or from a broadcast table; \
         wait for that job to finish, or cancel it"
    )]
    BroadcastReshardActive {
        /// The resharding job.
        job: JobId,
    },
    /// A global index cannot be created, or prevents the change.
    #[error("global index '{index}' on {table}: {reason}")]
    GlobalIndex {
        /// The qualified table name.
        table: String,
        /// The index name.
        index: String,
        /// The cause and, where there is one, the remedy.
        reason: String,
    },
    /// A conflicting schema change is in progress.
    #[error("schema change {job} is in progress; try again when it has finished (see SHOW JOBS)")]
    SchemaChanges {
        /// The job of the schema change.
        job: JobId,
    },
    /// A barrier is already raised, or the one to be ended does not exist.
    #[error("commit barrier conflict: the barrier is {}", shown_barrier(*.now))]
    BarrierMoved {
        /// The current barrier, if any.
        now: Option<Barrier>,
    },
    /// Another handover is active, or the expected one has ended.
    #[error("the handover state of shard '{shard}' has changed: {}", shown_handover(*.now))]
    HandoverMoved {
        /// The shard name.
        shard: String,
        /// The current handover, if any.
        now: Option<Handover>,
    },
    /// The primary was changed concurrently.
    #[error("the primary of shard '{shard}' has changed to {now}")]
    PrimaryMoved {
        /// The shard name.
        shard: String,
        /// The current primary, as `HOST:PORT`.
        now: String,
    },
    /// The replicas were changed concurrently, or the new list includes the primary.
    #[error("the replicas of shard '{shard}' changed concurrently or include the primary")]
    ReplicasMoved {
        /// The shard name.
        shard: String,
    },
    /// The shard has no replicas, or the server to promote is not one of them.
    #[error("shard '{shard}' has no matching replica to promote")]
    NoReplica {
        /// The shard name.
        shard: String,
    },
    /// The record does not have the expected version.
    #[error("{kind} '{name}' was changed or deleted concurrently")]
    RecordMoved {
        /// The record kind.
        kind: String,
        /// The record name.
        name: String,
        /// The current version; `None` if the record does not exist.
        now: Option<Epoch>,
    },
    /// The account was changed concurrently.
    #[error("user '{name}' was changed concurrently")]
    UserMoved {
        /// The account name.
        name: String,
    },
    /// Another session holds conflicting table locks.
    #[error("tables are locked by {by}")]
    TablesLocked {
        /// The session that holds the locks.
        by: LockHolder,
    },
    /// The locks to be released are not the expected ones.
    #[error("the table locks of {holder} were changed or released concurrently")]
    LockMoved {
        /// The session that held the locks.
        holder: LockHolder,
    },
    /// A table definition is inconsistent.
    #[error("invalid definition of table '{table}': {reason}")]
    BadDefinition {
        /// The table name.
        table: String,
        /// The inconsistency.
        reason: String,
    },
    /// A column cannot be in the shard key.
    #[error("table '{table}': {source}")]
    KeyType {
        /// The table name.
        table: String,
        /// The cause and the remedy.
        source: KeyTypeError,
    },
    /// The shard key is invalid.
    #[error("table '{table}' cannot be sharded: {reason}")]
    BadKey {
        /// The table name.
        table: String,
        /// The cause and the remedy.
        reason: String,
    },
    /// A unique key cannot be enforced across shards.
    #[error(
        "table '{table}' cannot be sharded by ({shard_key}): its unique key '{unique_key}' \
         ({columns}) does not contain every shard-key column; add them to the key{}, or shard by \
         a column of that key",
        if unique_key == "PRIMARY" { format!(" and declare a separate UNIQUE ({columns})") } else { String::new() }
    )]
    UniqueKey {
        /// The table name.
        table: String,
        /// The shard key's columns.
        shard_key: String,
        /// The unique key's name.
        unique_key: String,
        /// The unique key's columns.
        columns: String,
    },
    /// The table cannot share the other table's placement.
    #[error("table '{table}' cannot be colocated with '{other}': {reason}")]
    Colocation {
        /// The table name.
        table: String,
        /// The qualified name of the COLOCATE table.
        other: String,
        /// The cause and the remedy.
        reason: String,
    },
    /// The range intervals or list values are invalid.
    #[error("invalid placement for table '{table}': {reason}")]
    BadPlacement {
        /// The table name.
        table: String,
        /// Why the placement is invalid.
        reason: String,
    },
}

fn shard_status_text(apart: ShardStatus) -> &'static str {
    match apart {
        ShardStatus::Joining => {
            "it is being added; wait for `shardline shard add` to finish, or run it again"
        }
        ShardStatus::Draining => "it is being drained; choose another shard",
        ShardStatus::Computing => "it is a compute node; choose another shard",
    }
}

fn shown(guard: Option<Guard>) -> String {
    guard.map_or_else(|| GuardState::Off.to_string(), |guard| guard.to_string())
}

fn shown_move(now: Option<(MoveState, Epoch)>) -> String {
    now.map_or_else(|| "gone".to_owned(), |(state, since)| format!("{state} (since epoch {since})"))
}

fn shown_handover(now: Option<Handover>) -> String {
    now.map_or_else(
        || "no handover is in progress".to_owned(),
        |handover| format!("a {} began at epoch {}", handover.kind, handover.since),
    )
}

fn shown_barrier(barrier: Option<Barrier>) -> String {
    barrier.map_or_else(|| "gone".to_owned(), |barrier| barrier.to_string())
}

impl ChangeError {
    /// The job that is in the way, if the change may succeed once that has ended.
    pub fn blocking_job(&self) -> Option<JobId> {
        match self {
            Self::MovesOverlap { job, .. }
            | Self::TableMoves { job, .. }
            | Self::SchemaChanges { job }
            | Self::BroadcastReshardActive { job } => Some(*job),
            _ => None,
        }
    }
}
