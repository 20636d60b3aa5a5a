//! The compute node connection on which a statement's temporary tables are loaded. Statements whose
//! result is not needed are deferred, and go out with the next one whose result is.

use super::table_set::TableSet;
use crate::{cluster::context::Shared, execute::outgoing::Outgoing};
use shardline_backend::{
    BackendError, KeptTables, PooledConnection, StatementBatch, TextLimits, TextResult,
    state::{Names, SessionState, SqlLiteral},
};
use shardline_ddl::spec::full_name;
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::{
    id::{Epoch, ShardId},
    sql::quote_identifier,
};
use shardline_router::{
    compute::fetch_order::MANY_ROWS,
    plan::{Compute, Fetch, FetchColumn},
};
use std::{
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

/// How long emptying the temporary tables may take before the connection is closed instead.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Rows sent on the connection whose response has not been read yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PendingLoad {
    #[default]
    Nothing,
    Insert,
    /// Lines of a LOAD DATA file; more may follow.
    Lines,
    /// The whole file, with the row count that must be stored; `None` if duplicates are possible.
    AllLines(Option<u64>),
}

/// A compute node connection, its temporary tables, and the limits on what it may receive.
pub(crate) struct ComputeConnection {
    pub(in crate::execute) connection: PooledConnection,
    name: String,
    pub(super) shared: Arc<Shared>,
    pub(super) tables: TableSet,
    pub(super) deferred: StatementBatch,
    /// The state for loading rows, which the connection returns to the pool with.
    filling: Option<SessionState>,
    /// The number of responses that were requested and not read to their end.
    pub(in crate::execute) unread: usize,
    /// The INSERT or lines being built; empty between batches.
    pub(super) batch: Vec<u8>,
    pub(super) sent: PendingLoad,
    /// Whether the server accepts LOAD DATA LOCAL.
    takes_files: bool,
    /// The LOAD DATA statement for the current table; `None` to use INSERT.
    pub(super) load: Option<String>,
    /// Number of lines in the file; `None` if some may be duplicates.
    pub(super) lines: Option<u64>,
    pub(super) rows: usize,
    pub(super) bytes: usize,
    pub(super) rows_max: usize,
    pub(super) bytes_max: usize,
    /// Deadline for loading all rows.
    pub(super) deadline: Instant,
    /// Whether the connection was lost.
    lost: bool,
}

impl ComputeConnection {
    /// With `planned`, the catalog's last epoch that affected plans, tables are reused and kept.
    pub(super) fn new(
        mut connection: PooledConnection,
        shared: &Arc<Shared>,
        planned: Option<Epoch>,
    ) -> Self {
        let limits = &shared.settings().config.limits;
        connection.set_scratch(true);
        let (tables, stale) = TableSet::new(mem::take(connection.kept_tables()), planned);
        let mut deferred = StatementBatch::default();
        stale.iter().for_each(|sql| deferred.push(sql.as_bytes()));
        ComputeConnection {
            name: connection.shard_name().to_string(),
            connection,
            shared: shared.clone(),
            tables,
            deferred,
            filling: None,
            unread: 0,
            batch: Vec::new(),
            sent: PendingLoad::Nothing,
            takes_files: false,
            load: None,
            lines: None,
            rows: 0,
            bytes: 0,
            rows_max: limits.compute_rows_max,
            bytes_max: limits.compute_bytes_max,
            deadline: Instant::now() + limits.compute_timeout,
            lost: false,
        }
    }

    /// Whether the connection was lost, along with the rows loaded so far.
    pub(super) fn is_lost(&self) -> bool {
        self.lost
    }

    /// How many rows its tables have received.
    pub(in crate::execute) fn rows_loaded(&self) -> usize {
        self.rows
    }

    pub(in crate::execute) fn shard(&self) -> ShardId {
        self.connection.shard()
    }

    /// Makes the connection store values unchanged, whatever the session's SQL mode. `session`
    /// supplies the default database, which a connection cannot unset once it has one.
    pub(in crate::execute) fn prepare_to_fill(
        &mut self,
        plan: &Compute,
        session: &SessionState,
    ) -> Result<(), Failure> {
        let strict =
            plan.fetches.iter().all(|fetch| fetch.complete && takes_strictly(&fetch.columns));
        let state = self.filling_state(strict, session)?;
        self.defer_state(&state)?;
        self.filling = Some(state);
        Ok(())
    }

    /// Defers the statements that apply a state.
    pub(in crate::execute) fn defer_state(&mut self, state: &SessionState) -> Result<(), Failure> {
        self.connection.restore_in(&mut self.deferred, state).map_err(|error| self.failure(error))
    }

    /// Defers the start of a transaction for a statement with `state`, which MySQL cannot fully apply inside one.
    pub(in crate::execute) fn defer_transaction(
        &mut self,
        state: &SessionState,
        access: &str,
    ) -> Result<(), Failure> {
        self.defer_state(state)?;
        self.defer(&format!("START TRANSACTION {access}"));
        Ok(())
    }

    /// Defers one of the proxy's own statements. If it fails, so does the next one that is sent.
    pub(in crate::execute) fn defer(&mut self, sql: &str) {
        self.deferred.push(sql.as_bytes());
    }

    /// Runs the deferred statements.
    pub(super) async fn sync(&mut self) -> Result<(), Failure> {
        let done = self.connection.run_batch(mem::take(&mut self.deferred)).await;
        done.map_err(|error| self.failure(error))
    }

    /// Runs one of the proxy's own statements now.
    pub(super) async fn run(&mut self, sql: &str) -> Result<(), Failure> {
        self.defer(sql);
        self.sync().await
    }

    /// Runs a query.
    pub(in crate::execute) async fn query(&mut self, sql: &str) -> Result<TextResult, Failure> {
        let result = self.query_after_deferred(sql.as_bytes(), TextLimits::default()).await;
        result.map_err(|error| self.failure(error))
    }

    /// Runs a statement; `None` if the server rejects it.
    pub(in crate::execute) async fn try_query(
        &mut self,
        sql: &[u8],
        limits: TextLimits,
    ) -> Result<Option<TextResult>, Failure> {
        let result = self.query_after_deferred(sql, limits).await;
        self.unless_rejected(result)
    }

    pub(super) fn unless_rejected(
        &mut self,
        result: Result<TextResult, BackendError>,
    ) -> Result<Option<TextResult>, Failure> {
        match result {
            Ok(result) => Ok(Some(result)),
            Err(BackendError::Server { .. }) => Ok(None),
            Err(error) => Err(self.failure(error)),
        }
    }

    /// Runs the deferred statements and `sql`, which may contain the client's text.
    pub(super) async fn query_after_deferred(
        &mut self,
        sql: &[u8],
        limits: TextLimits,
    ) -> Result<TextResult, BackendError> {
        self.connection.send_after(mem::take(&mut self.deferred), sql).await?;
        self.connection.read_rows(limits).await
    }

    /// Runs the deferred statements and sends these queries, whose results come next.
    pub(in crate::execute) async fn send_queries(
        &mut self,
        queries: &[&str],
    ) -> Result<(), Failure> {
        if queries.is_empty() {
            return Ok(());
        }
        queries.iter().for_each(|sql| self.defer(sql));
        self.unread = queries.len();
        let (batch, connection) = (mem::take(&mut self.deferred), &mut self.connection);
        let sent = async {
            let sent = connection.send_batch(batch).await?;
            connection.read_batch(sent, queries.len()).await
        };
        sent.await.map_err(|error| self.failure(error))
    }

    /// Sends the client's statement under `state`. Returns whether its response has the sequence
    /// ids that the client expects.
    pub(in crate::execute) async fn send_statement(
        &mut self,
        state: &SessionState,
        outgoing: Outgoing<'_>,
    ) -> Result<bool, Failure> {
        self.defer_state(state)?;
        self.unread = 1;
        let (batch, connection) = (mem::take(&mut self.deferred), &mut self.connection);
        // Renumbering the packets of a large result would cost more than a round trip.
        let is_small = (self.rows as f64) < MANY_ROWS;
        let sent = async {
            if let (Outgoing::Query(sql), true) = (outgoing, is_small) {
                return connection.send_after(batch, sql).await.map(|()| false);
            }
            connection.run_batch(batch).await?;
            connection.expect(outgoing.text()).await?;
            let number = match outgoing.needs_preparation() {
                Some(sql) => connection.prepare(sql).await?.id,
                None => 0,
            };
            outgoing.queue(connection, number)?;
            connection.flush().await.map(|()| true)
        };
        sent.await.map_err(|error| self.failure(error))
    }

    pub(in crate::execute) fn filling_state(
        &self,
        strict: bool,
        session: &SessionState,
    ) -> Result<SessionState, Failure> {
        let mut state = SessionState::new(Names::utf8mb4(), session.database());
        state.set_privileged(session.is_privileged());
        let mode = match strict {
            true => "STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES",
            // Omitted columns without a default are never read. See also takes_strictly.
            false => "NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES",
        };
        let off = || SqlLiteral::integer(0);
        let mut settings = vec![("sql_mode", text(mode)?), ("time_zone", text("+00:00")?)];
        settings.push(("innodb_strict_mode", off()));
        if self.connection.server_version().contains("MariaDB") {
            // Omitted columns get their defaults, which may violate CHECK constraints.
            settings.push(("check_constraint_checks", off()));
        }
        for (name, value) in settings {
            state.set_variable(name, value)?;
        }
        Ok(state)
    }

    /// Asks whether the server accepts LOAD DATA LOCAL.
    pub(super) async fn ask_for_files(&mut self) -> Result<(), Failure> {
        // MySQL disables LOAD DATA LOCAL by default. Some column types need INSERT regardless.
        if self.connection.server_version().contains("MariaDB") {
            let rows = self.query("SELECT @@GLOBAL.local_infile").await?.rows;
            let value = rows.into_iter().next().and_then(|mut row| row.pop().flatten());
            self.takes_files = value.as_deref() == Some(b"1");
        }
        Ok(())
    }

    /// Starts loading a table, choosing LOAD DATA or INSERT from the estimated `rows`. With
    /// `may_repeat`, rows that the table already has are skipped.
    pub(super) fn begin(&mut self, fetch: &Fetch, rows: f64, may_repeat: bool) {
        let fits = |column: &FetchColumn| column.codec.fits_field();
        let as_file = self.takes_files && rows >= MANY_ROWS && fetch.columns.iter().all(fits);
        self.load = as_file.then(|| load_sql(fetch));
        self.lines = (!may_repeat).then_some(0);
    }

    /// Whether the server cannot reference a temporary table twice in one statement (MySQL).
    pub(super) fn reads_once(&self) -> bool {
        !self.connection.server_version().contains("MariaDB")
    }

    /// Returns the statement to send, with self-joins rewritten if the server needs that.
    pub(in crate::execute) fn outgoing<'a>(
        &self,
        plan: &'a Compute,
        outgoing: Outgoing<'a>,
    ) -> Outgoing<'a> {
        match &plan.apart {
            Some(apart) if self.reads_once() => outgoing.with_sql(&apart.sql),
            _ => outgoing,
        }
    }

    /// Poisons the connection and converts its error for the client. The session's transaction runs
    /// on other connections and is unaffected.
    pub(in crate::execute) fn failure(&mut self, error: impl Into<BackendFailure>) -> Failure {
        self.connection.poison();
        match error.into() {
            BackendFailure::Told(error) => error.into(),
            BackendFailure::Lost(reason) => {
                self.lost = true;
                SqlError::shard_lost(&self.name, &reason, false).into()
            }
        }
    }

    /// Returns the connection to the pool once its tables are emptied, without waiting for that.
    /// If the statement was cut off, closes it instead, which also stops the statement.
    pub(in crate::execute) fn release(self) {
        let is_cut_off = self.unread > 0 || self.sent != PendingLoad::Nothing;
        if is_cut_off || self.tables.is_creating() || self.connection.is_broken() {
            return self.give_up();
        }
        tokio::spawn(tokio::time::timeout(CLEANUP_TIMEOUT, async {
            drop(self.into_connection().await);
        }));
    }

    /// Empties or drops the temporary tables and returns the connection; `None` if it had to be
    /// closed.
    pub(super) async fn into_connection(mut self) -> Option<PooledConnection> {
        // In a full pool, other statements would have to replace a connection that keeps tables.
        let (kept, cleanup): (KeptTables, _) = self.tables.finish(!self.connection.is_pool_full());
        if let Some(state) = self.filling.take().filter(|_| !kept.tables.is_empty()) {
            self.defer_state(&state).ok()?;
        }
        cleanup.iter().for_each(|sql| self.defer(sql));
        if self.sync().await.is_err() {
            tracing::debug!("cannot clean up temporary tables; closing their connection");
            return None;
        }
        *self.connection.kept_tables() = kept;
        self.connection.set_scratch(false);
        Some(self.connection)
    }

    /// Closes the connection.
    pub(in crate::execute) fn give_up(mut self) {
        self.connection.poison();
    }
}

/// Whether every value of these columns can be stored in strict SQL mode. An ENUM may hold the
/// error value (index 0), which only non-strict modes store.
pub(crate) fn takes_strictly(columns: &[FetchColumn]) -> bool {
    columns.iter().all(|column| !column.codec.is_numbered())
}

/// Returns the LOAD DATA statement for a table.
fn load_sql(fetch: &Fetch) -> String {
    let names = fetch.columns.iter().map(|column| quote_identifier(&column.name));
    let names: Vec<String> = names.collect();
    format!(
        "LOAD DATA LOCAL INFILE 'rows' INTO TABLE {} CHARACTER SET binary ({})",
        full_name(&fetch.table),
        names.join(",")
    )
}

fn text(value: &str) -> Result<SqlLiteral, SqlError> {
    Ok(SqlLiteral::text(value.as_bytes(), None)?)
}

pub(crate) fn unreadable() -> Failure {
    SqlError::internal("a shard returned a row in an unexpected format").into()
}
