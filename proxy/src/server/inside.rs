//! What others in the process may see of a proxy, and do with it: its sessions, its transactions, its statistics,
//! and what it would do with a statement.

use super::{
    advice::{self, KeyTrial},
    plans::ServerPlan,
};
use crate::{
    cluster::{
        context::Shared,
        peers::{OwnLogin, PEER_USER, PeerAnswer, peer_password},
        registry::{self, Kill},
        sessions::is_question,
    },
    error::SqlError,
    session::statements::{ddl::outside, show, transactions},
    telemetry::stats::{DigestStat, Statistics},
};
use shardline_meta_client::CallError;
use shardline_model::id::{Incarnation, JobId, ProxyId};
use shardline_router::{digest::Digest, lexer::SqlMode, plan::TableName, view::SessionView};
use std::{
    borrow::Cow,
    fmt::{self, Write as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

/// A proxy, from inside its process.
#[derive(Clone)]
pub struct Inside {
    shared: Arc<Shared>,
}

impl fmt::Debug for Inside {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Inside")
    }
}

/// A session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenSession {
    /// Its connection id.
    pub id: u32,
    /// Its user.
    pub user: String,
    /// Its client's address.
    pub host: String,
    /// Its database.
    pub database: Option<String>,
    /// `Query`, `Sleep` ...
    pub command: Cow<'static, str>,
    /// How long it has been doing that.
    pub elapsed: Duration,
    /// What it waits for, if not for a shard.
    pub state: Cow<'static, str>,
    /// What it runs, with marks in place of values.
    pub statement: Option<String>,
    /// Why it keeps connections to shards between its statements.
    pub pinned_by: Option<String>,
}

/// Rows of texts; None is NULL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeenTable {
    /// Names of the columns.
    pub columns: Vec<String>,
    /// The rows.
    pub rows: Vec<Vec<Option<String>>>,
}

impl Inside {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// What statements cost.
    pub fn statistics(&self) -> &Statistics {
        &self.shared.statistics
    }

    /// The id that its lease holds.
    pub fn proxy(&self) -> Option<ProxyId> {
        self.shared.lease.load().as_ref().map(|lease| lease.proxy_id())
    }

    /// This life of it, while it holds a lease.
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.shared.lease.load().as_ref().map(|lease| lease.incarnation())
    }

    /// How long it has been up.
    pub fn uptime(&self) -> Duration {
        self.shared.registry.uptime()
    }

    /// The sessions of this proxy, by id.
    pub fn sessions(&self) -> Vec<SeenSession> {
        seen_sessions(self.shared.sessions_here())
    }

    /// The sessions of all proxies, by id, and what is missing of them.
    pub async fn all_sessions(&self) -> (Vec<SeenSession>, Vec<String>) {
        let (elsewhere, missing) = self.shared.sessions_elsewhere().await;
        let mut sessions = self.shared.sessions_here();
        sessions.extend(elsewhere);
        sessions.sort_by_key(|session| session.id);
        (seen_sessions(sessions), missing)
    }

    /// Ends a session of any proxy, or what it runs.
    ///
    /// # Errors
    /// There is none of this id, or its proxy does not answer.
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
    pub fn transactions(&self) -> SeenTable {
        seen(transactions::table(&self.shared))
    }

    /// What would be done with a statement, line by line, and how servers would run their parts, if `servers`. It is
    /// not run, and takes no numbers of a sequence.
    ///
    /// # Errors
    /// It cannot be planned.
    pub async fn explain(
        &self,
        database: Option<&str>,
        sql: &str,
        servers: bool,
    ) -> Result<(Vec<String>, Vec<ServerPlan>), SqlError> {
        let plan = self.planned(database, sql.as_bytes())?;
        let parts = if servers { &plan.parts[..] } else { &[] };
        Ok((plan.lines, self.server_plans(database, parts).await))
    }

    fn planned(&self, database: Option<&str>, sql: &[u8]) -> Result<show::Explained, SqlError> {
        let catalog = self.shared.meta.catalog();
        if let Some(name) = database.filter(|name| !catalog.databases.contains_key(*name)) {
            return Err(SqlError::unknown_database(name));
        }
        let view = SessionView { database, ..SessionView::default() };
        show::explained(&self.shared.router, sql, &view, &catalog, &Default::default())
    }

    /// How good each column of a table would be as its shard key, by these statements. It takes
    /// milliseconds for each column.
    ///
    /// # Errors
    /// There is no such table, or it is a view.
    pub fn key_trials(
        &self,
        database: &str,
        table: &str,
        seen: Vec<DigestStat>,
    ) -> Result<Vec<KeyTrial>, SqlError> {
        let catalog = self.shared.meta.catalog();
        let found = catalog.table(database, table);
        let found = found.ok_or_else(|| SqlError::no_such_table(database, table))?;
        advice::keys(&catalog, found, seen)
    }
}

/// Schema changes that operators ask for.
impl Inside {
    /// Makes a database on all shards. One that is there stays as it is.
    ///
    /// # Errors
    /// A shard refuses it, or another schema change does not end.
    pub async fn create_database(&self, name: &str) -> Result<(), SqlError> {
        outside::create_database(&self.shared, name).await
    }

    /// Begins the job that spreads a table anew by a sharding clause, and gives its number.
    ///
    /// # Errors
    /// The table cannot be spread so, or something of it is on its way.
    pub async fn spread_anew(
        &self,
        database: &str,
        table: &str,
        clause: &str,
    ) -> Result<JobId, SqlError> {
        let table = TableName { database: database.to_owned(), table: table.to_owned() };
        outside::spread_anew(&self.shared, &table, clause).await
    }
}

fn seen_sessions(sessions: Vec<registry::SessionView>) -> Vec<SeenSession> {
    let mut digest = Digest::new();
    let seen = |session: registry::SessionView| SeenSession {
        id: session.id,
        user: session.user,
        host: session.host,
        database: session.database,
        command: session.command,
        elapsed: session.elapsed,
        state: session.state,
        statement: masked(&session.statement, &mut digest),
        pinned_by: session.pinned_by,
    };
    sessions.into_iter().filter(|session| !is_question(session)).map(seen).collect()
}

/// A text without its values; None when there is none. What cannot be read is not shown.
fn masked(statement: &[u8], digest: &mut Digest) -> Option<String> {
    if statement.is_empty() {
        return None;
    }
    match digest.scan(statement, SqlMode::default()) {
        Ok(()) => Some(String::from_utf8_lossy(&digest.text).into_owned()),
        // It may have been cut in the middle of a value.
        Err(_) => Some("(a statement that is too long to be shown)".to_owned()),
    }
}

fn seen(table: crate::execute::answer::Table) -> SeenTable {
    let columns = table.columns.iter();
    let text = |value: Vec<u8>| String::from_utf8_lossy(&value).into_owned();
    let row = |row: Vec<Option<Vec<u8>>>| row.into_iter().map(|value| value.map(text)).collect();
    SeenTable {
        columns: columns
            .map(|column| String::from_utf8_lossy(&column.name).to_ascii_lowercase())
            .collect(),
        rows: table.rows.into_iter().map(row).collect(),
    }
}

impl Inside {
    /// How this process logs in to its own proxy, as other proxies do; None without a password on the shards.
    pub fn own_login(&self) -> Option<OwnLogin> {
        let shared = self.shared();
        let host = match shared.config.listen.ip() {
            IpAddr::V4(host) if host.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(host) if host.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            host => host,
        };
        let address = SocketAddr::new(host, shared.port);
        let password = peer_password(&shared.config.backend)?;
        Some(OwnLogin { address, user: PEER_USER.to_owned(), password })
    }

    /// Asks all other proxies of the cluster, at once. Each may take so long.
    ///
    /// # Errors
    /// The metadata service does not answer.
    pub async fn ask_others(
        &self,
        sql: &str,
        patience: Duration,
    ) -> Result<Vec<PeerAnswer>, CallError> {
        self.shared().ask_others(sql, patience).await
    }
}
