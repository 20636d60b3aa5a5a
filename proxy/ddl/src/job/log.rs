//! Records a schema change in every shard's [`schema_log`], before and after it runs.

use crate::Cluster;
use futures_util::future::join_all;
use shardline_error::SqlError;
use shardline_model::{
    er,
    id::ShardId,
    repair::{
        lost_commits::{REPAIR_VERSION, Stage},
        schema_log::{self, Entry, State},
    },
    schema::{SchemaChange, SchemaEnd, SchemaStage},
};
use shardline_txn_driver::control::ControlError;
use std::time::{Duration, Instant};

/// How long a new change waits for a repair, and the interval between checks.
const REPAIR_WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The errors for too many connections, a shutdown, a lock conflict, a read-only server and a kill.
pub(super) const TRANSIENT: [u16; 7] = [
    er::CON_COUNT_ERROR,
    er::SERVER_SHUTDOWN,
    er::LOCK_WAIT_TIMEOUT,
    er::LOCK_DEADLOCK,
    er::OPTION_PREVENTS_STATEMENT,
    er::QUERY_INTERRUPTED,
    er::CONNECTION_KILLED,
];

/// Whether a write may succeed later.
pub(super) fn is_transient(error: &ControlError) -> bool {
    error.number().is_none_or(|it| TRANSIENT.contains(&it))
}

/// The error for a change while a shard is being repaired: it may still lack earlier changes.
pub(super) fn blocked_by_repair(cluster: &Cluster) -> Option<SqlError> {
    let catalog = cluster.meta.catalog();
    let shard = catalog.shard_name(Stage::Rows.pending(&catalog).pop_first()?.0);
    let by = format!("the repair of shard {shard} (see shardline inspect data show)");
    Some(SqlError::blocked_by(&by))
}

/// Like [`blocked_by_repair`], but first waits for the repair, as other statements do.
pub(super) async fn wait_for_repair(cluster: &Cluster) -> Option<SqlError> {
    let begun = Instant::now();
    while blocked_by_repair(cluster).is_some() && begun.elapsed() < REPAIR_WAIT_MAX {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    blocked_by_repair(cluster)
}

/// Records that the change may run. Returns for each shard whether it had no such record.
pub(super) async fn begin(
    cluster: &Cluster,
    change: &SchemaChange,
) -> Vec<(ShardId, Result<bool, ControlError>)> {
    let Some(entry) = Entry::of(&cluster.meta.catalog(), change) else { return Vec::new() };
    let insert = &format!("INSERT {}", entry.row(change.job, change.since, State::Begun));
    let control = &cluster.distributed.control;
    let write = |shard| async move {
        match control.query(shard, insert).await {
            Err(error) if error.number() == Some(er::DUP_ENTRY) => Ok(false),
            Err(error) if error.number().is_some_and(|it| schema_log::MISSING.contains(&it)) => {
                for sql in schema_log::CREATE {
                    control.query(shard, sql).await?;
                }
                control.query(shard, insert).await.map(|_| true)
            }
            written => written.map(|_| true),
        }
    };
    join_all(entry.shards.iter().map(|shard| async { (*shard, write(*shard).await) })).await
}

/// Whether any shard has the record of [`begin`], or may have run the change without one.
pub(super) async fn may_have_begun(
    cluster: &Cluster,
    change: &SchemaChange,
) -> Result<bool, ControlError> {
    let Some(entry) = Entry::of(&cluster.meta.catalog(), change) else { return Ok(true) };
    let select = format!("SELECT 1 FROM _shardline.schema_log WHERE job = {}", change.job.0);
    for shard in entry.shards {
        match cluster.distributed.control.query(shard, &select).await {
            Ok(found) if !found.rows.is_empty() => return Ok(true),
            Err(error) if !error.number().is_some_and(|it| schema_log::MISSING.contains(&it)) => {
                return Err(error);
            }
            Ok(_) | Err(_) => {}
        }
    }
    Ok(false)
}

/// Records the outcome. Returns false if that must be retried. A row that a server refuses to
/// update stays in doubt, which is safe.
pub(super) async fn end(cluster: &Cluster, change: &SchemaChange, end: SchemaEnd) -> bool {
    let SchemaStage::Running { before, .. } = &change.stage else { return true };
    if cluster.meta.catalog().version < REPAIR_VERSION {
        return true;
    }
    let state = if end == SchemaEnd::Done { State::Done } else { State::Undone };
    for sql in std::iter::once(state.update(change.job)).chain(schema_log::prune(change.job)) {
        let control = &cluster.distributed.control;
        let written = join_all(before.keys().map(|shard| control.query(*shard, &sql))).await;
        if written.iter().any(|it| it.as_ref().is_err_and(is_transient)) {
            return false;
        }
    }
    blocked_by_repair(cluster).is_none()
}
