//! The steps that find and lock a statement's rows before it runs. Without them, every shard would
//! lock as many rows as a LIMIT allows, or the gap in which a unique value would be.

use super::{KeyLiteral, Scatter, ShardStatement};
use crate::{
    lexer::{SqlMode, TokenKind},
    parse::Pieces,
    planner::ownership_filter::WherePosition,
};
use shardline_model::id::ShardId;
use std::collections::BTreeMap;

/// How to find the first rows of one table.
#[derive(Clone, Debug, PartialEq)]
pub struct RowChoice {
    /// The number of rows wanted, including those that OFFSET skips.
    pub count: u64,
    /// Selects a [`shard_tag`] and the `key` of each matching row. The parts end before LIMIT.
    pub candidates: Scatter,
    /// The primary key; empty if there is none whose values can be written as literals.
    pub key: Vec<(String, KeyLiteral)>,
    /// The locking clause.
    pub lock: String,
    /// Set for SKIP LOCKED, where rows are locked by primary key.
    pub by_key: Option<KeyedStatements>,
}

/// How to find the shards of rows that a unique key identifies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowLocator {
    /// The key's name.
    pub key: String,
    /// The number of key values.
    pub count: usize,
    /// The primary key, if the unique key is a global one and its values can be written as literals.
    pub primary_key: Vec<(String, KeyLiteral)>,
    /// The select items for `primary_key`, and the FROM and WHERE clauses for the rows.
    pub query: String,
    /// The locking clause.
    pub lock: String,
}

impl RowLocator {
    /// Returns one shard's query for a [`shard_tag`] per row, with the locking clause `lock`.
    pub fn part(&self, shard: ShardId, limit: u64, lock: &str) -> ShardStatement {
        let sql = format!("{}{} LIMIT {limit} {lock}", shard_tag(shard), self.query);
        ShardStatement { shard, sql: sql.into_bytes() }
    }
}

/// The rows that a [`RowLocator`] has locked: each shard's conditions on their primary keys, if any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocatedRows(pub BTreeMap<ShardId, Vec<Vec<u8>>>);

impl LocatedRows {
    /// Restricts a statement's parts to the rows. The local index of a global key is not unique, so a
    /// search in it would also lock the gap after each row.
    pub fn narrow(&self, parts: &[ShardStatement], mode: SqlMode) -> Vec<ShardStatement> {
        let narrow = |part: &ShardStatement| {
            let keys = self.0.get(&part.shard)?;
            let sql = with_keys(&part.sql, keys, mode).unwrap_or_else(|| part.sql.clone());
            Some(ShardStatement { shard: part.shard, sql })
        };
        parts.iter().filter_map(narrow).collect()
    }
}

/// Adds conditions on the primary key, one of which every row of the statement meets.
fn with_keys(sql: &[u8], keys: &[Vec<u8>], mode: SqlMode) -> Option<Vec<u8>> {
    keys.first()?;
    let pieces = Pieces::of(sql, mode).ok()?;
    let body = WherePosition::of_change(&pieces).body?;
    let start = pieces.end_of(body.start);
    let head = [&sql[..start], b" (", &keys.join(&b" OR "[..]), b") AND "].concat();
    if !pieces.is_any_word(0, &["UPDATE", "DELETE"]) {
        return Some([&head, &sql[start..]].concat());
    }
    // Unlike a query, a write would still prefer the other index, and DELETE takes no index hint.
    let last = body.into_iter().rfind(|at| !pieces.is(*at, TokenKind::Semicolon))?;
    let end = pieces.end_of(last + 1);
    Some([&head[..], b"IF(", &sql[start..end], b",1,0)", &sql[end..]].concat())
}

/// The statements for rows that are chosen by primary key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyedStatements {
    /// The text after the tag and before the keys, of the query that locks candidates.
    pub lock: Vec<u8>,
    /// The final statement's text before and after the condition on the keys.
    pub around: [Vec<u8>; 2],
}

/// The rows that a [`RowChoice`] has locked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChosenRows {
    /// This many of each shard's first rows.
    Counts(BTreeMap<ShardId, u64>),
    /// The rows that match these conditions.
    Keys(BTreeMap<ShardId, Vec<Vec<u8>>>),
}

/// Starts a query whose first column names the shard, as four big-endian bytes.
pub fn shard_tag(shard: ShardId) -> String {
    format!("SELECT x'{:08x}'", shard.0)
}

impl RowChoice {
    /// Restricts a statement's parts, which have `LIMIT count`, to the chosen rows. One part always
    /// remains, so that a server checks the statement and describes its result.
    pub fn narrow(&self, parts: &[ShardStatement], chosen: &ChosenRows) -> Vec<ShardStatement> {
        let narrowed = |part: &ShardStatement, is_last_resort: bool| {
            let sql = match (chosen, &self.by_key) {
                (ChosenRows::Counts(counts), _) => {
                    let count = counts.get(&part.shard).or(is_last_resort.then_some(&1))?;
                    self.with_limit(&part.sql, *count)
                }
                (ChosenRows::Keys(keys), Some(KeyedStatements { around: [head, tail], .. })) => {
                    let none = vec![b"FALSE".to_vec()];
                    let keys = keys.get(&part.shard).or(is_last_resort.then_some(&none))?;
                    // MySQL may scan the primary key instead, and must then stop at the last row.
                    let tail = self.with_limit(tail, keys.len() as u64);
                    [head.as_slice(), &keys.join(&b" OR "[..]), b" ", &tail].concat()
                }
                (ChosenRows::Keys(_), None) => part.sql.clone(),
            };
            Some(ShardStatement { shard: part.shard, sql })
        };
        let mut kept: Vec<_> = parts.iter().filter_map(|part| narrowed(part, false)).collect();
        if kept.is_empty() {
            kept.extend(parts.first().and_then(|part| narrowed(part, true)));
        }
        kept
    }

    /// Only a locking clause can follow the statement's LIMIT, so the last match is the right one.
    fn with_limit(&self, sql: &[u8], count: u64) -> Vec<u8> {
        let old = format!("LIMIT {}", self.count);
        match sql.windows(old.len()).rposition(|text| text == old.as_bytes()) {
            Some(at) => {
                [&sql[..at], format!("LIMIT {count}").as_bytes(), &sql[at + old.len()..]].concat()
            }
            None => sql.to_vec(),
        }
    }
}
