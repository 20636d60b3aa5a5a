//! Runs an ALTER TABLE that the shards cannot run side by side, such as one that converts the shard
//! key. The table moves to one shard for it, and is sharded again afterwards.

use super::reshard::{self, ReshardSpec, Wait};
use crate::{DdlExecutor, DdlSession};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::er;
use shardline_router::plan::{Ddl, ShardingClause, TableName};
use std::time::Instant;

/// How often the table is sharded again, if each attempt is interrupted.
const ATTEMPTS_MAX: u32 = 10;

/// An ALTER TABLE that needs all rows of its table on one shard.
pub(super) struct UnshardedAlter {
    /// The table's name and sharding before the statement.
    pub(super) before: (TableName, ShardingClause),
    /// The same after it.
    pub(super) after: (TableName, ShardingClause),
    /// Why it cannot run on the sharded table.
    pub(super) refusal: SqlError,
}

/// Fails with the statement's refusal if the table is too large to move within the statement.
pub(super) async fn run(
    session: &mut impl DdlSession,
    alter: UnshardedAlter,
    ddl: &Ddl,
    deadline: Instant,
) -> Result<(), Failure> {
    let single = (alter.before.0.clone(), ShardingClause::Single { shard: None });
    let spec = ReshardSpec { table: &single.0, sharding: &single.1, wait: Wait::Interruptibly };
    // The reshard would wait for the session's own lock.
    if session.has_table_lock() || reshard::validate(session.exec_mut(), spec).await.is_err() {
        return Err(alter.refusal.into());
    }
    let altered = async {
        distribute(session, &single, deadline, Wait::Interruptibly).await?;
        Box::pin(super::change::change_schema(session, ddl, deadline)).await
    };
    let altered = altered.await;
    let (notes, back) = (
        std::mem::take(session.exec_mut().diagnostics()),
        if altered.is_ok() { &alter.after } else { &alter.before },
    );
    // KILL QUERY must not leave the table on one shard.
    let mut sharded = Ok(());
    for _ in 0..ATTEMPTS_MAX {
        session.exec().registration().kill.rearm();
        sharded = distribute(session, back, deadline, Wait::ToEnd).await;
        if !matches!(&sharded, Err(Failure::Sql(error)) if error.number == er::QUERY_INTERRUPTED) {
            break;
        }
    }
    *session.exec_mut().diagnostics() = notes;
    altered.and(sharded.map_err(|failure| {
        match failure {
            Failure::Sql(error) => SqlError::invalid_sharding(format!(
                "table '{}' was altered, but is now on one shard: {}; run ALTER TABLE .. SHARD BY",
                back.0.table,
                error.message_text()
            ))
            .into(),
            failure => failure,
        }
    }))
}

async fn distribute(
    session: &mut impl DdlSession,
    (table, sharding): &(TableName, ShardingClause),
    deadline: Instant,
    wait: Wait,
) -> Result<(), Failure> {
    super::reshard::reshard(session, ReshardSpec { table, sharding, wait }).await?;
    Box::pin(super::global_index::drop_needless_indexes(session, table, deadline)).await
}
