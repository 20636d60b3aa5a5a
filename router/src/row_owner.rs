//! Predicts the shard of a row that is given as SQL literals, so that a loader can batch rows by
//! shard. The statements are still routed as usual, so a wrong prediction only costs time.

use crate::clause::literal_value;
use shardline_model::{
    catalog::{Catalog, ColocationGroup, Table},
    id::ShardId,
    key::{KeyType, KeyUse},
};
use std::sync::Arc;

/// Maps the rows of one table to their shards.
#[derive(Debug)]
pub struct RowOwners {
    /// Positions of the shard key columns in a row.
    places: Vec<usize>,
    types: Vec<KeyType>,
    group: Arc<ColocationGroup>,
}

impl RowOwners {
    /// Builds the mapping for rows with `columns`; `None` unless these include a shard key.
    pub fn of(catalog: &Catalog, table: &Table, columns: &[String]) -> Option<Self> {
        let place = |name: &str| columns.iter().position(|one| one.eq_ignore_ascii_case(name));
        let places = table.key_column_names().into_iter().map(place).collect::<Option<_>>()?;
        let group = table.group(catalog)?.clone();
        Some(Self { places, types: table.key_types().ok()?, group })
    }

    /// The shard that owns a row, whose literal at each position `value` returns; `None` if the
    /// text does not determine it.
    pub fn owner<'r>(&self, value: impl Fn(usize) -> Option<&'r [u8]>) -> Option<ShardId> {
        let part = |(place, kind): (&usize, &KeyType)| match str::from_utf8(value(*place)?).ok()? {
            "NULL" => Some(kind.null_substitute()),
            text => kind.canonical(&literal_value(text)?, KeyUse::Store).ok(),
        };
        let key: Vec<_> = self.places.iter().zip(&self.types).map(part).collect::<Option<_>>()?;
        self.group.placement.owner(&key, &self.types)
    }
}
