//! The request that starts an import, and an import as the API shows it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_import::{
    job::{Job, LeftOut, State, Verification},
    rehearsal::{self, Report},
};
use shardline_model::catalog::Catalog;

/// How far an import goes by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImportUntil {
    /// It waits for the cutover.
    #[default]
    Ready,
    /// It cuts over and finishes, without a way back.
    Finished,
}

/// What to import.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ImportRequest {
    /// The server to read, as `host:port`.
    pub from: String,
    /// The account on that server.
    pub user: String,
    /// Its password. It is stored encrypted, and never returned.
    pub password: String,
    /// The databases to import.
    pub databases: Vec<String>,
    /// The server's CA certificates, in PEM. They enable TLS.
    pub tls_ca: Option<String>,
    /// If that server is a replica: its primary, as `host:port`, which has the same account.
    pub primary: Option<String>,
    /// Import the accounts that have privileges on the databases.
    pub accounts: bool,
    /// Add the rules that the advisor proposes for the tables that have none.
    pub advise: bool,
    /// Serve the copy read-only, instead of passing statements through.
    pub follow_only: bool,
    /// The percentage of passing statements to rehearse. Default: 1.
    pub rehearse_percent: Option<u8>,
    /// The maximum rate of copying and verifying, in MB per second.
    pub max_mbps: Option<u32>,
    /// How far to go.
    pub until: ImportUntil,
}

/// An import.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ImportView {
    /// Its id.
    pub id: u32,
    /// The server that it reads, as `host:port`.
    pub from: String,
    /// The databases.
    pub databases: Vec<String>,
    /// Its phase.
    pub state: State,
    /// Whether statements on the databases pass through to the source now.
    pub passes_through: bool,
    /// How far it goes by itself.
    pub until: ImportUntil,
    /// When it started, in Unix seconds.
    pub created_unix_s: u64,
    /// The table that is being copied.
    pub table: Option<String>,
    /// The number of tables copied.
    pub tables_done: u64,
    /// The number of all tables.
    pub tables: u64,
    /// The number of rows copied.
    pub rows_done: u64,
    /// The number of all rows; an estimate until the copy is complete.
    pub rows: u64,
    /// The maximum rate, in MB per second.
    pub max_mbps: Option<u32>,
    /// How far the serving side's binlog is applied to the other, as `file:offset`.
    pub position: Option<String>,
    /// How many seconds the other side is behind.
    pub lag_s: u64,
    /// The requested step that is not complete: `verify`, `cutover`, `rollback`, `finish` or `cancel`.
    pub pending: Option<String>,
    /// Why the last requested step failed.
    pub failure: Option<String>,
    /// Why the import makes no progress. It keeps retrying.
    pub problem: Option<String>,
    /// For how long the last cutover or rollback held statements, in milliseconds.
    pub pause_ms: Option<u64>,
    /// Whether the import has made the old server read-only.
    pub made_read_only: bool,
    /// The last verification since the serving side changed.
    pub verification: Option<Verification>,
    /// The objects that could not be imported.
    pub left_out: Vec<LeftOut>,
    /// What else differs from the source.
    pub notes: Vec<String>,
    /// The rehearsal so far.
    pub rehearsal: Report,
}

/// Completes the sentence "it is ...".
pub(super) fn state_text(state: State) -> &'static str {
    match state {
        State::Preparing => "creating the schema",
        State::Copying => "copying",
        State::CatchingUp => "catching up",
        State::Verifying => "verifying",
        State::Ready => "ready for the cutover",
        State::CutOver => "cut over",
        State::Finished => "finished",
        State::Cancelled => "cancelled",
    }
}

/// Why the old server can no longer follow the cluster, if it cannot.
pub(super) fn rollback_obstacle(job: &Job, catalog: &Catalog) -> Option<String> {
    (job.state == State::CutOver && crate::accepted_loss::binlog_obstacle(catalog).is_some()).then(|| {
        "the old server gets no more changes, because a shard has lost commits; copy the lost rows from it, \
         and finish the import"
            .to_owned()
    })
}

impl ImportView {
    pub(super) fn of(job: &Job, catalog: &Catalog) -> Self {
        let (Job { settings, copy, .. }, pending) = (job, job.pending(catalog));
        let follows =
            !matches!(job.state, State::Preparing | State::Copying) && !job.state.has_ended();
        Self {
            id: job.id,
            from: format!("{}:{}", settings.source.host, settings.source.port),
            databases: settings.databases.clone(),
            state: job.state,
            passes_through: catalog
                .import_route(job.id)
                .is_some_and(|(route, _)| route.is_passing()),
            until: if settings.runs_to_end { ImportUntil::Finished } else { ImportUntil::Ready },
            created_unix_s: job.created_unix_s,
            table: copy.table.as_ref().map(ToString::to_string),
            tables_done: copy.tables_done,
            tables: copy.tables,
            rows_done: copy.rows_done,
            rows: copy.rows.max(copy.rows_done),
            max_mbps: job.control(catalog).max_mbps,
            position: follows.then(|| job.checkpoint.position.to_string()),
            lag_s: job.lag_s,
            pending: pending.map(|(_, request)| request.name().to_owned()),
            failure: job.answered.1.clone().filter(|_| pending.is_none()),
            problem: rollback_obstacle(job, catalog).or_else(|| job.problem.clone()),
            pause_ms: job.switch.pause_ms,
            made_read_only: job.switch.made_read_only,
            verification: job.verification.clone(),
            left_out: job.left_out.clone(),
            notes: job.notes.clone(),
            rehearsal: rehearsal::report(catalog, job.id),
        }
    }

    /// Describes its phase in a few words.
    pub fn state_text(&self) -> &'static str {
        match self.state {
            State::Ready if !self.is_ready() => "copied, but not ready for the cutover",
            state => state_text(state),
        }
    }

    /// Whether nothing is known to stop a cutover.
    pub fn is_ready(&self) -> bool {
        let differs = self.verification.as_ref().is_some_and(|it| it.differing > 0);
        self.state == State::Ready && self.problem.is_none() && !differs
    }
}
