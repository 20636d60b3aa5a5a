//! Loads one temporary table on the compute node. Rows stream from all shards concurrently and are
//! forwarded in batches; one batch may be in flight while the next is built.

use super::{
    super::{outgoing::Outgoing, scatter::Sources},
    scratch::{ComputeConnection, PendingLoad},
};
use crate::execute::{Executor, transaction::branches::WatchFailure};
use bytes::Bytes;
use shardline_backend::PooledConnection;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::er;
use shardline_results::diagnostics::Level;
use shardline_router::{
    compute::keys::KeyCollector,
    plan::{Fetch, ShardStatement},
};
use shardline_wire::row::TextRow;
use std::time::Instant;

/// Maximum number of rows read from one shard before moving to the next.
const ROWS_AHEAD: usize = 256;

/// Row count from which copying a whole table gets a warning.
const LARGE_TABLE_ROWS: usize = 100_000;

/// The destination of the rows being fetched.
pub(super) struct LoadTarget<'a> {
    pub(super) fetch: &'a Fetch,
    /// Estimated number of rows; 0 if unknown.
    pub(super) expected: f64,
    /// Whether the table may already have some of the rows.
    pub(super) may_repeat: bool,
    pub(super) gathering: &'a mut KeyCollector,
}

impl LoadTarget<'_> {
    fn look_at(&mut self, row: &Bytes) {
        for (column, value) in TextRow::new(row).take(self.gathering.width()).enumerate() {
            self.gathering.note(column, value.ok().flatten());
        }
    }
}

impl Executor {
    /// Fetches all rows of one table that the statement may need.
    pub(in crate::execute) async fn fill(
        &mut self,
        fetch: &Fetch,
        scratch: &mut ComputeConnection,
    ) -> Result<(), Failure> {
        let gathering = &mut KeyCollector::default();
        let filling = LoadTarget { fetch, expected: 0.0, may_repeat: false, gathering };
        self.fill_with(&fetch.parts, filling, scratch).await
    }

    /// Fetches the rows of `parts`, except those that the temporary table already has.
    pub(in crate::execute) async fn fill_more(
        &mut self,
        fetch: &Fetch,
        parts: &[ShardStatement],
        scratch: &mut ComputeConnection,
    ) -> Result<(), Failure> {
        let gathering = &mut KeyCollector::default();
        let filling = LoadTarget { fetch, expected: 0.0, may_repeat: true, gathering };
        self.fill_with(parts, filling, scratch).await
    }

    /// Runs `parts` on the shards and loads their rows into the temporary table.
    pub(super) async fn fill_with(
        &mut self,
        parts: &[ShardStatement],
        filling: LoadTarget<'_>,
        scratch: &mut ComputeConnection,
    ) -> Result<(), Failure> {
        if parts.is_empty() {
            return Ok(());
        }
        let is_hidden = filling.fetch.temp_table.is_hidden;
        if is_hidden {
            self.hide_temporary().await?;
        }
        let filled = self.fill_from(parts, filling, scratch).await;
        let shown = if is_hidden { self.show_temporary().await } else { Ok(()) };
        filled.and(shown)
    }

    async fn fill_from(
        &mut self,
        parts: &[ShardStatement],
        filling: LoadTarget<'_>,
        scratch: &mut ComputeConnection,
    ) -> Result<(), Failure> {
        let (fetch, before) = (filling.fetch, scratch.rows);
        self.step(|it| format!("fetch {} from {}", fetch.table.table, it.shard_names(parts)));
        let mut sources =
            self.send_parts(parts, Outgoing::Query, filling.fetch.lock.is_some()).await?;
        sources.opens_no_snapshot = fetch.opens_no_snapshot;
        let is_whole = parts.iter().any(|part| !part.sql[fetch.head..].starts_with(b" WHERE "));
        let fetched = self.stream_fetched_rows((filling, is_whole), scratch, &mut sources).await;
        let (table, rows) = (&fetch.table.table, scratch.rows - before);
        tracing::trace!(table, rows, "fetched rows");
        if rows >= LARGE_TABLE_ROWS && is_whole && !self.diagnostics.has(er::TABLE_COPIED) {
            self.observed.copied_table();
            let text = format!(
                "The statement copied {rows} rows of table '{table}' to one server, because no \
                 condition or join key narrows it; see EXPLAIN SHARDING"
            );
            self.diagnostics.push(Level::Warning, er::TABLE_COPIED, text);
        }
        // The statement itself will repeat any warning raised by a pushed-down condition.
        sources.forget_warnings();
        let closed = self.close_sources(sources, fetched.is_ok()).await;
        fetched?;
        closed
    }

    async fn stream_fetched_rows(
        &mut self,
        (mut filling, is_whole): (LoadTarget<'_>, bool),
        scratch: &mut ComputeConnection,
        sources: &mut Sources,
    ) -> Result<(), Failure> {
        for index in 0..sources.len() {
            let columns = self.read_head(sources, index).await?;
            if columns.len() != filling.fetch.columns.len() {
                return Err(
                    SqlError::internal("a shard returned an unexpected number of columns").into()
                );
            }
        }
        scratch.begin(filling.fetch, filling.expected, filling.may_repeat);
        let mut rows = 0;
        while sources.any_left() {
            let (mut came, before) = (false, rows);
            for index in 0..sources.len() {
                for _ in 0..ROWS_AHEAD {
                    let Some(payload) = self.try_packet(sources, index).await? else { break };
                    came = true;
                    let Some(row) = self.row_or_end(sources, index, payload).await? else { break };
                    filling.look_at(&row);
                    rows += 1;
                    if scratch.push(filling.fetch, &row)? {
                        self.ship(scratch).await?;
                    }
                }
            }
            if is_whole {
                self.governed.check_table_copy(before, rows)?;
            }
            if !came && sources.any_left() {
                self.wait_until(scratch.deadline, sources).await?;
            }
        }
        self.end_table(scratch).await
    }

    /// Sends or defers the last rows of a table, since the next one needs a different statement.
    pub(super) async fn end_table(
        &mut self,
        scratch: &mut ComputeConnection,
    ) -> Result<(), Failure> {
        if scratch.has_batch() && !scratch.defer_batch() {
            self.ship(scratch).await?;
        }
        scratch.end_lines().await
    }

    async fn wait_until(
        &mut self,
        deadline: Instant,
        sources: &mut Sources,
    ) -> Result<(), Failure> {
        let all = 0..sources.len();
        let left = deadline.saturating_duration_since(Instant::now());
        match tokio::time::timeout(left, self.wait_for_parts(sources, all)).await {
            Ok(waited) => waited,
            Err(_) => Err(too_slow()),
        }
    }

    /// Sends the current batch, first waiting for the previous INSERT if there is one.
    pub(super) async fn ship(&mut self, scratch: &mut ComputeConnection) -> Result<(), Failure> {
        if scratch.sent != PendingLoad::Lines {
            self.finish_filling(scratch).await?;
            scratch.sync().await?;
        }
        if scratch.deadline <= Instant::now() {
            return Err(too_slow());
        }
        if scratch.sent == PendingLoad::Nothing && scratch.begin_lines().await? {
            scratch.connection.wire().set_sequence(1);
            if let Err(failure) = self.read_file_request(&mut scratch.connection).await? {
                return Err(scratch.failure(failure));
            }
        }
        scratch.send_batch().await
    }

    /// Waits until the last batch that was sent is stored.
    pub(in crate::execute) async fn finish_filling(
        &mut self,
        scratch: &mut ComputeConnection,
    ) -> Result<(), Failure> {
        scratch.end_lines().await?;
        let connection: &mut PooledConnection = &mut scratch.connection;
        let (answer, lines) = match std::mem::take(&mut scratch.sent) {
            PendingLoad::Nothing => return Ok(()),
            PendingLoad::Insert => (self.read_next_ok_watched(connection).await, None),
            PendingLoad::Lines => {
                return Err(
                    SqlError::internal("LOAD DATA on the compute node was not terminated").into()
                );
            }
            PendingLoad::AllLines(lines) => (self.read_next_ok_watched(connection).await, lines),
        };
        match answer {
            // With LOAD DATA LOCAL, a server skips rows that it cannot store and only warns.
            Ok(Ok(ok)) if lines.is_some_and(|lines| lines != ok.affected_rows) => {
                let text = "the compute node did not store all rows that the statement needs; retry the \
                     statement";
                Err(SqlError::internal(text).into())
            }
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(error.into()),
            Err(WatchFailure::Backend(failure)) => Err(scratch.failure(failure)),
            Err(WatchFailure::Client(lost)) => Err(lost.into()),
        }
    }
}

fn too_slow() -> Failure {
    SqlError::result_too_large(
        "timed out fetching the statement's rows to the compute node; narrow the WHERE clause, \
         or raise limits.compute_timeout_ms"
            .into(),
    )
    .into()
}
