//! Collects lookup keys from fetched rows, and turns them into batches of per-shard conditions.

use crate::plan::{KeyLiteral, SemiJoinFilter, ShardStatement, timestamp_condition};
use foldhash::HashSet;
use shardline_model::{id::ShardId, sql::quote_identifier};
use std::{collections::BTreeMap, sync::Arc};

/// Maximum number of values in one IN list.
pub const BATCH_MAX: usize = 60_000;
/// Maximum total size of one IN list's values. As literals they fit the smallest common packet.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Maximum number of TIMESTAMP values in one condition; each needs a range.
const RANGES_MAX: usize = 4_000;
/// Maximum number of distinct values collected from one column.
const KEYS_MAX: usize = 1_000_000;
/// Maximum total size of those values.
const KEY_BYTES_MAX: usize = 32 << 20;

/// The distinct values of a column in one scan.
#[derive(Debug, Default)]
pub(crate) struct Keys {
    pub(crate) values: HashSet<Box<[u8]>>,
    bytes: usize,
    /// The number of rows that the scan returned.
    pub(crate) rows: usize,
}

/// Collects the distinct values of selected columns from a scan's rows.
#[derive(Debug, Default)]
pub struct KeyCollector {
    /// Keyed by the column's index in the row. A column with too many values is removed.
    columns: BTreeMap<usize, Keys>,
}

impl KeyCollector {
    pub(crate) fn new(columns: impl Iterator<Item = usize>) -> Self {
        Self { columns: columns.map(|column| (column, Keys::default())).collect() }
    }

    /// The number of leading columns that must be passed to [`Self::note`].
    pub fn width(&self) -> usize {
        self.columns.last_key_value().map_or(0, |(column, _)| column + 1)
    }

    /// Records one row's value of a column.
    pub fn note(&mut self, column: usize, value: Option<&[u8]>) {
        let Some(keys) = self.columns.get_mut(&column) else { return };
        keys.rows += 1;
        // NULL never matches an equality.
        let Some(value) = value.filter(|value| !keys.values.contains(*value)) else { return };
        keys.values.insert(value.into());
        keys.bytes += value.len();
        if keys.values.len() > KEYS_MAX || keys.bytes > KEY_BYTES_MAX {
            self.columns.remove(&column);
        }
    }

    pub(crate) fn finish(self) -> impl Iterator<Item = (usize, Arc<Keys>)> {
        self.columns.into_iter().map(|(column, keys)| (column, Arc::new(keys)))
    }
}

impl Keys {
    pub(crate) fn fits_one_batch(&self) -> bool {
        self.values.len() <= BATCH_MAX && self.bytes <= BATCH_BYTES_MAX
    }

    /// Returns each shard's IN conditions; a shard that owns none of the keys gets none. `None` if
    /// a value has no literal.
    pub(crate) fn conditions(
        &self,
        filter: &SemiJoinFilter,
        shards: &[ShardId],
    ) -> Option<BTreeMap<ShardId, Vec<Vec<u8>>>> {
        let mut sorted: Vec<&[u8]> = self.values.iter().map(AsRef::as_ref).collect();
        sorted.sort_unstable_by_key(|value| (value.len(), *value));
        let mut lists: BTreeMap<ShardId, Vec<&[u8]>> = BTreeMap::new();
        for value in sorted {
            let owner = filter.owner.as_ref().and_then(|owner| owner.of(&filter.literal, value));
            for shard in shards.iter().filter(|shard| owner.is_none_or(|owner| owner == **shard)) {
                lists.entry(*shard).or_default().push(value);
            }
        }
        let size = self.values.len().div_ceil(self.bytes.div_ceil(BATCH_BYTES_MAX).max(1));
        let condition = |values: &[&[u8]]| {
            let column = quote_identifier(&filter.column);
            if filter.literal == KeyLiteral::Timestamp {
                let range = |value: &&[u8]| Some(timestamp_condition(&column, value)?.into_bytes());
                let ranges = values.iter().map(range).collect::<Option<Vec<_>>>();
                return Some(any_of(&ranges.filter(|_| values.len() <= RANGES_MAX)?));
            }
            let mut sql = format!("{column} IN ").into_bytes();
            for (number, value) in values.iter().enumerate() {
                sql.push(if number > 0 { b',' } else { b'(' });
                filter.literal.write(value, &mut sql)?;
            }
            sql.push(b')');
            Some(sql)
        };
        let batches = |(shard, values): (ShardId, Vec<&[u8]>)| {
            let batches = values.chunks(size.clamp(1, BATCH_MAX)).map(&condition);
            Some((shard, batches.collect::<Option<_>>()?))
        };
        lists.into_iter().map(batches).collect()
    }
}

/// Groups each shard's queries into rounds that have at most one query per shard.
pub fn in_rounds(queries: impl Iterator<Item = Vec<ShardStatement>>) -> Vec<Vec<ShardStatement>> {
    let mut rounds: Vec<Vec<ShardStatement>> = Vec::new();
    for (round, query) in queries.flat_map(|queries| queries.into_iter().enumerate()) {
        rounds.resize_with(rounds.len().max(round + 1), Vec::new);
        rounds[round].push(query);
    }
    rounds
}

/// Joins conditions with OR, in parentheses.
pub fn any_of(conditions: &[Vec<u8>]) -> Vec<u8> {
    [b"(", conditions.join(&b" OR "[..]).as_slice(), b")"].concat()
}
