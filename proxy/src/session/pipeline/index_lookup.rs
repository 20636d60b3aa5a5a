//! Global index lookups, which narrow a scatter query to the shards that hold matching rows.

use crate::{error::failure::Failure, execute::Executor};
use shardline_router::plan::{IndexLookup, Scatter};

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
    let Some(owners) = exec.shards_in_index(&lookup.parts).await? else { return Ok(()) };
    let first = scatter.parts.first().cloned();
    scatter.parts.retain(|part| owners.contains(&part.shard));
    if scatter.parts.is_empty() {
        scatter.parts.extend(first);
    }
    Ok(())
}
