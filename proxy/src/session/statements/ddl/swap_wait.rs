//! While an online ALTER, a TRUNCATE or a DROP TABLE renames a table, the servers lack its foreign keys and
//! those of its children. DDL that has read the servers meanwhile must be prepared again.

use super::job_wait;
use crate::{
    error::{SqlError, failure::Failure},
    execute::Executor,
};
use shardline_model::{
    catalog::{Catalog, Table},
    id::JobId,
    schema::SchemaChange,
};
use std::time::Instant;

/// Whether such a swap may have run between two catalogs. Every proxy sees its hold before it begins.
pub(super) fn has_met_swap(before: &Catalog, now: &Catalog) -> bool {
    let mut recycled = now.recycle_bin.tables.iter().filter(|it| it.id > before.last_ids.unit_move);
    let has_keys =
        |table: &Table| !table.foreign_keys().is_empty() || !now.children_of(table).is_empty();
    before.rebuilt != now.rebuilt
        || recycled.any(|it| has_keys(&it.table))
        || swapping_job(before).or(swapping_job(now)).is_some()
}

/// Waits until no swap holds its tables. The caller must hold no catalog.
pub(super) async fn wait(exec: &mut Executor, deadline: Instant) -> Result<(), Failure> {
    if Instant::now() < deadline && job_wait::wait_behind(exec, deadline, swapping_job).await? {
        return Ok(());
    }
    Err(SqlError::blocked_by("another schema change (see SHOW JOBS)").into())
}

fn swapping_job(catalog: &Catalog) -> Option<JobId> {
    let recycles_keys = |change: &SchemaChange| {
        let mut tables = change.tables.iter().filter_map(|id| catalog.table_by_id(*id));
        change.work.swap.is_some()
            && !change.is_of_program()
            && tables.any(|it| !it.foreign_keys().is_empty())
    };
    let mut changes = catalog.schema_changes.values();
    changes
        .find(|it| it.holds() && (it.work.shadow.is_some() || recycles_keys(it)))
        .map(|it| it.job)
}
