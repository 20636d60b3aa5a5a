//! A change that renames a table away, as the recycle bin and an online ALTER do, drops its foreign keys
//! and triggers, and creates them again as they were read earlier. No related table may change meanwhile.

use shardline_model::{
    catalog::{Catalog, Table},
    schema::{SchemaChange, SchemaStage},
};
use std::sync::Arc;

/// Whether another change, which began to run before this one, must end first.
pub(super) fn must_wait(catalog: &Catalog, change: &SchemaChange) -> bool {
    let is_earlier = |other: &SchemaChange| {
        other.id != change.id
            && other.stage.is_running()
            && (!change.stage.is_running() || other.since < change.since)
    };
    catalog.schema_changes.values().any(|other| match other.stage {
        SchemaStage::Swapping(..) => change.may_disturb(other),
        _ => {
            is_earlier(other)
                && (disturbs(catalog, change, other) || disturbs(catalog, other, change))
        }
    })
}

/// Whether `change` may alter a table that `recycling` renames, or a parent of one.
fn disturbs(catalog: &Catalog, change: &SchemaChange, recycling: &SchemaChange) -> bool {
    // These may run for hours, and rename nothing.
    let is_harmless = change.online || change.work.fill.is_some();
    if is_harmless || recycling.work.swap.is_none() || recycling.is_of_program() {
        return false;
    }
    let tables = recycling.tables.iter().filter_map(|id| catalog.table_by_id(*id));
    let mut parents =
        tables.flat_map(|it| it.foreign_keys()).filter_map(|key| catalog.parent_of(key));
    !change.tables.is_disjoint(&recycling.tables)
        || parents.any(|it| change.tables.contains(&it.id))
}

/// Whether a table or its children, all taken from an earlier catalog, have changed, or it has a new child.
/// The table is the last of `tables`.
pub(super) fn has_changed(catalog: &Catalog, tables: &[Arc<Table>]) -> bool {
    let children = tables.last().map(|it| catalog.children_of(it)).unwrap_or_default();
    tables.iter().any(|old| catalog.table_by_id(old.id).is_none_or(|new| !Arc::ptr_eq(old, new)))
        || children.iter().any(|(child, _)| tables.iter().all(|it| it.id != child.id))
}
