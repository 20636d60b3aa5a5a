//! Pushed-down writes and their global index maintenance.

use super::{InsertId, KeyColumn, RowChoice, RowDelta, RowLocator, ShardStatement};
use crate::load::Load;
use shardline_model::{catalog::Table, id::ShardId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// An atomic write that is pushed down to several shards.
#[derive(Clone, Debug, PartialEq)]
pub struct Write {
    /// The statement for each shard; parameters are already literals.
    pub parts: Vec<ShardStatement>,
    /// For an INSERT, the one-based positions of each shard's rows in the original statement.
    pub rows: BTreeMap<ShardId, Vec<u64>>,
    /// As in [`StatementTraits`](super::StatementTraits).
    pub opens_no_snapshot: bool,
    /// The parts may wait for locks on existing rows, so the shards must be locked in order.
    pub locks_rows: bool,
    /// Finds and locks the rows of an UPDATE or DELETE with LIMIT. It must run first.
    pub choice: Option<Box<RowChoice>>,
    /// Finds the shards of an UPDATE or DELETE by unique key.
    pub locator: Option<Box<RowLocator>>,
    /// Set if the parts may keep existing rows, whose entries in `indexes` are then not needed.
    pub upsert: Option<UpsertAttempt>,
    /// How the affected-row counts are combined.
    pub affected: AffectedRows,
    /// Where its insert id comes from.
    pub insert_id: InsertId,
    /// Query for the lowest [offered](InsertId::Offered) id that a row on a shard has used.
    pub taken: Option<String>,
    /// Why one shard was not enough, for EXPLAIN.
    pub reason: String,
    /// Set for LOAD DATA LOCAL: the parts read lines of the client's file.
    pub load: Option<Arc<Load>>,
    /// Global index entries for the inserted rows, written after the parts.
    pub indexes: Vec<IndexRows>,
    /// Global indexes to maintain for the rows that the parts change.
    pub follows: Vec<IndexMaintenance>,
}

impl Write {
    /// Builds an intermediate step whose result is not reported to the client.
    pub fn step(parts: Vec<ShardStatement>) -> Self {
        Self {
            parts,
            rows: BTreeMap::new(),
            opens_no_snapshot: false,
            locks_rows: false,
            choice: None,
            locator: None,
            upsert: None,
            affected: AffectedRows::Sum,
            insert_id: InsertId::None,
            taken: None,
            reason: String::new(),
            load: None,
            indexes: Vec::new(),
            follows: Vec::new(),
        }
    }

    /// Builds such a step from statements that contain only literals.
    pub fn of_rows(parts: Vec<ShardStatement>) -> Self {
        Self { opens_no_snapshot: true, ..Self::step(parts) }
    }

    /// Returns the shards that it may write.
    pub fn shards(&self) -> BTreeSet<ShardId> {
        let follows = self.follows.iter().flat_map(|follow| &follow.outcome.shards).copied();
        self.statements().map(|part| part.shard).chain(follows).collect()
    }

    /// Returns the per-shard statements that are known before execution.
    pub fn statements(&self) -> impl Iterator<Item = &ShardStatement> {
        self.parts.iter().chain(self.indexes.iter().flat_map(|index| &index.parts))
    }

    /// Returns the statement if the whole write consists of just one.
    pub fn alone(&self) -> Option<&ShardStatement> {
        let mut statements = self.statements().filter(|_| {
            self.follows.is_empty()
                && self.taken.is_none()
                && self.upsert != Some(UpsertAttempt::Updates)
        });
        statements.next().filter(|_| statements.next().is_none())
    }
}

/// An upsert that is pushed down although its table has global indexes. Its parts see only
/// conflicts on the primary key. If a global index then reports a duplicate, or only some rows are
/// new, it is rolled back and runs as a staged write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpsertAttempt {
    /// INSERT IGNORE.
    Ignores,
    /// ON DUPLICATE KEY UPDATE.
    Updates,
}

impl UpsertAttempt {
    /// The insert id that a part reports if one of its rows existed. The affected-row count cannot
    /// tell: under CLIENT_FOUND_ROWS it is 1 for a new row and for an unchanged one.
    pub const CONFLICT_ID: u64 = i64::MAX as u64 - 1;
}

/// New rows of a global index.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexRows {
    /// The index name.
    pub index: String,
    /// The statement for each of its shards.
    pub parts: Vec<ShardStatement>,
}

/// How the shards' affected-row counts are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AffectedRows {
    /// Each shard changed its own rows.
    Sum,
    /// Every shard changed its copy of the same rows.
    Copies,
}

/// Maintenance of one global index during a pushed-down write.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexMaintenance {
    /// How the index rows are written.
    pub outcome: RowDelta,
    /// Locking reads of the entries before the write: the index shard's number, then its columns.
    pub before: Vec<ShardStatement>,
    /// The query for the entries after the write, up to its condition; None for a delete.
    pub after: Option<String>,
    /// The table's primary key, used to find the rows again; its values follow the indexed ones.
    pub keys: Vec<KeyColumn>,
    /// Number of indexed columns.
    pub indexed: usize,
    /// The table that holds the index.
    pub own: Arc<Table>,
}

/// What the foreign keys and triggers of its tables mean for a write.
#[derive(Clone, Debug, Default)]
pub struct WriteEffects {
    /// The proxy must fire a trigger.
    pub fires_in_proxy: bool,
    /// The proxy must enforce a foreign key, unless `foreign_key_checks` is off.
    pub checks_in_proxy: bool,
    /// A server would look for a parent row that is on another shard, although no key changes.
    pub needs_checks_off: bool,
    /// For an INSERT, pairs of columns. If each row has equal values in them, its parents are on its shard.
    pub local_parent_columns: Option<Vec<(usize, usize)>>,
    /// The statement is LOAD DATA.
    pub is_load: bool,
    /// A staged write would skip a trigger or a referential action.
    pub cannot_be_staged: bool,
    /// A server would run referential actions, which its binary log omits.
    pub cascades: bool,
    /// The tables in which it updates or deletes rows whose old generated values the binary log lacks.
    pub replaced: Vec<Arc<Table>>,
    /// The same for the triggers and functions that a server runs for it.
    pub replaced_by_programs: Vec<Arc<Table>>,
    /// A server would choose the rows to delete by other generated values than a global index does.
    pub deletes_by_recomputed_values: bool,
    /// A staged write would compute generated columns again, perhaps in another time zone.
    pub recomputes_if_staged: bool,
    /// A trigger or function on a server uses tables.
    pub reads_in_triggers: bool,
    /// The tables in which a server's triggers and foreign keys may use any row.
    pub related: Vec<Arc<Table>>,
    /// The other tables of which a server's triggers use only rows with the written rows' shard keys.
    pub colocated: Vec<Arc<Table>>,
}

impl WriteEffects {
    /// Whether a server handles them within the rows and locks of the write itself.
    pub fn are_local(&self) -> bool {
        !(self.fires_in_proxy || self.checks_in_proxy || self.needs_checks_off || self.cascades)
            && self.replaced.is_empty()
            && self.related.is_empty()
            && self.colocated.is_empty()
    }
}
