//! Queries that count prepared branches.

use super::{PREPARED, hex, range_of};
use crate::xid::Xid;
use shardline_model::id::Incarnation;

/// Counts an incarnation's unresolved branches.
pub fn count_branches(incarnation: Incarnation) -> String {
    let range = range_of(incarnation);
    format!("SELECT COUNT(*) FROM _shardline.branch WHERE {range} AND state = {PREPARED}")
}

/// Counts the prepared branches and lock rows, which keep a guard on.
pub fn count_left() -> String {
    format!(
        "SELECT (SELECT COUNT(*) FROM _shardline.branch WHERE state = {PREPARED}) \
         + (SELECT COUNT(*) FROM _shardline.rlock)"
    )
}

/// Counts a transaction's prepared branches on a shard: 0 or 1.
pub fn count_prepared(xid: Xid) -> String {
    let key = hex(&xid.to_bytes());
    format!("SELECT COUNT(*) FROM _shardline.branch WHERE xid = {key} AND state = {PREPARED}")
}

/// Counts the prepared branches of all incarnations but `known`.
pub fn count_orphans(known: &[Incarnation]) -> String {
    let others: String = known.iter().map(|it| format!(" AND NOT ({})", range_of(*it))).collect();
    format!("SELECT COUNT(*) FROM _shardline.branch WHERE state = {PREPARED}{others}")
}
