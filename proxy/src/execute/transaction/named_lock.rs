//! The dedicated connection for a session's named locks (GET_LOCK). No other statement runs on it,
//! so neither a transaction's end nor the pool can release the locks. If the server closes it, the
//! session ends, as it would on that server. It returns to the pool once all locks are released.

use crate::execute::{
    Executor,
    relay::RelayProgress,
    single::{Attempt, SingleRun, broken_off},
    statement::{Statement, single_run},
};
use shardline_backend::{PooledConnection, TextLimits};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::id::ShardId;
use shardline_router::{
    lexer::{Lexer, TokenKind},
    plan::{Single, Target},
    template::{literal_sql, signature},
};
use std::collections::BTreeSet;

/// A session's named locks.
#[derive(Default)]
pub(crate) struct NamedLocks {
    connection: Option<PooledConnection>,
    /// The requested lock names, as SQL literals; `None` if any name is unknown.
    names: Option<BTreeSet<Vec<u8>>>,
    /// Whether the connection was closed, which lost the locks.
    lost: bool,
}

/// Maximum lock names tracked. With more, the proxy stops checking whether they are all released.
const NAMES_MAX: usize = 32;

impl NamedLocks {
    /// Whether the session may hold named locks.
    pub(crate) fn is_any(&self) -> bool {
        self.connection.is_some()
    }

    /// Whether locks were lost, which ends the session.
    pub(crate) fn are_lost(&self) -> bool {
        self.lost
    }

    /// Keeps the connection of a statement that may have locked any name; `None` loses the locks.
    pub(crate) fn keep_unknown(&mut self, connection: Option<PooledConnection>) {
        (self.lost, self.names) = (connection.is_none(), None);
        self.connection = connection;
    }

    /// Releases all locks by closing the connection.
    pub(crate) fn clear(&mut self) {
        if let Some(mut connection) = self.connection.take() {
            connection.poison();
        }
    }
}

impl Drop for NamedLocks {
    fn drop(&mut self) {
        self.clear();
    }
}

impl Executor {
    /// Checks that the lock connection is still open. Runs before each statement.
    pub(crate) fn check_named_locks(&mut self) -> Result<(), Failure> {
        let closed =
            self.connections.named_locks.connection.as_ref().is_some_and(|one| !one.is_quiet());
        if !closed {
            return Ok(());
        }
        let shard = self.connections.named_locks.connection.as_ref().map(|one| one.shard());
        Err(self.named_locks_lost(shard, "the server closed the connection"))
    }

    fn named_locks_lost(&mut self, shard: Option<ShardId>, reason: &str) -> Failure {
        self.connections.named_locks.clear();
        self.connections.named_locks.lost = true;
        let name = shard.map(|shard| self.shard_name(shard)).unwrap_or_default();
        SqlError::shard_lost(&name, &format!("{reason} (it held the session's named locks)"), true)
            .into()
    }

    /// Takes the session's lock connection, on whichever shard, or checks one out on `home`.
    pub(crate) async fn connection_of_locks(
        &mut self,
        home: ShardId,
    ) -> Result<PooledConnection, Failure> {
        if let Some(connection) = self.connections.named_locks.connection.take() {
            return Ok(connection);
        }
        self.connections.named_locks.names = Some(BTreeSet::new());
        let mut connection = self.connection_outside_transaction(home).await?;
        // The connection may still hold the signature locks of its previous session.
        let sign = format!("DO RELEASE_ALL_LOCKS(), {}", signature(self.values().connection_id));
        if let Err(error) = connection.query_ok(sign.as_bytes()).await {
            connection.poison();
            return Err(
                SqlError::shard_lost(&self.shard_name(home), &error.to_string(), false).into()
            );
        }
        Ok(connection)
    }

    /// Runs a statement that calls named-lock functions.
    pub(crate) async fn named_lock(
        &mut self,
        single: &Single,
        statement: &Statement<'_>,
    ) -> Result<(), Failure> {
        let Target::Shard(home) = single.target else { return Err(SqlError::no_shards().into()) };
        let mut connection = self.connection_of_locks(home).await?;
        let shard = connection.shard();
        let may_release = self.note_names(statement);
        let run = single_run(single, shard, statement);
        let attempt = self.attempt_aside(&mut connection, &run).await;
        let forwarded = match attempt {
            Attempt::Answered(forwarded) => forwarded,
            Attempt::ServerError(error) => {
                self.connections.named_locks.connection = Some(connection);
                return Err(error.into());
            }
            Attempt::Lost(reason, sent) => {
                connection.poison();
                let failure = self.named_locks_lost(Some(shard), &reason);
                return Err(broken_off(sent, failure));
            }
            Attempt::Client(lost) => {
                connection.poison();
                return Err(lost.into());
            }
        };
        let outcome = self.tell(&mut connection, &run, forwarded).await?;
        if outcome.is_err() {
            self.connections.named_locks.connection = Some(connection);
            return outcome;
        }
        if run.traits.assigns_variables {
            self.read_back_after_response(&mut connection, run.outgoing.sql()).await?;
        }
        if !may_release || self.holds_any(&mut connection).await {
            self.connections.named_locks.connection = Some(connection);
        }
        Ok(())
    }

    /// Records the lock names that a statement requests. True if it may leave no lock held.
    fn note_names(&mut self, statement: &Statement<'_>) -> bool {
        let Some(names) = &mut self.connections.named_locks.names else { return false };
        let Ok(tokens) = Lexer::tokenize(statement.sql, self.variables.mode()) else {
            return false;
        };
        let (mut parameters, mut asks, mut releases) = (0, false, false);
        for index in 0..tokens.len() {
            let is_parameter = tokens.kind(index) == Some(TokenKind::Parameter);
            parameters += usize::from(is_parameter);
            releases |= tokens.is_any_keyword(index, &["RELEASE_LOCK", "RELEASE_ALL_LOCKS"]);
            if !tokens.is_keyword(index, "GET_LOCK") {
                continue;
            }
            asks = true;
            let name = match tokens.kind(index + 2) {
                Some(TokenKind::String) => Some(tokens.text(index + 2).to_vec()),
                Some(TokenKind::Parameter) => statement
                    .literals
                    .and_then(|literals| literals.get(parameters))
                    .map(|literal| literal_sql(literal, self.variables.mode())),
                _ => None,
            };
            let alone = tokens.kind(index + 3) == Some(TokenKind::Comma);
            match name.filter(|_| alone && names.len() < NAMES_MAX) {
                Some(name) => names.insert(name),
                None => {
                    self.connections.named_locks.names = None;
                    return false;
                }
            };
        }
        releases || !asks
    }

    /// Whether the connection still holds any of the requested locks.
    async fn holds_any(&mut self, connection: &mut PooledConnection) -> bool {
        let Some(names) = &mut self.connections.named_locks.names else { return true };
        if names.is_empty() {
            return false;
        }
        let one =
            |name: &Vec<u8>| [b"(IS_USED_LOCK(", &name[..], b") <=> CONNECTION_ID())"].concat();
        let all: Vec<Vec<u8>> = names.iter().map(one).collect();
        let question = [b"SELECT ", &all.join(&b" + "[..])[..]].concat();
        match connection.query_rows(&question, TextLimits::default()).await {
            Ok(answer) => {
                let count = answer.rows.first().and_then(|row| row.first()).cloned().flatten();
                let holds = count.as_deref() != Some(b"0");
                if !holds {
                    names.clear();
                }
                holds
            }
            // The connection is checked before the next statement.
            Err(_) => true,
        }
    }

    /// Runs the statement once, outside the session's transaction.
    async fn attempt_aside(
        &mut self,
        connection: &mut PooledConnection,
        run: &SingleRun<'_>,
    ) -> Attempt {
        let sent = async {
            let number = self.prepared_id_on(connection, run.outgoing).await?;
            connection.expect(run.outgoing.text()).await?;
            connection.queue_restore(self.state())?;
            run.outgoing.queue(connection, number)?;
            connection.flush().await?;
            connection.finish_restore().await?;
            connection.response_resumes();
            Ok::<_, BackendFailure>(())
        };
        match sent.await {
            Ok(()) => self.forward_confirmed(connection, run).await,
            Err(BackendFailure::Told(error)) => Attempt::ServerError(error),
            Err(BackendFailure::Lost(reason)) => Attempt::Lost(reason, RelayProgress::Nothing),
        }
    }
}
