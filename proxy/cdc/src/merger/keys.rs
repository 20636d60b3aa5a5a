//! Hashes of the primary and unique key values in row changes. Two changes that share none may be
//! reordered. No I/O.

use crate::merger::entry::Change;
use foldhash::{HashSet, fast::FixedState};
use shardline_binlog::{Row, TableMap, Value, table_map::BINARY};
use shardline_model::catalog::Catalog;
use std::hash::{BuildHasher, Hash, Hasher};
use xxhash_rust::xxh3::Xxh3;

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

/// A column of a key.
#[derive(Clone, Copy, Debug, Hash)]
struct KeyPart {
    column: usize,
    /// The prefix length in characters; 0 for the whole value.
    prefix: usize,
}

/// The primary and unique keys of one table.
#[derive(Debug)]
pub(crate) struct TableKeys<'t> {
    table: &'t TableMap,
    /// The primary key comes first. It has no parts if the table has none.
    keys: Vec<Vec<KeyPart>>,
}

impl<'t> TableKeys<'t> {
    pub(crate) fn new(table: &'t TableMap, catalog: &Catalog) -> Self {
        let primary = table.columns.iter().enumerate().filter_map(|(column, it)| {
            Some(KeyPart { column, prefix: it.primary?.prefix as usize })
        });
        let mut keys = vec![primary.collect()];
        let Some(known) = catalog.table(&table.database, &table.table) else {
            return Self { table, keys };
        };

        let part = |name: &str, prefix: u32| {
            let mut names = table.columns.iter().map(|it| it.name.as_deref().unwrap_or_default());
            let column = names.position(|it| it.eq_ignore_ascii_case(name))?;
            Some(KeyPart { column, prefix: prefix as usize })
        };
        for key in known.unique_keys.iter().filter(|key| key.name != "PRIMARY") {
            keys.push(key.columns.iter().filter_map(|name| part(name, 0)).collect());
        }
        for index in catalog.unique_global_indexes(known.id).filter(|it| !it.is_primary()) {
            let names = index.columns.iter().enumerate();
            keys.push(names.filter_map(|(at, name)| part(name, index.part(at).prefix())).collect());
        }
        Self { table, keys }
    }

    /// Returns the hashes of a row's key values, except those with a NULL.
    pub(crate) fn hashes(&self, row: &Row, precision: Precision) -> impl Iterator<Item = u64> {
        self.keys.iter().filter_map(move |key| self.hash(key, row, precision))
    }

    /// Like [`Self::hashes`], for the keys in which the row differs from `other`.
    pub(crate) fn differing(
        &self,
        row: &Row,
        other: Option<&Row>,
        precision: Precision,
    ) -> Vec<u64> {
        let differs = |key: &&Vec<KeyPart>| {
            other
                .is_none_or(|other| key.iter().any(|it| row.get(it.column) != other.get(it.column)))
        };
        let keys = self.keys.iter().filter(|key| !key.is_empty()).filter(differs);
        keys.filter_map(|key| self.hash(key, row, precision)).collect()
    }

    /// Returns a hash that identifies a row among those of its shard.
    pub(crate) fn identity(&self, row: &Row) -> u128 {
        let mut hasher = Xxh3::new();
        let primary = &self.keys[0];
        let is_part = |at: usize| primary.is_empty() || primary.iter().any(|it| it.column == at);
        for (_, value) in row.iter().enumerate().filter(|(at, _)| is_part(*at)) {
            value.iter().for_each(|it| it.hash_bits(&mut hasher));
        }
        hasher.digest128()
    }

    /// Whether [`Precision::Folded`] finds every value that a collation takes for one of the row's.
    pub(crate) fn is_ascii(&self, row: &Row) -> bool {
        self.keys.iter().flatten().all(|part| match row.get(part.column) {
            Some(Some(Value::Bytes(text))) if !self.is_binary(*part) => {
                text.iter().all(|byte| (b' '..=b'~').contains(byte))
            }
            _ => true,
        })
    }

    fn is_binary(&self, part: KeyPart) -> bool {
        self.table.columns[part.column].charset == Some(BINARY)
    }

    fn hash(&self, key: &[KeyPart], row: &Row, precision: Precision) -> Option<u64> {
        let mut hasher = FixedState::default().build_hasher();
        (&self.table.database, &self.table.table, key).hash(&mut hasher);
        if key.is_empty() && precision == Precision::Exact {
            row.iter().flatten().for_each(|value| value.hash_bits(&mut hasher));
        }
        for part in key {
            let length = if part.prefix == 0 { usize::MAX } else { part.prefix };
            match (row.get(part.column)?.as_ref()?, precision) {
                (Value::Null, _) => return None,
                (Value::Bytes(bytes), _) if self.is_binary(*part) => {
                    bytes[..length.min(bytes.len())].hash(&mut hasher);
                }
                (Value::Bytes(_), Precision::Coarse) => {}
                (Value::Bytes(text), Precision::Folded) => folded(text, length).hash(&mut hasher),
                (value, _) => value.hash_bits(&mut hasher),
            }
        }
        Some(hasher.finish())
    }
}

/// Returns the first `length` characters in lower case, without trailing spaces.
fn folded(text: &[u8], length: usize) -> Vec<u8> {
    let lower = match std::str::from_utf8(text) {
        Ok(text) => String::from_iter(text.chars().take(length)).to_lowercase().into_bytes(),
        Err(_) => text[..length.min(text.len())].to_ascii_lowercase(),
    };
    lower.trim_ascii_end().to_vec()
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
