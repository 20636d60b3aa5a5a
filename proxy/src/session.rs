//! A client session: the command loop, and all the state that a single server would keep for the
//! connection. One task owns the client's socket and the backend connections.

mod attributes;
mod binary_prepare;
mod bulk;
mod client_charset;
mod commands;
mod cursor;
mod early_login;
mod idle;
mod login;
mod nested;
mod parameters;
mod pipeline;
mod prepared;
mod prepared_context;
pub(crate) mod statements;

use crate::{
    cluster::context::Shared,
    execute::{Executor, client::Client},
};
use idle::IdleTimer;
use prepared::Statements;
use shardline_accounts::login::{LoginAttempt, SessionSlot};
use shardline_error::{
    SqlError,
    failure::{ClientLost, Failure},
};
use shardline_model::{er, id::Incarnation};
use shardline_registry::{Kill, Registration, worker::WorkerSlot};
use shardline_router::{lexer::multibyte::AsciiUnsafeCharset, router::Scratch};
use shardline_stats::{SlowDetails, StatementEnd};
use shardline_wire::{
    auth::Scramble,
    capability::Capabilities,
    connection::{ConnectionError, Payload},
    handshake::Login,
    packet::FrameError,
};
use std::{
    future::poll_fn,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

/// What ends the wait for a command.
enum Event {
    Command(Result<Payload, ConnectionError>),
    Killed,
    Drained,
    Idle,
}

/// A client's session.
pub(crate) struct Session {
    /// Runs the plans of the session's statements.
    pub(crate) exec: Executor,
    pub(crate) user: String,
    /// The key of the account that the user name and host matched.
    account: String,
    login_slot: SessionSlot,
    pub(crate) host: String,
    /// The active roles.
    roles: Vec<String>,
    /// Caches whether the account is exempt from privilege checks.
    known_rights: Option<pipeline::privileges::CachedExemption>,
    /// The authentication challenge from the handshake, for COM_CHANGE_USER.
    scramble: Scramble,
    /// The client character set, if it is ASCII-unsafe and must be transcoded to UTF-8.
    wide: Option<AsciiUnsafeCharset>,
    /// The table lock that the session holds.
    table_lock: Option<statements::lock_tables::HeldLock>,
    programs: shardline_programs::RunningPrograms,
    /// How many [`pipeline::write_steps::StatementScope`]s are open.
    open_scopes: usize,
    /// For an import's own session, the proxy's incarnation in which it began.
    importer: Option<Incarnation>,
    /// The tables that HANDLER has opened.
    handlers: shardline_rowwise::handler::Handlers,
    /// Whether no server had responded to this proxy at the login, nor at any command since.
    is_dialect_guessed: bool,
    /// The transaction's shards, as published in the session registry.
    entered: pipeline::cutover_wait::EnteredShards,
    /// The databases that have followed an import's source at some time during the transaction.
    following_databases: std::collections::BTreeSet<String>,
    statements: Statements,
    /// Counts the open cursors: each holds a clone.
    cursors: Arc<()>,
    /// The router's buffers.
    scratch: Scratch,
    idle: IdleTimer,
    /// When the statement ended, if the clock has already been read.
    ended: Option<Instant>,
    /// Whether multi-statement queries are enabled. COM_SET_OPTION changes it.
    multi_statements: bool,
}

/// An authenticated client.
pub(crate) struct AuthenticatedClient {
    pub(crate) client: Client,
    pub(crate) registration: Registration,
    pub(crate) worker_slot: WorkerSlot,
    pub(crate) login: Login,
    pub(crate) attempt: LoginAttempt,
    pub(crate) scramble: Scramble,
}

impl Session {
    /// Creates the session of an authenticated client.
    ///
    /// # Errors
    /// The login is not allowed, or its character set or default database cannot be used.
    pub(crate) fn new(
        shared: Arc<Shared>,
        admitted: AuthenticatedClient,
    ) -> Result<Self, Box<(Client, SqlError)>> {
        let AuthenticatedClient { client, registration, worker_slot, login, attempt, scramble } =
            admitted;
        let statements = Statements::new(&shared.settings().config.limits);
        let mut session = Session {
            multi_statements: client.capabilities().contains(Capabilities::MULTI_STATEMENTS),
            user: String::new(),
            account: String::new(),
            login_slot: SessionSlot::default(),
            host: attempt.host.clone(),
            roles: Vec::new(),
            known_rights: None,
            scramble,
            wide: None,
            table_lock: None,
            programs: Default::default(),
            open_scopes: 0,
            importer: None,
            handlers: Default::default(),
            is_dialect_guessed: !early_login::knows_servers(&shared),
            entered: pipeline::cutover_wait::EnteredShards::new(),
            following_databases: Default::default(),
            statements,
            cursors: Arc::default(),
            scratch: Scratch::new(),
            idle: IdleTimer::default(),
            ended: None,
            exec: Executor::new(shared, client, registration, worker_slot),
        };
        if let Err(error) = session.log_in(&attempt) {
            return Err(Box::new((session.exec.client, error)));
        }
        if let Err(error) = session.take_handshake(login.charset) {
            return Err(Box::new((session.exec.client, error)));
        }
        if let Some(database) = login.database.as_deref().filter(|name| !name.is_empty())
            && let Err(error) = session.use_database(database)
        {
            return Err(Box::new((session.exec.client, error)));
        }
        Ok(session)
    }

    /// Serves commands until the client leaves, is killed, or the proxy is drained. Returns early
    /// with the runtime of another thread if the session should continue there.
    pub(crate) async fn run(&mut self) -> Option<tokio::runtime::Handle> {
        let reason = loop {
            let mut command = match self.next_command().await {
                Ok(command) => command,
                Err(lost) => break lost,
            };
            self.exec.shared.metrics.question();
            let started = Instant::now();
            self.exec.observed.begin(started);
            let mut taken =
                match self.exec.client.capabilities().contains(Capabilities::QUERY_ATTRIBUTES) {
                    true => self.take_attributes(&mut command).map_err(Failure::from),
                    false => Ok(()),
                };
            if self.is_dialect_guessed && taken.is_ok() {
                taken = Box::pin(self.learn_dialect(&command)).await;
            }
            let mut outcome = match self.wide {
                _ if taken.is_err() => taken,
                None => self.answer(&command, started).await,
                Some(wide) => match self.in_utf8(wide, &command) {
                    Ok(command) => Box::pin(self.answer(&command, started)).await,
                    Err(error) => Err(error.into()),
                },
            };
            if outcome.is_err() && self.exec.registration.kill.replaces_error() {
                outcome = Box::pin(self.exec.replace_kill_error(outcome)).await;
            }
            self.sync_entered_shards();
            self.exec
                .registration
                .set_pins(self.exec.temporary().is_any(), self.exec.connections.has_named_locks());
            let ended = self.ended.take().unwrap_or_else(Instant::now);
            self.exec.shared.metrics.statement_seconds.record((ended - started).as_secs_f64());
            self.count(&command, &outcome, started, ended);
            drop(command);
            if (outcome.is_err() || self.exec.client.connection().may_flush())
                && let Err(lost) = self.conclude(outcome).await
            {
                break lost;
            }
            self.exec.registration.idle(ended);
            self.idle.begin(ended);
            if self.exec.connections.worker_mut().count_command()
                && !self.exec.transaction.is_open()
                && let Some(runtime) = self.exec.connections.worker_mut().rebalance(ended)
            {
                self.idle = IdleTimer::default();
                return Some(runtime);
            }
        };
        tracing::debug!(session = self.exec.registration.id, %reason, "session ended");
        self.exec.connections.branches_mut().clear();
        // Boxed, because an idle session's future reserves memory for everything it may await.
        if self.table_lock.is_some() && Box::pin(self.unlock_tables()).await.is_err() {
            tracing::warn!(session = self.exec.registration.id, "cannot release its table locks");
        }
        None
    }

    #[inline]
    fn error_number(&self, outcome: &Result<(), Failure>) -> Option<u16> {
        match outcome {
            Ok(()) | Err(Failure::Client(ClientLost::Quit)) => None,
            Err(Failure::Sql(error)) => Some(error.number),
            Err(Failure::Forwarded) => self.exec.diagnostics.last_error(),
            Err(Failure::Client(_)) => Some(er::QUERY_INTERRUPTED),
        }
    }

    /// Records statistics for a completed command.
    fn count(
        &mut self,
        command: &[u8],
        outcome: &Result<(), Failure>,
        started: Instant,
        ended: Instant,
    ) {
        let (error, took) = (self.error_number(outcome), ended - started);
        if self.exec.running.policy().is_engaged || error.is_some() {
            pipeline::policy::end_statement(self, command, error, took);
        }
        if let Err(Failure::Client(_)) = outcome {
            // The client received no response.
            return;
        }
        if self.importer.is_some() {
            // An import is throttled by the clients' latency, so its own must not count.
            return;
        }
        let threshold = self.exec.settings.long_query_time;
        let is_slow = took >= threshold.unwrap_or_else(|| self.exec.governed.slow_threshold());
        let end = StatementEnd {
            slow: is_slow.then(|| SlowDetails {
                sample: pipeline::sample::of(self, command),
                lock_wait: self.exec.registration.lock_wait(),
            }),
            started,
            ended,
            error,
            user: &self.user,
            host: &self.host,
            session: self.exec.registration.id,
            outside: !self.exec.transaction.is_open(),
        };
        self.exec.shared.statistics.ended(
            self.exec.connections.worker().worker(),
            &mut self.exec.observed,
            &end,
        );
    }

    /// Waits for the next command. A drain ends an idle session that is outside a transaction.
    async fn next_command(&mut self) -> Result<Payload, ClientLost> {
        let timeout = self.exec.settings.idle_timeout(&self.exec.shared.startup.limits);
        let open = self.exec.transaction.is_open();
        let (connection, kill) = (self.exec.client.connection(), &self.exec.registration.kill);
        let event = poll_fn(|cx| {
            if kill.is_draining() && !open {
                return Poll::Ready(Event::Drained);
            }
            if let Poll::Ready(command) = connection.poll_command(cx) {
                return Poll::Ready(Event::Command(command));
            }
            kill.watch(cx);
            // Check again: the switch may have been set before the waker was registered.
            if kill.is_draining() && !open {
                return Poll::Ready(Event::Drained);
            }
            if kill.state() == Some(Kill::Connection) {
                return Poll::Ready(Event::Killed);
            }
            self.idle.poll(timeout, cx).map(|()| Event::Idle)
        })
        .await;
        match event {
            Event::Command(Ok(command)) => {
                self.exec.registration.kill.rearm();
                Ok(command)
            }
            Event::Command(Err(ConnectionError::Frame(error))) => {
                Err(Box::pin(self.bad_frame(error)).await)
            }
            Event::Command(Err(error)) => Err(error.into()),
            Event::Killed => {
                self.exec.client.connection().set_sequence(0);
                Err(Box::pin(self.goodbye(SqlError::connection_killed())).await)
            }
            Event::Drained => {
                self.exec.client.connection().set_sequence(0);
                Err(Box::pin(self.goodbye(SqlError::shutting_down())).await)
            }
            Event::Idle => Err(ClientLost::Idle),
        }
    }

    async fn bad_frame(&mut self, error: FrameError) -> ClientLost {
        let told = match error {
            FrameError::TooLarge { limit } => SqlError::packet_too_large(limit),
            FrameError::OutOfOrder { .. } => SqlError::packets_out_of_order(),
        };
        self.goodbye(told).await
    }

    /// Sends the client a final error, if it is still reading, and closes the connection.
    async fn goodbye(&mut self, error: SqlError) -> ClientLost {
        self.exec.shared.metrics.error(&error);
        self.exec.client.queue_error(&error);
        let connection = self.exec.client.connection();
        let told = async {
            connection.shutdown().await?;
            // A client that is still sending reads the error only once its data is consumed;
            // closing immediately would reset the connection.
            while connection.read_some().await? > 0 {
                connection.consume(connection.buffered().len());
            }
            Ok::<_, ConnectionError>(())
        };
        // The client may be gone already.
        let _ = tokio::time::timeout(GOODBYE_TIMEOUT, told).await;
        ClientLost::Told
    }

    /// Sends the rest of the response, or the error.
    async fn conclude(&mut self, outcome: Result<(), Failure>) -> Result<(), ClientLost> {
        match outcome {
            Ok(()) | Err(Failure::Forwarded) => {}
            Err(Failure::Client(lost)) => return Err(lost),
            Err(Failure::Sql(error)) => {
                self.exec.shared.metrics.error(&error);
                self.exec.diagnostics.error(&error);
                self.exec.values_mut().row_count = -1;
                self.exec.client.tracked().clear();
                self.exec.client.queue_error(&error);
            }
        }
        if self.exec.registration.kill.state() == Some(Kill::Connection) {
            return Err(ClientLost::Killed);
        }
        self.exec.client.flush(&self.exec.registration.kill).await?;
        if self.exec.connections.has_lost_state() {
            return Err(ClientLost::StateLost);
        }
        Ok(())
    }
}

/// How long a client may take to read the final error.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);
