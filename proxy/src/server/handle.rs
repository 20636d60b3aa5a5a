//! The in-process interface to a proxy: sessions, transactions, statistics and statement plans.

use super::{
    advice::{self, ShardKeyCandidate},
    plans::ServerPlan,
};
use crate::{
    cluster::{
        context::Shared,
        peers::{OwnLogin, PeerAnswer},
        sessions::is_question,
    },
    session::statements::{show, transactions},
};
use futures_util::future::BoxFuture;
use shardline_ddl::statement::{admin, sequence, temporary_row_id};
use shardline_error::SqlError;
use shardline_meta_client::CallError;
use shardline_model::id::{Incarnation, JobId, ProxyId, TableId};
use shardline_registry::Kill;
use shardline_router::{
    digest::Digest, lexer::SqlMode, plan::TableName, template::StatementDigest, view::SessionView,
};
use shardline_stats::{DigestStat, Statistics};
use std::{borrow::Cow, collections::BTreeSet, fmt, sync::Arc, time::Duration};

/// A handle to a proxy for other components in the same process.
#[derive(Clone)]
pub struct ProxyHandle {
    shared: Arc<Shared>,
}

impl fmt::Debug for ProxyHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Inside")
    }
}

/// A snapshot of one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionSnapshot {
    /// The connection id.
    pub id: u32,
    /// The user name.
    pub user: String,
    /// The client's address.
    pub host: String,
    /// The default database, if any.
    pub database: Option<String>,
    /// The current command, such as `Query` or `Sleep`.
    pub command: Cow<'static, str>,
    /// Time spent in the current command.
    pub elapsed: Duration,
    /// What the session is waiting for; empty unless it is something other than a shard.
    pub state: Cow<'static, str>,
    /// The running statement, with literals replaced by placeholders; `None` when idle.
    pub statement: Option<String>,
    /// The digest of the running statement; `None` when idle or if its text is truncated.
    pub digest: Option<u64>,
    /// Why the session keeps backend connections between statements; `None` if it does not.
    pub pinned_by: Option<String>,
}

/// A result set of strings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StringTable {
    /// The column names.
    pub columns: Vec<String>,
    /// The rows; `None` is NULL.
    pub rows: Vec<Vec<Option<String>>>,
}

impl ProxyHandle {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Returns the proxy's statement statistics.
    pub fn statistics(&self) -> &Statistics {
        &self.shared.statistics
    }

    /// Returns the URL of the trace collector that the settings name.
    pub fn traces_to(&self) -> Option<String> {
        self.shared.settings().config.traces_to.clone()
    }

    /// Returns the proxy id, or `None` without a lease.
    pub fn proxy(&self) -> Option<ProxyId> {
        self.shared.lease.load().as_ref().map(|lease| lease.proxy_id())
    }

    /// Returns the current incarnation, or `None` without a lease.
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.shared.lease.load().as_ref().map(|lease| lease.incarnation())
    }

    /// Returns the time since the proxy started.
    pub fn uptime(&self) -> Duration {
        self.shared.registry.uptime()
    }

    /// The sessions of this proxy, by id.
    pub fn sessions(&self) -> Vec<SessionSnapshot> {
        seen_sessions(self.shared.sessions_here())
    }

    /// Returns the sessions of all proxies by id, and notes on those that could not be listed.
    pub async fn all_sessions(&self) -> (Vec<SessionSnapshot>, Vec<String>) {
        let (elsewhere, missing) = self.shared.sessions_elsewhere().await;
        let mut sessions = self.shared.sessions_here();
        sessions.extend(elsewhere);
        sessions.sort_by_key(|session| session.id);
        (seen_sessions(sessions), missing)
    }

    /// Kills a session, or its running statement, on any proxy.
    ///
    /// # Errors
    /// No session has this id, or its proxy does not respond.
    pub async fn kill(&self, id: u64, kill: Kill) -> Result<(), SqlError> {
        match self.shared.registry.find(id) {
            Some(found) => {
                found.kill.throw(kill);
                Ok(())
            }
            None => self.shared.kill_elsewhere(id, kill, None).await,
        }
    }

    /// The rows of SHOW TRANSACTIONS.
    pub fn transactions(&self) -> StringTable {
        seen(transactions::table(&self.shared, false))
    }

    /// Returns a statement's plan as lines and, if `servers`, each shard's own EXPLAIN. The
    /// statement is not run and uses no AUTO_INCREMENT values.
    ///
    /// # Errors
    /// The statement cannot be planned.
    pub async fn explain(
        &self,
        database: Option<&str>,
        sql: &str,
        servers: bool,
    ) -> Result<(Vec<String>, Vec<ServerPlan>), SqlError> {
        let plan = self.plan_statement(database, sql.as_bytes())?;
        let parts = if servers { &plan.parts[..] } else { &[] };
        Ok((plan.lines, self.server_plans(database, parts).await))
    }

    /// Counts the shards that a statement would reach first; `None` if it cannot be planned.
    pub fn shards_reached(&self, database: Option<&str>, sql: &str) -> Option<usize> {
        let plan = self.plan_statement(database, sql.as_bytes()).ok()?;
        Some(BTreeSet::from_iter(plan.parts.iter().map(|it| it.shard).chain(plan.written)).len())
    }

    /// Takes the samples of the statements that have passed through to the sources of imports.
    pub fn take_samples(&self) -> shardline_passthrough::sampler::Sampled {
        self.shared.pass_through.sampler.take()
    }

    fn plan_statement(
        &self,
        database: Option<&str>,
        sql: &[u8],
    ) -> Result<show::PlanExplanation, SqlError> {
        let catalog = self.shared.meta.catalog();
        if let Some(name) = database.filter(|name| !catalog.databases.contains_key(*name)) {
            return Err(SqlError::unknown_database(name));
        }
        let view = SessionView { database, ..SessionView::default() };
        show::explain_statement(&self.shared.router, sql, &view, &catalog, &Default::default())
    }

    /// Evaluates each column of a table as its shard key against the digests in `seen`. Takes
    /// milliseconds per column.
    ///
    /// # Errors
    /// The table does not exist or is a view.
    pub fn key_trials(
        &self,
        database: &str,
        table: &str,
        seen: Vec<DigestStat>,
    ) -> Result<Vec<ShardKeyCandidate>, SqlError> {
        let catalog = self.shared.meta.catalog();
        let found = catalog.table(database, table);
        let found = found.ok_or_else(|| SqlError::no_such_table(database, table))?;
        advice::evaluate_shard_keys(&catalog, found, seen)
    }
}

/// Schema changes requested by operators.
impl ProxyHandle {
    /// Creates a database on all shards, unless it already exists.
    ///
    /// # Errors
    /// A shard rejects it, or another schema change does not finish in time.
    pub async fn create_database(&self, name: &str) -> Result<(), SqlError> {
        admin::create_database(&self.shared.ddl, name).await
    }

    /// Restores an entry of the recycle bin as the table `name` of its former database.
    ///
    /// # Errors
    /// The name is taken, or the table's rows are no longer all in the cluster.
    pub async fn undrop(&self, id: u64, name: &str) -> Result<(), SqlError> {
        shardline_ddl::statement::recycle::undrop(&self.shared.ddl, id, name).await
    }

    /// Starts a job that reshards a table by a sharding clause, and returns the job id.
    ///
    /// # Errors
    /// The table cannot be sharded this way, or some of its rows are being moved.
    pub async fn reshard(
        &self,
        database: &str,
        table: &str,
        clause: &str,
    ) -> Result<JobId, SqlError> {
        let table = TableName { database: database.to_owned(), table: table.to_owned() };
        admin::start_reshard(&self.shared.ddl, &table, clause).await
    }

    /// Moves a sequence to the first shard that takes data. Returns false if the table is no sequence.
    pub fn move_sequence(
        &self,
        database: &str,
        name: &str,
    ) -> BoxFuture<'static, Result<bool, SqlError>> {
        let table = TableName { database: database.to_owned(), table: name.to_owned() };
        let shared = self.shared.clone();
        Box::pin(async move { sequence::relocate(&shared.ddl, &table, None).await })
    }

    /// Undoes what only a table's reshard needed, once all its rows are in place. A failure is logged,
    /// and the table's next reshard tries again.
    pub fn end_reshard(&self, table: TableId) -> BoxFuture<'static, ()> {
        let shared = self.shared.clone();
        Box::pin(async move {
            if let Err(error) = temporary_row_id::release(&shared.ddl, table).await {
                let error = error.message_text();
                tracing::warn!(%table, %error, "a single table keeps its invisible primary key");
            }
        })
    }
}

fn seen_sessions(sessions: Vec<shardline_registry::SessionView>) -> Vec<SessionSnapshot> {
    let mut digest = Digest::new();
    let seen = |session: shardline_registry::SessionView| SessionSnapshot {
        statement: masked(&session.statement, &mut digest),
        digest: (1..shardline_registry::STATEMENT_BYTES_MAX)
            .contains(&session.statement.len())
            .then(|| StatementDigest::new(&digest.text, session.database.as_deref()).key),
        id: session.id,
        user: session.user,
        host: session.host,
        database: session.database,
        command: session.command,
        elapsed: session.elapsed,
        state: session.state,
        pinned_by: session.pinned_by,
    };
    sessions.into_iter().filter(|session| !is_question(session)).map(seen).collect()
}

/// Returns a statement without its literals; `None` if empty. Unscannable text is hidden.
fn masked(statement: &[u8], digest: &mut Digest) -> Option<String> {
    if statement.is_empty() {
        return None;
    }
    match digest.scan(statement, SqlMode::default()) {
        Ok(()) => Some(StatementDigest::display_text(&digest.text)),
        // It may have been truncated inside a literal.
        Err(_) => Some("(statement too long to display)".to_owned()),
    }
}

pub(super) fn seen(table: shardline_results::answer::Table) -> StringTable {
    let columns = table.columns.iter();
    let text = |value: Vec<u8>| String::from_utf8_lossy(&value).into_owned();
    let row = |row: Vec<Option<Vec<u8>>>| row.into_iter().map(|value| value.map(text)).collect();
    StringTable {
        columns: columns
            .map(|column| String::from_utf8_lossy(&column.name).to_ascii_lowercase())
            .collect(),
        rows: table.rows.into_iter().map(row).collect(),
    }
}

impl ProxyHandle {
    /// Returns the peer login for this process's own proxy; `None` without a backend password.
    pub fn own_login(&self) -> Option<OwnLogin> {
        self.shared().own_login()
    }

    /// Queries all other proxies concurrently, with `patience` as the timeout for each.
    ///
    /// # Errors
    /// The metadata service does not respond.
    pub async fn ask_others(
        &self,
        sql: &str,
        patience: Duration,
    ) -> Result<Vec<PeerAnswer>, CallError> {
        self.shared().ask_others(sql, patience).await
    }
}
