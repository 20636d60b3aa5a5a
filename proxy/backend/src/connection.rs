//! A connection to a shard's server: its session state, its prepared statements, and whether
//! another session may reuse it. It runs the proxy's own small commands; the session queues and
//! relays client commands through [`BackendConnection::wire`].

mod confirm;
mod restore;

use crate::{
    BackendError, ConnClass, KeptTables, Login,
    abort::SocketRegistration,
    database_collations::DatabaseCollations,
    packet::PacketSessionState,
    state::{Names, SessionState},
    statements::{BackendStatement, BackendStatementCache, SharedStatementCount},
};
use bytes::Bytes;
use shardline_model::{
    er,
    id::{Incarnation, ShardId},
};
use shardline_wire::{
    Capabilities, Connection, ConnectionError, ErrPacket, OkPacket, Status,
    column::ColumnDefinition,
    command::Command,
    reader::DecodeError,
    relay::{EndKind, ResponseSummary},
    response::{ERR, OK},
    socket::SocketRef,
    statement::PrepareOk,
};
use std::{io, sync::Arc};

/// The connection's position in the request/response cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResponseState {
    /// Every response has been read.
    Quiet,
    /// A response is outstanding.
    Answering,
    /// The connection is unusable.
    Broken,
}

/// The result of a handshake.
#[derive(Debug)]
pub struct HandshakeResult {
    pub connection: Connection,
    pub capabilities: Capabilities,
    pub thread_id: u32,
    pub server_version: String,
    pub status: Status,
}

/// A connection to a shard's server.
#[derive(Debug)]
pub struct BackendConnection {
    shard: ShardId,
    name: Arc<str>,
    opened_class: ConnClass,
    connection: Connection,
    capabilities: Capabilities,
    thread_id: u32,
    server_version: String,
    is_mysql: bool,
    status: Status,
    condition: ResponseState,
    applied: SessionState,
    pub(crate) collations: Arc<DatabaseCollations>,
    /// The version of `collations` in which the selected database's was last known to be current.
    collations_version: u64,
    /// The number of unanswered restore commands, and the state that they produce.
    restoring: Option<(usize, SessionState)>,
    /// The sequence id of the first response packet to the session's own command.
    after_command: u8,
    /// The next transaction may get an isolation level or access mode that was meant for another.
    /// The server keeps those of a transaction that an error has ended, and those that were not used.
    characteristics_pending: bool,
    statements: BackendStatementCache,
    /// The connection has temporary tables.
    scratch: bool,
    kept_tables: KeptTables,
    pub(super) told: PacketSessionState,
    /// Whether it writes full row images to the binlog. `SET GLOBAL` changes only later connections.
    pub logs_rows: bool,
    /// The account that the connection is logged in with.
    login: Option<Login>,
    /// The registration that lets the pool abort the connection when the primary changes.
    cuttable: Option<SocketRegistration>,
    /// `None` if no pool has opened it.
    pub(crate) server_thread: Option<crate::half_open::ServerThread>,
}

impl BackendConnection {
    /// Wraps an authenticated connection.
    pub fn new(
        shard: ShardId,
        name: Arc<str>,
        class: ConnClass,
        opened: HandshakeResult,
        statements_max: usize,
    ) -> Self {
        BackendConnection {
            shard,
            name,
            opened_class: ConnClass { database: false, kept_tables: false, ..class },
            connection: opened.connection,
            capabilities: opened.capabilities,
            thread_id: opened.thread_id,
            is_mysql: !opened.server_version.contains("MariaDB"),
            server_version: opened.server_version,
            status: opened.status,
            condition: ResponseState::Quiet,
            applied: SessionState::new(Names::utf8mb4(), None),
            collations: Arc::default(),
            collations_version: 0,
            restoring: None,
            after_command: 1,
            characteristics_pending: false,
            statements: BackendStatementCache::new(statements_max),
            scratch: false,
            kept_tables: KeptTables::default(),
            told: PacketSessionState::default(),
            logs_rows: false,
            login: None,
            cuttable: None,
            server_thread: None,
        }
    }

    /// The shard that the connection leads to.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// The shard's name.
    pub fn shard_name(&self) -> &Arc<str> {
        &self.name
    }

    /// The server's connection id, for KILL.
    pub fn thread_id(&self) -> u32 {
        self.thread_id
    }

    /// The incarnation whose account is logged in; `None` for the configured account. An
    /// incarnation must use its own account for all writes of a distributed transaction.
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.login.as_ref()?.incarnation
    }

    pub(crate) fn set_login(&mut self, login: Login) {
        self.login = Some(login);
    }

    pub(crate) fn set_cuttable(&mut self, cuttable: SocketRegistration) {
        self.cuttable = Some(cuttable);
    }

    /// The capabilities negotiated in the handshake.
    pub fn capabilities(&self) -> Capabilities {
        self.capabilities
    }

    /// The server version from the handshake.
    pub fn server_version(&self) -> &str {
        &self.server_version
    }

    /// Whether it can run [`shardline_model::time_zone_log::CALL`].
    pub fn can_log_time_zone(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.can_log_time_zone)
    }

    /// The server status flags of the last response.
    pub fn status(&self) -> Status {
        self.status
    }

    /// Whether a transaction is open.
    pub fn in_transaction(&self) -> bool {
        self.status.contains(Status::IN_TRANS)
    }

    /// The session state that is in effect on the connection.
    pub fn applied(&self) -> &SessionState {
        &self.applied
    }

    /// The pool class: the handshake's class, plus what the connection has acquired since.
    pub fn class(&self) -> ConnClass {
        ConnClass {
            database: self.applied.database().is_some(),
            kept_tables: !self.kept_tables.tables.is_empty(),
            ..self.opened_class
        }
    }

    /// The temporary tables that stay on the connection when it returns to the pool.
    pub fn kept_tables(&mut self) -> &mut KeptTables {
        &mut self.kept_tables
    }

    /// The underlying connection, for queueing a client's command and relaying the response.
    pub fn wire(&mut self) -> &mut Connection {
        &mut self.connection
    }

    /// Starts a session command. The connection cannot return to the pool until
    /// [`Self::response_ended`]. The next queued packet has sequence id 0.
    pub fn response_begins(&mut self) -> &mut Connection {
        self.mark_answering();
        self.connection.set_sequence(0);
        &mut self.connection
    }

    /// Records that the response was read completely.
    pub fn response_ended(&mut self, status: Status) {
        self.status = status;
        // The connection may have lost its default database, so no other session may get it.
        self.scratch |= status.contains(Status::DB_DROPPED);
        if status.contains(Status::IN_TRANS) {
            self.characteristics_pending = false;
        }
        if self.condition == ResponseState::Answering {
            self.condition = ResponseState::Quiet;
        }
    }

    /// Prepares to read the response to the session's own command, after those pipelined before it.
    /// Uses the sequence id saved by [`Self::finish_restore`], because a large command spans
    /// several packets.
    pub fn response_resumes(&mut self) {
        self.mark_answering();
        self.connection.set_sequence(self.after_command);
    }

    /// Records that the response ended with an ERR packet, which carries no status.
    pub fn response_failed(&mut self) {
        self.characteristics_pending |= self.in_transaction();
        if self.condition == ResponseState::Answering {
            self.condition = ResponseState::Quiet;
        }
    }

    /// Records that the server may keep transaction characteristics for its next transaction.
    pub fn note_characteristics(&mut self) {
        self.characteristics_pending = true;
    }

    /// Whether a ROLLBACK must discard such characteristics before the next statement.
    fn has_stale_characteristics(&self) -> bool {
        self.characteristics_pending && !self.in_transaction()
    }

    /// Records the end of a relayed response.
    pub fn answered(&mut self, end: &ResponseSummary) {
        match end.kind {
            EndKind::Err => self.response_failed(),
            EndKind::Ok | EndKind::RowsEnd => self.response_ended(end.status),
        }
    }

    /// Whether a statement can be sent with no preceding command: the session's state is applied
    /// and the server has sent no unsolicited data.
    pub fn is_ready_for(&mut self, wanted: &SessionState) -> bool {
        if !self.connection.buffered().is_empty() || wanted.next_transaction().is_some() {
            return false;
        }
        if self.applied != *wanted || self.has_stale_characteristics() {
            return false;
        }
        // Share the state, so that the next check only compares pointers.
        self.applied = wanted.clone();
        true
    }

    /// Records a state change made by a client command that was forwarded unchanged (COM_INIT_DB or
    /// SET).
    pub fn note_applied(&mut self, applied: SessionState) {
        self.applied = applied;
    }

    /// Marks the connection as unusable, so that it is never reused.
    pub fn poison(&mut self) {
        self.condition = ResponseState::Broken;
    }

    /// Sets whether the connection has temporary tables, which other sessions must not see.
    pub fn set_scratch(&mut self, scratch: bool) {
        self.scratch = scratch;
    }

    /// Whether another session may use the connection: all responses are read, no transaction is
    /// open, it has no temporary tables, and its settings can be reset.
    pub fn is_clean(&self) -> bool {
        self.is_at_rest() && !self.scratch && self.applied.is_restorable()
    }

    /// Whether the owning session can set the connection aside and resume using it later.
    pub(super) fn is_at_rest(&self) -> bool {
        self.condition == ResponseState::Quiet
            && !self.in_transaction()
            && self.restoring.is_none()
            && self.connection.unsent() == 0
            && self.connection.buffered().is_empty()
    }

    /// Whether a response is outstanding, so that the server may still be executing.
    pub fn is_answering(&self) -> bool {
        self.condition == ResponseState::Answering
    }

    /// Whether the connection has failed.
    pub fn is_broken(&self) -> bool {
        self.condition == ResponseState::Broken
    }

    /// Whether the server has sent nothing since the last response; unsolicited data means that it
    /// is closing the connection. Makes no system call unless data has arrived.
    pub fn is_quiet(&self) -> bool {
        if !self.connection.buffered().is_empty() {
            return false;
        }
        if self.connection.stream().is_tls() {
            // TLS may send its own records between commands.
            return true;
        }
        let mut byte = [0];
        let read = match self.connection.stream().socket().kind() {
            SocketRef::Tcp(stream) => stream.try_read(&mut byte),
            SocketRef::Unix(stream) => stream.try_read(&mut byte),
        };
        matches!(read, Err(error) if error.kind() == io::ErrorKind::WouldBlock)
    }

    /// Closes the connection, first sending COM_QUIT if that does not block.
    pub(crate) fn close(self) {
        if self.condition == ResponseState::Quiet {
            self.connection.stream().try_quit();
        }
    }
}

/// The proxy's own small commands. None is cancel-safe: cancelling one loses the connection, but
/// never affects another session's response.
impl BackendConnection {
    /// Runs a statement that returns no rows.
    ///
    /// # Errors
    /// [`BackendError::Server`] leaves the connection usable; others do not.
    pub async fn query_ok(&mut self, sql: &[u8]) -> Result<OkPacket, BackendError> {
        self.send(Command::Query(sql)).await?;
        let ok = self.read_ok_and_end().await?;
        self.confirm_commit().await?;
        Ok(ok)
    }

    /// Sends COM_PING.
    ///
    /// # Errors
    /// The server does not respond.
    pub async fn ping(&mut self) -> Result<(), BackendError> {
        self.send(Command::Ping).await?;
        self.read_ok_and_end().await.map(|_| ())
    }

    /// Returns the statement id of `sql` if it was prepared here under a state equivalent to
    /// `wanted`, which need not be applied yet. Does not allocate.
    pub fn prepared(&mut self, sql: &[u8], wanted: &SessionState) -> Option<u32> {
        self.statements.find(sql, wanted).map(|statement| statement.id)
    }

    /// Returns the prepared statement for `sql` under the applied state, if there is one.
    pub fn statement(&mut self, sql: &[u8]) -> Option<Arc<BackendStatement>> {
        self.statements.find(sql, &self.applied).cloned()
    }

    /// The number of statements prepared on this connection.
    pub fn statement_count(&self) -> usize {
        self.statements.len()
    }

    /// Prepares a statement under the applied state, or returns it from the cache. Restore the
    /// session's state first.
    ///
    /// # Errors
    /// [`BackendError::Server`] leaves the connection usable; others do not.
    pub async fn prepare(&mut self, sql: &[u8]) -> Result<Arc<BackendStatement>, BackendError> {
        if let Some(found) = self.statement(sql) {
            return Ok(found);
        }
        if let Some(closed) = self.statements.make_room() {
            self.queue_close(closed);
        }
        self.send(Command::StmtPrepare(sql)).await?;
        let mut head = self.read().await?;
        if head.first() == Some(&ERR) {
            let error = self.server_error(&head);
            let full = matches!(&error, BackendError::Server { error, .. } if error.code == er::MAX_PREPARED_STMT_COUNT_REACHED);
            if !full || self.statements.len() == 0 {
                return Err(error);
            }
            // Other proxies count against the server's limit too.
            for _ in 0..self.statements.len().div_ceil(2) {
                if let Some(closed) = self.statements.close_oldest() {
                    self.queue_close(closed);
                }
            }
            self.send(Command::StmtPrepare(sql)).await?;
            head = self.read().await?;
            if head.first() == Some(&ERR) {
                return Err(self.server_error(&head));
            }
        }
        let prepared = PrepareOk::decode(&head).map_err(|source| self.unreadable(source))?;
        let parameters = self.read_definitions(usize::from(prepared.parameters)).await?;
        let columns = self.read_definitions(usize::from(prepared.columns)).await?;
        self.response_ended(self.status);
        let statement = Arc::new(BackendStatement {
            id: prepared.statement_id,
            parameters,
            columns,
            warnings: prepared.warnings,
        });
        self.statements.insert(sql, &self.applied, statement.clone());
        Ok(statement)
    }

    /// Queues COM_STMT_CLOSE, which has no response.
    fn queue_close(&mut self, statement: u32) {
        self.mark_answering();
        self.connection.set_sequence(0);
        self.connection.queue_with(|out| Command::StmtClose(statement).encode(out));
    }

    /// Counts this connection's prepared statements in the total for its server.
    pub(super) fn count_statements(&mut self, together: Arc<SharedStatementCount>) {
        self.statements.count_together(together);
    }

    pub(super) async fn send(&mut self, command: Command<'_>) -> Result<(), BackendError> {
        debug_assert!(self.restoring.is_none(), "restore answers must be read first");
        self.response_begins().queue_with(|out| command.encode(out));
        self.flush().await
    }

    /// Sends the queued packets. Cancel-safe as long as the response is still read.
    ///
    /// # Errors
    /// The connection was lost.
    pub async fn flush(&mut self) -> Result<(), BackendError> {
        let flushed = self.connection.flush().await;
        flushed.map_err(|source| self.fail_with_io_error(source))
    }

    pub(super) async fn read(&mut self) -> Result<Bytes, BackendError> {
        let packet = self.connection.read_packet().await;
        packet.map_err(|source| self.fail_with_io_error(source))
    }

    /// Reads an OK packet; an ERR packet becomes [`BackendError::Server`].
    pub(super) async fn read_ok(&mut self) -> Result<OkPacket, BackendError> {
        let payload = self.read().await?;
        match payload.first() {
            Some(&ERR) => Err(match ErrPacket::decode(&payload) {
                Ok(error) => BackendError::Server { name: self.name.clone(), error },
                Err(source) => self.unreadable(source),
            }),
            Some(&OK) => {
                let ok = OkPacket::decode(&payload, self.capabilities);
                let ok = ok.map_err(|source| self.unreadable(source))?;
                if ok.status.contains(Status::MORE_RESULTS) {
                    return Err(self.unexpected("multiple result sets"));
                }
                Ok(ok)
            }
            _ => Err(self.unexpected("a result set instead of an OK packet")),
        }
    }

    async fn read_ok_and_end(&mut self) -> Result<OkPacket, BackendError> {
        let answer = self.read_ok().await;
        match &answer {
            Ok(ok) => self.response_ended(ok.status),
            Err(BackendError::Server { .. }) => self.response_failed(),
            Err(_) => {}
        }
        answer
    }

    /// Reads `count` column definitions and, without DEPRECATE_EOF, the EOF packet after them.
    pub(super) async fn read_definitions(
        &mut self,
        count: usize,
    ) -> Result<Box<[ColumnDefinition]>, BackendError> {
        if count == 0 {
            return Ok(Box::default());
        }
        let mut definitions = Vec::with_capacity(count);
        for _ in 0..count {
            // Copy: definitions are long-lived and would otherwise pin the network buffer.
            let payload = Bytes::copy_from_slice(&self.read().await?);
            let definition = ColumnDefinition::decode(&payload);
            definitions.push(definition.map_err(|source| self.unreadable(source))?);
        }
        if !self.capabilities.deprecate_eof() {
            self.read().await?;
        }
        Ok(definitions.into())
    }

    pub(super) fn mark_answering(&mut self) {
        if self.condition == ResponseState::Quiet {
            self.condition = ResponseState::Answering;
        }
    }

    pub(super) fn server_error(&mut self, payload: &[u8]) -> BackendError {
        match ErrPacket::decode(payload) {
            Ok(error) => {
                self.response_failed();
                BackendError::Server { name: self.name.clone(), error }
            }
            Err(source) => self.unreadable(source),
        }
    }

    /// Poisons the connection after an I/O error on [`Self::wire`], and returns the error.
    pub fn fail_with_io_error(&mut self, source: ConnectionError) -> BackendError {
        self.poison();
        BackendError::Broken { name: self.name.clone(), source }
    }

    /// Poisons the connection after a malformed response, and returns the error.
    pub fn unreadable(&mut self, source: DecodeError) -> BackendError {
        self.poison();
        BackendError::Answer { name: self.name.clone(), source }
    }

    /// Poisons the connection after an unexpected response, and returns the error.
    pub fn unexpected(&mut self, what: &'static str) -> BackendError {
        self.poison();
        BackendError::Unexpected { name: self.name.clone(), what }
    }
}
