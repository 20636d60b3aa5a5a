//! Predicts the shard of each restored row, so that rows can be batched per shard. The proxy does
//! the actual routing, so a wrong prediction only costs time. No I/O.

use shardline_model::{
    catalog::{Catalog, ColocationGroup, Table},
    id::ShardId,
    key::{KeyType, KeyUse},
};
use shardline_router::clause::literal_value;
use std::sync::Arc;

/// Maps the rows of one table to their shards.
pub(super) struct RowRouter {
    /// Positions of the shard key columns in a row.
    places: Vec<usize>,
    types: Vec<KeyType>,
    group: Arc<ColocationGroup>,
}

impl RowRouter {
    /// Builds the mapping for rows with `columns`; `None` if the table is not sharded.
    pub(super) fn of(catalog: &Catalog, table: &Table, columns: &[String]) -> Option<Self> {
        let place = |name: &str| columns.iter().position(|one| one.eq_ignore_ascii_case(name));
        let places = table.key_column_names().into_iter().map(place).collect::<Option<_>>()?;
        let group = table.group(catalog)?.clone();
        Some(Self { places, types: table.key_types().ok()?, group })
    }

    /// The shard that owns `row`; `None` if it cannot be determined from the text.
    pub(super) fn owner(&self, row: &[u8]) -> Option<ShardId> {
        let values = values(row);
        let part = |(place, kind): (&usize, &KeyType)| {
            let text = std::str::from_utf8(values.get(*place)?).ok()?;
            match text {
                "NULL" => Some(kind.null_substitute()),
                text => kind.canonical(&literal_value(text)?, KeyUse::Store).ok(),
            }
        };
        let key: Vec<_> = self.places.iter().zip(&self.types).map(part).collect::<Option<_>>()?;
        self.group.placement.owner(&key, &self.types)
    }
}

/// Splits an encoded row into its literals.
fn values(row: &[u8]) -> Vec<&[u8]> {
    let inside = row.strip_prefix(b"(").and_then(|row| row.strip_suffix(b")")).unwrap_or_default();
    let (mut values, mut start, mut quoted, mut escaped) = (Vec::new(), 0, false, false);
    for (place, byte) in inside.iter().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'\'' => quoted = !quoted,
            b',' if !quoted => {
                values.push(&inside[start..place]);
                start = place + 1;
            }
            _ => {}
        }
    }
    values.push(&inside[start..]);
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_taken_apart() {
        let row = br"(-7,'a,\'b\\',NULL,x'0a2c',1.5e0)";
        let expected: [&[u8]; 5] = [b"-7", br"'a,\'b\\'", b"NULL", b"x'0a2c'", b"1.5e0"];
        assert_eq!(values(row), expected);
    }
}
