//! How the driver of a schema change recognizes that a step is already done.

use super::shards::{Direction, ShardFailure};
use crate::{Cluster, held_names::HeldNames};
use shardline_backend::TextResult;
use shardline_error::SqlError;
use shardline_model::{
    catalog::{Catalog, TableKind},
    details::DETAILS_VERSION,
    er,
    id::{Epoch, ShardId},
    schema::{ApplyDetection, SchemaChange},
};
use std::time::Instant;

/// Accepts an error which says that the step is done. For a program, only a retry can have caused it.
pub(super) fn unless_done_already(
    change: &SchemaChange,
    result: Result<TextResult, ShardFailure>,
    way: Direction,
    is_retry: bool,
) -> Result<TextResult, ShardFailure> {
    match result {
        Err(ShardFailure::ServerError(error))
            if (is_retry || !change.is_of_program()) && is_done_already(change, &error, way) =>
        {
            Ok(TextResult::default())
        }
        result => result,
    }
}

/// Whether an error means that the shard has already applied, or already undone, the change.
fn is_done_already(change: &SchemaChange, error: &SqlError, way: Direction) -> bool {
    match (way, &change.work.told) {
        (Direction::Forward, ApplyDetection::Again(numbers)) => numbers.contains(&error.number),
        (Direction::Forward, ApplyDetection::ByDefinition) => false,
        (Direction::Back, _) => UNDONE_ALREADY.contains(&error.number),
    }
}

/// Whether the shard has all rows of a changed table, so that no other shard can reject the change.
pub(super) fn has_single_table(catalog: &Catalog, change: &SchemaChange, shard: ShardId) -> bool {
    let mut tables = change.tables.iter().filter_map(|table| catalog.table_by_id(*table));
    tables.any(|table| table.kind == TableKind::Single { shard })
}

/// Server errors meaning that there is nothing to undo.
const UNDONE_ALREADY: [u16; 6] = [
    er::DB_DROP_EXISTS,
    er::BAD_TABLE_ERROR,
    er::DUP_FIELDNAME,
    er::DUP_KEYNAME,
    er::CANT_DROP_FIELD_OR_KEY,
    er::NO_SUCH_TABLE,
];

/// Whether every proxy has acknowledged the epoch `since` or a newer one.
pub async fn all_acknowledged(cluster: &Cluster, since: Epoch) -> bool {
    cluster.meta.cluster_status().await.is_ok_and(|status| status.is_acknowledged(since))
}

/// Acknowledges the catalog's schema holds, unless a command from before `seen` may use their tables.
pub fn acknowledge_holds(cluster: &Cluster, catalog: &Catalog, seen: Instant) {
    let is_clear = match HeldNames::of(catalog) {
        Some(names) => !cluster.registry.is_running_since(seen, |sql| names.are_used_by(sql)),
        // This tells a finished schema change that the catalog has arrived.
        None => catalog.held().next().is_none(),
    };
    if is_clear
        && catalog.version >= DETAILS_VERSION
        && let Some(lease) = &*cluster.lease.load()
    {
        lease.acknowledge_schema(catalog.epoch);
    }
}

/// Writes a change to the cluster binlog, unless the catalog will reject its end. Returns false if
/// that must be retried.
pub(super) async fn log(
    cluster: &Cluster,
    change: &SchemaChange,
    end: &shardline_model::change::Change,
) -> bool {
    if !cluster.meta.catalog().has_binlog() || cluster.meta.catalog().check(end).is_err() {
        return true;
    }
    let logged = cluster.binlog.log_change(change, false).await;
    logged
        .inspect_err(|error| tracing::warn!(%error, "cannot write to the cluster binlog yet"))
        .is_ok()
}
