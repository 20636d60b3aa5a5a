//! Catalog changes, which form the metadata service's log entries. Metadata nodes and proxies apply
//! the same changes with the same function, [`Catalog::apply`].

mod error;

pub use error::ChangeError;

use crate::details::DetailsChange;
use crate::{
    access::{ApiToken, AuditNote, ConsoleUser},
    catalog::{Catalog, Column, ServerAddress, ShardStatus, TableRule, UniqueKey, User},
    global_index::GlobalIndex,
    guard::{Guard, GuardState},
    id::{Epoch, GroupId, Incarnation, JobId, MoveId, ShardId, TableId},
    moves::{JobKind, JobState, MoveState, NewMove},
    placement::Placement,
    schema::{CollationCorrection, NewSchemaChange, SchemaEnd, SchemaStage},
    supervision::{FailoverPolicy, HandoverKind, NoteKind},
    table_definition::{TableDefinition, TableSharding},
    table_lock::{LockHolder, LockMode},
    version::{ClusterVersion, Requires},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// Maximum number of shards.
pub const SHARDS_MAX: usize = 1_024;
/// Maximum number of replicas per shard.
pub const REPLICAS_MAX: usize = 16;
/// Maximum number of databases.
pub const DATABASES_MAX: usize = 10_000;
/// Maximum number of tables across all databases.
pub const TABLES_MAX: usize = 100_000;
/// Maximum number of columns per table, as in MySQL.
pub const COLUMNS_MAX: usize = 4_096;
/// Maximum number of unique keys per table.
pub const UNIQUE_KEYS_MAX: usize = 128;
/// Maximum number of columns in a shard key.
pub const KEY_COLUMNS_MAX: usize = 8;
/// Maximum number of intervals in a range placement.
pub const RANGE_UNITS_MAX: usize = 8_192;
/// Maximum number of keys in a list placement.
pub const LIST_KEYS_MAX: usize = 65_536;
/// Maximum number of table rules.
pub const RULES_MAX: usize = 10_000;
/// Maximum number of MySQL client accounts.
pub const USERS_MAX: usize = 10_000;
/// Maximum name length in characters, as on the servers (which may allow longer user names).
pub const NAME_CHARS_MAX: usize = 64;
/// Maximum length of a rule's sharding clause, in bytes.
pub const CLAUSE_BYTES_MAX: usize = 65_536;

/// Maximum number of console users.
pub const CONSOLE_USERS_MAX: usize = 1_000;
/// Maximum number of API tokens.
pub const TOKENS_MAX: usize = 1_000;
/// Maximum number of active moves.
pub const MOVES_MAX: usize = 65_536;
/// The same before cluster version 4, when each move has its own change stream.
pub const UNBATCHED_MOVES_MAX: usize = 1_024;
/// Maximum number of slot ranges or list values in one move. Each is a term in its SQL predicate.
pub const MOVE_PARTS_MAX: usize = 4_096;
/// Maximum number of jobs, including ended ones. The oldest ended job is evicted first.
pub const JOBS_MAX: usize = 256;
/// Maximum length of a job's summary or error, in bytes.
pub const JOB_TEXT_BYTES_MAX: usize = 4_096;

/// A change to the catalog.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Change {
    /// Sets the cluster name.
    SetCluster {
        /// The new name.
        name: String,
    },
    /// Adds a shard. It owns nothing until data is moved to it or tables are created.
    AddShard {
        /// The shard name; unique, case-insensitively.
        name: String,
        /// The server that accepts writes.
        primary: ServerAddress,
        /// The replicas of the primary.
        replicas: Vec<ServerAddress>,
    },
    /// Adds a shard as [`ShardStatus::Joining`], until all proxies know it and its copies are complete.
    JoinShard {
        /// The shard name; unique, case-insensitively.
        name: String,
        /// The server that accepts writes.
        primary: ServerAddress,
        /// The replicas of the primary.
        replicas: Vec<ServerAddress>,
    },
    /// Sets a shard's status, which determines whether it accepts new data.
    SetApart {
        /// The shard to update.
        id: ShardId,
        /// The new status; `None` for a normal shard that accepts data.
        apart: Option<ShardStatus>,
    },
    /// Changes a shard's name or servers.
    UpdateShard {
        /// The shard to update.
        id: ShardId,
        /// The new name.
        name: String,
        /// The server that accepts writes.
        primary: ServerAddress,
        /// The replicas of the primary.
        replicas: Vec<ServerAddress>,
    },
    /// Removes a shard that owns nothing.
    RemoveShard {
        /// The shard to remove.
        id: ShardId,
    },
    /// Creates a database.
    CreateDatabase {
        /// The database name.
        name: String,
        /// The home shard; `None` picks the shard that is home to the fewest databases.
        home: Option<ShardId>,
        /// The default collation.
        collation: String,
    },
    /// Changes a database's default collation.
    AlterDatabase {
        /// The database name.
        name: String,
        /// The new default collation.
        collation: String,
    },
    /// Changes a database's home shard. Existing single tables do not move.
    SetHome {
        /// The database name.
        name: String,
        /// The new home shard.
        home: ShardId,
    },
    /// Drops a database with its tables.
    DropDatabase {
        /// The database name.
        name: String,
    },
    /// Creates a table or view.
    CreateTable {
        /// The definition, as the servers report it.
        table: TableDefinition,
        /// How to distribute the rows.
        sharding: TableSharding,
    },
    /// Replaces a table's definition. The shard key cannot change.
    ReplaceTable {
        /// The database name.
        database: String,
        /// The table name.
        name: String,
        /// Columns in order.
        columns: Vec<Column>,
        /// Primary and unique keys.
        unique_keys: Vec<UniqueKey>,
        /// Index of the AUTO_INCREMENT column.
        auto_increment: Option<usize>,
    },
    /// Drops a table or view, and its colocation group if no other table uses it.
    DropTable {
        /// The database name.
        database: String,
        /// The table or view name.
        name: String,
    },
    /// Renames a table, possibly into another database. Its id and placement are kept.
    RenameTable {
        /// The current database.
        database: String,
        /// The current table name.
        name: String,
        /// The new database.
        to_database: String,
        /// The new table name.
        to_name: String,
    },
    /// Registers a table as a global index of another. It is complete or will be backfilled.
    AddGlobalIndex {
        /// The database of both tables.
        database: String,
        /// The name of the index table.
        name: String,
        /// The base table; 0 means the table most recently created by the same schema change.
        of: TableId,
        /// The index definition. Its table ids are ignored.
        index: GlobalIndex,
        /// The placement that was used to distribute the index rows.
        placement: Placement,
    },
    /// Marks the backfill of a global index as complete.
    FillGlobalIndex {
        /// The index table.
        table: TableId,
    },
    /// Unregisters a global index.
    DropGlobalIndex {
        /// The index table.
        table: TableId,
    },
    /// Replaces the ordered list of table rules.
    SetRules(Vec<TableRule>),
    /// Adds or replaces a user.
    PutUser(User),
    /// Drops a user.
    DropUser {
        /// The account name.
        name: String,
    },
    /// Atomically creates, alters and drops users, if each is in its expected state.
    SetUsers(Vec<UserChange>),
    /// Changes the state of a database's guard (compare-and-set).
    SetGuard {
        /// The database name.
        database: String,
        /// The expected guard; `None` if it is expected to be off.
        from: Option<Guard>,
        /// The next state.
        to: GuardState,
    },
    /// Creates a job.
    CreateJob {
        /// The kind of job.
        kind: JobKind,
        /// A one-line summary of the plan.
        summary: String,
        /// Unix time in seconds, by the caller's clock.
        created_unix_s: u64,
        /// The initial state.
        state: JobState,
    },
    /// Changes a job's state (compare-and-set).
    SetJob {
        /// The job to update.
        id: JobId,
        /// The epoch of the expected state.
        from: Epoch,
        /// The new state.
        state: JobState,
    },
    /// Starts some or all of a job's moves. From this epoch the targets may hold unowned rows.
    BeginMoves {
        /// The job that owns the moves.
        job: JobId,
        /// The moves to start.
        moves: Vec<NewMove>,
    },
    /// Starts resharding a job's table. From this epoch other shards may hold unowned rows.
    BeginReshard {
        /// The job that owns the reshard.
        job: JobId,
        /// The target distribution.
        sharding: TableSharding,
    },
    /// Changes the state of a move or reshard (compare-and-set). On a cutover, the placement or
    /// table kind changes in the same epoch.
    SetMove {
        /// The move or reshard to update.
        id: MoveId,
        /// The expected state and its epoch.
        from: (MoveState, Epoch),
        /// The next state; `None` removes the completed move.
        to: Option<MoveState>,
    },
    /// Registers a schema change and its job, before any shard is modified.
    BeginSchemaChange(Box<NewSchemaChange>),
    /// Changes the stage or driver of a schema change (compare-and-set).
    SetSchemaChange {
        /// The schema change to update.
        id: MoveId,
        /// The epoch of the expected stage.
        from: Epoch,
        /// The incarnation that drives the change from this epoch.
        owner: Incarnation,
        /// The next stage.
        stage: SchemaStage,
        /// The most recent error, if any.
        error: Option<String>,
    },
    /// Ends a schema change. On success, its catalog changes are applied in the same epoch.
    EndSchemaChange {
        /// The schema change to end.
        id: MoveId,
        /// The epoch of the expected stage.
        from: Epoch,
        /// Whether the change was completed or undone.
        end: SchemaEnd,
        /// Further changes derived from the shards, applied after the schema change's own.
        also: Vec<Change>,
        /// The reason, if the change was undone.
        error: Option<String>,
    },
    /// Raises the commit barrier, unless one is already raised.
    RaiseBarrier {
        /// The requesting incarnation.
        by: Incarnation,
    },
    /// Ends the commit barrier, if it is still the expected one.
    EndBarrier {
        /// The epoch that raised the barrier.
        since: Epoch,
    },
    /// Locks tables for a session, unless another session holds conflicting locks.
    LockTables {
        /// The requesting session.
        holder: LockHolder,
        /// The tables and their lock modes.
        tables: BTreeMap<TableId, LockMode>,
        /// Whether to take a global read lock, which blocks all writes.
        everything: bool,
    },
    /// Releases a session's table locks, if they are still the expected ones.
    UnlockTables {
        /// The session that holds the locks.
        holder: LockHolder,
        /// The epoch at which the locks were acquired.
        since: Epoch,
    },
    /// Adds or replaces a console user.
    PutConsoleUser(ConsoleUser),
    /// Drops a console user and that user's tokens.
    DropConsoleUser {
        /// The user name.
        name: String,
    },
    /// Creates an API token.
    PutToken(ApiToken),
    /// Revokes an API token.
    DropToken {
        /// The token id.
        id: String,
    },
    /// Appends an event to the audit log.
    NoteAudit(AuditNote),
    /// Starts replacing a shard's primary. From this epoch no statement is sent to the shard.
    BeginHandover {
        /// The shard whose primary is replaced.
        shard: ShardId,
        /// The expected current primary.
        primary: ServerAddress,
        /// Failover or switchover.
        kind: HandoverKind,
    },
    /// Promotes a replica during an active handover. The old primary becomes a replica.
    SetPrimary {
        /// The shard whose primary is replaced.
        shard: ShardId,
        /// The epoch of the handover.
        since: Epoch,
        /// The expected current primary.
        from: ServerAddress,
        /// The replica to promote.
        to: ServerAddress,
    },
    /// Ends a handover, so that statements go to the shard's current primary again.
    EndHandover {
        /// The shard being handed over.
        shard: ShardId,
        /// The epoch of the handover.
        since: Epoch,
    },
    /// Replaces a shard's replica list (compare-and-set).
    SetReplicas {
        /// The shard to update.
        shard: ShardId,
        /// The expected current replicas.
        from: Vec<ServerAddress>,
        /// The new replicas.
        to: Vec<ServerAddress>,
    },
    /// Sets what the supervisor does automatically when a primary fails.
    SetFailoverPolicy(FailoverPolicy),
    /// Appends an entry to the supervisor's journal.
    NoteSupervision {
        /// The shard that the entry concerns.
        shard: ShardId,
        /// Unix time in seconds.
        at_unix_s: u64,
        /// The kind of entry.
        kind: NoteKind,
        /// The human-readable message.
        text: String,
    },
    /// Writes a record (compare-and-set).
    PutRecord {
        /// The record kind.
        kind: String,
        /// The record name, unique within its kind.
        name: String,
        /// The expected version; `None` if the record must not exist.
        from: Option<Epoch>,
        /// The record's content.
        text: String,
    },
    /// Drops a record (compare-and-set).
    DropRecord {
        /// The record kind.
        kind: String,
        /// The record name.
        name: String,
        /// The expected version.
        from: Epoch,
    },
    /// Resets a table's AUTO_INCREMENT sequence, even below values already issued. No proxy may
    /// still hold reserved values, so this runs within a schema change that blocks the table.
    RestartSequence {
        /// The table's database.
        database: String,
        /// The table name.
        name: String,
        /// The next value to issue.
        next: u64,
    },
    /// Raises the cluster version, unless it is already that high. Irreversible.
    FinalizeUpgrade(Requires<2>, ClusterVersion),
    /// Records the actual collations of columns. The enclosing schema change first moves the rows
    /// to their new shards.
    CorrectCollations(Requires<3>, CollationCorrection),
    /// Updates the foreign keys, triggers or deferred colocation of a database's table.
    ChangeDetails(Requires<4>, String, String, DetailsChange),
    /// Updates the recycle bin.
    Recycle(Requires<4>, crate::recycle::RecycleChange),
    /// Renames columns and global indexes of the table with this database and name.
    RenameInTable(Requires<7>, String, String, crate::renames::Renames),
}

impl Change {
    /// Whether the change invalidates cached query plans.
    fn concerns_plans(&self) -> bool {
        match self {
            Change::RaiseBarrier { .. }
            | Change::EndBarrier { .. }
            | Change::PutConsoleUser(_)
            | Change::DropConsoleUser { .. }
            | Change::PutToken(_)
            | Change::DropToken { .. }
            | Change::NoteAudit(_)
            | Change::BeginSchemaChange(_)
            | Change::BeginHandover { .. }
            | Change::SetPrimary { .. }
            | Change::EndHandover { .. }
            | Change::SetReplicas { .. }
            | Change::SetFailoverPolicy(_)
            | Change::NoteSupervision { .. }
            | Change::RestartSequence { .. } => false,
            Change::PutRecord { kind, .. } | Change::DropRecord { kind, .. } => {
                [crate::function::KIND, crate::binlog::KIND, crate::import::ROUTES]
                    .contains(&&**kind)
            }
            Change::Recycle(_, change) => {
                matches!(change, crate::recycle::RecycleChange::Restore(..))
            }
            Change::SetCluster { .. }
            | Change::FinalizeUpgrade(..)
            | Change::CorrectCollations(..)
            | Change::ChangeDetails(..)
            | Change::RenameInTable(..)
            | Change::AddShard { .. }
            | Change::JoinShard { .. }
            | Change::SetApart { .. }
            | Change::UpdateShard { .. }
            | Change::RemoveShard { .. }
            | Change::CreateDatabase { .. }
            | Change::AlterDatabase { .. }
            | Change::SetHome { .. }
            | Change::DropDatabase { .. }
            | Change::CreateTable { .. }
            | Change::ReplaceTable { .. }
            | Change::DropTable { .. }
            | Change::RenameTable { .. }
            | Change::AddGlobalIndex { .. }
            | Change::FillGlobalIndex { .. }
            | Change::DropGlobalIndex { .. }
            | Change::SetRules(_)
            | Change::PutUser(_)
            | Change::DropUser { .. }
            | Change::SetUsers(_)
            | Change::SetGuard { .. }
            | Change::CreateJob { .. }
            | Change::SetJob { .. }
            | Change::BeginMoves { .. }
            | Change::BeginReshard { .. }
            | Change::SetSchemaChange { .. }
            | Change::EndSchemaChange { .. }
            | Change::SetMove { .. }
            | Change::LockTables { .. }
            | Change::UnlockTables { .. } => true,
        }
    }
}

/// A compare-and-set update of one account.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UserChange {
    /// The account name.
    pub name: String,
    /// The expected account; `None` if it must not exist.
    pub from: Option<Arc<User>>,
    /// The new account; `None` drops it.
    pub to: Option<User>,
}

/// The result of applying a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Applied")]
pub struct ChangeResult {
    /// The catalog epoch after the change.
    pub epoch: Epoch,
    /// The shard that was added, if any.
    pub shard: Option<ShardId>,
    /// The table that was created, if any.
    pub table: Option<TableId>,
    /// The colocation group of that table.
    pub group: Option<GroupId>,
    /// The job that was created, if any.
    pub job: Option<JobId>,
    /// The first move that was started, if any. The others have consecutive ids.
    pub first_move: Option<MoveId>,
}

impl Catalog {
    /// Applies one change and increments the epoch. Deterministic.
    ///
    /// # Errors
    /// The change is invalid; the catalog is left unchanged.
    pub fn apply(&mut self, change: &Change) -> Result<ChangeResult, ChangeError> {
        let mut next = self.clone();
        let mut applied = next.step(change)?;
        next.epoch = Epoch(self.epoch.0 + 1);
        if change.concerns_plans() {
            next.planned = next.epoch;
        }
        applied.epoch = next.epoch;
        *self = next;
        Ok(applied)
    }

    /// Checks whether a change would be accepted, without applying it.
    ///
    /// # Errors
    /// The same as for [`Catalog::apply`].
    pub fn check(&self, change: &Change) -> Result<(), ChangeError> {
        self.clone().step(change).map(|_| ())
    }
}

#[cfg(test)]
mod tests;
