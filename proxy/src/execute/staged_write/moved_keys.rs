//! While a table moves, a shard may have an unowned copy of a row. If a statement changes the row's
//! shard key to one of that shard, the row must overwrite its own copy. No I/O.

use super::batch::RowChangeKind;
use shardline_model::catalog::Catalog;
use shardline_router::plan::RowDelta;
use shardline_wire::row::TextRow;
use std::collections::HashSet;

/// The primary keys that a statement has deleted from one table, if it may have copies.
pub(super) struct MovedKeys(Option<HashSet<Vec<Vec<u8>>>>);

impl MovedKeys {
    pub(super) fn new(delta: &RowDelta, catalog: &Catalog) -> Self {
        let has_copies = catalog.table_by_id(delta.id).is_some_and(|table| {
            (delta.moves || delta.replaces()) && catalog.has_unowned_rows(table)
        });
        Self(has_copies.then(HashSet::new))
    }

    /// Notes a row of a step. Returns whether it is new and takes the key of a deleted row.
    pub(super) fn note(&mut self, delta: &RowDelta, step: RowChangeKind, row: &[u8]) -> bool {
        let Some(keys) = &mut self.0 else { return false };
        let values = TextRow::new(row).skip(1).map_while(Result::ok);
        let values: Vec<Vec<u8>> = values.map(|value| value.unwrap_or_default().to_vec()).collect();
        match step {
            RowChangeKind::Gone => drop(keys.insert(values)),
            RowChangeKind::Changed => {}
            RowChangeKind::New => {
                let place =
                    |name: &str| delta.columns.iter().position(|column| column.name == name);
                let key = delta.key.iter().map(|key| values.get(place(&key.column.name)?).cloned());
                return key.collect::<Option<Vec<_>>>().is_some_and(|key| keys.remove(&key));
            }
        }
        false
    }
}
