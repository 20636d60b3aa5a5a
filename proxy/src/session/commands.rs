//! Decodes and dispatches one client command.

use super::{Session, pipeline, prepared::Statements, statements::binlog};
use crate::{
    cluster::peers::PEER_USER,
    execute::{Position, statement::Statement},
};
use bytes::Bytes;
use shardline_backend::state::{Names, SessionState};
use shardline_error::{
    SqlError,
    failure::{ClientLost, Failure},
};
use shardline_registry::Kill;
use shardline_router::{plan::SessionList, reserved, router::pieces};
use shardline_txn_driver::announce::link;
use shardline_wire::{
    OkPacket,
    command::{Command, code},
    connection::Connection,
    server::{self, AcceptError},
    stream::Stream,
};
use std::{ops::Range, time::Instant};

impl Session {
    /// Handles a command received at `now`. The caller flushes the queued response.
    pub(crate) async fn answer(&mut self, payload: &[u8], now: Instant) -> Result<(), Failure> {
        match Command::decode(payload) {
            Ok(Command::Query(sql)) => {
                self.exec.registration.begin("Query", sql, now);
                match self.pieces(sql) {
                    None => self.statement(Statement::text(sql, Position::Only), None, now).await,
                    Some(pieces) => Box::pin(self.several(sql, &pieces)).await,
                }
            }
            Ok(Command::StmtExecute { statement_id, payload }) => {
                self.execute(statement_id, payload, now).await
            }
            Ok(command) => Box::pin(self.command(command, payload, now)).await,
            Err(error) => Err(SqlError::malformed_packet(&error.to_string()).into()),
        }
    }

    /// Handles the less frequent commands.
    async fn command(
        &mut self,
        command: Command<'_>,
        payload: &[u8],
        now: Instant,
    ) -> Result<(), Failure> {
        match command {
            Command::Quit => Err(ClientLost::Quit.into()),
            Command::Query(sql) => self.text(sql, Position::Only).await,
            Command::StmtPrepare(sql) => {
                self.exec.registration.begin("Prepare", sql, now);
                self.exec.diagnostics.begin(sql, self.exec.mode());
                self.prepare(sql).await
            }
            Command::StmtExecute { statement_id, payload } => {
                self.execute(statement_id, payload, now).await
            }
            Command::StmtSendLongData { statement_id, parameter, data } => {
                self.statements.append_long(statement_id, parameter, data);
                Ok(())
            }
            Command::StmtClose(id) => {
                self.statements.remove(id);
                Ok(())
            }
            Command::StmtReset(id) => {
                let prepared = self.statements.get_mut(id, "mysqld_stmt_reset")?;
                prepared.long.clear();
                prepared.long_error = false;
                prepared.cursor = None;
                self.answer_ok()
            }
            Command::StmtFetch { statement_id, rows } => {
                self.fetch_portion(statement_id, rows).await
            }
            Command::StmtBulkExecute { statement_id, payload } => {
                self.execute_bulk(statement_id, payload, now).await
            }
            Command::BinlogDump | Command::Unknown(code::REGISTER_SLAVE) => {
                binlog::serve_replica(self, payload, now).await
            }
            Command::InitDb(name) => {
                self.exec.registration.begin("Init DB", name, now);
                self.exec.diagnostics.clear();
                self.use_database(&String::from_utf8_lossy(name))?;
                self.exec.track_database();
                self.answer_ok()
            }
            Command::Ping => {
                self.exec.shared.check_lease(now)?;
                self.answer_ok()
            }
            Command::Statistics => {
                let line = self.statistics();
                self.exec.client.connection().queue_packet(line.as_bytes());
                Ok(())
            }
            Command::FieldList { table, .. } => self.field_list(table).await,
            Command::ProcessKill(id) => {
                Box::pin(self.kill(u64::from(id), Kill::Connection)).await?;
                self.answer_ok()
            }
            Command::ProcessInfo => {
                let protocol = shardline_results::answer::Protocol::Text;
                Box::pin(self.show_sessions(
                    SessionList::Processes { full: false },
                    protocol,
                    Position::Only,
                ))
                .await
            }
            Command::SetOption(option) => self.set_option(option),
            Command::ResetConnection => {
                self.reset().await?;
                self.answer_ok()
            }
            Command::ChangeUser(rest) => self.change_user(rest).await,
            Command::Debug => Err(SqlError::unknown_command(payload[0]).into()),
            Command::Unknown(link::COMMAND) if self.user == PEER_USER => {
                let announcements = self.exec.shared.distributed.announcements();
                let link = announcements.offered_link(payload).ok_or(ClientLost::Quit)?;
                announcements.subscribe(link, self.lend_connection()?);
                Err(ClientLost::Quit.into())
            }
            Command::Unknown(code) => Err(SqlError::unknown_command(code).into()),
        }
    }

    /// Queues an OK packet with the session's status.
    pub(crate) fn answer_ok(&mut self) -> Result<(), Failure> {
        self.answer_ok_at(Position::Only)
    }

    /// Queues an OK packet for the result at `position` in a multi-result response.
    pub(crate) fn answer_ok_at(&mut self, position: Position) -> Result<(), Failure> {
        self.answer_ok_saying("", position)
    }

    /// Queues an OK packet with an info message.
    pub(super) fn answer_ok_saying(
        &mut self,
        text: &'static str,
        position: Position,
    ) -> Result<(), Failure> {
        let (warnings, info) = (self.exec.diagnostics.count(), Bytes::from_static(text.as_bytes()));
        let session = std::mem::take(self.exec.client.tracked());
        let ok = OkPacket {
            warnings,
            info,
            session,
            ..OkPacket::with_status(self.exec.status(position))
        };
        self.exec.client.queue_ok(&ok);
        Ok(())
    }

    fn set_option(&mut self, option: u16) -> Result<(), Failure> {
        self.multi_statements = match option {
            0 => true,
            1 => false,
            _ => return Err(SqlError::unknown_command(0x1b).into()),
        };
        let ok = OkPacket::with_status(self.exec.status(Position::Only));
        let capabilities = self.exec.client.capabilities();
        self.exec.client.connection().queue_with(|out| {
            shardline_wire::response::encode_rows_end(&ok, capabilities, out);
        });
        Ok(())
    }

    /// COM_RESET_CONNECTION: resets the session to its state after login.
    async fn reset(&mut self) -> Result<(), Failure> {
        let finish = self.exec.transaction.finish(
            crate::execute::transaction::Verb::Rollback,
            crate::execute::transaction::Chain::No,
        );
        let rolled_back = self.exec.finish(finish).await;
        self.exec.connections.reset();
        self.handlers = Default::default();
        self.unlock_tables().await?;
        self.exec.transaction = crate::execute::transaction::Transaction::default();
        self.statements = Statements::new(&self.exec.shared.settings().config.limits);
        let database = self.exec.state().database().map(str::to_owned);
        *self.exec.state_mut() =
            SessionState::new(self.exec.state().names().clone(), database.as_deref());
        self.reset_sql_mode()?;
        self.reads_utf8();
        self.exec.settings =
            crate::execute::settings::Settings::new(&self.exec.shared.settings().config);
        self.exec.values_mut().read_consistency = self.exec.settings.read_consistency.name();
        self.exec.values_mut().read_from = self.exec.settings.read_from.name();
        pipeline::policy::show_time_variables(&mut self.exec);
        self.exec.diagnostics.clear();
        self.take_default_roles();
        self.exec.values_mut().last_insert_id = 0;
        self.exec.values_mut().found_rows = 0;
        self.exec.values_mut().row_count = 0;
        rolled_back
    }

    /// COM_CHANGE_USER: another login on the same connection.
    async fn change_user(&mut self, rest: &[u8]) -> Result<(), Failure> {
        self.reset().await?;

        // Lend the connection to the login code, leaving a closed placeholder meanwhile.
        let lent = self.lend_connection()?;
        let (shared, host) = (self.exec.shared.clone(), self.host.clone());
        let users = shared.users(Some(&host));
        let accepted = server::change_user(
            lent,
            rest,
            self.exec.client.capabilities(),
            self.scramble,
            &shared.settings().wire,
            &users,
        )
        .await;
        let attempt =
            shared.authenticated(self.exec.registration.id, users, accepted.as_ref().err());
        let accepted = match accepted {
            Ok(accepted) => accepted,
            Err(AcceptError::Refused(error)) => {
                tracing::info!(session = self.exec.registration.id, %error, "COM_CHANGE_USER denied");
                return Err(ClientLost::Told.into());
            }
            Err(error) => {
                tracing::debug!(session = self.exec.registration.id, %error, "COM_CHANGE_USER failed");
                return Err(ClientLost::Told.into());
            }
        };
        *self.exec.client.connection() = accepted.connection;
        let login = accepted.login;
        if let Err(error) = self.log_in(&attempt) {
            self.exec.client.queue_error(&error);
            self.exec.client.flush(&self.exec.registration.kill).await?;
            return Err(ClientLost::Told.into());
        }
        *self.exec.state_mut() = SessionState::new(Names::utf8mb4(), None);
        self.take_names(Names::of_login(login.charset, self.exec.mode()))?;
        self.exec.registration.set_database(None);
        if let Some(database) = login.database.as_deref().filter(|name| !name.is_empty()) {
            self.use_database(database)?;
        }
        self.answer_ok()
    }

    fn lend_connection(&mut self) -> Result<Connection, Failure> {
        let (temp_table, _) = tokio::net::UnixStream::pair()
            .map_err(|error| SqlError::internal(format!("cannot create a socket pair: {error}")))?;
        let temp_table = Connection::new(Stream::from(temp_table), 0);
        Ok(std::mem::replace(self.exec.client.connection(), temp_table))
    }

    /// Sets the default database.
    pub(crate) fn use_database(&mut self, name: &str) -> Result<(), SqlError> {
        if !reserved::is_system_database(name) && !self.exec.catalog().databases.contains_key(name)
        {
            return Err(SqlError::unknown_database(name));
        }
        if reserved::is_hidden_database(name) {
            return Err(SqlError::unknown_database(name));
        }
        self.check_reach(name, &self.exec.catalog())?;
        self.exec.state_mut().set_database(Some(name));
        self.exec.registration.set_database(Some(name));
        Ok(())
    }

    /// KILL [CONNECTION | QUERY] of a session of any proxy.
    pub(crate) async fn kill(&mut self, id: u64, kill: Kill) -> Result<(), SqlError> {
        // A peer proxy has already checked who owns the session.
        let is_peer = self.user == PEER_USER;
        let Some(found) = self.exec.shared.registry.find(id) else {
            return match is_peer {
                true => Err(SqlError::unknown_thread(id)),
                false => self.exec.shared.kill_elsewhere(id, kill, Some(&self.user)).await,
            };
        };
        if found.user() != self.user && !is_peer {
            return Err(SqlError::not_owner(id));
        }
        found.kill.throw(kill);
        match (found.id == self.exec.registration.id, kill) {
            (true, Kill::Query) => Err(SqlError::interrupted()),
            (true, Kill::Connection) | (false, Kill::Query | Kill::Connection) => Ok(()),
        }
    }

    fn statistics(&self) -> String {
        let registry = &self.exec.shared.registry;
        let uptime = registry.uptime().as_secs();
        let questions = self.exec.shared.metrics.questions();
        let average = questions as f64 / uptime.max(1) as f64;
        format!(
            "Uptime: {uptime}  Threads: {}  Questions: {questions}  Slow queries: 0  Opens: 0  \
             Open tables: 0  Queries per second avg: {average:.3}",
            registry.connected()
        )
    }

    /// Splits a multi-statement query; `None` for one statement, or if the client may not send
    /// more.
    pub(super) fn pieces(&self, sql: &[u8]) -> Option<Vec<Range<usize>>> {
        if !self.multi_statements || memchr::memchr(b';', sql).is_none() {
            return None;
        }
        // The router reports the error for text that cannot be tokenized.
        let pieces = pieces(sql, self.exec.mode()).unwrap_or_default();
        (pieces.len() > 1).then_some(pieces)
    }

    pub(super) async fn several(
        &mut self,
        sql: &[u8],
        pieces: &[Range<usize>],
    ) -> Result<(), Failure> {
        let last = pieces.len() - 1;
        for (index, piece) in pieces.iter().enumerate() {
            let position = if index == last { Position::Last } else { Position::MoreFollow };
            let began = Instant::now();
            self.text(&sql[piece.clone()], position).await?;
            if index < last && self.exec.running.policy().is_engaged {
                pipeline::policy::end_statement(self, &[], None, began.elapsed());
                self.exec.registration.clear_deadline();
            }
        }
        Ok(())
    }
}
