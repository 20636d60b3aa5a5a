//! Backfills a table, such as a new global index, while clients keep writing. Source rows are read
//! page by page and written to the shards that own the results. A page stays locked until it is
//! written, so it cannot change in between. A retry starts from the beginning.

use super::{settings, shards::ShardFailure};
use crate::{
    cluster::context::Shared,
    error::{SqlError, failure::BackendFailure},
};
use bytes::Bytes;
use shardline_backend::{
    ConnClass, ConnRequest, PooledConnection, TextLimits, TextResult, state::SqlLiteral,
};
use shardline_model::{
    id::ShardId,
    schema::{SchemaFill, SchemaWork},
};
use shardline_txn_driver::control::{DEADLOCK, DUPLICATE, LOCK_WAIT_TIMEOUT};
use std::{collections::BTreeMap, time::Duration};

/// A failure and the shard on which it occurred.
type Failed = (ShardId, ShardFailure);

/// Row lock wait timeout, in seconds. The lock holder may itself be waiting for this page.
const LOCK_WAIT_S: i64 = 1;
/// Time after which no statement sent on a lost connection is still running.
const UNDER_WAY: Duration = Duration::from_millis(1_500);
/// Delay before retrying a page whose rows are locked by other transactions.
const PAUSE: Duration = Duration::from_millis(50);
/// READ COMMITTED locks only the rows, not the gaps between them.
const BEGIN: [&str; 2] = ["SET TRANSACTION ISOLATION LEVEL READ COMMITTED", "START TRANSACTION"];

/// The parameters of a backfill.
pub(super) struct BackfillRequest<'s> {
    pub(super) shared: &'s Shared,
    pub(super) work: &'s SchemaWork,
    /// All shards.
    pub(super) shards: Vec<ShardId>,
    /// Whether an earlier attempt may have started.
    pub(super) again: bool,
    /// Returns false once the change is cancelled.
    pub(super) wanted: &'s (dyn Fn() -> bool + Sync),
}

/// Fills the table.
pub(super) async fn fill(asked: BackfillRequest<'_>, fill: &SchemaFill) -> Result<(), Failed> {
    let BackfillRequest { shared, work, shards, again, wanted } = asked;
    let mut filling = Backfill { shared, work, wanted, connections: BTreeMap::new() };
    if again {
        tokio::time::sleep(UNDER_WAY).await;
    }
    for shard in shards {
        filling.clear(shard, fill).await?;
    }
    for from in &fill.from {
        let mut after = "1 = 1".to_owned();
        while let Some(last) = filling.page(*from, fill, &after).await? {
            after = format!("{} > {last}", fill.order);
        }
    }
    Ok(())
}

struct Backfill<'s> {
    shared: &'s Shared,
    work: &'s SchemaWork,
    wanted: &'s (dyn Fn() -> bool + Sync),
    connections: BTreeMap<(ShardId, ConnectionRole), PooledConnection>,
}

/// The role of a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ConnectionRole {
    Reads,
    Writes,
}

impl Backfill<'_> {
    /// Copies one page. Returns the values of its last row, or `None` after the last page.
    async fn page(
        &mut self,
        from: ShardId,
        fill: &SchemaFill,
        after: &str,
    ) -> Result<Option<String>, Failed> {
        let sql = fill.rows.replace("{after}", after);
        loop {
            let page = async {
                for begin in BEGIN {
                    self.run(from, ConnectionRole::Reads, begin).await?;
                }
                let page = self.run(from, ConnectionRole::Reads, &sql).await?;
                let last = page.rows.last().map(|row| text(row, 2).map(str::to_owned));
                let last = last.transpose().map_err(|error| (from, error))?;
                self.write(from, fill, &page).await?;
                // COMMIT fails if the page's locks were lost.
                self.run(from, ConnectionRole::Reads, "COMMIT").await?;
                Ok(last)
            };
            let fetched = page.await;
            if !(self.wanted)() {
                return Err((from, ShardFailure::ServerError(SqlError::interrupted())));
            }
            match fetched {
                Err((_, failure)) if is_lock(&failure) => {
                    self.run(from, ConnectionRole::Reads, "ROLLBACK").await?;
                    tokio::time::sleep(PAUSE).await;
                }
                done => return done,
            }
        }
    }

    /// Writes a page's rows to the shards that own them.
    async fn write(
        &mut self,
        from: ShardId,
        fill: &SchemaFill,
        page: &TextResult,
    ) -> Result<(), Failed> {
        let mut parts: BTreeMap<ShardId, (String, String)> = BTreeMap::new();
        for row in &page.rows {
            let (owner, values, is_it) = read(row).map_err(|error| (from, error))?;
            let (insert, delete) =
                parts.entry(owner).or_insert_with(|| (fill.insert.clone(), fill.delete.clone()));
            for (sql, more, between) in [(&mut *insert, values, ","), (&mut *delete, is_it, " OR ")]
            {
                if sql.ends_with(')') {
                    sql.push_str(between);
                }
                sql.push_str(more);
            }
        }
        for (shard, (insert, delete)) in parts {
            match self.run(shard, ConnectionRole::Writes, &insert).await {
                Err((_, ShardFailure::ServerError(error))) if error.number == DUPLICATE => {}
                done => {
                    done?;
                    continue;
                }
            }
            // Concurrent writes already added some rows. Replace them; their sources are locked.
            let again = ["START TRANSACTION", &delete, &insert, "COMMIT"];
            for sql in again {
                if let Err((_, failure)) = self.run(shard, ConnectionRole::Writes, sql).await {
                    if matches!(failure, ShardFailure::ServerError(_)) {
                        self.run(shard, ConnectionRole::Writes, "ROLLBACK").await?;
                    }
                    return Err((shard, named(failure, fill)));
                }
            }
        }
        Ok(())
    }

    /// Deletes rows left by an earlier attempt. Rows that clients wrote are copied again.
    async fn clear(&mut self, shard: ShardId, fill: &SchemaFill) -> Result<(), Failed> {
        let sql = format!("{}1 = 1", fill.delete);
        loop {
            match self.run(shard, ConnectionRole::Writes, &sql).await {
                Err((_, failure)) if is_lock(&failure) && (self.wanted)() => {
                    tokio::time::sleep(PAUSE).await;
                }
                done => return done.map(|_| ()),
            }
        }
    }

    async fn run(
        &mut self,
        shard: ShardId,
        part: ConnectionRole,
        sql: &str,
    ) -> Result<TextResult, Failed> {
        let done = self.run_on(shard, part, sql).await;
        done.map_err(|failure| {
            if matches!(failure, ShardFailure::Lost(_)) {
                self.connections.remove(&(shard, part));
            }
            (shard, failure)
        })
    }
}

impl Backfill<'_> {
    async fn run_on(
        &mut self,
        shard: ShardId,
        part: ConnectionRole,
        sql: &str,
    ) -> Result<TextResult, ShardFailure> {
        let connection = match self.connections.remove(&(shard, part)) {
            Some(connection) => connection,
            None => self.connect(shard).await?,
        };
        let connection = self.connections.entry((shard, part)).or_insert(connection);
        let done = match sql.starts_with("SELECT ") {
            true => connection.query_rows(sql.as_bytes(), TextLimits::default()).await,
            false => connection.query_ok(sql.as_bytes()).await.map(|_| TextResult::default()),
        };
        done.map_err(failure)
    }

    async fn connect(&self, shard: ShardId) -> Result<PooledConnection, ShardFailure> {
        let mut state = settings::state_for_undo(&self.work.settings);
        let waits = SqlLiteral::integer(LOCK_WAIT_S);
        let set = state.set_variable("innodb_lock_wait_timeout", waits);
        set.map_err(|error| ShardFailure::Lost(error.to_string()))?;
        let set = state.set_variable("time_zone", SqlLiteral::from_trusted("'+00:00'"));
        set.map_err(|error| ShardFailure::Lost(error.to_string()))?;
        let class = ConnClass { database: state.database().is_some(), ..ConnClass::default() };
        let wanted = ConnRequest::from(class);
        let connection = self.shared.pools.checkout(shard, wanted).await;
        let mut connection = connection.map_err(|error| ShardFailure::Lost(error.to_string()))?;
        // This thread serves no sessions, so no session may reuse the connection.
        connection.set_scratch(true);
        connection.apply(&state).await.map_err(failure)?;
        Ok(connection)
    }
}

fn failure(error: impl Into<BackendFailure>) -> ShardFailure {
    match error.into() {
        BackendFailure::Told(error) => ShardFailure::ServerError(error),
        BackendFailure::Lost(reason) => ShardFailure::Lost(reason),
    }
}

fn is_lock(failure: &ShardFailure) -> bool {
    let ShardFailure::ServerError(error) = failure else { return false };
    [DEADLOCK, LOCK_WAIT_TIMEOUT].contains(&error.number)
}

fn named(failure: ShardFailure, fill: &SchemaFill) -> ShardFailure {
    match failure {
        ShardFailure::ServerError(error) if error.number == DUPLICATE => {
            ShardFailure::ServerError(error.for_key(&fill.key))
        }
        failure => failure,
    }
}

/// Returns a row's owner shard, its values, and a condition that matches only that row.
fn read(row: &[Option<Bytes>]) -> Result<(ShardId, &str, &str), ShardFailure> {
    let owner = text(row, 0)?.parse().ok().map(ShardId);
    let owner = owner.ok_or_else(|| ShardFailure::Lost("a row has no owner shard".into()))?;
    Ok((owner, text(row, 1)?, text(row, 3)?))
}

fn text(row: &[Option<Bytes>], at: usize) -> Result<&str, ShardFailure> {
    let value = row.get(at).and_then(Option::as_ref);
    let value = value.and_then(|value| std::str::from_utf8(value).ok());
    value
        .ok_or_else(|| ShardFailure::Lost("a server returned a row in an unexpected format".into()))
}
