//! Schema changes. A statement is analyzed, dry-run on an empty table and registered in the
//! catalog; a cluster job then applies it on the shards. Modules are listed in reading order.

mod algorithm;
mod alter_table;
pub(super) mod constant_defaults;
mod create_table;
mod history_partitions;
mod implicit_indexes;
mod new_names;
mod online;
mod portable;
mod prepare;
mod reattachment;
mod rebuild_zone;
pub(crate) mod recycle;
mod replay_safety;
mod row_order;

pub(super) mod program;
mod view;

pub(crate) mod global_index;

mod dry_run;
mod scratch_conflict;
mod trial;
mod undo;
mod unsharded;
mod values;

pub(crate) mod admin;
mod binlog_filter;
mod change;
mod existing;
mod job_wait;
pub(super) mod repair;
mod reshard;
mod reshard_keys;
pub(crate) mod temporary_row_id;

pub(super) use dry_run::dry_run_program;
pub(crate) use dry_run::with_strings_in;

use super::{audit_log::AuditCategory, implicit_commit::commit_before};
use crate::cluster::schema_change::unlogged_settings::{stopword_warning, time_zone_warning};
use crate::{
    cluster::schema::{self, Definition, full_name, texts},
    error::{SqlError, failure::Failure},
    execute::{
        Executor, Position,
        diagnostics::Level,
        settings::{is_hidden_database, is_system_database},
        statement::Statement,
    },
    session::Session,
};
use new_names::check_new_names;
use prepare::first_shard;
use shardline_backend::BackendStatement;
use shardline_ddl::{foreign_keys, sharding};
use shardline_model::{
    catalog::Catalog,
    change::{Change, ChangeError},
    er,
    id::{JobId, ShardId},
    sql::quote_identifier,
    table_definition::TableSharding,
};
use shardline_router::{
    lexer::Lexer,
    plan::{Ddl, DdlKind, DuplicateHandling, ShardingClause, TableName},
    rule,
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
            _ => self.exec.commit_implicitly().await?,
        }
        if let Some(changed) = self.change_temporary(&ddl.kind, &ddl.sql).await? {
            self.exec.note_affected(changed.affected_rows);
            let (status, warnings) = (self.exec.status(position), self.exec.diagnostics.count());
            self.exec.client.queue_ok(&OkPacket { status, warnings, ..changed });
            return Ok(());
        }
        // Jobs and the recycle bin use connections of their own.
        if self.exec.state.is_read_only() {
            let text = b"Cannot execute statement in a READ ONLY transaction";
            return Err(SqlError::from_server(1792, *b"25006", text.to_vec()).into());
        }
        check_new_names(&ddl.kind)?;
        self.admit_schema_change(&ddl.kind).await?;
        let is_temporary =
            |tables: &[TableName]| tables.iter().all(|one| self.exec.temporary.has(one));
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
        admin::record_details(&self.exec.shared).await?;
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
                self.reshard(reshard::ReshardSpec { table, sharding, wait }).await?;
                if !background {
                    self.drop_needless_indexes(table, deadline).await?;
                }
                if *commented {
                    let kind = DdlKind::AlterTable { table: table.clone(), renamed: None };
                    let comment = Ddl { kind, sql: ddl.sql.clone() };
                    self.change_schema(&comment, deadline).await?;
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
                self.drop_tables(&tables, *if_exists, deadline).await?;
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
                self.change_schema(ddl, deadline).await?;
                if self.exec.state.database() == Some(name)
                    && !self.exec.catalog().databases.contains_key(name)
                {
                    self.exec.state.set_database(None);
                    self.exec.registration.set_database(None);
                }
                self.forget_sequences();
            }
            DdlKind::CreateTable { table, or_replace: true, like, .. } => {
                if like.as_ref() == Some(table) {
                    let text = format!("Not unique table/alias: '{}'", table.table);
                    return Err(SqlError::from_server(1066, *b"42000", text.into_bytes()).into());
                }
                self.make_way(ddl, table, deadline).await?;
                self.change_schema(ddl, deadline).await?;
            }
            DdlKind::CreateDatabase { name, .. } => {
                let is_new = !self.exec.catalog().databases.contains_key(name);
                // MySQL counts a database that exists already, too.
                affected_rows = u64::from(is_new || !self.exec.mode.is_mariadb());
                self.change_schema(ddl, deadline).await?;
                for problem in existing::register(&self.exec.shared, name, is_new).await {
                    self.exec.diagnostics.push(Level::Warning, er::NOT_SUPPORTED_YET, problem);
                }
            }
            DdlKind::AlterDatabase { name } => {
                affected_rows = 1;
                Box::pin(super::event::keep_collation(self, name, &ddl.sql)).await?;
                self.change_schema(ddl, deadline).await?;
            }
            DdlKind::CreateTable { .. }
            | DdlKind::AlterTable { .. }
            | DdlKind::TruncateTable { .. }
            | DdlKind::CreateView { .. }
            | DdlKind::DropGlobalIndex { .. }
            | DdlKind::RenameTables { .. } => self.change_schema(ddl, deadline).await?,
            DdlKind::CreateGlobalIndex { table, name, columns, unique } => {
                check_database(&table.database)?;
                let parts = columns.iter().map(|column| (column.clone(), 0)).collect();
                let key =
                    Key { name: name.clone(), is_unique: *unique, parts, line: String::new() };
                self.add_global_indexes(table, &[key], deadline).await?;
            }
        }
        if let DdlKind::CreateTable { table, .. } = &ddl.kind {
            Box::pin(self.colocate_awaiting(table, deadline)).await?;
        }
        let zone =
            time_zone_warning(&self.exec.state, self.exec.mode, &self.exec.catalog(), &ddl.kind);
        for warning in stopword_warning(&self.exec.state, &ddl.sql).into_iter().chain(zone) {
            self.exec.diagnostics.push(Level::Warning, er::NOT_SUPPORTED_YET, warning);
        }
        self.exec.note_affected(affected_rows);
        let (warnings, session) =
            (self.exec.diagnostics.count(), std::mem::take(&mut self.exec.tracked));
        let mut ok = OkPacket::with_status(self.exec.status(position));
        if matches!(ddl.kind, DdlKind::DropDatabase { .. }) {
            ok.status = ok.status.union(Status::DB_DROPPED);
        }
        self.exec.client.queue_ok(&OkPacket { affected_rows, warnings, session, ..ok });
        Ok(())
    }

    /// For CREATE OR REPLACE: validates the new table, then drops the old one.
    async fn make_way(
        &mut self,
        ddl: &Ddl,
        table: &TableName,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let mut without = Catalog::clone(&self.exec.catalog());
        let (database, name) = (table.database.clone(), table.table.clone());
        let Some(found) = without.table(&database, &name) else { return Ok(()) };
        if found.is_view() {
            return Err(SqlError::is_a_view(&database, &name).into());
        }
        let dropped = without.apply(&Change::DropTable { database, name });
        dropped.map_err(|error| SqlError::invalid_sharding(error.to_string()))?;
        prepare::prepared(self, &without, ddl).await?;
        Box::pin(dry_run::check_parents(&mut self.exec, &without, table, &ddl.sql)).await?;
        self.drop_tables(std::slice::from_ref(table), true, deadline).await
    }

    /// Returns `error`, or downgrades it to a note if IF [NOT] EXISTS was given.
    pub(super) fn exists_already(
        &mut self,
        tolerated: bool,
        error: SqlError,
    ) -> Result<(), Failure> {
        if !tolerated {
            return Err(error.into());
        }
        // The shards may already have returned the note.
        if self.exec.diagnostics.count() == 0 {
            self.exec.push_note(error.number, error.message);
        }
        Ok(())
    }

    /// Reports the missing tables of a DROP TABLE.
    pub(super) fn unknown_tables<'t>(
        &mut self,
        missing: impl Iterator<Item = &'t TableName>,
        tolerated: bool,
    ) -> Result<(), Failure> {
        let names: Vec<_> =
            missing.map(|name| format!("{}.{}", name.database, name.table)).collect();
        self.exists_already(tolerated, SqlError::unknown_table(&names.join(",")))
    }

    fn forget_sequences(&self) {
        let catalog = self.exec.catalog();
        self.exec.shared.sequences.retain(|table| catalog.table_by_id(table).is_some());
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
            self.exists_already(if_not_exists, SqlError::table_exists(&table.table))?;
            self.exec.values.row_count = 0;
            return self.answer_ok_at(position);
        }
        let own = self.exec.state.names().clone();
        self.exec.state.set_names(own.in_utf8());
        // A connection caches prepared statements by their text, with the columns of that time.
        let current = [format!("/* {} */ ", catalog.planned).as_bytes(), query].concat();
        let prepared = self.prepare_on_shard(&current, &catalog).await;
        self.exec.state.set_names(own);
        let names = names(&*prepared?)?;
        let shard = match self.exec.temporary.home_of(query) {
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
        self.change_schema(&Ddl { kind, sql: create }, deadline).await?;
        let insert = insert(filling, table, &names, query);
        let statement = Statement::text(&insert, position);
        let inserted = Box::pin(self.statement(statement, None, Instant::now())).await;
        if inserted.is_err() {
            // Without autocommit a transaction is open that uses the table.
            self.exec.commit_implicitly().await?;
            self.drop_tables(std::slice::from_ref(table), true, deadline).await?;
        }
        inserted
    }
}

async fn read_definition(
    exec: &mut Executor,
    shard: ShardId,
    table: &TableName,
) -> Result<Definition, Failure> {
    let TableName { database, table: name } = table;
    let columns = exec.query_shard(shard, &schema::columns_sql(database, name)).await?;
    let keys = exec.query_shard(shard, &schema::unique_keys_sql(database, name)).await?;
    schema::definition(texts(columns), texts(keys))
        .ok_or_else(|| SqlError::no_such_table(database, name).into())
}

/// A table to be created.
#[derive(Clone, Copy)]
struct NewTable<'a> {
    table: &'a TableName,
    sharding: Option<&'a ShardingClause>,
    like: Option<&'a TableName>,
}

impl NewTable<'_> {
    /// Chooses the sharding: from the clause, else the LIKE table, else a rule, else single.
    fn sharding(
        &self,
        definition: &Definition,
        catalog: &Catalog,
    ) -> Result<TableSharding, SqlError> {
        if let Some(clause) = self.sharding {
            return sharding::sharding_from_clause(clause, &definition.columns, catalog);
        }
        let like = self.like.and_then(|like| catalog.table(&like.database, &like.table));
        if let Some(other) = like {
            return Ok(sharding::declared_like(other, catalog));
        }
        let Some(rule) = catalog.rule_for(&self.table.database, &self.table.table) else {
            return Ok(TableSharding::Single { shard: None });
        };
        let clause = rule::parse(&rule.clause).map_err(|refusal| SqlError::refused(&refusal))?;
        let clause = sharding::in_database(clause, &self.table.database);
        sharding::sharding_from_clause(&clause, &definition.columns, catalog)
    }
}

/// Rejects DDL on tables whose rows are being moved, before any shard applies it.
fn check_not_moving(catalog: &Catalog, kind: &DdlKind) -> Result<(), SqlError> {
    moving_table(catalog, kind).map_or(Ok(()), |(reason, _)| Err(SqlError::table_moves(reason)))
}

/// Describes a table of the statement whose rows are being moved, and returns the job.
fn moving_table(catalog: &Catalog, kind: &DdlKind) -> Option<(String, JobId)> {
    let check = |table: &TableName| catalog.check_table_not_moving(&table.database, &table.table);
    let rests = match kind {
        DdlKind::CreateDatabase { .. } | DdlKind::AlterDatabase { .. } => Ok(()),
        DdlKind::DropDatabase { name, .. } => {
            let mut tables = catalog.databases.get(name).into_iter().flat_map(|d| d.tables.keys());
            tables.try_for_each(|table| catalog.check_table_not_moving(name, table))
        }
        // The catalog rejects a new table that is colocated with one being moved.
        DdlKind::CreateTable { .. } | DdlKind::CreateTableAs { .. } => Ok(()),
        // Views have no rows.
        DdlKind::CreateView { .. } | DdlKind::DropViews { .. } => Ok(()),
        DdlKind::AlterTable { table, .. }
        | DdlKind::TruncateTable { table }
        | DdlKind::CreateGlobalIndex { table, .. }
        | DdlKind::DropGlobalIndex { table, .. }
        | DdlKind::Reshard { table, .. } => check(table),
        DdlKind::DropTables { tables, .. } => tables.iter().try_for_each(check),
        DdlKind::RenameTables { pairs } => pairs.iter().try_for_each(|(old, _)| check(old)),
    };
    match rests {
        Err(error @ ChangeError::TableMoves { job, .. }) => Some((error.to_string(), job)),
        Ok(()) | Err(_) => None,
    }
}

pub(super) fn check_database(name: &str) -> Result<(), SqlError> {
    if name.is_empty() {
        return Err(SqlError::no_database());
    }
    let is_ours = name.eq_ignore_ascii_case("shardline");
    if is_ours || is_system_database(name) || is_hidden_database(name) {
        return Err(SqlError::protected_database(name));
    }
    Ok(())
}

fn rename(old: &TableName, new: &TableName) -> Change {
    Change::RenameTable {
        database: old.database.clone(),
        name: old.table.clone(),
        to_database: new.database.clone(),
        to_name: new.table.clone(),
    }
}

/// Builds the catalog change for an ALTER TABLE.
fn replacement(table: &TableName, definition: Definition) -> Change {
    let Definition { columns, unique_keys, auto_increment } = definition;
    Change::ReplaceTable {
        database: table.database.clone(),
        name: table.table.clone(),
        columns,
        unique_keys,
        auto_increment,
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

/// Appends the query to a CREATE TABLE prefix, so that the table gets its columns but no rows.
pub(crate) fn without_rows(head: &mut Vec<u8>, query: &[u8]) {
    let with = query.get(..4).is_some_and(|word| word.eq_ignore_ascii_case(b"with"));
    let (before, behind): (&[u8], &[u8]) = match with {
        true => (b" AS SELECT * FROM (", b") AS `query` LIMIT 0"),
        false => (b" AS (", b") LIMIT 0"),
    };
    head.extend_from_slice(before);
    head.extend_from_slice(query);
    head.extend_from_slice(behind);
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
    let Ok(tokens) = Lexer::tokenize(sql, session.exec.mode) else { return false };
    let name = |at: usize| tokens.identifier(at).unwrap_or_default().into_owned();
    (0..tokens.len()).filter(|at| tokens.is_keyword(*at, "REFERENCES")).any(|at| {
        let (database, table) = match tokens.text(at + 2) {
            b"." => (name(at + 1), name(at + 3)),
            _ => (child.database.clone(), name(at + 1)),
        };
        session.exec.is_temporary(&TableName { database, table })
    })
}
