//! Temporary tables. They are on a connection to one shard that the session keeps, and the session's statements
//! are planned as if they were single tables there: a catalog of its own lies over that of the cluster. When the
//! connection breaks the session ends, as it would on that server.

use super::{
    Session,
    answer::Protocol,
    ddl::{full_name, texts},
    failure::Failure,
    schema::{self, TextRow},
    statement::Statement,
    written::Note,
};
use crate::{error::SqlError, session::Position};
use shardline_backend::{Keeper, PooledConnection, state::SqlLiteral};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    id::{Epoch, ShardId, TableId},
};
use shardline_router::{
    plan::{DdlKind, Filled, TableName, TemporaryTable},
    touch::Space,
};
use shardline_wire::OkPacket;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

/// Identifiers and versions of temporary tables begin here, where the cluster's own never come.
const OWN: u64 = 1 << 63;
/// Most temporary tables of a session.
const TABLES_MAX: usize = 1_000;

/// A session's temporary tables.
#[derive(Default)]
pub(crate) struct Temporary {
    tables: Vec<Arc<Table>>,
    /// Where the connection is. It stays there until the last table is dropped.
    home: Option<ShardId>,
    keeper: Keeper,
    /// Grows with every change of any session's.
    version: u64,
}

impl Temporary {
    /// Whether the session has lost some: it cannot go on.
    pub(super) fn is_lost(&self) -> bool {
        self.home.is_some() && self.keeper.is_lost()
    }

    /// Whether a connection is kept for them.
    pub(super) fn is_any(&self) -> bool {
        self.home.is_some()
    }

    pub(super) fn has(&self, name: &TableName) -> bool {
        let is = |table: &Arc<Table>| table.database == name.database && table.name == name.table;
        self.tables.iter().any(is)
    }

    fn hide_any(&self, catalog: &Catalog) -> bool {
        self.tables.iter().any(|table| catalog.table(&table.database, &table.name).is_some())
    }

    /// Whether the connection is to this shard.
    pub(super) fn is_at(&self, shard: ShardId) -> bool {
        self.home == Some(shard)
    }

    /// The connection, when it is to this shard and not lent.
    pub(super) fn take(&self, shard: ShardId) -> Option<PooledConnection> {
        if self.home == Some(shard) { self.keeper.take() } else { None }
    }

    /// Whether it is to this shard, and something has it.
    pub(super) fn is_lent(&self, shard: ShardId) -> bool {
        self.home == Some(shard) && self.keeper.is_lent()
    }

    /// Whether a transaction wrote on their connection and on others.
    pub(super) fn is_among(&self, writers: &[ShardId]) -> bool {
        writers.len() > 1 && self.home.is_some_and(|home| writers.contains(&home))
    }

    pub(super) fn lose(&self) {
        self.keeper.lose();
    }

    /// The shard that must run a text that any could run: it may name such a table.
    pub(super) fn home_of(&self, sql: &[u8]) -> Option<ShardId> {
        let may_name = |table: &Arc<Table>| {
            let name = table.name.as_bytes();
            // Other names may be written in other ways.
            let plain = name.is_ascii() && !name.contains(&b'`');
            !plain || memchr::memmem::find(sql, name).is_some()
        };
        self.home.filter(|_| self.tables.iter().any(may_name))
    }

    /// The session's tables over a catalog that may have them already, whatever a text names.
    pub(super) fn over_all(&self, catalog: &Arc<Catalog>) -> Arc<Catalog> {
        match self.tables.is_empty() || catalog.under.is_some() {
            true => catalog.clone(),
            false => self.over(catalog.clone()),
        }
    }

    fn over(&self, under: Arc<Catalog>) -> Arc<Catalog> {
        let mut over = Catalog::clone(&under);
        // Plans are kept by this: no other session has it.
        over.planned = Epoch(OWN | (self.version << 32) & !OWN | under.planned.0 & 0xffff_ffff);
        for table in &self.tables {
            if let Some(database) = over.databases.get_mut(&table.database) {
                Arc::make_mut(database).tables.insert(table.name.clone(), table.clone());
            }
        }
        over.under = Some(under);
        Arc::new(over)
    }

    fn forget(&mut self, name: &TableName) {
        self.tables.retain(|table| table.database != name.database || table.name != name.table);
        self.changed();
    }

    fn changed(&mut self) {
        static VERSION: AtomicU64 = AtomicU64::new(1);
        self.version = VERSION.fetch_add(1, Ordering::Relaxed);
    }

    /// Leaves its own tables out of what is to be locked and undone over shards: nobody else sees them.
    pub(super) fn strip(&self, note: Note) -> Note {
        let Some(mut touches) = note.touches else { return note };
        let is_own = |space: Space| matches!(space, Space::Table(TableId(id)) if id >= OWN);
        touches.rows.retain(|rows| !is_own(rows.space));
        touches.tables.retain(|table| !self.has(table));
        Note { touches: Some(touches), ..note }
    }
}

impl Session {
    /// The catalog that a text is planned with.
    pub(super) fn catalog_of(&self, sql: &[u8]) -> Arc<Catalog> {
        let catalog = self.catalog();
        match self.temporary.home_of(sql) {
            Some(_) => self.temporary.over(catalog),
            // A view may read what they hide. Otherwise it is read on other connections.
            None if self.temporary.hide_any(&catalog)
                && (self.transaction.is_transactional() || !self.mode.utf8) =>
            {
                self.temporary.over(catalog)
            }
            // A stored function may name one.
            None if !self.temporary.tables.is_empty()
                && shardline_router::called::reads_tables(
                    sql,
                    self.mode,
                    self.state.database(),
                    &catalog,
                ) =>
            {
                self.temporary.over(catalog)
            }
            None => catalog,
        }
    }

    /// Lets their connection see the real tables, within the same transaction: a server finds temporary ones by the
    /// number of a thread, which replication may set.
    pub(crate) async fn hide_temporary(&mut self) -> Result<(), Failure> {
        let Some(home) = self.temporary.home else { return Ok(()) };
        let other = b"SET SESSION pseudo_thread_id = @@pseudo_thread_id ^ 1073741824";
        // Only this statement, which is ours, runs with the privileged role.
        let was_privileged = self.state.is_privileged();
        self.state.set_privileged(true);
        let done = Box::pin(self.on_shard(home, other)).await;
        self.state.set_privileged(was_privileged);
        done.map(|_| ())
    }

    /// Ends that.
    pub(crate) async fn show_temporary(&mut self) -> Result<(), Failure> {
        // Twice is the number of before.
        self.hide_temporary().await.inspect_err(|_| self.temporary.lose())
    }

    /// What the client is told when the connection to its temporary tables has broken.
    pub(super) fn temporary_lost(&self, shard: ShardId) -> Failure {
        let name = self.shard_name(shard);
        let reason = "the connection has broken that keeps the session's temporary tables";
        SqlError::shard_lost(&name, reason, true).into()
    }

    /// CREATE TEMPORARY TABLE and DROP TEMPORARY TABLE.
    pub(super) async fn temporary_table(
        &mut self,
        statement: &TemporaryTable,
        text: &[u8],
        position: Position,
    ) -> Result<(), Failure> {
        match statement {
            TemporaryTable::Drop { tables, if_exists } => {
                let missing = self.drop_temporary(tables).await?;
                if !missing.is_empty() {
                    self.unknown_tables(missing.iter(), *if_exists)?;
                }
            }
            TemporaryTable::Create { table, or_replace, if_not_exists, filled, sql } => {
                super::ddl::check_database(&table.database)?;
                if self.temporary.has(table) && !or_replace {
                    self.exists_already(*if_not_exists, SqlError::table_exists(&table.table))?;
                } else if let Some(filled) = filled {
                    return self.temporary_filled(table, filled, sql, text, position).await;
                } else {
                    self.make_temporary(table, sql).await?;
                }
            }
        }
        self.values.row_count = 0;
        self.answer_ok_at(position)
    }

    /// Makes a table, and looks what it has become.
    async fn make_temporary(&mut self, table: &TableName, sql: &[u8]) -> Result<(), Failure> {
        if self.temporary.tables.len() >= TABLES_MAX {
            let what = format!("more than {TABLES_MAX} temporary tables of one session");
            return Err(SqlError::not_supported(what, "drop those that are not needed").into());
        }
        let home = self.temporary_home().await?;
        let made = self.on_shard(home, sql).await;
        if made.is_ok() {
            self.learn_temporary(table).await?;
        }
        self.release_temporary();
        made.map(|_| ())
    }

    /// CREATE TEMPORARY TABLE .. SELECT. Where it is going to hide a table that the query may read, the rows wait in another one.
    async fn temporary_filled(
        &mut self,
        table: &TableName,
        filled: &Filled,
        head: &[u8],
        text: &[u8],
        position: Position,
    ) -> Result<(), Failure> {
        let query = text.get(filled.query.clone()).unwrap_or_default();
        if !self.temporary.has(table)
            && self.catalog().table(&table.database, &table.table).is_none()
        {
            return self.fill_temporary(table, filled, head, query, position).await;
        }
        let aside = TableName {
            table: format!("_shardline_rows_{}", self.temporary.version),
            ..table.clone()
        };
        let keep = [format!("CREATE TEMPORARY TABLE {} AS ", full_name(&aside)).as_bytes(), query]
            .concat();
        self.run_inside(&keep, Protocol::Text).await?;
        let kept = format!("SELECT * FROM {}", full_name(&aside));
        let made = self.fill_temporary(table, filled, head, kept.as_bytes(), position).await;
        // The answer is told by now, and a session whose connection has broken ends.
        let _ = self.drop_temporary(&[aside]).await;
        made
    }

    async fn fill_temporary(
        &mut self,
        table: &TableName,
        filled: &Filled,
        head: &[u8],
        query: &[u8],
        position: Position,
    ) -> Result<(), Failure> {
        // Where the session's other temporary tables are, the query is understood.
        self.temporary_home().await?;
        let catalog = self.catalog_of(query);
        let prepared = self.prepare_on_shard(query, &catalog).await;
        drop(catalog);
        let names = prepared.and_then(|prepared| Ok(super::ddl::filled::names(&prepared)?));
        let names = match names {
            Ok(names) => names,
            Err(failure) => {
                self.release_temporary();
                return Err(failure);
            }
        };
        let mut sql = head.to_vec();
        super::ddl::filled::without_rows(&mut sql, query);
        self.make_temporary(table, &sql).await?;
        let insert = super::ddl::filled::insert(filled.filling, table, &names, query);
        let statement = Statement::text(&insert, position);
        let inserted = Box::pin(self.statement(statement, None, Instant::now())).await;
        if inserted.is_err() {
            self.drop_temporary(std::slice::from_ref(table)).await?;
        }
        inserted
    }

    /// Drops those that are temporary; the others are given back.
    pub(super) async fn drop_temporary(
        &mut self,
        tables: &[TableName],
    ) -> Result<Vec<TableName>, Failure> {
        let (own, others): (Vec<TableName>, Vec<TableName>) =
            tables.iter().cloned().partition(|table| self.temporary.has(table));
        if let Some(home) = self.temporary.home.filter(|_| !own.is_empty()) {
            let names: Vec<String> = own.iter().map(full_name).collect();
            let sql = format!("DROP TEMPORARY TABLE {}", names.join(","));
            self.on_shard(home, sql.as_bytes()).await?;
            own.iter().for_each(|table| self.temporary.forget(table));
            self.release_temporary();
        }
        Ok(others)
    }

    /// A schema change of a temporary table, by a statement that ordinary tables have too. What the server answers;
    /// None when it is none.
    pub(super) async fn change_temporary(
        &mut self,
        kind: &DdlKind,
        sql: &[u8],
    ) -> Result<Option<OkPacket>, Failure> {
        let changed = match kind {
            DdlKind::AlterTable { table, renamed } => {
                vec![(table, renamed.as_ref().unwrap_or(table))]
            }
            DdlKind::TruncateTable { table } => vec![(table, table)],
            DdlKind::RenameTables { pairs } => pairs.iter().map(|(old, new)| (old, new)).collect(),
            _ => return Ok(None),
        };
        let Some(home) = self.temporary.home else { return Ok(None) };
        let own = changed.iter().filter(|(old, _)| self.temporary.has(old)).count();
        if own == 0 {
            return Ok(None);
        }
        if own < changed.len() {
            let what = "temporary tables and others are renamed by one statement";
            return Err(SqlError::not_supported(what, "rename them one by one").into());
        }
        let answer = self.on_shard(home, sql).await?;
        for (old, new) in changed {
            self.temporary.forget(old);
            self.learn_temporary(new).await?;
        }
        Ok(Some(answer))
    }

    /// The statement that makes a copy of a temporary table without its rows; None for any other table.
    pub(crate) async fn copy_of_temporary(
        &mut self,
        table: &TableName,
    ) -> Result<Option<String>, Failure> {
        let Some(home) = self.temporary.home.filter(|_| self.temporary.has(table)) else {
            return Ok(None);
        };
        let full = full_name(table);
        let shown = self.ask_as_utf8(home, &format!("SHOW CREATE TABLE {full}")).await?;
        let text = shown.into_iter().next().and_then(|row| row.into_iter().nth(1).flatten());
        let columns = text.as_deref().and_then(|text| text.split_once('('));
        match columns {
            Some((_, columns)) => Ok(Some(format!("CREATE TEMPORARY TABLE {full} ({columns}"))),
            None => Err(SqlError::no_such_table(&table.database, &table.table).into()),
        }
    }

    /// Whether a table is one of the session's temporary ones.
    pub(crate) fn is_temporary(&self, table: &TableName) -> bool {
        self.temporary.has(table)
    }

    /// The shard of the session's temporary tables, with a connection that is kept: the one of the open transaction,
    /// if it has one.
    async fn temporary_home(&mut self) -> Result<ShardId, Failure> {
        if let Some(home) = self.temporary.home {
            return Ok(home);
        }
        let catalog = self.catalog();
        let mut unreachable = SqlError::no_shards().into();
        for shard in self.any_shards(&catalog) {
            match self.connection(shard).await {
                Ok(mut connection) => {
                    self.temporary.keeper = Keeper::default();
                    self.temporary.keeper.keep(&mut connection);
                    self.temporary.home = Some(shard);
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

    /// Gives the connection up when no table needs it.
    fn release_temporary(&mut self) {
        if !self.temporary.tables.is_empty() {
            return;
        }
        // A transaction may have it still.
        if let Some(mut connection) = self.temporary.home.and_then(|home| self.temporary.take(home))
        {
            connection.forget_keeper();
            self.temporary.home = None;
        }
    }

    /// Reads the definition of a table that was made or altered.
    async fn learn_temporary(&mut self, table: &TableName) -> Result<(), Failure> {
        let Some(home) = self.temporary.home else { return Ok(()) };
        let full = full_name(table);
        let columns = self.ask_as_utf8(home, &format!("SHOW FULL COLUMNS FROM {full}")).await?;
        let keys = self.ask_as_utf8(home, &format!("SHOW INDEX FROM {full}")).await?;
        let is_unique = |row: &TextRow| row.get(1).is_some_and(|not| not.as_deref() == Some("0"));
        let keys = keys.into_iter().filter(is_unique).map(|row| only(&row, &[2, 4])).collect();
        let columns = columns.iter().map(|row| only(row, &[0, 1, 2, 3, 5, 6])).collect();
        let definition = schema::definition(columns, keys)
            .ok_or_else(|| SqlError::no_such_table(&table.database, &table.table))?;
        self.temporary.forget(table);
        self.temporary.tables.push(Arc::new(Table {
            id: TableId(OWN | self.temporary.version),
            database: table.database.clone(),
            name: table.table.clone(),
            kind: TableKind::Single { shard: home },
            columns: definition.columns,
            unique_keys: definition.unique_keys,
            auto_increment: definition.auto_increment,
            view: None,
            definer: None,
        }));
        Ok(())
    }

    async fn ask_as_utf8(&mut self, shard: ShardId, sql: &str) -> Result<Vec<TextRow>, Failure> {
        let own = self.state.clone();
        // Modes change how definitions are written.
        let set = self.state.set_variable("sql_mode", SqlLiteral::integer(0));
        set.map_err(|error| SqlError::internal(error.to_string()))?;
        let asked = self.ask_shard(shard, sql).await;
        self.state = own;
        Ok(texts(asked?))
    }
}

fn only(row: &TextRow, places: &[usize]) -> TextRow {
    places.iter().map(|place| row.get(*place).cloned().flatten()).collect()
}
