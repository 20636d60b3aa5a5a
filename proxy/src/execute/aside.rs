//! Runs the proxy's own statements on a shard, outside the session's transaction.

use super::transaction::Access;
use crate::execute::Executor;
use bytes::Bytes;
use shardline_backend::{PooledConnection, TextLimits, TextResult};
use shardline_error::failure::{BackendFailure, Failure};
use shardline_model::{
    catalog::Catalog, id::ShardId, repair::lost_commits::IndexState, sql::quote_identifier,
};
use shardline_router::plan::ShardStatement;
use shardline_txn::sql;
use shardline_wire::OkPacket;
use smallvec::SmallVec;
use std::collections::BTreeSet;

/// Whether a lookup names an index that may lack entries.
fn reads_incomplete_index(catalog: &Catalog, lookup: &ShardStatement) -> bool {
    let incomplete = IndexState::of(catalog).incomplete;
    let mut tables = incomplete.iter().filter_map(|id| catalog.table_by_id(*id));
    tables.any(|it| String::from_utf8_lossy(&lookup.sql).contains(&quote_identifier(&it.name)))
}

impl Executor {
    pub(crate) async fn on_shard(
        &mut self,
        shard: ShardId,
        sql: &[u8],
    ) -> Result<OkPacket, Failure> {
        let mut connection = self.connection(shard).await?;
        let done = async {
            connection.apply(self.state()).await?;
            Ok::<_, BackendFailure>(connection.query_ok(sql).await?)
        };
        match done.await {
            Ok(ok) => {
                if ok.warnings > 0 && self.diagnostics.count() == 0 {
                    self.fetch_warnings(&mut connection, ok.warnings).await;
                }
                self.release_after_query(connection).await;
                Ok(ok)
            }
            Err(BackendFailure::Lost(reason)) => {
                drop(connection);
                Err(self.lost(shard, Access::WRITE, BackendFailure::Lost(reason)).await)
            }
            Err(BackendFailure::Told(error)) => {
                self.release_after_query(connection).await;
                Err(error.into())
            }
        }
    }

    /// Runs an internal query. The SQL and the result are UTF-8, whatever the session's charsets.
    pub(crate) async fn query_shard(
        &mut self,
        shard: ShardId,
        sql: &str,
    ) -> Result<TextResult, Failure> {
        let lifted = self.variables.lift_limits();
        let own = self.state().names().clone();
        self.state_mut().set_names(own.in_utf8());
        let asked = self.query_shard_bytes(shard, sql.as_bytes()).await;
        self.state_mut().set_names(own);
        self.variables.restore_limits(lifted);
        asked
    }

    /// Runs a query on a shard in the session's character sets.
    pub(crate) async fn query_shard_bytes(
        &mut self,
        shard: ShardId,
        sql: &[u8],
    ) -> Result<TextResult, Failure> {
        let mut connection = self.connection(shard).await?;
        let asked = connection.query_under(self.state(), sql, TextLimits::default()).await;
        self.put_back(connection, asked.map_err(BackendFailure::from)).await
    }

    /// Returns the shards that a global index lookup finds; `None` if an entry maps to no shard.
    pub(crate) async fn shards_in_index(
        &mut self,
        lookup: &[ShardStatement],
    ) -> Result<Option<BTreeSet<ShardId>>, Failure> {
        if lookup.first().is_some_and(|it| reads_incomplete_index(&self.catalog(), it)) {
            return Ok(None);
        }
        self.step(|it| format!("read the global index on {}", it.shard_names(lookup)));
        let mut owners = Vec::new();
        for part in lookup {
            let sql = String::from_utf8_lossy(&part.sql);
            owners.extend(self.query_shard(part.shard, &sql).await?.rows.into_iter().flatten());
        }
        self.count_rows(owners.len() as u64);
        let shard = |owner: Option<Bytes>| std::str::from_utf8(&owner?).ok()?.parse().ok();
        Ok(owners.into_iter().map(|owner| shard(owner).map(ShardId)).collect())
    }
}

impl Executor {
    /// Returns the candidate shards for a statement that can run anywhere, best first. A session
    /// sticks to one shard, where its state is already applied.
    pub(crate) fn any_shards(&self, catalog: &Catalog) -> SmallVec<ShardId, 4> {
        // Joining shards and compute nodes would report non-empty tables as empty.
        let asked =
            |shard: &ShardId| !catalog.is_joining(*shard) && !catalog.is_compute_node(*shard);
        let preferred = self.transaction.preferred().filter(asked);
        if let Some(shard) = preferred {
            return SmallVec::from(&[shard]);
        }
        let mut shards: SmallVec<ShardId, 4> =
            catalog.shards.keys().copied().filter(asked).collect();
        if !shards.is_empty() {
            let first = self.registration.id as usize % shards.len();
            shards.rotate_left(first);
        }
        shards
    }
}

impl Executor {
    /// Holds or releases a connection after an internal query. Without autocommit, that query may
    /// have begun a transaction, with which the connection and its temporary tables would be lost.
    async fn release_after_query(&mut self, mut connection: PooledConnection) {
        let shard = connection.shard();
        // The status flags are stale after an error, which a pinned connection must survive.
        if (connection.in_transaction() || self.temporary().is_at(shard))
            && !self.transaction.autocommit()
            && !self.transaction.is_branch(shard)
            && !connection.is_broken()
            && Box::pin(connection.query_ok(sql::COMMIT.as_bytes())).await.is_err()
        {
            connection.poison();
        }
        self.hold_or_release(connection);
    }

    /// Holds or releases a connection after an internal query, and maps the query's error.
    pub(crate) async fn put_back<T>(
        &mut self,
        connection: PooledConnection,
        asked: Result<T, BackendFailure>,
    ) -> Result<T, Failure> {
        match asked {
            Err(BackendFailure::Lost(reason)) => {
                let shard = connection.shard();
                drop(connection);
                Err(self.lost(shard, Access::READ, BackendFailure::Lost(reason)).await)
            }
            Ok(value) => {
                self.release_after_query(connection).await;
                Ok(value)
            }
            Err(BackendFailure::Told(error)) => {
                self.release_after_query(connection).await;
                Err(error.into())
            }
        }
    }
}
