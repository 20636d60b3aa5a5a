//! Runs the steps of a [`WritePlan`], where one shard cannot enforce a write's foreign keys, fire its
//! triggers or keep its explicit AUTO_INCREMENT values unique.
//!
//! The write becomes simple statements in the client's transaction. A [`Host`] runs them like any
//! others, so routing, global indexes, moves and commit locks apply to each. The servers'
//! own foreign key checks and triggers are off for them.
//!
//! A row is always written before its constraints are checked, and checks are locking reads. Of two
//! conflicting writers, at least one therefore waits for the other and then sees its row.

mod assigned_columns;
mod batch;
mod cascaded_values;
mod change;
mod clauses;
mod constraints;
mod exact_columns;
pub mod handler;
mod insert;
mod insert_select;
mod local_parents;
mod new_row;
pub mod old_values;
mod quotients;
mod row;
mod scan;
mod source_columns;
mod sql;
mod streaming;
mod update;
mod update_time;
mod upsert;

pub use constraints::{is_about_row, no_parent};
pub use local_parents::has_local_parents;

use row::TableInfo;
use shardline_codec::definition::ExactColumn;
use shardline_error::SqlError;
use shardline_model::{
    catalog::{Catalog, Column, Table},
    details::{RowEvent, Trigger},
    er,
    id::TableId,
};
use shardline_programs::{
    interpreter::{InvalidCopies, Signature},
    trigger::{Argument, TriggerProgram},
    value::{DataType, TypedValue, Value},
};
use shardline_router::{
    lexer::SqlMode,
    plan::TableName,
    write_plan::WritePlan,
    write_statement::{WriteBody, WriteStatement},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum number of rows that one generated statement names.
pub const BATCH_ROWS: usize = 1_000;

/// The session that runs the generated statements.
#[expect(async_fn_in_trait, reason = "it is never used as a trait object")]
pub trait Host {
    /// Why a statement failed.
    type Failure: From<SqlError>;

    /// The unread rows of a query.
    type Rows;

    /// Returns the error if only the statement failed, and the transaction continues.
    fn error_of(failure: &Self::Failure) -> Option<&SqlError>;

    /// Runs a query.
    async fn query(&mut self, sql: &[u8]) -> Result<Vec<Vec<Value>>, Self::Failure>;

    /// Runs a query with expressions of the client, whose values may be stored. Its subqueries lock their rows.
    async fn query_exactly(&mut self, sql: &[u8]) -> Result<Vec<Vec<TypedValue>>, Self::Failure>;

    /// Like [`Self::query_exactly`], for a result that may be of any size.
    async fn open_rows(&mut self, sql: &[u8]) -> Result<Self::Rows, Self::Failure>;

    /// Returns some rows, and none only at the end.
    async fn next_rows(
        &mut self,
        rows: &mut Self::Rows,
    ) -> Result<Vec<Vec<TypedValue>>, Self::Failure>;

    /// Whether the session's SQL mode is strict.
    async fn is_strict(&mut self) -> Result<bool, Self::Failure>;

    /// Fails if the last query had a warning that strict mode makes an error in a write.
    async fn check_strict_mode(&mut self) -> Result<(), Self::Failure>;

    /// Whether a table with a WHERE clause has a row now. It takes no lock and opens no snapshot.
    async fn may_have_row(&mut self, selection: &str) -> Result<bool, Self::Failure>;

    /// Runs a statement with foreign key checks and triggers off. Its warnings and rows are added
    /// to the client's response.
    async fn write(&mut self, sql: &[u8]) -> Result<Outcome, Self::Failure>;

    /// Runs a trigger. Returns the new value of each argument that it changed.
    async fn fire(
        &mut self,
        table: &Table,
        trigger: &Trigger,
        program: &TriggerProgram,
        arguments: Vec<Argument>,
    ) -> Result<Vec<Option<Value>>, Self::Failure>;

    /// Runs a trigger that only appends, once with each list of arguments, and joins its INSERT statements.
    /// Returns false if one of those had a warning, which might have been an error for a single row.
    async fn fire_appending(
        &mut self,
        table: &Table,
        trigger: &Trigger,
        program: &TriggerProgram,
        firings: Vec<Vec<Argument>>,
    ) -> Result<bool, Self::Failure>;

    /// Whether a rollback is known to undo the changes of a table.
    async fn can_roll_back(&mut self, table: &Table) -> bool;

    /// The invalid values that [`Self::write`] accepts, because the statement copies them.
    fn invalid_copies(&mut self) -> &mut InvalidCopies;

    /// The session's LAST_INSERT_ID().
    fn last_insert_id(&self) -> u64;

    /// The distance between the AUTO_INCREMENT values that the proxy generates for one statement.
    fn id_step(&self) -> u64;

    /// Makes sure that no proxy generates this AUTO_INCREMENT value, or a lower one, from now on.
    async fn claim_ids(&mut self, table: TableId, highest: u64) -> Result<(), Self::Failure>;

    /// Notes that the transaction depends on what it has just looked up on every shard: that the
    /// earlier rows with its ids are deleted.
    fn commit_after_lookup(&mut self);

    /// Returns the name of a function that converts its argument as storing it in the column does.
    async fn conversion(&mut self, column: &Column, ignores_errors: bool) -> String;

    /// Whether a column is a `JSON` column of MariaDB.
    async fn is_document(&mut self, table: &Table, column: &Column) -> Result<bool, Self::Failure>;

    /// Reads how a stored function is declared.
    async fn signature(&mut self, function: &TableName) -> Result<Signature, Self::Failure>;

    /// Has a server convert a value as storing it in the column does.
    async fn convert(
        &mut self,
        value: Value,
        column: &Column,
        ignores_errors: bool,
    ) -> Result<Value, Self::Failure>;

    /// Returns the positions of a table's columns with `ON UPDATE CURRENT_TIMESTAMP`.
    async fn auto_updated_columns(&mut self, table: &Table) -> Result<Vec<usize>, Self::Failure>;

    /// Reads the definition of the column at `at` from a server.
    async fn exact_column(
        &mut self,
        table: &Table,
        at: usize,
    ) -> Result<ExactColumn, Self::Failure>;

    /// Sets a system variable to a literal, or to its default. Returns the previous setting.
    fn replace_variable(&mut self, name: &'static str, value: Option<String>) -> Option<String>;

    /// Switches to the `time_zone` that a trigger has set, if any, before the statement ends.
    fn adopt_time_zone(&mut self);

    /// Whether the isolation level is REPEATABLE READ or higher.
    fn locks_scanned_rows(&self) -> bool;

    /// Whether a query could fix the snapshot that the client's later statements read.
    fn would_open_snapshot(&self) -> bool;

    /// Sets a savepoint.
    fn savepoint(&mut self) -> Result<(), Self::Failure>;

    /// Releases the last savepoint, after rolling back to it if `undo` is set.
    async fn end_savepoint(&mut self, undo: bool) -> Result<(), Self::Failure>;

    /// Adds an ignored error to the client's warnings.
    fn warn(&mut self, error: &SqlError);
}

/// The session settings that matter here.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The parsing options.
    pub mode: SqlMode,
    /// `foreign_key_checks`.
    pub checks_foreign_keys: bool,
    /// Whether explicit AUTO_INCREMENT values are checked across shards.
    pub checks_ids: bool,
    /// Whether expressions have side effects, so that each must be evaluated once, outside a write.
    pub calls_functions: bool,
    /// Whether the rows before a failed one stay. The host then rolls back only to its first open savepoint.
    pub keeps_earlier_rows: bool,
}

/// The response to a write.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The affected-row count.
    pub affected: u64,
    /// The insert id of the OK packet.
    pub insert_id: u64,
    /// The new value of LAST_INSERT_ID(), if it changed.
    pub last_insert_id: Option<u64>,
    /// The numbers of the info string: matched and changed rows, or records and duplicates.
    pub counts: Option<(u64, u64)>,
    /// Whether it changed nothing and warned, as when IGNORE skips a duplicate key.
    pub is_skipped: bool,
    /// Whether it warned only about values that it adjusted to their columns.
    pub is_adjusted: bool,
    /// Its warnings.
    pub warnings: Vec<SqlError>,
}

impl Outcome {
    /// Whether IGNORE has skipped a row that violates a CHECK constraint.
    fn has_failed_check(&self) -> bool {
        self.warnings.iter().any(constraints::is_failed_check)
    }
}

/// One execution of a write.
#[derive(Clone, Copy)]
pub struct Request<'r> {
    /// Its steps.
    pub plan: &'r WritePlan,
    /// Its expressions.
    pub statement: &'r WriteStatement,
    /// Its text, without parameter markers.
    pub sql: &'r [u8],
    /// The catalog that it was planned with.
    pub catalog: &'r Catalog,
    /// Its session's settings.
    pub settings: Settings,
}

/// Runs a write. The caller must roll it back if this fails.
///
/// # Errors
/// The error that one server would return, or the host's.
pub async fn run<H: Host>(host: &mut H, request: Request<'_>) -> Result<Outcome, H::Failure> {
    let mut run = Run::new(host, request);
    for change in &request.plan.changes {
        Box::pin(run.read_exact_members(&change.table)).await?;
    }
    match &request.statement.body {
        WriteBody::Insert(insert) => Box::pin(run.insert(insert)).await,
        WriteBody::Change(change) => Box::pin(run.change(change, request.sql)).await,
    }
}

/// The state of a running write.
struct Run<'r, H> {
    host: &'r mut H,
    plan: &'r WritePlan,
    catalog: &'r Catalog,
    settings: Settings,
    ignores: bool,
    /// Whether a row that violates a CHECK constraint is skipped.
    skips_failed_checks: bool,
    returning: Option<&'r [u8]>,
    tables: BTreeMap<TableId, Arc<TableInfo>>,
    /// The tables that referential actions, or earlier targets of the statement, have changed.
    changed: BTreeSet<TableId>,
    /// Whether a trigger or a function may have run, whose writes have referential actions too.
    has_run_program: bool,
    /// The running change and the referential actions below it; for each, the table that it updates.
    updating: Vec<Option<TableId>>,
    /// The deleted rows whose referential actions are running.
    deleting: Vec<(TableId, row::Row)>,
    /// How many rows IGNORE skipped because of a constraint.
    skipped: u64,
    /// How many locked rows a referential action deleted, or took out of the selection, before their turn.
    vanished: u64,
    /// The table and condition of a DELETE that tests each row in its turn.
    scan: Option<scan::Scan>,
}

impl<'r, H: Host> Run<'r, H> {
    fn new(
        host: &'r mut H,
        Request { plan, statement, catalog, settings, .. }: Request<'r>,
    ) -> Self {
        // On MariaDB, IGNORE does not apply to them if VALUES has only one row.
        let is_one_row = matches!(&statement.body, WriteBody::Insert(it) if it.rows.len() == 1);
        Self {
            skips_failed_checks: statement.ignores && !(is_one_row && settings.mode.is_mariadb()),
            host,
            plan,
            catalog,
            settings,
            ignores: statement.ignores,
            returning: statement.returning.as_deref(),
            tables: BTreeMap::new(),
            changed: BTreeSet::new(),
            has_run_program: settings.calls_functions,
            updating: Vec::new(),
            deleting: Vec::new(),
            skipped: 0,
            vanished: 0,
            scan: None,
        }
    }

    fn info(&mut self, table: &Arc<Table>) -> Arc<TableInfo> {
        let describe = || Arc::new(TableInfo::of(table, self.catalog, self.settings));
        self.tables.entry(table.id).or_insert_with(describe).clone()
    }

    /// Fires a table's triggers for one row. Returns the assigned columns of `new`, each once.
    async fn fire(
        &mut self,
        info: &TableInfo,
        (is_before, event): (bool, RowEvent),
        old: &row::Row,
        new: &mut row::Row,
    ) -> Result<Vec<usize>, H::Failure> {
        if is_before && event != RowEvent::Delete {
            self.host.invalid_copies().begin_row();
        }
        let mut assigned = Vec::new();
        for (trigger, program) in info.triggers(is_before, event) {
            let arguments = self.arguments(info, trigger, program, old, new);
            self.has_run_program = true;
            let results = self.host.fire(&info.table, trigger, program, arguments).await?;
            for (variable, value) in program.variables.iter().zip(results) {
                if let Some(value) = value.filter(|_| variable.is_new) {
                    let column = &info.table.columns[variable.column];
                    let typed = TypedValue::of_column(value.clone(), column, true);
                    self.host.invalid_copies().add_for_row(column, &typed);
                    new[variable.column] = Some(value.for_mode(self.settings.mode));
                    if !assigned.contains(&variable.column) {
                        assigned.push(variable.column);
                    }
                }
            }
        }
        Ok(assigned)
    }

    /// Returns the values of a trigger's `OLD` and `NEW` columns.
    fn arguments(
        &mut self,
        info: &TableInfo,
        trigger: &Trigger,
        program: &TriggerProgram,
        old: &[Option<Value>],
        new: &[Option<Value>],
    ) -> Vec<Argument> {
        let copies = self.host.invalid_copies();
        let arguments = program.variables.iter().map(|variable| {
            let row = if variable.is_new { new } else { old };
            let value = row.get(variable.column).cloned().flatten().unwrap_or(Value::Null);
            let column = &info.table.columns[variable.column];
            // Before a row is stored, its values may not have their columns' types yet.
            let is_kept = old.get(variable.column).is_some_and(|it| it.as_ref() == Some(&value));
            let is_written = !trigger.is_before
                && info.has_primary_key()
                && !DataType::of(&column.column_type).pads(&value);
            let is_copied = copies.has(column) && matches!(&value, Value::Text(_));
            let is_stored = !variable.is_new || is_kept || is_written || is_copied;
            Argument { value, is_stored, ignores_errors: self.ignores }
        });
        arguments.collect()
    }

    /// Ends the savepoint of one row. Under IGNORE, a violated constraint skips the row.
    async fn end_row<T>(
        &mut self,
        done: Result<T, H::Failure>,
        warns: bool,
    ) -> Result<Option<T>, H::Failure> {
        let error = done.as_ref().err().and_then(H::error_of);
        let is_ignored = |error: &&SqlError| {
            (self.ignores && constraints::is_violation(error))
                || (self.ignores && error.number == er::GET_ERRMSG)
                || (self.skips_failed_checks && constraints::is_failed_check(error))
        };
        let Some(error) = error.filter(is_ignored) else {
            let done = done?;
            self.host.end_savepoint(false).await?;
            return Ok(Some(done));
        };
        let error = error.clone();
        self.host.end_savepoint(true).await?;
        if warns {
            self.host.warn(&error);
        }
        self.skipped += 1;
        Ok(None)
    }

    /// Ends the savepoint of a statement for several rows. After an error that `may_undo`, the rows
    /// are to run one at a time.
    async fn end_attempt<T>(
        &mut self,
        done: Result<T, H::Failure>,
        may_undo: impl Fn(&SqlError) -> bool,
    ) -> Result<Option<T>, H::Failure> {
        let is_undone = done.as_ref().err().and_then(H::error_of).is_some_and(may_undo);
        let done = if is_undone { None } else { Some(done?) };
        self.host.end_savepoint(is_undone).await?;
        Ok(done)
    }

    /// Runs a query whose result may be of any size. With `is_stored`, strict mode applies to it.
    async fn open_rows(&mut self, sql: &[u8], is_stored: bool) -> Result<H::Rows, H::Failure> {
        let rows = self.host.open_rows(sql).await?;
        if is_stored && !self.ignores {
            self.host.check_strict_mode().await?;
        }
        Ok(rows)
    }

    /// Adds the RETURNING values of a row, or with `None` only their column definitions.
    async fn return_row(
        &mut self,
        info: &TableInfo,
        row: Option<&row::Row>,
    ) -> Result<(), H::Failure> {
        let Some(list) = self.returning else { return Ok(()) };
        let end = match row {
            Some(row) => format!("WHERE {} LIMIT 1 FOR UPDATE", info.locate(&[row])),
            None => "LIMIT 0".to_owned(),
        };
        let rest = format!(" FROM {} {end}", info.name);
        self.host.write(&[b"SELECT ", list, rest.as_bytes()].concat()).await.map(drop)
    }
}
