//! Runs a client's DDL statement with [`shardline_ddl`], and responds.

mod host;

use super::{audit_log::AuditCategory, implicit_commit::commit_before};
use crate::{
    execute::Position,
    session::{Session, nested::Response},
};
use shardline_backend::BackendStatement;
use shardline_ddl::{
    DdlSession,
    job::unlogged_settings::{stopword_warning, time_zone_warning},
    spec::full_name,
    statement::{
        admin, change, check_database, dry_run, existing, exists_already, global_index, job_wait,
        moving_table, new_names::check_new_names, portable, prepare::first_shard, reshard, view,
    },
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{catalog::Catalog, er, sql::quote_identifier};
use shardline_results::diagnostics::Level;
use shardline_router::{
    lexer::Lexer,
    plan::{Ddl, DdlKind, DuplicateHandling, TableName},
};
use shardline_syntax::ddl::Key;
use shardline_wire::{OkPacket, Status};
use std::time::Instant;

impl Session {
    /// Runs a DDL statement and responds to the client.
    pub(crate) async fn ddl(
        &mut self,
        ddl: &Ddl,
        sql: &[u8],
        position: Position,
    ) -> Result<(), Failure> {
        let rewritten = portable::rewrite(&self.exec, ddl);
        let ddl = rewritten.as_ref().unwrap_or(ddl);
        match &ddl.kind {
            DdlKind::CreateTableAs { table, .. } if self.exec.is_temporary(table) => {
                let what =
                    format!("a temporary table would hide '{}' while it is filled", table.table);
                return Err(SqlError::not_supported(what, "give one of them another name").into());
            }
            DdlKind::AlterTable { table, .. } if names_temporary_parent(self, table, &ddl.sql) => {
                let what = "a temporary table hides the parent of the foreign key";
                return Err(SqlError::not_supported(what, "give it another name").into());
            }
            DdlKind::CreateTableAs { query, .. } => {
                commit_before(self, &[&ddl.sql, &b"\n"[..], &sql[query.clone()]].concat()).await?;
            }
            DdlKind::CreateDatabase { .. }
            | DdlKind::AlterDatabase { .. }
            | DdlKind::CreateTable { .. }
            | DdlKind::AlterTable { .. }
            | DdlKind::CreateView { .. } => commit_before(self, &ddl.sql).await?,
            // The router has parsed all of the statement.
            _ => self.commit_implicitly().await?,
        }
        if let Some(changed) = self.change_temporary(&ddl.kind, &ddl.sql).await? {
            self.exec.note_affected(changed.affected_rows);
            let (status, warnings) = (self.exec.status(position), self.exec.diagnostics.count());
            self.exec.client.queue_ok(&OkPacket { status, warnings, ..changed });
            return Ok(());
        }
        // Jobs and the recycle bin use connections of their own.
        if self.exec.state().is_read_only() {
            let text = b"Cannot execute statement in a READ ONLY transaction";
            return Err(SqlError::from_server(1792, *b"25006", text.to_vec()).into());
        }
        check_new_names(&ddl.kind)?;
        self.admit_schema_change(&ddl.kind).await?;
        let is_temporary =
            |tables: &[TableName]| tables.iter().all(|one| self.exec.temporary().has(one));
        if matches!(&ddl.kind, DdlKind::DropTables { tables, .. } if is_temporary(tables)) {
            return self.define(ddl, sql, position).await;
        }
        let concern = match ddl.kind {
            DdlKind::CreateTableAs { .. } => AuditCategory::FilledTable,
            _ => AuditCategory::Schema,
        };
        let own_setting = portable::keep_timestamps(&mut self.exec, ddl);
        let defined =
            self.run_audited(concern, sql, async |own| own.define(ddl, sql, position).await).await;
        portable::restore_timestamp_defaults(&mut self.exec, own_setting);
        defined
    }

    async fn define(&mut self, ddl: &Ddl, sql: &[u8], position: Position) -> Result<(), Failure> {
        let deadline = change::schema_deadline(&self.exec);
        admin::record_details(&self.exec.shared.ddl).await?;
        if !matches!(ddl.kind, DdlKind::Reshard { .. }) {
            // If the move outlasts the wait, the change itself reports it.
            let moving = |catalog: &Catalog| moving_table(catalog, &ddl.kind).map(|it| it.1);
            job_wait::wait_behind(&mut self.exec, deadline, moving).await?;
        }
        let mut affected_rows = 0;
        match &ddl.kind {
            DdlKind::Reshard { table, sharding, background, commented } => {
                let wait =
                    if *background { reshard::Wait::No } else { reshard::Wait::Interruptibly };
                reshard::reshard(self, reshard::ReshardSpec { table, sharding, wait }).await?;
                if !background {
                    global_index::drop_needless_indexes(self, table, deadline).await?;
                }
                if *commented {
                    let kind = DdlKind::AlterTable { table: table.clone(), renamed: None };
                    let comment = Ddl { kind, sql: ddl.sql.clone() };
                    change::change_schema(self, &comment, deadline).await?;
                }
            }
            DdlKind::CreateTableAs { table, if_not_exists, filling, query, .. } => {
                let (if_not_exists, filling) = (*if_not_exists, *filling);
                let query = sql.get(query.clone()).unwrap_or_default();
                let filled = Filled { ddl, table, if_not_exists, filling, query };
                return Box::pin(self.create_filled(filled, deadline, position)).await;
            }
            DdlKind::DropTables { tables, if_exists } => {
                let tables = self.drop_temporary(tables).await?;
                change::drop_tables(self, &tables, *if_exists, deadline).await?;
            }
            DdlKind::DropViews { views, if_exists } => {
                view::drop_views(self, views, *if_exists, deadline).await?;
            }
            DdlKind::DropDatabase { name, .. } => {
                let catalog = self.exec.catalog();
                let tables =
                    catalog.databases.get(name).into_iter().flat_map(|one| one.tables.values());
                affected_rows =
                    tables.filter(|table| !catalog.is_global_index(table.id)).count() as u64;
                drop(catalog);
                change::change_schema(self, ddl, deadline).await?;
                if self.exec.state().database() == Some(name)
                    && !self.exec.catalog().databases.contains_key(name)
                {
                    self.exec.state_mut().set_database(None);
                    self.exec.registration.set_database(None);
                }
                self.forget_sequences();
            }
            DdlKind::CreateTable { table, or_replace: true, like, .. } => {
                if like.as_ref() == Some(table) {
                    let text = format!("Not unique table/alias: '{}'", table.table);
                    return Err(SqlError::from_server(1066, *b"42000", text.into_bytes()).into());
                }
                change::make_way(self, ddl, table, deadline).await?;
                change::change_schema(self, ddl, deadline).await?;
            }
            DdlKind::CreateDatabase { name, .. } => {
                let is_new = !self.exec.catalog().databases.contains_key(name);
                // MySQL counts a database that exists already, too.
                affected_rows = u64::from(is_new || !self.exec.mode().is_mariadb());
                change::change_schema(self, ddl, deadline).await?;
                for problem in existing::register(&self.exec.shared.ddl, name, is_new).await {
                    self.exec.diagnostics.push(Level::Warning, er::NOT_SUPPORTED_YET, problem);
                }
            }
            DdlKind::AlterDatabase { name } => {
                affected_rows = 1;
                Box::pin(super::event::keep_collation(self, name, &ddl.sql)).await?;
                change::change_schema(self, ddl, deadline).await?;
            }
            DdlKind::CreateTable { .. }
            | DdlKind::AlterTable { .. }
            | DdlKind::TruncateTable { .. }
            | DdlKind::CreateView { .. }
            | DdlKind::DropGlobalIndex { .. }
            | DdlKind::RenameTables { .. } => change::change_schema(self, ddl, deadline).await?,
            DdlKind::CreateGlobalIndex { table, name, columns, unique } => {
                check_database(&table.database)?;
                let parts = columns.iter().map(|column| (column.clone(), 0)).collect();
                let key =
                    Key { name: name.clone(), is_unique: *unique, parts, line: String::new() };
                global_index::add_global_indexes(self, table, &[key], deadline).await?;
            }
        }
        if let DdlKind::CreateTable { table, .. } = &ddl.kind {
            Box::pin(change::colocate_awaiting(self, table, deadline)).await?;
        }
        let zone =
            time_zone_warning(self.exec.state(), self.exec.mode(), &self.exec.catalog(), &ddl.kind);
        for warning in stopword_warning(self.exec.state(), &ddl.sql).into_iter().chain(zone) {
            self.exec.diagnostics.push(Level::Warning, er::NOT_SUPPORTED_YET, warning);
        }
        self.exec.note_affected(affected_rows);
        let (warnings, session) =
            (self.exec.diagnostics.count(), std::mem::take(self.exec.client.tracked()));
        let mut ok = OkPacket::with_status(self.exec.status(position));
        if matches!(ddl.kind, DdlKind::DropDatabase { .. }) {
            ok.status = ok.status.union(Status::DB_DROPPED);
        }
        self.exec.client.queue_ok(&OkPacket { affected_rows, warnings, session, ..ok });
        Ok(())
    }

    /// Creates and fills the table, then responds. Drops the table if filling it fails.
    pub(super) async fn create_filled(
        &mut self,
        filled: Filled<'_>,
        deadline: Instant,
        position: Position,
    ) -> Result<(), Failure> {
        let Filled { ddl, table, if_not_exists, filling, query } = filled;
        check_database(&table.database)?;
        let catalog = self.exec.catalog();
        if catalog.table(&table.database, &table.table).is_some() {
            exists_already(&mut self.exec, if_not_exists, SqlError::table_exists(&table.table))?;
            self.exec.values_mut().row_count = 0;
            return self.answer_ok_at(position);
        }
        let own = self.exec.state().names().clone();
        self.exec.state_mut().set_names(own.in_utf8());
        // A connection caches prepared statements by their text, with the columns of that time.
        let current = [format!("/* {} */ ", catalog.planned).as_bytes(), query].concat();
        let prepared = self.prepare_on_shard(&current, &catalog).await;
        self.exec.state_mut().set_names(own);
        let names = names(&*prepared?)?;
        let shard = match self.exec.temporary().home_of(query) {
            Some(home) => home,
            None => first_shard(&catalog)?,
        };
        drop(catalog);
        let create =
            dry_run::dry_run_create_select(&mut self.exec, shard, table, &ddl.sql, query).await?;
        let DdlKind::CreateTableAs { sharding, .. } = &ddl.kind else {
            return Err(SqlError::internal("unexpected kind of schema change").into());
        };
        let kind = DdlKind::CreateTable {
            table: table.clone(),
            if_not_exists: false,
            or_replace: false,
            sharding: sharding.clone(),
            like: None,
        };
        change::change_schema(self, &Ddl { kind, sql: create }, deadline).await?;
        let insert = insert(filling, table, &names, query);
        let inserted = Box::pin(self.response(&insert)).await.map_err(Failure::from);
        // Like all DDL, it commits even without autocommit.
        let committed = self.exec.commit_implicitly().await;
        match inserted.and_then(|response| committed.map(|()| response)) {
            Ok(Response::Ok(ok)) => {
                self.exec.client.queue_ok(&OkPacket { status: self.exec.status(position), ..ok });
                Ok(())
            }
            Ok(Response::Rows(_)) => Err(SqlError::internal("an INSERT returned rows").into()),
            Err(failure) => {
                change::drop_tables(self, std::slice::from_ref(table), true, deadline).await?;
                Err(failure)
            }
        }
    }
}

/// The parts of a `CREATE TABLE .. SELECT` statement.
pub(super) struct Filled<'a> {
    pub(crate) ddl: &'a Ddl,
    pub(crate) table: &'a TableName,
    pub(super) if_not_exists: bool,
    pub(super) filling: DuplicateHandling,
    /// The SELECT, in the client character set.
    pub(crate) query: &'a [u8],
}

/// Returns the quoted names of a query's columns.
pub(crate) fn names(prepared: &BackendStatement) -> Result<Vec<String>, SqlError> {
    let names = prepared.columns.iter().map(|column| {
        let name = String::from_utf8(column.name.to_vec());
        name.map(|name| quote_identifier(&name))
    });
    names.collect::<Result<_, _>>().map_err(|_| {
        SqlError::not_supported("a column name is not valid UTF-8", "SET NAMES utf8mb4 first")
    })
}

/// Builds the statement that inserts the query's rows into the table.
pub(crate) fn insert(
    filling: DuplicateHandling,
    table: &TableName,
    names: &[String],
    query: &[u8],
) -> Vec<u8> {
    let verb = match filling {
        DuplicateHandling::Insert => "INSERT",
        DuplicateHandling::Ignore => "INSERT IGNORE",
        DuplicateHandling::Replace => "REPLACE",
    };
    let head = format!("{verb} INTO {} ({}) ", full_name(table), names.join(", "));
    [head.as_bytes(), query].concat()
}

/// Whether an ALTER TABLE of `child` references a name that a temporary table has.
fn names_temporary_parent(session: &Session, child: &TableName, sql: &[u8]) -> bool {
    let Ok(tokens) = Lexer::tokenize(sql, session.exec.mode()) else { return false };
    let name = |at: usize| tokens.identifier(at).unwrap_or_default().into_owned();
    (0..tokens.len()).filter(|at| tokens.is_keyword(*at, "REFERENCES")).any(|at| {
        let (database, table) = match tokens.text(at + 2) {
            b"." => (name(at + 1), name(at + 3)),
            _ => (child.database.clone(), name(at + 1)),
        };
        session.exec.is_temporary(&TableName { database, table })
    })
}
