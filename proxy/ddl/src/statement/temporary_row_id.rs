//! A single table without a primary key gets the row id only for a reshard. If it is still a single table
//! when that job ends, it gets its own definition back.

use super::{
    admin::{self, definition_text},
    change::SchemaChangeSpec,
    reshard_keys::{RowIdChange, altered, kept_defaults, rebuild_state},
};
use crate::{Cluster, row_id, spec::name_of};
use shardline_error::SqlError;
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    change::Change,
    details::ROW_ID,
    id::TableId,
    repair::lost_commits::put,
};
use std::sync::Arc;

/// The kind of the records. Each has a table's id as its name, and no content.
const KIND: &str = "temporary-row-ids";

async fn propose(cluster: &Cluster, change: Change) -> Result<(), SqlError> {
    let proposed = cluster.meta.propose(change).await.map(drop);
    proposed.map_err(|error| SqlError::metadata_unavailable("the reshard", &error.to_string()))
}

/// Records that a table is about to get the row id, if that may be temporary.
pub(super) async fn record(cluster: &Cluster, table: &Table) -> Result<(), SqlError> {
    if !matches!(table.kind, TableKind::Single { .. }) || table.has_row_id() {
        return Ok(());
    }
    let change = put(&cluster.meta.catalog(), KIND, table.id.to_string(), "{}".to_owned());
    propose(cluster, change).await
}

/// Drops a table's row id if it was temporary. Its reshard must have ended.
pub async fn release(cluster: &Arc<Cluster>, id: TableId) -> Result<(), SqlError> {
    let catalog = Catalog::clone(&cluster.meta.catalog());
    let Some(record) = catalog.records.get(KIND).and_then(|all| all.get(&id.to_string())) else {
        return Ok(());
    };
    let is_needless = |table: &&Arc<Table>| {
        matches!(table.kind, TableKind::Single { .. })
            && table.primary_key() == [ROW_ID]
            && catalog.global_indexes_of(id).next().is_none()
    };
    if let Some(table) = catalog.table_by_id(id).filter(is_needless) {
        drop_row_id(cluster, table).await?;
    }
    let (kind, name) = (KIND.to_owned(), id.to_string());
    propose(cluster, Change::DropRecord { kind, name, from: record.version }).await
}

async fn drop_row_id(cluster: &Arc<Cluster>, table: &Table) -> Result<(), SqlError> {
    let name = name_of(table);
    let (table, text) = definition_text(cluster, &name).await?;
    if row_id::is_needed_for_replay(&text) {
        return Ok(());
    }

    let counter = table.auto_increment.map(|at| &table.columns[at].name);
    let mut plain = Table::clone(&table);
    plain.columns.retain(|it| it.name != ROW_ID);
    plain.unique_keys.retain(|it| it.columns != [ROW_ID]);
    plain.auto_increment = counter.and_then(|it| plain.column_index(it));
    let state = rebuild_state(cluster, &name, RowIdChange::Drop, None).await?;
    let clauses = format!("DROP PRIMARY KEY, DROP {ROW_ID}");
    let dropped = altered(&plain, [&clauses, ""], &kept_defaults(cluster, &name).await?);
    admin::make(cluster, &state, SchemaChangeSpec { back: None, ..dropped }, |_| false).await
}
