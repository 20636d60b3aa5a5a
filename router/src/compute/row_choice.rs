//! The queries and decisions of a [`RowChoice`], which locks the first rows of a sharded table.
//!
//! A nonlocking read only suggests which rows to lock. Where a statement waits for locks, each shard
//! locks one row more than suggested, and that row proves that the shard has no earlier ones.

use crate::{
    compute::keys::any_of,
    plan::{KeyLiteral, LocatedRows, RowChoice, RowLocator, Scatter, ShardStatement, shard_tag},
};
use shardline_model::{id::ShardId, sql::quote_identifier};
use std::collections::BTreeMap;

/// A row of a query that starts with a [`shard_tag`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaggedRow {
    /// The shard that returned it.
    pub shard: ShardId,
    /// The other columns, which hold its primary key.
    pub key: Vec<Vec<u8>>,
}

/// A number of rows for each shard.
pub type Counts = BTreeMap<ShardId, u64>;

impl TaggedRow {
    /// Reads a row's values; `None` if one is NULL or the first is no tag.
    pub fn of<'v>(mut values: impl Iterator<Item = Option<&'v [u8]>>) -> Option<Self> {
        let shard = ShardId(u32::from_be_bytes(values.next()??.try_into().ok()?));
        let key = values.map(|value| value.map(<[u8]>::to_vec)).collect::<Option<_>>()?;
        Some(Self { shard, key })
    }
}

/// Selects each shard's first candidates, with the locking clause `lock`.
pub fn candidates(choice: &RowChoice, limit: impl Fn(ShardId) -> u64, lock: &str) -> Scatter {
    let mut scatter = choice.candidates.clone();
    for ShardStatement { shard, sql } in &mut scatter.parts {
        sql.extend_from_slice(format!("LIMIT {} {lock}", limit(*shard)).as_bytes());
    }
    scatter
}

/// Keeps the first `count` merged rows. Without ORDER BY any rows will do, and those with the
/// lowest keys are what a single server usually picks.
pub fn first(choice: &RowChoice, mut rows: Vec<TaggedRow>, count: u64) -> Vec<TaggedRow> {
    if choice.candidates.merge.order_by.is_empty() {
        rows.sort_by_cached_key(|row| {
            let part = |(value, (_, literal)): (&Vec<u8>, &(String, KeyLiteral))| {
                let number =
                    std::str::from_utf8(value).ok().and_then(|text| text.parse::<i128>().ok());
                (number.filter(|_| *literal == KeyLiteral::Number), value.to_ascii_lowercase())
            };
            row.key.iter().zip(&choice.key).map(part).collect::<Vec<_>>()
        });
    }
    rows.truncate(usize::try_from(count).unwrap_or(usize::MAX));
    rows
}

/// Counts the rows of each shard.
pub fn counts(rows: &[TaggedRow]) -> Counts {
    let mut counts = Counts::new();
    rows.iter().for_each(|row| *counts.entry(row.shard).or_default() += 1);
    counts
}

/// The number of rows to lock on a shard; without a suggestion, as many as it could contribute.
pub fn lock_limit(choice: &RowChoice, suggested: Option<&Counts>, shard: ShardId) -> u64 {
    let own = suggested.map(|counts| counts.get(&shard).copied().unwrap_or(0) + 1);
    own.map_or(choice.count, |own| own.min(choice.count))
}

/// Whether the first of the rows that were locked are certainly the table's first.
pub fn is_certain(choice: &RowChoice, suggested: Option<&Counts>, chosen: &Counts) -> bool {
    let is_full = chosen.values().sum::<u64>() == choice.count;
    (is_full && choice.candidates.merge.order_by.is_empty())
        || chosen.iter().all(|(shard, count)| {
            let limit = lock_limit(choice, suggested, *shard);
            *count < limit || limit == choice.count
        })
}

/// Returns each shard's conditions on the rows' primary keys; `None` if a value has no literal.
pub fn conditions(
    key: &[(String, KeyLiteral)],
    rows: &[TaggedRow],
) -> Option<BTreeMap<ShardId, Vec<Vec<u8>>>> {
    let mut conditions: BTreeMap<ShardId, Vec<Vec<u8>>> = BTreeMap::new();
    for row in rows {
        let mut sql = Vec::new();
        for (value, (name, literal)) in row.key.iter().zip(key) {
            let start = if sql.is_empty() { "(" } else { " AND " };
            sql.extend_from_slice(format!("{start}{}=", quote_identifier(name)).as_bytes());
            literal.write(value, &mut sql)?;
        }
        sql.push(b')');
        conditions.entry(row.shard).or_default().push(sql);
    }
    Some(conditions)
}

/// Groups the rows that a [`RowLocator`] has locked by their shards.
pub fn located(locator: &RowLocator, rows: &[TaggedRow]) -> LocatedRows {
    let key = &locator.primary_key;
    let by_key = conditions(key, rows).filter(|_| !key.is_empty());
    LocatedRows(by_key.unwrap_or_else(|| rows.iter().map(|row| (row.shard, Vec::new())).collect()))
}

/// Locks those of `rows` that still match and that nobody else has locked.
pub fn lock_by_key(choice: &RowChoice, rows: &[TaggedRow]) -> Option<Scatter> {
    let head = &choice.by_key.as_ref()?.lock;
    let tail = format!(" LIMIT {} {}", rows.len(), choice.lock);
    let part = |(shard, keys): (ShardId, Vec<Vec<u8>>)| {
        let sql = [shard_tag(shard).as_bytes(), head, &any_of(&keys), tail.as_bytes()].concat();
        ShardStatement { shard, sql }
    };
    Some(Scatter::step(conditions(&choice.key, rows)?.into_iter().map(part).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{ColumnRef, OrderKey, SortColumn};

    fn ordered(count: u64) -> RowChoice {
        let mut candidates = Scatter::step(Vec::new());
        let column = SortColumn { value: ColumnRef::Visible(1), weight: None, pad: None };
        candidates.merge.order_by.push(OrderKey { column, descending: false });
        RowChoice { count, candidates, key: Vec::new(), lock: String::new(), by_key: None }
    }

    fn of(counts: [u64; 2]) -> Counts {
        (1..).map(ShardId).zip(counts).filter(|(_, count)| *count > 0).collect()
    }

    #[test]
    fn a_shard_that_gives_all_its_locked_rows_may_have_more() {
        let (choice, suggested) = (ordered(5), of([2, 3]));
        assert!(is_certain(&choice, Some(&suggested), &suggested));
        assert!(is_certain(&choice, Some(&suggested), &of([1, 2])));
        assert!(!is_certain(&choice, Some(&suggested), &of([3, 2])));
        assert!(is_certain(&choice, None, &of([5, 0])));
    }
}
