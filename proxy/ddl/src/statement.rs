//! Schema changes. A statement is analyzed, dry-run on an empty table and registered in the
//! catalog; a cluster job then applies it on the shards. Modules are listed in reading order.

mod algorithm;
mod alter_table;
pub mod constant_defaults;
mod create_table;
mod history_partitions;
mod implicit_indexes;
pub mod new_names;
mod online;
pub mod portable;
pub mod prepare;
mod reattachment;
mod rebuild_zone;
pub mod recycle;
mod replay_safety;
mod row_order;

pub mod program;
pub mod view;

pub mod global_index;

pub mod dry_run;
mod scratch_conflict;
mod trial;
mod undo;
mod unsharded;
mod values;

pub mod admin;
mod binlog_filter;
pub mod change;
pub mod existing;
pub mod job_wait;
pub mod repair;
pub mod reshard;
mod reshard_keys;
pub mod sequence;
pub mod temporary_row_id;

pub use dry_run::dry_run_program;
pub use dry_run::with_strings_in;

use crate::{
    DdlExecutor, foreign_keys,
    information_schema::{self, Definition},
    shard::definition::texts,
    sharding,
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::Catalog,
    change::{Change, ChangeError},
    id::{JobId, ShardId},
    table_definition::TableSharding,
};
use shardline_router::{
    plan::{DdlKind, ShardingClause, TableName},
    reserved::{is_hidden_database, is_system_database},
    rule,
};

async fn read_definition(
    exec: &mut impl DdlExecutor,
    shard: ShardId,
    table: &TableName,
) -> Result<Definition, Failure> {
    let TableName { database, table: name } = table;
    let columns = exec.query_shard(shard, &information_schema::columns_sql(database, name)).await?;
    let keys =
        exec.query_shard(shard, &information_schema::unique_keys_sql(database, name)).await?;
    information_schema::definition(texts(columns), texts(keys))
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
pub fn moving_table(catalog: &Catalog, kind: &DdlKind) -> Option<(String, JobId)> {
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

/// Fails if clients may not create objects in this database.
pub fn check_database(name: &str) -> Result<(), SqlError> {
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

/// Returns `error`, or downgrades it to a note if IF [NOT] EXISTS was given.
pub fn exists_already(
    exec: &mut impl DdlExecutor,
    tolerated: bool,
    error: SqlError,
) -> Result<(), Failure> {
    if !tolerated {
        return Err(error.into());
    }
    // The shards may already have returned the note.
    if exec.diagnostics().count() == 0 {
        exec.push_note(error.number, error.message);
    }
    Ok(())
}

/// Reports the missing tables of a DROP TABLE.
pub fn unknown_tables<'t>(
    exec: &mut impl DdlExecutor,
    missing: impl Iterator<Item = &'t TableName>,
    tolerated: bool,
) -> Result<(), Failure> {
    let names: Vec<_> = missing.map(|name| format!("{}.{}", name.database, name.table)).collect();
    exists_already(exec, tolerated, SqlError::unknown_table(&names.join(",")))
}

/// Appends the query to a CREATE TABLE prefix, so that the table gets its columns but no rows.
pub fn without_rows(head: &mut Vec<u8>, query: &[u8]) {
    let with = query.get(..4).is_some_and(|word| word.eq_ignore_ascii_case(b"with"));
    let (before, behind): (&[u8], &[u8]) = match with {
        true => (b" AS SELECT * FROM (", b") AS `query` LIMIT 0"),
        false => (b" AS (", b") LIMIT 0"),
    };
    head.extend_from_slice(before);
    head.extend_from_slice(query);
    head.extend_from_slice(behind);
}
