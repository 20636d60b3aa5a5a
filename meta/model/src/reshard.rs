//! Catalog state of a reshard, which changes a table's shard key, sharding function, units or kind.
//! Rows stay in the same physical table, so a shard may hold unowned copies. A reshard goes through
//! the same states as a [`crate::moves::UnitMove`].

use crate::{
    catalog::{Catalog, Table, TableKind},
    id::{Epoch, JobId, MoveId, ShardId, TableId},
    key::{Key, KeyPart, KeyType},
    moves::{MoveState, UnitMove, hold_max},
    placement::Placement,
    predicate,
    schema::SchemaStage,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, time::Duration};

/// Maximum number of (source, target) shard pairs in a reshard; enough for 12 shards.
pub const RESHARD_PAIRS_MAX: usize = 132;

/// A table that is being resharded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Reshard {
    /// The reshard id, from the same sequence as move ids.
    pub id: MoveId,
    /// The job that runs the reshard.
    pub job: JobId,
    /// The table being resharded.
    pub table: TableId,
    /// The old distribution.
    pub from: TableKind,
    /// The new distribution.
    pub to: TableKind,
    /// The owners under the old distribution. Placements and shards are frozen meanwhile.
    pub from_shards: BTreeSet<ShardId>,
    /// The owners under the new distribution.
    pub to_shards: BTreeSet<ShardId>,
    /// The current state.
    pub state: MoveState,
    /// The epoch that set the state.
    pub since: Epoch,
    /// The epoch of the last ownership change; 0 before the first cutover.
    pub owned_since: Epoch,
    /// Consecutive holds that were released without a cutover.
    #[serde(default)]
    pub released: u32,
}

impl Reshard {
    /// Returns the shards that currently own the table's rows.
    pub fn owners(&self) -> &BTreeSet<ShardId> {
        if self.state.is_owned_by_source() { &self.from_shards } else { &self.to_shards }
    }

    /// Returns the shards that may hold unowned rows.
    pub fn shards_with_unowned_rows(&self) -> &BTreeSet<ShardId> {
        if self.state.is_owned_by_source() { &self.to_shards } else { &self.from_shards }
    }

    /// Returns the distribution currently in effect.
    pub fn kind(&self) -> &TableKind {
        if self.state.is_owned_by_source() { &self.from } else { &self.to }
    }

    /// Returns the (source, target) pairs of distinct shards between which rows may move.
    pub fn pairs(&self) -> Vec<(ShardId, ShardId)> {
        let from = self.from_shards.iter();
        let all = from.flat_map(|from| self.to_shards.iter().map(|to| (*from, *to)));
        all.filter(|(from, to)| from != to).collect()
    }
}

/// The rule by which a table kind assigns rows to shards.
#[derive(Clone, Debug, PartialEq)]
pub enum RowOwner {
    /// Every shard owns every row.
    Every,
    /// One shard owns all rows.
    One(ShardId),
    /// The shard key determines the owner.
    ByKey {
        /// The key column names, in order.
        columns: Vec<String>,
        /// The key column types.
        types: Vec<KeyType>,
        /// The mapping from keys to shards.
        placement: Placement,
    },
}

impl RowOwner {
    /// Builds the rule for `table` under `kind`; `None` if the catalog is inconsistent.
    pub fn of(kind: &TableKind, table: &Table, catalog: &Catalog) -> Option<RowOwner> {
        let sharding = match kind {
            TableKind::Broadcast => return Some(RowOwner::Every),
            TableKind::Single { shard } => return Some(RowOwner::One(*shard)),
            TableKind::Sharded(sharding) => sharding,
        };
        let placement = catalog.groups.get(&sharding.group)?.placement.clone();
        let columns = sharding.key_columns.iter().map(|index| table.columns.get(*index));
        let columns: Vec<_> = columns.collect::<Option<_>>()?;
        let types = columns.iter().map(|column| KeyType::of_shard_key(column).ok());
        let types = types.collect::<Option<_>>()?;
        let columns = columns.iter().map(|column| column.name.clone()).collect();
        Some(RowOwner::ByKey { columns, types, placement })
    }

    /// Returns the key columns and their types; empty unless the table is sharded.
    pub fn key(&self) -> (&[String], &[KeyType]) {
        match self {
            RowOwner::Every | RowOwner::One(_) => (&[], &[]),
            RowOwner::ByKey { columns, types, .. } => (columns, types),
        }
    }

    /// Whether a shard owns the row with this key; None when no shard does.
    pub fn owns(&self, key: &[KeyPart], shard: ShardId) -> Option<bool> {
        match self {
            RowOwner::Every => Some(true),
            RowOwner::One(one) => Some(*one == shard),
            RowOwner::ByKey { types, placement, .. } => {
                placement.owner(key, types).map(|owner| owner == shard)
            }
        }
    }

    /// Returns a parenthesized SQL predicate that is true exactly for the shard's rows.
    pub fn sql(&self, shard: ShardId) -> String {
        let truth = |is| if is { "(1 = 1)".to_owned() } else { "(1 = 0)".to_owned() };
        match self {
            RowOwner::Every => truth(true),
            RowOwner::One(one) => truth(*one == shard),
            RowOwner::ByKey { columns, types, placement } => {
                let columns: Vec<&str> = columns.iter().map(String::as_str).collect();
                predicate::sql(placement, types, &columns, shard)
            }
        }
    }
}

/// The rows that a reshard moves from one source shard to one target shard. Their key is the old
/// shard key followed by the new one.
#[derive(Clone, Debug, PartialEq)]
pub struct RowRoute {
    /// Row ownership under the old distribution.
    pub from: RowOwner,
    /// Row ownership under the new distribution.
    pub to: RowOwner,
    /// The shard that owns these rows before the cutover.
    pub source: ShardId,
    /// The shard that owns these rows after the cutover.
    pub target: ShardId,
}

impl RowRoute {
    /// Returns the old key's columns followed by the new key's; a column may appear twice.
    pub fn columns(&self) -> Vec<String> {
        [self.from.key().0, self.to.key().0].concat()
    }

    /// The types of [`RowRoute::columns`].
    pub fn types(&self) -> Vec<KeyType> {
        [self.from.key().1, self.to.key().1].concat()
    }

    fn split<'k>(&self, key: &'k [KeyPart]) -> (&'k [KeyPart], &'k [KeyPart]) {
        key.split_at(self.from.key().0.len().min(key.len()))
    }

    /// Whether a row with this key moves from `source` to `target`.
    pub fn contains(&self, key: &Key) -> bool {
        let (from, to) = self.split(key);
        self.from.owns(from, self.source) == Some(true)
            && self.to.owns(to, self.target) == Some(true)
    }

    /// Whether the source or target owns the row, but the other distribution gives it no owner.
    pub fn is_homeless(&self, key: &Key) -> bool {
        let (from, to) = self.split(key);
        let before = self.from.owns(from, self.source);
        let afterwards = self.to.owns(to, self.target);
        matches!((before, afterwards), (Some(true), None) | (None, Some(true)))
    }

    /// Returns a parenthesized SQL predicate that is true exactly for these rows.
    pub fn sql(&self) -> String {
        format!("({} AND {})", self.from.sql(self.source), self.to.sql(self.target))
    }
}

/// A uniform view of a move, reshard or schema change, for statements that may wait on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The id of the move, reshard or schema change.
    pub id: MoveId,
    /// The job that owns the operation.
    pub job: JobId,
    /// The current state.
    pub state: MoveState,
    /// The epoch that set the state.
    pub since: Epoch,
    /// The shards that currently own the rows.
    pub owners: Vec<ShardId>,
    /// A snapshot of an owner from before this epoch may lack rows.
    pub owned_since: Epoch,
    /// Maximum time that statements may wait on one hold.
    pub hold_max: Duration,
    /// The kind of operation.
    pub kind: TransferKind,
}

/// The kind of operation behind a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferKind {
    /// A move or reshard.
    Rows,
    /// A schema change that is waiting for open transactions to end.
    Schema,
    /// A schema change that blocks open transactions too. Its hold can be released.
    DrainingSchema,
    /// A schema change that is running on the shards. Its hold cannot be released.
    RunningSchema,
}

impl Catalog {
    /// Looks up a move, reshard or schema change by id.
    pub fn transfer(&self, id: MoveId) -> Option<Transfer> {
        let units = self.moves.get(&id).map(|one| Transfer {
            id,
            job: one.job,
            state: one.state,
            since: one.since,
            owners: vec![one.owner()],
            owned_since: one.owned_since,
            hold_max: hold_max(one.released),
            kind: TransferKind::Rows,
        });
        units
            .or_else(|| {
                self.reshards.get(&id).map(|one| Transfer {
                    id,
                    job: one.job,
                    state: one.state,
                    since: one.since,
                    owners: one.owners().iter().copied().collect(),
                    owned_since: one.owned_since,
                    hold_max: hold_max(one.released),
                    kind: TransferKind::Rows,
                })
            })
            .or_else(|| self.schema_transfer(id))
    }

    /// Presents a schema change as a transfer, so that statements wait on both in the same way.
    fn schema_transfer(&self, id: MoveId) -> Option<Transfer> {
        let one = self.schema_changes.get(&id)?;
        Some(Transfer {
            id,
            job: one.job,
            state: one.copy_state(),
            since: one.since,
            owners: self.shards.keys().copied().collect(),
            owned_since: Epoch(0),
            hold_max: hold_max(one.copy.map_or(0, |copy| copy.1)),
            kind: match one.stage {
                SchemaStage::Waiting | SchemaStage::Locking => TransferKind::Schema,
                SchemaStage::Draining(_) => TransferKind::DrainingSchema,
                SchemaStage::Running { .. } | SchemaStage::Swapping(..) => {
                    TransferKind::RunningSchema
                }
            },
        })
    }

    /// Returns the reshards and shadow copies of a job, and the first move of each of its batches.
    pub fn transfers_of(&self, job: JobId) -> impl Iterator<Item = Transfer> {
        let moves = self.first_moves().filter(move |one| one.job == job).map(|one| one.id);
        let copies = self.schema_changes.values();
        let copies = copies.filter(move |one| one.job == job && one.copy.is_some());
        let tables = self.reshards.values().filter(move |one| one.job == job).map(|one| one.id);
        moves.chain(tables).chain(copies.map(|one| one.id)).filter_map(|id| self.transfer(id))
    }

    fn first_moves(&self) -> impl Iterator<Item = &std::sync::Arc<UnitMove>> {
        self.moves.values().filter(|one| one.first() == one.id)
    }

    /// Returns the transfers that currently block statements.
    pub fn held(&self) -> impl Iterator<Item = Transfer> {
        let moves = self.first_moves().filter(|one| one.state.holds()).map(|one| one.id);
        let tables = self.reshards.values().filter(|one| one.state.holds()).map(|one| one.id);
        let schemas = self.schema_changes.values().filter(|one| one.holds());
        let schemas = schemas.map(|one| one.id);
        moves.chain(tables).chain(schemas).filter_map(|id| self.transfer(id))
    }
}
