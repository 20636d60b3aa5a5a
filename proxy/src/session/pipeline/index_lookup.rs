//! Global index lookups, which narrow a scatter query to the shards that hold matching rows.

use crate::{error::failure::Failure, execute::Executor};
use shardline_model::id::ShardId;
use shardline_router::plan::{IndexLookup, Scatter};
use std::collections::BTreeSet;

/// Removes the shards without matching rows, keeping at least one for the column metadata. Does
/// nothing in a transaction, whose snapshots may be older than the index.
pub(super) async fn narrow(
    exec: &mut Executor,
    scatter: &mut Scatter,
    lookup: Option<Box<IndexLookup>>,
) -> Result<(), Failure> {
    let Some(lookup) = lookup else { return Ok(()) };
    if exec.transaction.is_transactional() || scatter.traits.locks || scatter.parts.len() < 2 {
        return Ok(());
    }
    let mut owners = BTreeSet::new();
    for part in &lookup.parts {
        let sql = String::from_utf8_lossy(&part.sql);
        for row in &exec.query_shard(part.shard, &sql).await?.rows {
            let owner = row.first().and_then(Option::as_ref);
            let owner = owner.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
            match owner.map(ShardId) {
                Some(owner) => _ = owners.insert(owner),
                // The row maps to no shard: query all shards.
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
