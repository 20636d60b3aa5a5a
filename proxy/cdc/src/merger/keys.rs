//! Hashes of the primary and unique key values in row changes. Two changes that share none may be
//! reordered. No I/O.

use crate::merger::entry::Change;
use foldhash::{HashSet, fast::FixedState};
use shardline_binlog::{Row, TableMap, Value, table_map::BINARY};
use shardline_model::catalog::Catalog;
use std::hash::{BuildHasher, Hash, Hasher};

/// How strings are compared. The merger knows no collations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precision {
    /// All strings are equal, so values that a collation finds equal never differ.
    Coarse,
    /// Strings are equal except for case and trailing spaces.
    Folded,
    /// Only the same bytes are equal, so values that are equal here are in any collation. Without a
    /// key, the whole row counts.
    Exact,
}

/// The primary and unique keys of one table.
#[derive(Debug)]
pub(crate) struct TableKeys<'t> {
    table: &'t TableMap,
    /// The positions of each key's columns. A table without a known key has one of no columns.
    keys: Vec<Vec<usize>>,
}

impl<'t> TableKeys<'t> {
    pub(crate) fn new(table: &'t TableMap, catalog: &Catalog) -> Self {
        let columns = || table.columns.iter();
        let primary = columns().enumerate().filter(|(_, it)| it.primary.is_some());
        let mut keys = vec![primary.map(|(at, _)| at).collect::<Vec<_>>()];
        if let Some(known) = catalog.table(&table.database, &table.table) {
            let local = known.unique_keys.iter().filter(|key| key.name != "PRIMARY");
            let global = catalog.unique_global_indexes(known.id).filter(|it| !it.is_primary());
            let position = |name: &String| {
                columns()
                    .position(|it| it.name.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(name)))
            };
            let names = local.map(|key| &key.columns).chain(global.map(|index| &index.columns));
            keys.extend(names.map(|names| names.iter().filter_map(position).collect()));
        }
        Self { table, keys }
    }

    /// Returns the hashes of a row's key values, except those with a NULL.
    pub(crate) fn hashes(&self, row: &Row, precision: Precision) -> impl Iterator<Item = u64> {
        self.keys.iter().filter_map(move |key| {
            let mut hasher = FixedState::default().build_hasher();
            (&self.table.database, &self.table.table, key).hash(&mut hasher);
            if key.is_empty() && precision == Precision::Exact {
                row.iter().flatten().for_each(|value| value.hash_bits(&mut hasher));
            }
            for at in key {
                match row.get(*at)?.as_ref()? {
                    Value::Null => return None,
                    Value::Bytes(text) if self.table.columns[*at].charset != Some(BINARY) => {
                        match precision {
                            Precision::Coarse => {}
                            Precision::Folded => folded(text).hash(&mut hasher),
                            Precision::Exact => text.hash(&mut hasher),
                        }
                    }
                    value => value.hash_bits(&mut hasher),
                }
            }
            Some(hasher.finish())
        })
    }
}

fn folded(text: &[u8]) -> Vec<u8> {
    match std::str::from_utf8(text.trim_ascii_end()) {
        Ok(text) => text.to_lowercase().into_bytes(),
        Err(_) => text.trim_ascii_end().to_ascii_lowercase(),
    }
}

/// Returns the hashes of all key values that the changes set or remove.
pub(crate) fn touched(changes: &[Change], catalog: &Catalog, precision: Precision) -> HashSet<u64> {
    let mut hashes = HashSet::default();
    for change in changes {
        let keys = TableKeys::new(change.rows.table(), catalog);
        for images in change.rows.clone().flatten() {
            for row in images.before.iter().chain(&images.after) {
                hashes.extend(keys.hashes(row, precision));
            }
        }
    }
    hashes
}

/// Returns the hashes of the key values that existed before the changes, among those they touch.
pub(crate) fn existing(
    changes: &[Change],
    catalog: &Catalog,
    precision: Precision,
) -> HashSet<u64> {
    let (mut existing, mut written) = (HashSet::default(), HashSet::default());
    for change in changes {
        let mut keys = TableKeys::new(change.rows.table(), catalog);
        keys.keys.retain(|key| !key.is_empty());
        for images in change.rows.clone().flatten() {
            let before = images.before.iter().flat_map(|row| keys.hashes(row, precision));
            existing.extend(before.filter(|hash| !written.contains(hash)));
            written.extend(images.after.iter().flat_map(|row| keys.hashes(row, precision)));
        }
    }
    existing
}
