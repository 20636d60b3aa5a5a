//! The connections that a session keeps to the sources of imports, outside its transaction's
//! branches: those with its table locks, and those with a snapshot that it has not used yet.

use super::Access;
use crate::execute::Executor;
use shardline_backend::{BackendError, PinnedConnection, PooledConnection};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::id::ShardId;
use shardline_txn::sql;
use shardline_txn_driver::snapshot::{SnapshotStart, roll_back_in_background};

/// A session's connections to sources.
#[derive(Default)]
pub(crate) struct SourceConnections {
    locks: Vec<SourceLock>,
    /// For each source, the open transaction's snapshot, or why it has none.
    snapshots: Vec<(ShardId, Result<PooledConnection, SqlError>)>,
}

struct SourceLock {
    source: ShardId,
    keeper: PinnedConnection,
    /// Whether the session's statements run on this connection.
    is_used: bool,
    /// Whether autocommit was turned off for one statement.
    suspends_autocommit: bool,
}

impl SourceConnections {
    pub(crate) fn has_locks(&self) -> bool {
        !self.locks.is_empty()
    }

    /// Whether the session's statements run under its table locks on this source.
    pub(crate) fn uses_locks_on(&self, source: ShardId) -> bool {
        self.locks.iter().any(|lock| lock.source == source && lock.is_used)
    }

    /// Whether table locks were lost with their connection, which ends the session.
    pub(crate) fn are_locks_lost(&self) -> bool {
        self.locks.iter().any(|lock| lock.keeper.is_lost())
    }

    fn lock_at(&mut self, source: ShardId) -> Option<&mut SourceLock> {
        self.locks.iter_mut().find(|lock| lock.source == source && lock.is_used)
    }

    /// Keeps a preamble from releasing table locks, as `START TRANSACTION` would.
    pub(super) fn keep_locks(&mut self, source: ShardId, preamble: &mut [Vec<u8>], was_on: bool) {
        let start = preamble.iter_mut().find(|sql| sql.starts_with(b"START TRANSACTION"));
        if let Some((lock, start)) = self.lock_at(source).zip(start) {
            *start = b"SET autocommit = 0".to_vec();
            lock.suspends_autocommit = was_on;
        }
    }

    pub(super) fn release_snapshots(&mut self) {
        self.snapshots.drain(..).filter_map(|(_, it)| it.ok()).for_each(roll_back_in_background);
    }
}

impl Executor {
    /// Runs `LOCK TABLES` on a source. With `is_used`, later statements run on that connection.
    pub(crate) async fn lock_on_source(
        &mut self,
        source: ShardId,
        statement: &[u8],
        is_used: bool,
    ) -> Result<(), Failure> {
        let mut connection = self.connection_outside_transaction(source).await?;
        // If the wait is interrupted, closing the connection withdraws the request.
        connection.set_scratch(true);
        let mut state = self.state().clone();
        if !is_used {
            state.set_names(state.names().in_utf8());
        }
        let locking = async {
            connection.apply(&state).await?;
            connection.query_ok(statement).await?;
            // Without autocommit, the statement begins a transaction. The locks outlast it.
            connection.query_ok(sql::COMMIT.as_bytes()).await?;
            Ok::<_, BackendFailure>(())
        };
        if let Err(error) = self.await_interruptibly(locking).await? {
            return Err(self.lost(source, Access::READ, error).await);
        }
        let keeper = PinnedConnection::default();
        keeper.keep(&mut connection);
        self.connections.sources.locks.push(SourceLock {
            source,
            keeper,
            is_used,
            suspends_autocommit: false,
        });
        Ok(())
    }

    /// Releases the session's table locks on sources.
    pub(crate) async fn unlock_on_sources(&mut self) {
        for lock in std::mem::take(&mut self.connections.sources.locks) {
            // In every other case the connection is closed, which releases them too.
            if let Some(mut connection) = lock.keeper.take()
                && connection.query_ok(b"UNLOCK TABLES").await.is_ok()
                && !lock.suspends_autocommit
            {
                connection.forget_keeper();
            }
        }
    }

    /// Fails if a source has closed a connection with table locks. Runs before each statement.
    pub(crate) fn check_source_locks(&self) -> Result<(), Failure> {
        for lock in &self.connections.sources.locks {
            drop(lock.keeper.take());
            if lock.keeper.is_lost() {
                let reason = "the connection held the session's table locks";
                return Err(
                    SqlError::shard_lost(&self.shard_name(lock.source), reason, true).into()
                );
            }
        }
        Ok(())
    }

    /// Starts the open transaction's snapshot on a source. A failure is reported only if the
    /// transaction uses that source.
    pub(crate) async fn open_source_snapshot(&mut self, source: ShardId) -> Result<(), Failure> {
        let statements = self.transaction.start_with_snapshot(false);
        let start = SnapshotStart { statements, ..self.snapshot_start() };
        let opened = match self.connection_outside_transaction(source).await {
            Ok(mut connection) => {
                let started = self.await_interruptibly(start.run(&mut connection)).await?;
                started.map(|()| connection).map_err(|error: BackendError| {
                    SqlError::shard_unreachable(&self.shard_name(source), &error.to_string())
                })
            }
            Err(Failure::Sql(error)) => Err(SqlError::clone(&error)),
            Err(failure) => return Err(failure),
        };
        self.connections.sources.snapshots.push((source, opened));
        Ok(())
    }

    /// Returns the connection for a statement on a source that is not a branch yet.
    pub(super) async fn source_connection(
        &mut self,
        source: ShardId,
    ) -> Result<PooledConnection, Failure> {
        if let Some(at) =
            self.connections.sources.snapshots.iter().position(|(id, _)| *id == source)
        {
            if let Err(error) = &self.connections.sources.snapshots[at].1 {
                return Err(error.clone().into());
            }
            let connection = self.connections.sources.snapshots.swap_remove(at).1?;
            return self.adopt(connection).await;
        }
        let Some(lock) = self.connections.sources.lock_at(source) else {
            return self.connection_outside_transaction(source).await;
        };
        let Some(mut connection) = lock.keeper.take() else {
            self.check_source_locks()?;
            let what =
                "the statement needs the connection that holds its table locks twice at once";
            return Err(SqlError::not_supported(what, "run UNLOCK TABLES first").into());
        };
        let resumes = std::mem::take(&mut lock.suspends_autocommit);
        if resumes && let Err(error) = connection.query_ok(b"SET autocommit = 1").await {
            connection.poison();
            return Err(self.lost(source, Access::READ, error).await);
        }
        Ok(connection)
    }
}
