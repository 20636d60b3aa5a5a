//! A backfill's connection to one shard. Dropping it rolls its transaction back.

use super::Failed;
use crate::{
    Cluster,
    job::{settings, shards::ShardFailure},
};
use shardline_backend::{ConnClass, ConnRequest, PooledConnection, TextLimits, state::SqlLiteral};
use shardline_codec::{Query, Row};
use shardline_error::failure::BackendFailure;
use shardline_model::{id::ShardId, schema::SchemaWork};

/// A lock holder may itself be waiting for the backfill, so it waits only briefly.
const SETTINGS: [(&str, &str); 4] = [
    ("innodb_lock_wait_timeout", "1"),
    ("sql_mode", "'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'"),
    ("sql_big_selects", "1"),
    ("sql_safe_updates", "0"),
];
const LIMITS: TextLimits = TextLimits { rows_max: 10_000, bytes_max: 64 << 20 };

/// The time zone of a backfill.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Zone {
    /// It has no ambiguous times.
    Utc,
    /// The statement's, for an index on a virtual column that depends on it.
    Client,
}

pub(super) struct Connection {
    pub(super) shard: ShardId,
    pooled: PooledConnection,
}

impl Connection {
    pub(super) async fn open(
        cluster: &Cluster,
        work: &SchemaWork,
        shard: ShardId,
        zone: Zone,
    ) -> Result<Self, Failed> {
        let lost = |error: &dyn std::fmt::Display| (shard, ShardFailure::Lost(error.to_string()));
        // The client's limits and transaction settings must not apply.
        let mut own = work.settings.clone();
        own.database = None;
        own.variables.retain(|(name, _)| name == "time_zone");
        let mut state = settings::state_for_undo(&own);
        let utc = (zone == Zone::Utc).then_some(("time_zone", "'+00:00'"));
        for (name, value) in SETTINGS.into_iter().chain(utc) {
            state.set_variable(name, SqlLiteral::from_trusted(value)).map_err(|it| lost(&it))?;
        }
        let class = ConnClass { database: state.database().is_some(), ..ConnClass::default() };
        let pooled = cluster.pools.checkout(shard, ConnRequest::from(class)).await;
        let mut pooled = pooled.map_err(|it| lost(&it))?;
        // This thread serves no sessions, so no session may reuse the connection.
        pooled.set_scratch(true);
        pooled.apply(&state).await.map_err(|it| lost(&it))?;
        Ok(Self { shard, pooled })
    }

    /// Returns the number of affected rows.
    pub(super) async fn execute(&mut self, sql: &str) -> Result<u64, Failed> {
        let done = self.pooled.query_ok(sql.as_bytes()).await;
        done.map(|ok| ok.affected_rows).map_err(|error| self.failed(error))
    }

    pub(super) async fn begin(&mut self, isolation: &str) -> Result<(), Failed> {
        self.execute(&format!("SET TRANSACTION ISOLATION LEVEL {isolation}")).await?;
        self.execute("START TRANSACTION").await.map(drop)
    }

    fn failed(&self, error: impl Into<BackendFailure>) -> Failed {
        match error.into() {
            BackendFailure::Told(error) => (self.shard, ShardFailure::ServerError(error)),
            BackendFailure::Lost(reason) => (self.shard, ShardFailure::Lost(reason)),
        }
    }
}

impl Query for Connection {
    type Error = Failed;

    async fn query(&mut self, sql: &[u8]) -> Result<Vec<Row>, Failed> {
        let result = self.pooled.query_rows(sql, LIMITS).await;
        result.map(|result| result.rows).map_err(|error| self.failed(error))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.pooled.poison();
    }
}
