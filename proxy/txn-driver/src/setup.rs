//! Sets up a shard before an incarnation writes to it: the `_shardline` tables, the incarnation's
//! account, which all its sessions log in with, and its registration. This runs once per
//! incarnation and server; the first caller does the work and the others wait.
//!
//! If the configured account lacks the privileges for this, sessions log in with that account and
//! the shard cannot take part in distributed transactions. The reason is cached and reported.
//!
//! Setup and fencing ([`Setup::lock_account`]) need no clocks: the account is created *before* the
//! dead mark is read, and the mark is set *before* the accounts are listed and locked. So either
//! fencing finds and locks the account, or its creator finds itself dead.

use crate::{
    account::{self, account_name},
    control::{Control, ControlError},
    ready::{self, ServerTxnSettings},
    setup_steps::{
        SetupOutcome, SetupSteps, StepError, accounts, create_tables, one_of,
        run_account_statement, texts,
    },
};
use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use shardline_backend::{Login, LoginFuture, LoginProvider, PoolSet, config::BackendAccount};
use shardline_model::id::{Incarnation, ShardId};
use shardline_txn::sql;
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

/// Timeout for the whole setup of a shard.
const SETUP_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a failure is cached before a retry.
const FAILURE_KEPT: Duration = Duration::from_secs(1);
/// How long a problem that needs a change on the server is cached.
const OBSTACLE_KEPT: Duration = Duration::from_secs(15);
/// How long a successful check of a server's settings is cached.
const READY_KEPT: Duration = Duration::from_secs(10);

/// Why sessions cannot log in to a shard.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SetupError {
    /// The proxy has no current incarnation.
    #[error("this proxy has no lease from the metadata service")]
    NoLease,
    /// Another proxy has marked the incarnation dead on the shard.
    #[error("this proxy's incarnation {0} is fenced on the shard; the proxy needs a new lease")]
    Fenced(Incarnation),
    /// A setup step failed.
    #[error("shard setup failed: {0}")]
    Failed(String),
}

impl From<ControlError> for SetupError {
    fn from(error: ControlError) -> Self {
        SetupError::Failed(error.to_string())
    }
}

/// Whether a shard may take part in distributed transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The shard meets all requirements.
    Ready,
    /// The shard is excluded; the text names the unmet requirement.
    NotReady(Arc<str>),
    /// The check has failed for this reason, and may succeed later.
    Unknown(Arc<str>),
}

/// The result of setting up a shard.
#[derive(Clone, Debug)]
struct ShardSetupResult {
    login: Login,
    /// Why the shard cannot take part in distributed transactions; `None` if it can.
    obstacle: Option<Arc<str>>,
}

/// The current incarnation and its password.
pub(super) struct IncarnationCredentials {
    pub(super) incarnation: Incarnation,
    pub(super) password: String,
}

/// The setup state of one shard.
#[derive(Debug, Default)]
struct ShardSetupEntry {
    known: Mutex<ShardSetupCache>,
    /// Held by the task that is running the setup or the readiness check.
    working: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct ShardSetupCache {
    prepared: Option<CachedPerServer<Result<ShardSetupResult, SetupError>>>,
    readiness: Option<CachedPerServer<Readiness>>,
}

/// A cached value that is valid for one incarnation on one server.
#[derive(Debug)]
struct CachedPerServer<T> {
    incarnation: Incarnation,
    server: String,
    at: Instant,
    value: T,
}

impl<T> CachedPerServer<T> {
    fn get(&self, mine: &IncarnationCredentials, server: &str) -> Option<(&T, Duration)> {
        let same = self.incarnation == mine.incarnation && self.server == server;
        same.then(|| (&self.value, self.at.elapsed()))
    }
}

/// Sets up shards and caches their readiness.
pub struct Setup {
    control: Arc<Control>,
    pools: Arc<PoolSet>,
    mine: ArcSwapOption<IncarnationCredentials>,
    shards: Mutex<HashMap<ShardId, Arc<ShardSetupEntry>>>,
}

impl std::fmt::Debug for Setup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Setup").field("incarnation", &self.incarnation()).finish_non_exhaustive()
    }
}

impl Setup {
    /// Creates the setup for `pools`. It provides their logins from the first [`Setup::begin`] on.
    pub fn new(pools: Arc<PoolSet>) -> Arc<Self> {
        let control = Arc::new(Control::new(pools.clone()));
        Setup::over(control, pools)
    }

    pub(crate) fn over(control: Arc<Control>, pools: Arc<PoolSet>) -> Arc<Self> {
        let (mine, shards) = (ArcSwapOption::empty(), Mutex::default());
        Arc::new(Setup { control, pools, mine, shards })
    }

    /// Starts an incarnation; call it before sessions run statements under a new lease. Connections
    /// of the previous incarnation are closed when they are returned.
    ///
    /// # Errors
    /// The system's random source failed.
    pub fn begin(self: &Arc<Self>, incarnation: Incarnation) -> Result<(), SetupError> {
        let password = account::random_password().ok_or_else(|| {
            SetupError::Failed(
                "cannot generate a password: the system's random source failed".into(),
            )
        })?;
        let logins: Arc<dyn LoginProvider> = self.clone();
        self.pools.set_logins(Arc::downgrade(&logins));
        self.change(Some(Arc::new(IncarnationCredentials { incarnation, password })));
        Ok(())
    }

    /// Ends the incarnation. Sessions get no connections until the next lease.
    pub fn end(&self) {
        self.change(None);
    }

    fn change(&self, mine: Option<Arc<IncarnationCredentials>>) {
        self.mine.store(mine);
        self.shards.lock().clear();
        self.pools.retire_connections(None);
    }

    /// The current incarnation, if any.
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.mine.load().as_ref().map(|mine| mine.incarnation)
    }

    /// Sets up shards one by one ahead of their first use. A failed setup is retried on demand.
    pub async fn warm(&self, shards: impl IntoIterator<Item = ShardId>) {
        for shard in shards {
            // The error is reported to the first session that needs the shard.
            let _ = self.ensure(shard).await;
        }
    }

    async fn ensure(&self, shard: ShardId) -> Result<ShardSetupResult, SetupError> {
        let mine = self.mine.load_full().ok_or(SetupError::NoLease)?;
        let failed = |error: &dyn std::error::Error| SetupError::Failed(error.to_string());
        let server = self.pools.address(shard).map_err(|error| failed(&error))?;
        let entry = self.entry(shard);
        if let Some(known) = entry.prepared(&mine, &server) {
            return known;
        }
        let _working = entry.working.lock().await;
        if let Some(known) = entry.prepared(&mine, &server) {
            return known;
        }
        let done = tokio::time::timeout(SETUP_TIMEOUT, self.prepare(shard, &mine)).await;
        let late = || Err(SetupError::Failed(format!("timed out after {SETUP_TIMEOUT:?}")));
        let done = done.unwrap_or_else(|_| late());
        let incarnation = mine.incarnation;
        match &done {
            Ok(ShardSetupResult { obstacle: Some(reason), .. }) => {
                tracing::warn!(%shard, %incarnation, %reason, "shard cannot take part in distributed transactions");
            }
            Ok(_) => tracing::debug!(%shard, %incarnation, "shard is set up"),
            Err(error) => tracing::warn!(%shard, %incarnation, %error, "cannot set up a shard"),
        }
        let kept = CachedPerServer { incarnation, server, at: Instant::now(), value: done.clone() };
        let before = entry.known.lock().prepared.replace(kept);
        let changed = matches!(
            (before, &done),
            (Some(CachedPerServer { value: Ok(before), .. }), Ok(now))
                if before.login.incarnation != now.login.incarnation
        );
        if changed {
            self.pools.retire_connections(Some(shard));
        }
        done
    }

    fn entry(&self, shard: ShardId) -> Arc<ShardSetupEntry> {
        self.shards.lock().entry(shard).or_default().clone()
    }

    async fn prepare(
        &self,
        shard: ShardId,
        mine: &IncarnationCredentials,
    ) -> Result<ShardSetupResult, SetupError> {
        let mut connection = self.control.new_connection(shard).await?;
        let steps = SetupSteps { connection: &mut connection, mine };
        let prepared = match steps.run().await {
            Ok(SetupOutcome { role, obstacle, can_log_time_zone }) => {
                let account = BackendAccount {
                    user: account_name(mine.incarnation),
                    password: mine.password.clone(),
                };
                let incarnation = Some(mine.incarnation);
                let login = Login {
                    account: Arc::new(account),
                    incarnation,
                    role: role.map(Arc::from),
                    can_log_time_zone,
                };
                ShardSetupResult { login, obstacle: obstacle.map(Arc::from) }
            }
            Err(StepError::Refused(reason)) => {
                let login = Login {
                    account: self.pools.account(),
                    incarnation: None,
                    role: None,
                    can_log_time_zone: false,
                };
                ShardSetupResult { login, obstacle: Some(reason.into()) }
            }
            Err(StepError::Ended(error)) => return Err(error),
        };
        connection.release();
        Ok(prepared)
    }

    /// Checks whether a shard may take part in distributed transactions. `has_replicas` says
    /// whether a replica could be promoted; with `None`, any connected one could.
    pub async fn readiness(&self, shard: ShardId, has_replicas: Option<bool>) -> Readiness {
        let prepared = match self.ensure(shard).await {
            Ok(prepared) => prepared,
            Err(error) => return Readiness::Unknown(error.to_string().into()),
        };
        if let Some(obstacle) = prepared.obstacle {
            return Readiness::NotReady(obstacle);
        }
        let (mine, server) = (self.mine.load_full(), self.pools.address(shard));
        let (Some(mine), Ok(server)) = (mine, server) else {
            return Readiness::Unknown(SetupError::NoLease.to_string().into());
        };
        let entry = self.entry(shard);
        if let Some(known) = entry.readiness(&mine, &server) {
            return known;
        }
        let _working = entry.working.lock().await;
        if let Some(known) = entry.readiness(&mine, &server) {
            return known;
        }
        let value = match self.inspect(shard, has_replicas).await {
            Ok(answers) => match ready::unmet_requirement(&answers) {
                None => Readiness::Ready,
                Some(reason) => Readiness::NotReady(reason.into()),
            },
            Err(error) => {
                Readiness::Unknown(format!("cannot read the server's settings: {error}").into())
            }
        };
        let incarnation = mine.incarnation;
        let kept =
            CachedPerServer { incarnation, server, at: Instant::now(), value: value.clone() };
        entry.known.lock().readiness = Some(kept);
        value
    }

    async fn inspect(
        &self,
        shard: ShardId,
        has_replicas: Option<bool>,
    ) -> Result<ServerTxnSettings, ControlError> {
        let mut connection = self.control.connection(shard).await?;
        let variables = connection.query(ready::VARIABLES).await?;
        let variables = texts(variables).into_iter().filter_map(|row| {
            let mut row = row.into_iter().flatten();
            Some((row.next()?.to_ascii_lowercase(), row.next().unwrap_or_default()))
        });
        let variables = variables.collect();
        let status = one_of(&mut connection, &ready::BINLOG_STATUS).await?;
        let status = status.into_iter().next().unwrap_or_default();
        let filter = |at: usize| status.get(at).cloned().flatten().unwrap_or_default();
        let binlog_filter = [filter(2), filter(3)];
        let replicas = one_of(&mut connection, &ready::REPLICAS).await?;
        connection.release();
        let has_replicas = has_replicas.unwrap_or(!replicas.is_empty());
        Ok(ServerTxnSettings { variables, binlog_filter, has_replicas })
    }
}

/// Account operations for fencing. An incarnation has several accounts if its proxy connected from
/// several hosts, or over both a socket and TCP.
impl Setup {
    /// Marks the incarnation dead on a shard and locks its accounts there, which blocks new logins.
    /// The caller must then kill its remaining connections.
    ///
    /// # Errors
    /// The work may be incomplete and must be retried.
    pub async fn lock_account(
        &self,
        shard: ShardId,
        incarnation: Incarnation,
    ) -> Result<(), SetupError> {
        let mut connection = self.control.connection(shard).await?;
        create_tables(&mut connection).await?;
        connection.query(&sql::mark_dead(incarnation)).await?;
        for account in accounts(&mut connection, incarnation).await? {
            let sql = format!("ALTER USER {} ACCOUNT LOCK", account.quoted());
            run_account_statement(&mut connection, &sql).await?;
        }
        connection.release();
        Ok(())
    }

    /// Drops the accounts of an incarnation that is fenced on all shards.
    ///
    /// # Errors
    /// As [`Setup::lock_account`].
    pub async fn drop_account(
        &self,
        shard: ShardId,
        incarnation: Incarnation,
    ) -> Result<(), SetupError> {
        let mut connection = self.control.connection(shard).await?;
        for account in accounts(&mut connection, incarnation).await? {
            let drop = format!("DROP USER IF EXISTS {}", account.quoted());
            run_account_statement(&mut connection, &drop).await?;
        }
        connection.release();
        Ok(())
    }
}

impl LoginProvider for Setup {
    fn login(&self, shard: ShardId) -> LoginFuture<'_> {
        Box::pin(async move {
            let prepared = self.ensure(shard).await.map_err(|error| error.to_string())?;
            Ok(prepared.login)
        })
    }

    fn refused(&self, shard: ShardId, login: &Login) {
        let entry = self.entry(shard);
        let mut known = entry.known.lock();
        let same = |kept: &CachedPerServer<Result<ShardSetupResult, SetupError>>| match &kept.value
        {
            Ok(prepared) => Arc::ptr_eq(&prepared.login.account, &login.account),
            Err(_) => false,
        };
        if known.prepared.as_ref().is_some_and(same) {
            known.prepared = None;
        }
    }

    fn is_current(&self, login: &Login) -> bool {
        let now = self.incarnation();
        now.is_some() && (login.incarnation.is_none() || login.incarnation == now)
    }
}

impl ShardSetupEntry {
    fn prepared(
        &self,
        mine: &IncarnationCredentials,
        server: &str,
    ) -> Option<Result<ShardSetupResult, SetupError>> {
        let known = self.known.lock();
        let (value, age) = known.prepared.as_ref()?.get(mine, server)?;
        let fresh = match value {
            Ok(ShardSetupResult { obstacle: None, .. }) | Err(SetupError::Fenced(_)) => true,
            Ok(ShardSetupResult { obstacle: Some(_), .. }) => age < OBSTACLE_KEPT,
            Err(SetupError::NoLease | SetupError::Failed(_)) => age < FAILURE_KEPT,
        };
        fresh.then(|| value.clone())
    }

    fn readiness(&self, mine: &IncarnationCredentials, server: &str) -> Option<Readiness> {
        let known = self.known.lock();
        let (value, age) = known.readiness.as_ref()?.get(mine, server)?;
        let limit = match value {
            Readiness::Ready => READY_KEPT,
            Readiness::NotReady(_) | Readiness::Unknown(_) => FAILURE_KEPT,
        };
        (age < limit).then(|| value.clone())
    }
}
