//! One client's session: the command loop, and all state that a single server would keep
//! for the connection. One task owns the client's socket and the backend connections.

mod attributes;
mod bulk;
mod characters;
mod commands;
mod cursor;
mod idle;
mod login;
mod parameters;
mod pipeline;
mod prepared;
mod preparing;
pub(crate) mod statements;
pub mod wide;

use crate::{
    cluster::{
        context::Shared,
        registry::{Kill, Registration},
        worker::Seat,
    },
    error::{
        SqlError,
        failure::{ClientLost, Failure},
    },
    execute::{Executor, client::Client},
    telemetry::stats::Ended,
};
use idle::IdleTimer;
use prepared::Statements;
use shardline_router::{plan::TableName, router::Scratch};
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
use wide::Wide;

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
    pub(crate) host: String,
    /// The roles that it has taken on.
    roles: Vec<String>,
    /// The definer of the running procedure, whose privileges apply in place of the account's.
    definer: Option<String>,
    /// Whether the account may do everything, once it was looked at.
    known_rights: Option<pipeline::rights::Known>,
    /// Subqueries of the running text are not answered first.
    answers_whole: bool,
    /// The running text has views written out: rights on these were looked at.
    views_written: bool,
    /// The challenge of the greeting, for COM_CHANGE_USER.
    scramble: Scramble,
    /// The character set that the client writes in, where it is brought to UTF-8.
    wide: Option<Wide>,
    /// What LOCK TABLES has locked.
    table_lock: Option<statements::locked::HeldLock>,
    /// The procedures that it runs, the innermost last.
    called: Vec<TableName>,
    /// How many statements and procedure calls are running inside one another.
    nesting: u16,
    /// Rows that the running CALL has changed.
    affected: u64,
    /// The collation of texts in the innermost one.
    text_collation: String,
    /// The shards that it is on, as others see them.
    entered: pipeline::held::Entered,
    statements: Statements,
    /// Held by each open cursor.
    cursors: Arc<()>,
    /// The router's buffers.
    scratch: Scratch,
    idle: IdleTimer,
    /// When the statement ended, if the clock was read already.
    ended: Option<Instant>,
    /// COM_SET_OPTION may turn several statements in one command on and off.
    multi_statements: bool,
}

/// A client that was let in.
pub(crate) struct Admitted {
    pub(crate) client: Client,
    pub(crate) registration: Registration,
    pub(crate) seat: Seat,
    pub(crate) login: Login,
    pub(crate) host: String,
    pub(crate) scramble: Scramble,
}

impl Session {
    /// The session of a client that has proved who it is.
    ///
    /// # Errors
    /// Its database does not exist.
    pub(crate) fn new(
        shared: Arc<Shared>,
        admitted: Admitted,
    ) -> Result<Self, Box<(Client, SqlError)>> {
        let Admitted { client, registration, seat, login, host, scramble } = admitted;
        let statements = Statements::new(&shared.config.limits);
        let mut session = Session {
            multi_statements: client.capabilities.contains(Capabilities::MULTI_STATEMENTS),
            user: login.user.clone(),
            host: host.clone(),
            roles: Vec::new(),
            definer: None,
            known_rights: None,
            answers_whole: false,
            views_written: false,
            scramble,
            wide: None,
            table_lock: None,
            called: Vec::new(),
            nesting: 0,
            affected: 0,
            text_collation: String::new(),
            entered: pipeline::held::Entered::new(),
            statements,
            cursors: Arc::default(),
            scratch: Scratch::new(),
            idle: IdleTimer::default(),
            ended: None,
            exec: Executor::new(shared, client, registration, seat, &login.user, &host),
        };
        session.exec.registration.set_user(&session.user);
        if let Err(error) = session.check_login() {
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

    /// Serves commands until the client leaves, is killed, or the proxy is drained.
    pub(crate) async fn run(&mut self) {
        let reason = loop {
            let mut command = match self.next_command().await {
                Ok(command) => command,
                Err(lost) => break lost,
            };
            self.exec.shared.metrics.question();
            let started = Instant::now();
            self.exec.observed.begin(started);
            let taken = match self.exec.client.capabilities.contains(Capabilities::QUERY_ATTRIBUTES)
            {
                true => self.take_attributes(&mut command),
                false => Ok(()),
            };
            let mut outcome = match self.wide {
                _ if taken.is_err() => taken.map_err(Failure::from),
                None => self.answer(&command, started).await,
                Some(wide) => match self.in_utf8(wide, &command) {
                    Ok(command) => Box::pin(self.answer(&command, started)).await,
                    Err(error) => Err(error.into()),
                },
            };
            if outcome.is_err() && self.exec.registration.kill.is_deadlock() {
                outcome = Box::pin(self.exec.deadlocked(outcome)).await;
            }
            self.settle_shards();
            self.exec
                .registration
                .set_pins(self.exec.temporary.is_any(), self.exec.named_locks.is_any());
            let ended = self.ended.take().unwrap_or_else(Instant::now);
            self.exec.shared.metrics.statement_seconds.record((ended - started).as_secs_f64());
            self.count(&command, &outcome, started, ended);
            drop(command);
            if (outcome.is_err() || self.exec.client.connection.may_flush())
                && let Err(lost) = self.conclude(outcome).await
            {
                break lost;
            }
            self.exec.registration.idle(ended);
            self.idle.begin(ended);
        };
        tracing::debug!(session = self.exec.registration.id, %reason, "session ended");
        self.exec.branches.clear();
        // An idle session has room for all that it may wait for.
        if self.table_lock.is_some() && Box::pin(self.unlock_tables()).await.is_err() {
            tracing::warn!(session = self.exec.registration.id, "its table locks stay for now");
        }
    }

    /// Counts a command that has ended.
    fn count(
        &mut self,
        command: &[u8],
        outcome: &Result<(), Failure>,
        started: Instant,
        ended: Instant,
    ) {
        let error = match outcome {
            Ok(()) => None,
            Err(Failure::Sql(error)) => Some(error.number),
            Err(Failure::Answered) => self.exec.diagnostics.last_error(),
            // Nobody was told.
            Err(Failure::Client(_)) => return,
        };
        let slow = self.exec.shared.statistics.was_slow(&self.exec.observed, ended - started);
        let end = Ended {
            sample: if slow { self.sample(command) } else { None },
            started,
            ended,
            error,
            user: &self.user,
            host: &self.host,
            session: self.exec.registration.id,
            outside: !self.exec.transaction.is_open(),
        };
        self.exec.shared.statistics.ended(self.exec.seat.worker(), &mut self.exec.observed, &end);
    }

    /// The next command. A drain ends a session that is idle and outside a transaction.
    async fn next_command(&mut self) -> Result<Payload, ClientLost> {
        let timeout = self.exec.settings.idle_timeout(&self.exec.shared.config.limits);
        let open = self.exec.transaction.is_open();
        let (connection, kill) = (&mut self.exec.client.connection, &self.exec.registration.kill);
        let event = poll_fn(|cx| {
            if kill.is_draining() && !open {
                return Poll::Ready(Event::Drained);
            }
            if let Poll::Ready(command) = connection.poll_command(cx) {
                return Poll::Ready(Event::Command(command));
            }
            kill.watch(cx);
            // Once more: the switch may have been thrown before it was watched.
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
                self.exec.client.connection.set_sequence(0);
                Err(Box::pin(self.goodbye(SqlError::connection_killed())).await)
            }
            Event::Drained => {
                self.exec.client.connection.set_sequence(0);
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

    /// Tells the client why the connection ends, if it listens.
    async fn goodbye(&mut self, error: SqlError) -> ClientLost {
        self.exec.shared.metrics.error(&error);
        self.exec.client.queue_error(&error);
        let connection = &mut self.exec.client.connection;
        let told = async {
            connection.shutdown().await?;
            // A client that is still sending reads the error only when its bytes are
            // taken; closing at once would reset the connection.
            while connection.read_some().await? > 0 {
                connection.consume(connection.buffered().len());
            }
            Ok::<_, ConnectionError>(())
        };
        // The client may be gone already.
        let _ = tokio::time::timeout(GOODBYE_TIMEOUT, told).await;
        ClientLost::Told
    }

    /// Sends what is left of the answer, or the error.
    async fn conclude(&mut self, outcome: Result<(), Failure>) -> Result<(), ClientLost> {
        match outcome {
            Ok(()) | Err(Failure::Answered) => {}
            Err(Failure::Client(lost)) => return Err(lost),
            Err(Failure::Sql(error)) => {
                self.exec.shared.metrics.error(&error);
                self.exec.diagnostics.error(&error);
                self.exec.values.row_count = -1;
                self.exec.tracked.clear();
                self.exec.client.queue_error(&error);
            }
        }
        if self.exec.registration.kill.state() == Some(Kill::Connection) {
            return Err(ClientLost::Killed);
        }
        self.exec.client.flush(&self.exec.registration.kill).await?;
        if self.exec.named_locks.are_lost() || self.exec.temporary.is_lost() {
            return Err(ClientLost::StateLost);
        }
        Ok(())
    }
}

/// How long a client may take to read why its connection ends.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);
