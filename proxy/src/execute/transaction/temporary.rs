//! The session's temporary tables, and the backend connection that holds them.

use super::write_set::WriteSetEntry;
use crate::execute::Executor;
use shardline_backend::{PinnedConnection, PooledConnection, state::SqlLiteral};
use shardline_ddl::{
    information_schema::TextRow,
    shard::{definition::texts, exact_definition},
    spec::full_name,
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::{Catalog, Table},
    id::{Epoch, ShardId, TableId},
};
use shardline_router::{
    access_set::RowKeySpace,
    call_dependencies::reads_tables,
    lexer::{Lexer, Tokens},
    plan::{Fetch, TableName},
};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// Start of the range for the ids and versions of temporary tables. The cluster never reaches it.
pub(crate) const OWN: u64 = 1 << 63;

/// Maximum number of temporary tables per session.
pub(crate) const TABLES_MAX: usize = 1_000;

/// The statements that can fire a trigger.
const WRITES: [&str; 6] = ["INSERT", "REPLACE", "UPDATE", "DELETE", "LOAD", "WITH"];

/// A session's temporary tables.
#[derive(Default)]
pub(crate) struct TemporaryTables {
    pub(crate) tables: Vec<Arc<Table>>,
    /// The shard of the pinned connection, fixed until the last table is dropped.
    pub(crate) home: Option<ShardId>,
    keeper: PinnedConnection,
    /// Taken from a proxy-wide counter on every change, so it is unique across sessions.
    pub(crate) version: u64,
}

impl TemporaryTables {
    /// Whether the temporary tables were lost, which ends the session.
    pub(crate) fn is_lost(&self) -> bool {
        self.home.is_some() && self.keeper.is_lost()
    }

    /// Whether a connection is pinned for temporary tables.
    pub(crate) fn is_any(&self) -> bool {
        self.home.is_some()
    }

    pub(crate) fn has(&self, name: &TableName) -> bool {
        let is = |table: &Arc<Table>| table.database == name.database && table.name == name.table;
        self.tables.iter().any(is)
    }

    pub(crate) fn hide_any(&self, catalog: &Catalog) -> bool {
        self.tables.iter().any(|table| catalog.table(&table.database, &table.name).is_some())
    }

    /// Whether the pinned connection is to this shard.
    pub(crate) fn is_at(&self, shard: ShardId) -> bool {
        self.home == Some(shard)
    }

    /// Takes the pinned connection, if it is to this shard and not in use.
    pub(crate) fn take(&self, shard: ShardId) -> Option<PooledConnection> {
        if self.home == Some(shard) { self.keeper.take() } else { None }
    }

    /// Whether the pinned connection is to this shard and in use.
    pub(super) fn is_lent(&self, shard: ShardId) -> bool {
        self.home == Some(shard) && self.keeper.is_lent()
    }

    /// Whether a transaction wrote both on the pinned connection's shard and on others.
    pub(super) fn is_among(&self, writers: &[ShardId]) -> bool {
        writers.len() > 1 && self.home.is_some_and(|home| writers.contains(&home))
    }

    /// Ends the session after its current statement.
    pub(crate) fn lose(&self) {
        self.keeper.lose();
    }

    /// Returns the pinned connection's shard if `sql` may name a temporary table.
    pub(crate) fn home_of(&self, sql: &[u8]) -> Option<ShardId> {
        let may_name = |table: &Arc<Table>| {
            let name = table.name.as_bytes();
            // A name with backticks or non-ASCII characters may be spelled differently.
            let plain = name.is_ascii() && !name.contains(&b'`');
            !plain || memchr::memmem::find(sql, name).is_some()
        };
        self.home.filter(|_| self.tables.iter().any(may_name))
    }

    /// Overlays the temporary tables on the catalog, unless it already has the overlay.
    pub(crate) fn over_all(&self, catalog: &Arc<Catalog>) -> Arc<Catalog> {
        match self.tables.is_empty() || catalog.under.is_some() {
            true => catalog.clone(),
            false => self.over(catalog.clone()),
        }
    }

    fn over(&self, under: Arc<Catalog>) -> Arc<Catalog> {
        let mut over = Catalog::clone(&under);
        // This is the plan cache key, so it must be unique to the session.
        over.planned = Epoch(OWN | (self.version << 32) & !OWN | under.planned.0 & 0xffff_ffff);
        for table in &self.tables {
            if let Some(database) = over.databases.get_mut(&table.database) {
                Arc::make_mut(database).tables.insert(table.name.clone(), table.clone());
            }
        }
        over.under = Some(under);
        Arc::new(over)
    }

    pub(crate) fn forget(&mut self, name: &TableName) {
        self.tables.retain(|table| table.database != name.database || table.name != name.table);
        self.changed();
    }

    fn changed(&mut self) {
        static VERSION: AtomicU64 = AtomicU64::new(1);
        self.version = VERSION.fetch_add(1, Ordering::Relaxed);
    }

    /// Removes temporary tables from a write set entry: no other session can see them.
    pub(crate) fn strip(&self, note: WriteSetEntry) -> WriteSetEntry {
        let Some(mut touches) = note.touches else { return note };
        let is_own =
            |space: RowKeySpace| matches!(space, RowKeySpace::Table(TableId(id)) if id >= OWN);
        touches.rows.retain(|rows| !is_own(rows.space));
        touches.tables.retain(|table| !self.has(table));
        WriteSetEntry { touches: Some(touches), ..note }
    }
}

/// Queries the pinned connection, which alone sees the temporary tables.
struct HomeReader<'a> {
    exec: &'a mut Executor,
    home: ShardId,
}

impl shardline_codec::Query for HomeReader<'_> {
    type Error = Failure;

    async fn query(&mut self, sql: &[u8]) -> Result<Vec<shardline_codec::Row>, Failure> {
        Ok(self.exec.query_shard(self.home, &String::from_utf8_lossy(sql)).await?.rows)
    }
}

impl Executor {
    /// Returns the catalog to plan `sql` with, overlaid with temporary tables if needed.
    pub(crate) fn catalog_of(&self, sql: &[u8]) -> Arc<Catalog> {
        let catalog = self.catalog();
        match self.connections.temporary.home_of(sql) {
            Some(_) => self.connections.temporary.over(catalog),
            // A view may read a shadowed table. In other cases it is read on other connections.
            None if self.connections.temporary.hide_any(&catalog)
                && (self.transaction.is_transactional() || !self.mode().utf8) =>
            {
                self.connections.temporary.over(catalog)
            }
            None if !self.connections.temporary.tables.is_empty()
                && self.may_reach_temporary(sql, &catalog) =>
            {
                self.connections.temporary.over(catalog)
            }
            None => catalog,
        }
    }

    /// Whether a stored function or a trigger of the statement may use a temporary table.
    fn may_reach_temporary(&self, sql: &[u8], catalog: &Catalog) -> bool {
        let is_write = |tokens: Tokens<'_>| tokens.is_any_keyword(0, &WRITES);
        let has_trigger = |table: &Arc<Table>| {
            let mut bodies = table.triggers().iter().map(|it| it.body.as_bytes());
            bodies.any(|body| {
                self.connections.temporary.home_of(body).is_some()
                    || (catalog.has_functions()
                        && reads_tables(body, self.mode(), Some(&table.database), catalog))
            })
        };
        reads_tables(sql, self.mode(), self.state().database(), catalog)
            || (Lexer::tokenize(sql, self.mode()).is_ok_and(is_write)
                && catalog.databases.values().flat_map(|it| it.tables.values()).any(has_trigger))
    }

    /// Makes the pinned connection see the shadowed base tables, within the same transaction. A
    /// server finds temporary tables by thread id, which `pseudo_thread_id` overrides.
    pub(crate) async fn hide_temporary(&mut self) -> Result<(), Failure> {
        let Some(home) = self.connections.temporary.home else { return Ok(()) };
        let other = b"SET SESSION pseudo_thread_id = @@pseudo_thread_id ^ 1073741824";
        // Only this internal statement runs with the privileged role.
        let was_privileged = self.state().is_privileged();
        self.state_mut().set_privileged(true);
        let done = Box::pin(self.on_shard(home, other)).await;
        self.state_mut().set_privileged(was_privileged);
        done.map(|_| ())
    }

    /// Reverts [`Session::hide_temporary`].
    pub(crate) async fn show_temporary(&mut self) -> Result<(), Failure> {
        // A second XOR restores the thread id.
        self.hide_temporary().await.inspect_err(|_| self.connections.temporary.lose())
    }

    /// Builds the error for a broken temporary table connection.
    pub(super) fn temporary_lost(&self, shard: ShardId) -> Failure {
        let name = self.shard_name(shard);
        let reason = "the connection held the session's temporary tables, which are lost";
        SqlError::shard_lost(&name, reason, true).into()
    }

    /// Returns the statement that creates an empty copy of a temporary table; `None` for others.
    pub(crate) async fn copy_of_temporary(
        &mut self,
        Fetch { table, temp_table, .. }: &Fetch,
    ) -> Result<Option<String>, Failure> {
        let Some(home) =
            self.connections.temporary.home.filter(|_| self.connections.temporary.has(table))
        else {
            return Ok(None);
        };
        let full = full_name(table);
        let shown = self.ask_as_utf8(home, &format!("SHOW CREATE TABLE {full}")).await?;
        let text = shown.into_iter().next().and_then(|row| row.into_iter().nth(1).flatten());
        let mut reader = HomeReader { exec: self, home };
        let text =
            Box::pin(exact_definition::correct(&mut reader, table, text.unwrap_or_default()))
                .await?;
        let create =
            shardline_router::compute::definition::temporary(&text, &full, temp_table, true);
        Ok(Some(create.ok_or_else(|| SqlError::no_such_table(&table.database, &table.table))?))
    }

    /// Whether a table is one of the session's temporary ones.
    pub(crate) fn is_temporary(&self, table: &TableName) -> bool {
        self.connections.temporary.has(table)
    }

    pub(crate) async fn ask_as_utf8(
        &mut self,
        shard: ShardId,
        sql: &str,
    ) -> Result<Vec<TextRow>, Failure> {
        let own = self.state().clone();
        // SQL modes change how definitions are printed.
        self.state_mut().set_variable("sql_mode", SqlLiteral::integer(0))?;
        let asked = self.query_shard(shard, sql).await;
        *self.state_mut() = own;
        Ok(texts(asked?))
    }

    /// Returns the shard for temporary tables, pinning a connection first if needed: the open
    /// transaction's, if it has one.
    pub(crate) async fn temporary_home(&mut self) -> Result<ShardId, Failure> {
        if let Some(home) = self.connections.temporary.home {
            return Ok(home);
        }
        let catalog = self.catalog();
        let mut unreachable = SqlError::no_shards().into();
        for shard in self.any_shards(&catalog) {
            match self.connection(shard).await {
                Ok(mut connection) => {
                    self.connections.temporary.keeper = PinnedConnection::default();
                    self.connections.temporary.keeper.keep(&mut connection);
                    self.connections.temporary.home = Some(shard);
                    self.hold_or_release(connection);
                    return Ok(shard);
                }
                Err(Failure::Sql(error)) if error.is_unreachable_shard() => {
                    unreachable = error.into();
                }
                Err(failure) => return Err(failure),
            }
        }
        Err(unreachable)
    }

    /// Unpins the connection once no temporary table is left.
    pub(crate) fn release_temporary(&mut self) {
        if !self.connections.temporary.tables.is_empty() {
            return;
        }
        // A transaction may still hold it.
        if let Some(mut connection) =
            self.connections.temporary.home.and_then(|home| self.connections.temporary.take(home))
        {
            connection.forget_keeper();
            self.connections.temporary.home = None;
        }
    }
}
