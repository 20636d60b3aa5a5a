//! Keeps a statement that the network has delayed from running after its retry.
//!
//! A connection takes the schema change's named lock before it sends any DDL. Once that lock is free,
//! no earlier connection is left that could still deliver a statement.

use super::shards::ShardFailure;
use shardline_backend::TextResult;
use shardline_model::id::{MoveId, ShardId};
use shardline_mysql::connection::text;
use shardline_txn_driver::control::{Control, ControlError};

fn name(change: MoveId) -> String {
    format!("'_shardline.schema_change.{}'", change.0)
}

fn still_held() -> ShardFailure {
    ShardFailure::Lost("the connection of an earlier attempt is still open".to_owned())
}

/// The query that takes the lock. It waits for the previous step's connection to close.
pub(super) fn take_sql(change: MoveId) -> String {
    format!("SELECT 1 FROM DUAL WHERE GET_LOCK({}, 1) LIMIT 1", name(change))
}

/// Checks the result of that query.
pub(super) fn check_taken(result: &TextResult) -> Result<(), ShardFailure> {
    if result.rows.is_empty() { Err(still_held()) } else { Ok(()) }
}

/// Succeeds if the lock is free. An idle holder is killed, while a running statement may finish.
pub(super) async fn end_earlier_attempt(
    control: &Control,
    shard: ShardId,
    change: MoveId,
) -> Result<(), ShardFailure> {
    let lost = |error: ControlError| ShardFailure::Lost(error.to_string());
    let holder = format!("SELECT IS_USED_LOCK({})", name(change));
    let row = control.query(shard, &holder).await.map_err(lost)?.rows.pop().unwrap_or_default();
    let Some(holder) = text(&row, 0).and_then(|it| it.parse::<u64>().ok()) else { return Ok(()) };
    let idle = format!(
        "SELECT 1 FROM information_schema.processlist WHERE id = {holder} AND command = 'Sleep'"
    );
    if !control.query(shard, &idle).await.map_err(lost)?.rows.is_empty() {
        control.kill(shard, holder).await.map_err(lost)?;
    }
    Err(still_held())
}
