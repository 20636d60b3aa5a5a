//! Queries that find their rows by a global index: it is asked where they are, and only those shards are.

use crate::{error::failure::Failure, execute::Executor};
use shardline_model::id::ShardId;
use shardline_router::plan::{Lookup, Scatter};
use std::collections::BTreeSet;

/// Leaves out the shards that have no row of interest. One is left where there is none, for the columns. In
/// a transaction nothing is left out: its snapshots may be older than what the index says.
pub(super) async fn narrow(
    exec: &mut Executor,
    scatter: &mut Scatter,
    lookup: Option<Box<Lookup>>,
) -> Result<(), Failure> {
    let Some(lookup) = lookup else { return Ok(()) };
    if exec.transaction.is_transactional() || scatter.traits.locks || scatter.parts.len() < 2 {
        return Ok(());
    }
    let mut owners = BTreeSet::new();
    for part in &lookup.parts {
        let sql = String::from_utf8_lossy(&part.sql);
        for row in &exec.ask_shard(part.shard, &sql).await?.rows {
            let owner = row.first().and_then(Option::as_ref);
            let owner = owner.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
            match owner.map(ShardId) {
                Some(owner) => _ = owners.insert(owner),
                // It belongs to no shard: all are asked.
                None => return Ok(()),
            }
        }
    }
    let first = scatter.parts.first().cloned();
    scatter.parts.retain(|part| owners.contains(&part.shard));
    if scatter.parts.is_empty() {
        scatter.parts.extend(first);
    }
    Ok(())
}
