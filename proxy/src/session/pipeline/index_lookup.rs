//! Global index lookups, which narrow a scatter query to the shards that hold matching rows,
//! and the refusal of writes that depend on an unrepaired index.

use crate::execute::Executor;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{catalog::Catalog, repair::lost_commits::IndexState};
use shardline_router::{
    plan::{IndexLookup, Scatter},
    template::Template,
};

/// Refuses a write to a table whose global index awaits its repair, and could admit a duplicate.
pub(super) fn require_repaired(template: &Template, catalog: &Catalog) -> Result<(), SqlError> {
    if !IndexState::may_block_writes(catalog) {
        return Ok(());
    }
    let unrepaired = IndexState::of(catalog).blocks_writes;
    let names = template.written_tables().iter();
    for table in names.filter_map(|it| catalog.table(&it.database, &it.table)) {
        if let Some(index) =
            catalog.global_indexes_of(table.id).find(|it| unrepaired.contains(&it.table))
        {
            return Err(SqlError::blocked_by(&format!(
                "the repair of global index {} of {}.{} (see shardline inspect data show)",
                index.name, table.database, table.name
            )));
        }
    }
    Ok(())
}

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
