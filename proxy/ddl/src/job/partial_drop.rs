//! Finds out whether a DROP DATABASE that a server has rejected took effect in part. It is not atomic: the
//! server drops the tables and programs, and may then fail on one of them or on the directory.

use crate::Cluster;
use shardline_error::SqlError;
use shardline_model::{change::Change, id::ShardId, schema::SchemaChange};
use shardline_router::utf8_literal;
use shardline_txn_driver::control::ControlError;
use std::collections::BTreeSet;

/// The database that a change drops, if any.
pub(super) fn database(change: &SchemaChange) -> Option<&str> {
    change.work.changes.iter().find_map(|it| match it {
        Change::DropDatabase { name } => Some(name.as_str()),
        _ => None,
    })
}

/// Whether the shard may have lost an object to such a change, which can then only be completed.
pub(super) async fn has_begun(
    cluster: &Cluster,
    change: &SchemaChange,
    shard: ShardId,
) -> Result<bool, ControlError> {
    let Some(database) = database(change) else { return Ok(false) };
    let sql = format!(
        "SELECT table_name FROM information_schema.tables WHERE table_schema = {}",
        utf8_literal(database)
    );
    let found = cluster.distributed.control.query(shard, &sql).await?;
    let present = BTreeSet::from_iter(found.rows.iter().flatten().flatten().map(|it| &it[..]));

    let catalog = cluster.meta.catalog();
    let mut tables = change.tables.iter().filter_map(|it| catalog.table_by_id(*it));
    // Programs are dropped after the tables.
    Ok(present.is_empty() || tables.any(|it| !present.contains(it.name.as_bytes())))
}

/// The client's error while a shard keeps rejecting the rest.
pub(super) fn unfinished(error: SqlError, shard: &str, change: &SchemaChange) -> SqlError {
    let state = format!(
        "the database is partly dropped, and job {} drops the rest once you remove the cause",
        change.job
    );
    error.on_shard(shard, &state)
}
