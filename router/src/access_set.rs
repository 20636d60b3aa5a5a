//! Write sets and lock sets for distributed transactions: the keys that an in-doubt transaction
//! protects and that a writer must find free. They are computed apart from the plan and only on
//! demand, so ordinary statements pay nothing. Read sets are available while the catalog has a
//! guard, because a reader may need to avoid the rows of in-doubt transactions.
//!
//! Omitting a key is incorrect; including extra keys only makes other sessions wait.

pub(crate) mod insert;
#[cfg(test)]
mod tests;

use crate::{
    bind::{BoundColumn, BoundStatement, column_index, primary_key, same_name},
    conjunct::{KeySlot, of_primary_key},
    parse::Pieces,
    plan::TableName,
    planner::modify::may_change_by_itself,
    route::{KEYS_MAX, KeyPredicates, Values},
};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    hash::canonical_text,
    id::{GroupId, ShardId, TableId},
    key::{Key, KeyType},
    lock_scope::{LockScope, ROW_LOCKS_MAX, ROW_LOCKS_VERSION, RowAccess, RowHash},
};
use smallvec::SmallVec;
use sqlparser::ast::Expr;
use std::{collections::BTreeSet, sync::Arc};

/// The rows that one execution writes or locks (`FOR UPDATE`, `FOR SHARE`, `LOCK IN SHARE MODE`),
/// or reads while the catalog has a guard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessSet {
    /// The distinct databases of their tables.
    pub databases: SmallVec<Arc<str>, 1>,
    /// The tables that it may write, not just lock: a distributed transaction may compensate them.
    pub tables: SmallVec<Arc<TableName>, 1>,
    /// The rows, with one entry per key space.
    pub rows: Vec<AccessedRows>,
    /// The rows that a write reads through joins, subqueries and functions, while there is a guard.
    pub sources: Option<Box<AccessSet>>,
}

/// Rows in one key space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessedRows {
    /// The key space.
    pub space: RowKeySpace,
    /// The keys of the rows.
    pub keys: Keys,
}

/// A key space: the scope within which keys identify rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RowKeySpace {
    /// The tables of a colocation group; keys are shard keys.
    Group(GroupId),
    /// A broadcast or single table; keys are primary keys.
    Table(TableId),
}

/// A set of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keys {
    /// These distinct keys, in ascending order; empty if no row can match.
    Listed(Vec<AccessedKey>),
    /// Any key in the space.
    Unpinned,
}

/// One key and the shard that owns it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccessedKey {
    /// The key's canonical text, which is the same for values that their collations treat as equal.
    pub canonical_text: Vec<u8>,
    /// The owning shard; None for a broadcast table, whose rows are on every shard.
    pub owner: Option<ShardId>,
    /// Which of the key's rows are accessed. A key is listed once for each scope.
    pub scope: LockScope,
}

impl AccessedRows {
    /// Builds the rows of a table from their keys; None means any row.
    pub(crate) fn of_table(
        table: &Table,
        keys: Option<Vec<Key>>,
        key_types: &[KeyType],
        catalog: &Catalog,
    ) -> Self {
        let scope =
            if table.has_one_row_per_key() { LockScope::Key } else { LockScope::KeyAndRows };
        let scoped = |keys: Vec<Key>| {
            KeyOwner::of(table).listed(keys.iter().map(|key| (key, scope)), key_types, catalog)
        };
        let keys = keys.map(scoped);
        Self { space: space_of(table), keys: keys.unwrap_or(Keys::Unpinned) }
    }
}

impl AccessSet {
    /// Builds the write set for rows of one table.
    pub(crate) fn of_rows(table: &Table, rows: AccessedRows) -> Self {
        Self {
            databases: SmallVec::from_iter([database(table)]),
            tables: SmallVec::from_iter([name_of(table)]),
            rows: vec![rows],
            sources: None,
        }
    }

    /// Widens the set to every row of its key spaces.
    pub fn unpinned(mut self) -> Self {
        self.rows.iter_mut().for_each(|rows| rows.keys = Keys::Unpinned);
        self
    }

    /// Adds all rows of a table that a server may write on the statement's behalf.
    pub fn add_table(&mut self, table: &Table) {
        if !self.databases.iter().any(|name| **name == *table.database) {
            self.databases.push(database(table));
        }
        if table.kind != TableKind::Broadcast {
            self.tables.push(name_of(table));
        }
        self.add(space_of(table), Keys::Unpinned);
    }

    /// Adds a table whose rows have the keys that the set has already.
    pub fn add_colocated(&mut self, table: &Table) {
        self.tables.push(name_of(table));
    }

    fn add(&mut self, space: RowKeySpace, keys: Keys) {
        match self.rows.iter_mut().find(|rows| rows.space == space) {
            None => self.rows.push(AccessedRows { space, keys }),
            Some(rows) => match (&mut rows.keys, keys) {
                (Keys::Unpinned, _) => {}
                (before @ Keys::Listed(_), Keys::Unpinned) => *before = Keys::Unpinned,
                (Keys::Listed(before), Keys::Listed(more)) => {
                    before.extend(more);
                    before.sort_unstable();
                    before.dedup();
                }
            },
        }
    }
}

/// The value-independent form of a statement's write set and lock set.
#[derive(Debug, Default)]
pub(crate) struct AccessSetForm {
    /// The databases of the tables that are written or locked.
    pub(crate) databases: Box<[Arc<str>]>,
    pub(crate) written: Box<[Arc<TableName>]>,
    rows: Rows,
    /// See [`AccessSet::sources`].
    pub(crate) sources: Option<Box<AccessSetForm>>,
}

#[derive(Debug, Default)]
enum Rows {
    #[default]
    None,
    /// Rows selected by conditions.
    Chosen(Vec<SelectedRows>),
    /// Rows of an INSERT that the cluster does not route; their keys are parsed from the text.
    InText(Arc<Table>),
    /// Rows listed in the INSERT's form.
    InForm,
    /// Precomputed rows.
    Precomputed(Vec<AccessedRows>),
}

/// Rows of one table that a condition selects.
#[derive(Debug)]
struct SelectedRows {
    space: RowKeySpace,
    home: KeyOwner,
    /// The key predicates; None means any row.
    pins: Option<KeyPredicates>,
    /// A single row is selected by its table and the predicates on its primary key.
    scope: LockScope<(TableId, KeyPredicates)>,
}

/// How the owner of a key is determined.
#[derive(Clone, Copy, Debug)]
enum KeyOwner {
    Group(GroupId),
    All,
    Shard(ShardId),
}

impl KeyOwner {
    fn of(table: &Table) -> Self {
        match &table.kind {
            TableKind::Sharded(sharding) => Self::Group(sharding.group),
            TableKind::Broadcast => Self::All,
            TableKind::Single { shard } => Self::Shard(*shard),
        }
    }

    /// Pairs keys with their owners. A key that no shard owns matches no row and is dropped.
    fn listed<'k>(
        self,
        keys: impl Iterator<Item = (&'k Key, LockScope)> + Clone,
        key_types: &[KeyType],
        catalog: &Catalog,
    ) -> Keys {
        if keys.clone().count() > KEYS_MAX {
            return Keys::Unpinned;
        }
        let touched = |(key, scope): (&Key, LockScope)| {
            let owner = match self {
                Self::Group(group) => {
                    let owner = catalog.groups.get(&group)?.placement.owner(key, key_types)?;
                    Some(owner)
                }
                Self::All => None,
                Self::Shard(shard) => Some(shard),
            };
            Some(AccessedKey { canonical_text: canonical_text(key, key_types), owner, scope })
        };
        let unique: BTreeSet<AccessedKey> = keys.filter_map(touched).collect();
        Keys::Listed(unique.into_iter().collect())
    }
}

/// Whether a statement that accesses this many rows may lock each of them.
fn may_lock_rows(count: usize, catalog: &Catalog) -> bool {
    count <= ROW_LOCKS_MAX && catalog.version >= ROW_LOCKS_VERSION
}

/// Returns a table's key space.
pub(crate) fn space_of(table: &Table) -> RowKeySpace {
    match &table.kind {
        TableKind::Sharded(sharding) => RowKeySpace::Group(sharding.group),
        TableKind::Broadcast | TableKind::Single { .. } => RowKeySpace::Table(table.id),
    }
}

/// The key-related parts of a statement that selects its rows by a condition.
pub(crate) struct RowSelection<'a> {
    pub(crate) catalog: &'a Catalog,
    pub(crate) facts: &'a BoundStatement,
    pub(crate) pieces: &'a Pieces<'a>,
    /// The tables written or locked.
    pub(crate) instances: Vec<usize>,
    /// The WHERE condition, if the statement has only one table.
    pub(crate) condition: Option<&'a Expr>,
    pub(crate) change: Change,
}

/// What happens to the selected rows.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Lock,
    Delete,
    /// These columns change; None if they are unknown.
    Update(Option<Vec<BoundColumn>>),
}

impl AccessSetForm {
    /// Covers the rows that a condition selects.
    pub(crate) fn of_choice(choice: &RowSelection<'_>) -> Self {
        let mut chosen = Vec::with_capacity(choice.instances.len());
        let (mut databases, mut written) = (Databases::default(), Vec::new());
        for &instance in &choice.instances {
            let Some(table) = choice.facts.instances.get(instance).and_then(|i| i.table.as_ref())
            else {
                continue;
            };
            databases.add(table);
            if choice.change != Change::Lock {
                written.push(name_of(table));
            }
            chosen.push(SelectedRows {
                space: space_of(table),
                home: KeyOwner::of(table),
                pins: choice.pins(instance, table),
                scope: choice.scope(instance, table),
            });
        }
        let called = choice.facts.called.iter().filter(|_| choice.change == Change::Lock);
        for table in called.flat_map(|called| &called.tables) {
            databases.add(table);
            chosen.push(SelectedRows::all(table));
        }
        let rows = Rows::Chosen(chosen);
        Self { databases: databases.into(), written: written.into(), rows, sources: None }
    }

    /// Covers all rows of these tables.
    pub(crate) fn of_tables<'t>(tables: impl IntoIterator<Item = &'t Table>) -> Self {
        let (mut databases, mut written) = (Databases::default(), Vec::new());
        let chosen = |table: &Table| {
            databases.add(table);
            written.push(name_of(table));
            SelectedRows::all(table)
        };
        let rows = Rows::Chosen(tables.into_iter().map(chosen).collect());
        Self { databases: databases.into(), written: written.into(), rows, sources: None }
    }

    /// Covers an INSERT into a single table; its text is parsed on demand.
    pub(crate) fn in_text(table: &Arc<Table>) -> Self {
        Self::of_insert(table, Rows::InText(table.clone()))
    }

    /// Covers an INSERT whose form lists its rows. `tables` includes the global index tables.
    pub(crate) fn in_form<'t>(tables: impl IntoIterator<Item = &'t Table>) -> Self {
        Self { rows: Rows::InForm, ..Self::of_tables(tables) }
    }

    fn of_insert(table: &Table, rows: Rows) -> Self {
        Self {
            databases: [database(table)].into(),
            written: [name_of(table)].into(),
            rows,
            sources: None,
        }
    }

    /// Wraps a precomputed set.
    pub(crate) fn told(touches: AccessSet) -> Self {
        Self {
            databases: touches.databases.into_iter().collect(),
            written: touches.tables.into_iter().collect(),
            rows: Rows::Precomputed(touches.rows),
            sources: touches.sources.map(|it| Box::new(Self::told(*it))),
        }
    }

    /// Computes the set for one execution. `in_form` supplies the rows of an INSERT's form.
    pub(crate) fn touches(
        &self,
        values: &Values<'_>,
        catalog: &Catalog,
        in_form: impl FnOnce() -> Vec<AccessedRows>,
    ) -> AccessSet {
        let mut touches = AccessSet {
            databases: self.databases.iter().cloned().collect(),
            tables: self.written.iter().cloned().collect(),
            rows: Vec::new(),
            sources: self
                .sources
                .as_ref()
                .map(|it| Box::new(it.touches(values, catalog, Vec::new))),
        };
        match &self.rows {
            Rows::None => {}
            Rows::Chosen(chosen) => {
                for chosen in chosen {
                    touches.add(chosen.space, chosen.keys(values, catalog));
                }
            }
            Rows::InText(table) => touches.rows.push(insert::of_text(table, values, catalog)),
            Rows::InForm => touches.rows = in_form(),
            Rows::Precomputed(rows) => touches.rows.clone_from(rows),
        }
        touches
    }
}

impl SelectedRows {
    fn all(table: &Table) -> Self {
        let (space, home) = (space_of(table), KeyOwner::of(table));
        Self { space, home, pins: None, scope: LockScope::KeyAndRows }
    }

    fn keys(&self, values: &Values<'_>, catalog: &Catalog) -> Keys {
        let Some(pins) = &self.pins else { return Keys::Unpinned };
        let Some(keys) = pins.listed(values) else { return Keys::Unpinned };
        let scopes: SmallVec<LockScope, 1> = match &self.scope {
            LockScope::Row((table, primary)) => match primary.listed(values) {
                Some(rows) if may_lock_rows(rows.len() * keys.len(), catalog) => {
                    let texts = rows.iter().map(|row| canonical_text(row, &primary.key_types));
                    texts.map(|text| LockScope::Row(RowHash::of(*table, &text))).collect()
                }
                Some(_) | None => [LockScope::KeyAndRows].into(),
            },
            LockScope::Key => [LockScope::Key].into(),
            LockScope::KeyAndRows => [LockScope::KeyAndRows].into(),
        };
        let keys = keys.iter().flat_map(|key| scopes.iter().map(move |scope| (key, *scope)));
        self.home.listed(keys, &pins.key_types, catalog)
    }
}

impl RowSelection<'_> {
    /// Returns the key predicates that hold for an instance's rows before and after the statement.
    fn pins(&self, instance: usize, table: &Table) -> Option<KeyPredicates> {
        if table.is_view() || self.frees_unique_values(instance, table) {
            return None;
        }
        match &table.kind {
            TableKind::Sharded(sharding) => {
                Some(KeyPredicates::of_shard_key(self.facts, instance, table, sharding))
            }
            TableKind::Broadcast | TableKind::Single { .. } => self.primary_pins(instance, table),
        }
    }

    /// Returns which rows of each key the statement accesses.
    fn scope(&self, instance: usize, table: &Table) -> LockScope<(TableId, KeyPredicates)> {
        if table.sharding().is_none() {
            return LockScope::Key;
        }
        // A write that reads other rows of its keys must not act on in-doubt values.
        let is_alone = self.facts.instances.len() == 1 && self.facts.called.is_none();
        let assigned: Vec<usize>;
        let access = match &self.change {
            Change::Lock => RowAccess::Read,
            Change::Delete if is_alone => RowAccess::Delete,
            Change::Update(Some(changed)) if is_alone => {
                assigned = changed.iter().map(|changed| changed.column).collect();
                RowAccess::Update(&assigned)
            }
            Change::Delete | Change::Update(_) => return LockScope::KeyAndRows,
        };
        match self.catalog.lock_scope(table, access) {
            LockScope::Row(()) => match self.primary_pins(instance, table) {
                Some(primary) => LockScope::Row((table.id, primary)),
                None => LockScope::KeyAndRows,
            },
            LockScope::Key => LockScope::Key,
            LockScope::KeyAndRows => LockScope::KeyAndRows,
        }
    }

    fn primary_pins(&self, instance: usize, table: &Table) -> Option<KeyPredicates> {
        let key_types = primary_key_types(table)?;
        // A DATETIME key may be set implicitly by every UPDATE.
        let moves = |key_type: &KeyType| matches!(key_type, KeyType::DateTime { .. });
        if matches!(self.change, Change::Update(_)) && key_types.iter().any(moves) {
            return None;
        }
        let predicates = of_primary_key(self.facts, self.pieces, self.condition?);
        let of = |index| {
            let slot = KeySlot { instance, index };
            let held = predicates.iter().filter(|(found, _)| *found == slot);
            held.map(|(_, predicate)| predicate.clone()).collect()
        };
        let keys = (0..key_types.len()).map(of).collect();
        Some(KeyPredicates { key_types, keys })
    }

    /// Whether the statement may release or take a unique value that rows with other keys can also
    /// use. Compensating either change would then conflict with the other.
    fn frees_unique_values(&self, instance: usize, table: &Table) -> bool {
        let mut uncovered = uncovered_columns(table).peekable();
        match &self.change {
            Change::Lock => false,
            Change::Delete => table.sharding().is_none() && has_other_unique_keys(table),
            Change::Update(_) if uncovered.peek().is_none() => false,
            Change::Update(None) => true,
            Change::Update(Some(changed)) => uncovered.any(|name| {
                column_index(table, name).is_none_or(|column| {
                    table.columns[column].generated
                        || (table.sharding().is_none()
                            && may_change_by_itself(&table.columns[column]))
                        || changed.contains(&BoundColumn { instance, column })
                })
            }),
        }
    }
}

/// Returns the columns of unique keys that a row's lock key does not cover. For a sharded table,
/// these are the keys without the whole shard key. Otherwise they are all keys, including the
/// primary key, since changing it changes the lock key.
fn uncovered_columns(table: &Table) -> impl Iterator<Item = &str> {
    let shard_key = table.key_column_names();
    let covered = move |columns: &[String]| {
        !shard_key.is_empty()
            && shard_key.iter().all(|name| columns.iter().any(|column| same_name(column, name)))
    };
    let keys = table.unique_keys.iter().filter(move |key| !covered(&key.columns));
    keys.flat_map(|key| key.columns.iter().map(String::as_str))
}

/// Whether the table has a unique key other than the primary key.
fn has_other_unique_keys(table: &Table) -> bool {
    table.unique_keys.len() > usize::from(primary_key(table).is_some())
}

/// Returns the primary key's column types, if all can be compared as the server compares them.
fn primary_key_types(table: &Table) -> Option<SmallVec<KeyType, 1>> {
    let key = primary_key(table).filter(|_| table.has_exact_primary_key())?;
    let key_type = |name: &String| KeyType::of_column(table.column(name)?).ok();
    key.columns.iter().map(key_type).collect()
}

fn name_of(table: &Table) -> Arc<TableName> {
    Arc::new(TableName { database: table.database.clone(), table: table.name.clone() })
}

fn database(table: &Table) -> Arc<str> {
    table.database.as_str().into()
}

/// Names of databases, each once.
#[derive(Default)]
struct Databases(Vec<Arc<str>>);

impl Databases {
    fn add(&mut self, table: &Table) {
        if !self.0.iter().any(|name| **name == *table.database) {
            self.0.push(database(table));
        }
    }
}

impl From<Databases> for Box<[Arc<str>]> {
    fn from(databases: Databases) -> Self {
        databases.0.into()
    }
}
