//! Keeps the source's definitions unchanged from a statement's [`SourceCheck`] until it has run.

use super::source_privileges::{NOT_CALLABLE, SourceCheck};
use crate::session::Session;
use shardline_backend::{PooledConnection, state::SqlLiteral};
use shardline_error::{
    SqlError,
    failure::{ClientLost, Failure},
};
use shardline_model::{catalog::Catalog, id::ShardId};
use shardline_passthrough::{
    definitions::{CurrentDefinitions, Lookup},
    metadata_locks::{LOCKED, NO_PRIMARY_KEY, TableLocks, function_query},
};
use shardline_router::plan::TableName;
use shardline_txn_driver::snapshot::roll_back_in_background;
use shardline_wire::connection::Overflow;

/// A longer response is sent before its statement has committed.
const HELD_BYTES_MAX: usize = 1 << 20;
/// Limits the wait of a connection for a schema change that waits for another one of the session,
/// which the server cannot see as a deadlock.
pub(super) const LOCK_WAIT: (&str, i64) = ("lock_wait_timeout", 5);

/// Where a statement's metadata locks are kept.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Keeper {
    /// Nowhere: the source evaluates nothing for it.
    None,
    /// In its transaction.
    Transaction,
    /// In its transaction, which it commits itself before it responds.
    Load,
    /// On another connection, since it commits implicitly.
    Aside,
}

/// What must be ended after the statement.
#[derive(Default)]
#[must_use]
pub(super) struct MetadataLocks {
    has_own_transaction: bool,
    holds_response: bool,
    aside: Option<PooledConnection>,
    /// The session's own value of [`LOCK_WAIT`], if that was replaced.
    lock_wait: Option<Option<SqlLiteral>>,
}

impl MetadataLocks {
    /// Locks what `sql` names. Returns the tables that are thereby known to be no views.
    pub(super) async fn take(
        &mut self,
        session: &mut Session,
        check: SourceCheck,
        sql: &[u8],
        catalog: &Catalog,
    ) -> Result<Vec<TableName>, Failure> {
        let SourceCheck { source, keeper, .. } = check;
        let has_table_locks = session.exec.connections.sources().uses_locks_on(source);
        // Under LOCK TABLES, no table can be created.
        if keeper == Keeper::None || (keeper == Keeper::Aside && has_table_locks) {
            return Ok(Vec::new());
        }

        let mut named = CurrentDefinitions::new(catalog, sql, &session.view());
        let needs = named.needs(sql, &session.view()).map_err(|it| SqlError::refused(&it))?;
        let tables = match keeper {
            _ if has_table_locks => TableLocks::default(),
            Keeper::Aside => TableLocks::of_query(&needs),
            _ => TableLocks::of(sql, session.exec.mode(), &needs),
        };
        let mut functions = Vec::new();
        for lookup in named.next_lookups(&[]) {
            if let Lookup::Function { name, unqualified } = lookup
                && !check.is_built_in(session, unqualified).await?
            {
                functions.push(name);
            }
        }
        if tables.names().next().is_none() && functions.is_empty() {
            return Ok(Vec::new());
        }

        self.begin(session, check, tables.has_write_lock()).await?;
        if keeper != Keeper::Aside {
            // A later LOCK TABLES or cutover must wait for these locks, and not the statement for it.
            session.enter_shard(source, catalog.epoch);
            if tables.has_write_lock() {
                session.exec.registration.set_writing(true);
            }
        }
        let base_tables = self.lock_tables(session, source, &tables, catalog).await?;
        for name in functions {
            match self.query(session, source, &function_query(&name)).await? {
                Err(error)
                    if !LOCKED.contains(&error.number) && !NOT_CALLABLE.contains(&error.number) =>
                {
                    return Err(error.into());
                }
                _ => {}
            }
        }
        Ok(base_tables)
    }

    async fn begin(
        &mut self,
        session: &mut Session,
        check: SourceCheck,
        writes: bool,
    ) -> Result<(), Failure> {
        let exec = &mut session.exec;
        if check.keeper == Keeper::Aside {
            let (name, seconds) = LOCK_WAIT;
            self.lock_wait = Some(exec.state().variable(name).cloned());
            exec.state_mut().set_variable(name, SqlLiteral::integer(seconds))?;
            self.aside = Some(exec.connection_outside_transaction(check.source).await?);
            return Ok(self.query(session, check.source, "START TRANSACTION").await??);
        }
        if exec.transaction.is_transactional() {
            exec.transaction.begin_implicitly();
            return Ok(());
        }

        exec.transaction.begin_statement();
        self.has_own_transaction = true;
        // Even at SERIALIZABLE, an autocommit query locks no rows.
        if !writes && exec.transaction.reads_lock(exec.state().is_serializable()) {
            exec.transaction.keep_snapshots();
        }
        if check.keeper != Keeper::Load {
            exec.client.connection().hold(HELD_BYTES_MAX, Overflow::Send);
            self.holds_response = true;
        }
        Ok(())
    }

    async fn lock_tables(
        &mut self,
        session: &mut Session,
        source: ShardId,
        tables: &TableLocks,
        copy: &Catalog,
    ) -> Result<Vec<TableName>, Failure> {
        let names = Vec::from_iter(tables.names().cloned());
        if names.is_empty() {
            return Ok(names);
        }
        let is_view =
            |it: &TableName| copy.table(&it.database, &it.table).is_some_and(|it| it.is_view());
        if !names.iter().any(is_view) {
            match self.query(session, source, &tables.base_tables_query()).await? {
                Ok(()) => return Ok(names),
                Err(error) if error.number == NO_PRIMARY_KEY => {}
                Err(error) => return Err(error.into()),
            }
        }
        match self.query(session, source, &tables.query_of_any()).await? {
            Err(error) if !LOCKED.contains(&error.number) => Err(error.into()),
            _ => Ok(Vec::new()),
        }
    }

    async fn query(
        &mut self,
        session: &mut Session,
        source: ShardId,
        sql: &str,
    ) -> Result<Result<(), SqlError>, Failure> {
        match &mut self.aside {
            Some(connection) => session.exec.lock_aside(connection, sql).await,
            None => session.exec.lock_in_transaction(source, sql).await,
        }
    }

    /// Ends the statement, whose result is `done`. A client's transaction keeps its locks.
    pub(super) async fn release(
        self,
        session: &mut Session,
        done: Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.aside.into_iter().for_each(roll_back_in_background);
        if let Some(own) = self.lock_wait {
            session.exec.state_mut().restore_variable(LOCK_WAIT.0, own);
        }
        if !self.has_own_transaction {
            return done;
        }

        let has_responded = matches!(done, Ok(()) | Err(Failure::Forwarded));
        let done = session.exec.end_statement(done).await;
        if !self.holds_response {
            return done;
        }
        let connection = session.exec.client.connection();
        let held = connection.take_held();
        match done {
            Err(Failure::Sql(_)) if has_responded && held.overflown => {
                Err(ClientLost::StateLost.into())
            }
            Err(Failure::Sql(_)) if has_responded => done,
            _ => {
                connection.queue_raw(&held.packets);
                connection.set_sequence(held.sequence);
                done
            }
        }
    }
}
