//! Tells whether a table has rows, regardless of any session's settings.
//!
//! A change of an empty table skips the recycle bin, trials and shadow tables. Rows may arrive while
//! it waits for open transactions, so its driver probes again under the table locks.

use super::shards::{Locks, open_shards};
use crate::{
    Cluster,
    spec::{full_name, name_of},
};
use shardline_error::{SqlError, failure::server_error};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    er,
    id::{ShardId, TableId},
};
use shardline_txn_driver::control::ControlError;

/// ER_TABLE_DEF_CHANGED, which ends a change that its session must prepare again.
pub(crate) const NO_LONGER_EMPTY: u16 = er::TABLE_DEF_CHANGED;

fn query(table: &Table, rows: u64) -> String {
    format!("SELECT 1 FROM {} LIMIT {rows}, 1", full_name(&name_of(table)))
}

/// The shards that may have rows of the table.
pub(crate) fn owners(catalog: &Catalog, table: &Table) -> Vec<ShardId> {
    match table.kind {
        TableKind::Single { shard } => vec![shard],
        TableKind::Sharded(_) | TableKind::Broadcast => open_shards(catalog),
    }
}

/// Whether some shard has more than `rows` committed rows of the table.
pub(crate) async fn has_more_rows(
    cluster: &Cluster,
    table: &Table,
    rows: u64,
) -> Result<bool, SqlError> {
    let shards = owners(&cluster.meta.catalog(), table);
    for shard in shards {
        let name = cluster.meta.catalog().shard_name(shard);
        let connection = cluster.distributed.control.connection(shard).await;
        let mut connection =
            connection.map_err(|error| SqlError::shard_unreachable(&name, &error.to_string()))?;
        let is_empty = match connection.query(&query(table, rows)).await {
            Ok(found) => found.rows.is_empty(),
            Err(ControlError::Refused(error)) => return Err(server_error(&error)),
            // A scan of many deleted rows can time out. To assume rows is the safe choice.
            Err(_) => return Ok(true),
        };
        connection.release();
        if !is_empty {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the error for a locked table that is no longer empty.
pub(super) async fn recheck(
    cluster: &Cluster,
    locks: &mut Locks,
    table: TableId,
) -> Result<Option<SqlError>, ControlError> {
    let Some(table) = cluster.meta.catalog().table_by_id(table).cloned() else { return Ok(None) };
    let shards = owners(&cluster.meta.catalog(), &table);
    let has_rows = locks.finds_rows(&shards, &query(&table, 0)).await?;
    let text = format!("Table '{}' is no longer empty; retrying the schema change", table.name);
    Ok(has_rows.then(|| SqlError::from_server(NO_LONGER_EMPTY, *b"HY000", text.into_bytes())))
}
