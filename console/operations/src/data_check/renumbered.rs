//! The tables whose rows got their keys from a replayed schema change. A saved copy of such a row may have
//! another key, so restoring it could duplicate the row.

use crate::control::ControlPlane;
use shardline_admin::error::OperationError;
use shardline_model::{
    catalog::{Catalog, Table},
    details::ROW_ID,
    id::TableId,
    repair::{lost_commits, schema_log::Entry},
};

/// The kind of the records. Each has a table's id as its name, and no content.
const KIND: &str = "renumbered-tables";

pub(super) fn contains(catalog: &Catalog, table: TableId) -> bool {
    catalog.records.get(KIND).is_some_and(|all| all.contains_key(&table.0.to_string()))
}

/// Records the tables that a change may number, before it is replayed.
pub(super) async fn record(control: &ControlPlane, entry: &Entry) -> Result<(), OperationError> {
    let steps = Vec::from_iter(
        entry.steps.iter().map(|it| String::from_utf8_lossy(&it.sql()).to_lowercase()),
    );
    let adds = |word: &str| {
        steps.iter().any(|sql| ["alter", "add", word].iter().all(|it| sql.contains(it)))
    };
    let (adds_row_id, adds_key) =
        (adds(ROW_ID), ["auto_increment", "serial", "uuid"].into_iter().any(adds));
    let is_named = |it: &Table| entry.tables.contains(&(it.database.clone(), it.name.clone()));
    let catalog = control.catalog();
    // A later change may have renamed the table.
    let is_renamed = !catalog.tables().any(|it| is_named(it));
    let tables = catalog.tables().filter(|it| {
        (adds_row_id && it.has_row_id()) || (adds_key && (is_renamed || is_named(it)))
    });
    for id in Vec::from_iter(tables.map(|it| it.id).filter(|it| !contains(&catalog, *it))) {
        control
            .propose(lost_commits::put(&catalog, KIND, id.0.to_string(), "{}".to_owned()))
            .await?;
    }
    Ok(())
}
