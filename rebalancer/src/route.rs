//! Converts a binlog transaction into changes for the apply workers. The before and after images
//! determine whether a row belongs to the moving units; other rows are dropped. No I/O.

use crate::{
    batch::{RowOp, RowState},
    error::MoveError,
    key,
    logged_statement::{Effect, effect_on},
    table::Table,
    weights::{CanonicalValues, StoredValue},
};
use shardline_binlog::{
    Row, RowChange, TableMap, Transaction, Value, control::Query, position::Position,
    undo::image::ColumnMapping,
};
use shardline_model::key::Key;
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

/// The database that holds the markers and the apply workers' state.
const OWN: &str = "_shardline";
/// Transactions that write these tables come from an apply worker or a purge and are skipped.
const APPLIERS: [&str; 2] = ["move_lane", "move_purge"];
/// Capacity of the cache of column mappings per table map.
const MAPS_MAX: usize = 1_000;

/// Routes the row changes of a move's tables to the apply workers.
#[derive(Debug)]
pub(crate) struct ChangeRouter {
    tables: Vec<Arc<Table>>,
    by_name: HashMap<(String, String), usize>,
    /// Whether the shard key of some table has a server collation.
    has_weights: bool,
    lanes: usize,
    move_id: String,
    owner: String,
    places: HashMap<usize, (Arc<TableMap>, ColumnMapping)>,
    /// Canonical values for the keys from [`ChangeRouter::collect_unweighed`], for the next transaction.
    pub(crate) weighed: CanonicalValues,
}

/// The changes and markers in one transaction.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RoutedTransaction {
    /// Changes per apply worker.
    pub(crate) lanes: Vec<Vec<RowOp>>,
    /// The markers that this driver wrote.
    pub(crate) marks: Vec<u64>,
}

/// Whether this is the table of the binlog markers.
pub(crate) fn is_marker_table(table: &TableMap) -> bool {
    &*table.database == OWN && &*table.table == "move_mark"
}

/// Returns the marker number from a `move_mark` row change, if this driver wrote it.
pub(crate) fn marker(change: &RowChange, move_id: &str, driver: &str) -> Option<u64> {
    let is = |value: &Option<Value>, expected: &str| matches!(value, Some(Value::Bytes(bytes)) if bytes == expected.as_bytes());
    match change.after.as_ref()?.get(..4)? {
        [id, _, owner, Some(mark)] if is(id, move_id) && is(owner, driver) => match mark {
            Value::UInt(mark) => Some(*mark),
            Value::Int(mark) => Some(*mark as u64),
            _ => None,
        },
        _ => None,
    }
}

/// Fails if a statement changed rows of the table without logging them.
pub(crate) fn check_rows_are_logged(
    query: &Query,
    table: &Table,
    position: &Position,
) -> Result<(), MoveError> {
    match effect_on(query, &table.definition.database, &table.definition.table) {
        Some(Effect::Definition) | None => Ok(()),
        Some(Effect::Truncation | Effect::Rows) => check_table(query, table, position),
    }
}

/// Fails if a statement changes the table.
fn check_table(query: &Query, table: &Table, position: &Position) -> Result<(), MoveError> {
    let Some(effect) = effect_on(query, &table.definition.database, &table.definition.table) else {
        return Ok(());
    };
    let statement = String::from_utf8_lossy(&query.sql).chars().take(200).collect();
    let (table, position) = (table.name.clone(), position.clone());
    Err(match effect {
        Effect::Rows => MoveError::Statement { table, statement, position },
        Effect::Definition | Effect::Truncation => MoveError::Ddl { table, statement, position },
    })
}

/// Whether rows of a table have to be decoded.
pub(crate) fn is_wanted(by_name: &HashMap<(String, String), usize>, table: &TableMap) -> bool {
    if &*table.database == OWN {
        return is_marker_table(table) || APPLIERS.contains(&&*table.table);
    }
    // The names are few and short; a lookup without copies would need a map of maps.
    by_name.contains_key(&(table.database.to_string(), table.table.to_string()))
}

impl ChangeRouter {
    pub(crate) fn new(tables: Vec<Arc<Table>>, lanes: usize, move_id: &str, owner: &str) -> Self {
        let name = |table: &Arc<Table>| {
            let definition = &table.definition;
            ((definition.database.clone(), definition.table.clone()), table.number)
        };
        Self {
            by_name: tables.iter().map(name).collect(),
            has_weights: tables.iter().any(|table| table.units.has_server_collation()),
            tables,
            lanes,
            move_id: move_id.to_owned(),
            owner: owner.to_owned(),
            places: HashMap::new(),
            weighed: CanonicalValues::new(),
        }
    }

    pub(crate) fn names(&self) -> HashMap<(String, String), usize> {
        self.by_name.clone()
    }

    /// Returns the shard key values whose collation weights must be fetched from a server. Values
    /// with cached weights go into [`ChangeRouter::weighed`], since the cache may evict them.
    ///
    /// # Errors
    /// A row does not match its table.
    pub(crate) fn collect_unweighed(
        &mut self,
        transaction: &Transaction,
    ) -> Result<BTreeSet<StoredValue>, MoveError> {
        let mut unweighed = BTreeSet::new();
        self.weighed.clear();
        if !self.has_weights {
            return Ok(unweighed);
        }
        for change in &transaction.changes {
            let Some(table) = self.table_of(change) else { continue };
            if Self::deleted_by_primary_key(&table, change).is_some() {
                continue;
            }
            let places = self.places(&table, &change.table)?;
            for row in change.before.iter().chain(&change.after) {
                for value in table.collated_values(&table.image(&places, row)?) {
                    match key::canonical_part(&table.units.types()[value.0.1], &value.1) {
                        Some(part) => drop(self.weighed.insert(value, part)),
                        None => drop(unweighed.insert(value)),
                    }
                }
            }
        }
        Ok(unweighed)
    }

    fn table_of(&self, change: &RowChange) -> Option<Arc<Table>> {
        let name = (change.table.database.to_string(), change.table.table.to_string());
        self.by_name.get(&name).map(|number| self.tables[*number].clone())
    }

    /// Splits a transaction into markers and per-worker changes.
    ///
    /// # Errors
    /// A moving table has DDL or a statement-format write, or a row cannot be routed or encoded.
    pub(crate) fn route(
        &mut self,
        transaction: &Transaction,
        position: &Position,
    ) -> Result<RoutedTransaction, MoveError> {
        for query in &transaction.statements {
            self.check_statement(query, position)?;
        }
        let mut routed =
            RoutedTransaction { lanes: vec![Vec::new(); self.lanes], marks: Vec::new() };
        let is_own =
            |table: &Arc<TableMap>| &*table.database == OWN && APPLIERS.contains(&&*table.table);
        if transaction.tables.iter().any(is_own) {
            return Ok(routed);
        }
        for change in &transaction.changes {
            if &*change.table.database == OWN {
                routed.marks.extend(marker(change, &self.move_id, &self.owner));
            } else {
                self.change(change, &mut routed.lanes)?;
            }
        }
        Ok(routed)
    }

    fn change(&mut self, change: &RowChange, lanes: &mut [Vec<RowOp>]) -> Result<(), MoveError> {
        let Some(table) = self.table_of(change) else { return Ok(()) };
        let places = self.places(&table, &change.table)?;
        if let Some(row) = Self::deleted_by_primary_key(&table, change) {
            let values = table.primary_image(&places, row)?;
            let lane = table.worker_of_image(&values, &Key::new(), self.lanes);
            let key = table.literals_of_image(&values)?;
            lanes[lane].push(RowOp { table: table.number, key, change: RowState::Delete });
            return Ok(());
        }

        let image = |row| match row {
            Some(row) => table.image(&places, row).map(Some),
            None => Ok(None),
        };
        let (before, after) = (image(change.before.as_ref())?, image(change.after.as_ref())?);
        let mut kept = None;
        let mut written = None;
        if let Some(after) = &after {
            let key = table.key_of_image(after, &self.weighed)?;
            if table.units.is_homeless(&key) {
                return Err(unowned_row_error(&table, &table.literals_of_image(after)?));
            }
            if table.units.contains(&key) {
                let lane = table.worker_of_image(after, &key, self.lanes);
                let literals = table.literals_of_image(after)?;
                let upsert = RowState::Upsert(table.tuple_of_image(after)?);
                kept = Some(literals.clone());
                written =
                    Some((lane, RowOp { table: table.number, key: literals, change: upsert }));
            }
        }
        if let Some(before) = &before {
            let key = table.key_of_image(before, &self.weighed)?;
            let literals = table.literals_of_image(before)?;
            if table.units.contains(&key) && kept.as_ref() != Some(&literals) {
                let lane = table.worker_of_image(before, &key, self.lanes);
                let gone = RowOp { table: table.number, key: literals, change: RowState::Delete };
                lanes[lane].push(gone);
            }
        }
        if let Some((lane, op)) = written {
            lanes[lane].push(op);
        }
        Ok(())
    }

    /// The row of a DELETE whose shard key the binlog may omit or have wrong. The target tests its own.
    fn deleted_by_primary_key<'c>(table: &Table, change: &'c RowChange) -> Option<&'c Row> {
        let applies = change.after.is_none() && table.guarded && table.has_generated_shard_key();
        change.before.as_ref().filter(|_| applies)
    }

    fn places(&mut self, table: &Table, map: &Arc<TableMap>) -> Result<ColumnMapping, MoveError> {
        let address = Arc::as_ptr(map) as usize;
        if let Some((_, places)) = self.places.get(&address) {
            return Ok(places.clone());
        }
        let places =
            ColumnMapping::find(&table.definition, map).map_err(|error| MoveError::row(&error))?;
        if self.places.len() >= MAPS_MAX {
            self.places.clear();
        }
        // Holding the `Arc` prevents its address from being reused.
        self.places.insert(address, (Arc::clone(map), places.clone()));
        Ok(places)
    }

    fn check_statement(&self, query: &Query, position: &Position) -> Result<(), MoveError> {
        self.tables.iter().try_for_each(|table| check_table(query, table, position))
    }
}

/// The error for a row that has no owner under the old or the new sharding.
fn unowned_row_error(table: &Table, primary_key: &[String]) -> MoveError {
    let reason = format!(
        "the key of row ({}) maps to no shard under the sharding being switched to, so the row would \
         be lost; finish the job if it has cut over, or else cancel it and cover that key",
        primary_key.join(", ")
    );
    MoveError::Row { table: table.name.clone(), reason }
}

#[cfg(test)]
mod tests;
