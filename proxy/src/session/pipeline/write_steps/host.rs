//! Runs the steps of a write in a session, and collects the client's response.

use super::StatementScope;
use crate::{
    execute::{
        Executor, Position,
        statement::Statement,
        statement_context::{Origin, StatementContext},
    },
    session::{
        Session,
        nested::Response,
        pipeline::{planned::PlannedStatement, unlocked_reads::shards_of},
    },
};
use shardline_backend::state::SqlLiteral;
use shardline_codec::definition::ExactColumn;
use shardline_ddl::shard::exact_definition;
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::memo::SchemaVersion;
use shardline_model::{
    catalog::{Column, Table},
    details::Trigger,
    id::TableId,
};
use shardline_programs::{
    StepError,
    interpreter::{InvalidCopies, Pages, Signature, with_subquery_locks},
    trigger::{Argument, TriggerProgram},
    value::{ResultFormat, TypedValue, Value},
};
use shardline_results::{
    answer::{Protocol, Table as ResultTable},
    diagnostics::{Diagnostics, Level},
};
use shardline_router::{
    plan::{Plan, Scatter, ShardStatement, TableName, shard_tag},
    write_statement::{WriteBody, WriteStatement},
};
use shardline_rowwise::{Host, Outcome};
use shardline_txn_driver::isolation::Isolation;
use shardline_wire::{Capabilities, OkPacket};
use std::mem::{replace, take};

/// A session that runs the steps of one write.
pub(super) struct SessionHost<'s> {
    session: &'s mut Session,
    response: PendingResponse,
    /// Whether the write has a transaction of its own.
    is_autocommit: bool,
    /// Whether it has IGNORE.
    ignores: bool,
    /// The open savepoints, each with the warnings before it.
    savepoints: Vec<(usize, Diagnostics)>,
    invalid_copies: InvalidCopies,
}

/// The warnings and RETURNING rows of the steps.
#[derive(Default)]
pub(super) struct PendingResponse {
    warnings: Diagnostics,
    rows: Option<ResultTable>,
}

impl<'s> SessionHost<'s> {
    pub(super) fn new(
        session: &'s mut Session,
        scope: &StatementScope,
        write: &WriteStatement,
    ) -> Self {
        let is_autocommit = scope.savepoint.is_none();
        Self {
            session,
            is_autocommit,
            ignores: write.ignores,
            response: PendingResponse::default(),
            savepoints: Vec::new(),
            invalid_copies: InvalidCopies::default(),
        }
    }

    /// Undoes the row at which the write has failed.
    pub(super) async fn undo_failed_row(&mut self) -> Result<(), StepError> {
        self.savepoints.truncate(1);
        self.end_savepoint(true).await
    }

    /// Runs a query with expressions of the client.
    async fn evaluating<T>(
        &mut self,
        sql: &[u8],
        run: impl AsyncFnOnce(&mut Session) -> Result<T, StepError>,
    ) -> Result<T, StepError> {
        if self.ignores {
            return Box::pin(self.session.interpreter().ignoring_errors(sql, run)).await;
        }
        Box::pin(run(self.session)).await
    }

    pub(super) fn finish(self) -> PendingResponse {
        self.response
    }
}

async fn read(
    session: &mut Session,
    sql: &[u8],
    format: ResultFormat,
) -> Result<Vec<Vec<TypedValue>>, StepError> {
    let result = session.interpreter().read_typed(sql, format, query_context()).await?;
    let interpreter = session.interpreter();
    let rows = result.rows.iter().map(|row| interpreter.typed_row(&result.columns, row)).collect();
    Ok(for_mode(session, rows))
}

fn for_mode(session: &Session, rows: Vec<Vec<TypedValue>>) -> Vec<Vec<TypedValue>> {
    let mode = session.exec.mode();
    rows.into_iter().map(|row| row.into_iter().map(|it| it.for_mode(mode)).collect()).collect()
}

/// The privileges of the client's statement are checked, and constraints need none.
fn query_context() -> StatementContext {
    StatementContext::of(Origin::Derived)
}

impl Host for SessionHost<'_> {
    type Failure = StepError;
    type Rows = Pages;

    fn error_of(failure: &Self::Failure) -> Option<&SqlError> {
        match failure {
            StepError::Raised(condition) => Some(&condition.error),
            StepError::Ended(_) => None,
        }
    }

    async fn query(&mut self, sql: &[u8]) -> Result<Vec<Vec<Value>>, Self::Failure> {
        let rows = read(self.session, sql, ResultFormat::default()).await?.into_iter();
        Ok(rows.map(|row| row.into_iter().map(TypedValue::into_literal).collect()).collect())
    }

    async fn open_rows(&mut self, sql: &[u8]) -> Result<Pages, Self::Failure> {
        let open = async |session: &mut Session| {
            session.interpreter().open_pages(sql, query_context()).await
        };
        self.evaluating(sql, open).await
    }

    async fn next_rows(&mut self, rows: &mut Pages) -> Result<Vec<Vec<TypedValue>>, Self::Failure> {
        let page = Box::pin(self.session.interpreter().next_page(rows)).await?;
        let rows = Box::pin(self.session.interpreter().described_rows(&page)).await?;
        Ok(for_mode(self.session, rows))
    }

    async fn query_exactly(&mut self, sql: &[u8]) -> Result<Vec<Vec<TypedValue>>, Self::Failure> {
        let run = async |session: &mut Session, sql: &[u8]| {
            let format = session.interpreter().exact_format(sql);
            read(session, sql, format).await
        };
        let locking = async |session: &mut Session| {
            with_subquery_locks(session, (sql, query_context()), run).await
        };
        self.evaluating(sql, locking).await
    }

    async fn is_strict(&mut self) -> Result<bool, Self::Failure> {
        self.session.interpreter().is_strict().await
    }

    async fn check_strict_mode(&mut self) -> Result<(), Self::Failure> {
        self.session.interpreter().check_strict_mode().await
    }

    async fn may_have_row(&mut self, selection: &str) -> Result<bool, Self::Failure> {
        let session = &mut *self.session;
        // Other connections do not see temporary tables.
        if session.exec.temporary().home_of(selection.as_bytes()).is_some() {
            return Ok(true);
        }
        let sql = format!("SELECT 1 FROM {selection}");
        let statement = Statement {
            context: query_context(),
            ..Statement::text(sql.as_bytes(), Position::Only)
        };
        let PlannedStatement { catalog, plan } = session.planned(&statement, None);

        let shards = match plan.map(|it| it.plan) {
            Ok(Plan::Scatter(scatter)) => scatter.parts.iter().map(|it| it.shard).collect(),
            Ok(plan) => shards_of(&plan, &catalog),
            Err(_) => catalog.open_shards(),
        };
        let parts = shards.into_iter().map(|shard| {
            let sql = format!("{} FROM {selection} LIMIT 1", shard_tag(shard));
            ShardStatement { shard, sql: sql.into_bytes() }
        });
        let query = Scatter::step(parts.collect());
        let rows = Box::pin(session.exec.peek(&query)).await;
        Ok(!rows.map_err(StepError::Ended)?.is_empty())
    }

    async fn write(&mut self, sql: &[u8]) -> Result<Outcome, Self::Failure> {
        let before = self.session.exec.values().last_insert_id;
        self.session.exec.diagnostics.clear();
        let context = StatementContext::of(Origin::WriteStep);
        let response = if self.invalid_copies.is_empty() {
            self.session.response_in(sql, Protocol::Text, context).await?
        } else {
            let run = async |session: &mut Session| {
                session.response_in(sql, Protocol::Text, context).await
            };
            let mut interpreter = self.session.interpreter();
            let mut response =
                Box::pin(interpreter.with_invalid_copies(sql, &self.invalid_copies, run)).await?;
            if let Response::Ok(ok) = &mut response {
                ok.warnings = self.session.exec.diagnostics.count();
            }
            response
        };
        let exec = &mut self.session.exec;
        let after = replace(&mut exec.values_mut().last_insert_id, before);
        let mut outcome =
            Outcome { last_insert_id: (after != before).then_some(after), ..Outcome::default() };
        let warnings = take(&mut exec.diagnostics);
        self.response.warnings.append(&warnings);
        match response {
            Response::Ok(ok) => {
                outcome.is_adjusted = warnings.adjustments() == usize::from(ok.warnings);
                outcome.warnings = warnings.conditions();
                let words = ok.info.split(|byte| !byte.is_ascii_digit());
                let mut numbers =
                    words.filter_map(|word| std::str::from_utf8(word).ok()?.parse().ok());
                (outcome.affected, outcome.insert_id) = (ok.affected_rows, ok.last_insert_id);
                outcome.counts = numbers.next().zip(numbers.next());
                let changed = outcome.counts.map_or(ok.affected_rows, |counts| counts.1);
                outcome.is_skipped = ok.warnings > 0 && changed == 0;
            }
            Response::Rows(result) => {
                let more = ResultTable::from(result);
                (outcome.affected, outcome.insert_id) = (more.rows.len() as u64, after);
                match &mut self.response.rows {
                    Some(table) => table.rows.extend(more.rows),
                    None => self.response.rows = Some(more),
                }
            }
        }
        Ok(outcome)
    }

    async fn fire(
        &mut self,
        table: &Table,
        trigger: &Trigger,
        program: &TriggerProgram,
        arguments: Vec<Argument>,
    ) -> Result<Vec<Option<Value>>, Self::Failure> {
        Box::pin(self.session.interpreter().fire_trigger(table, trigger, program, arguments)).await
    }

    async fn fire_appending(
        &mut self,
        table: &Table,
        trigger: &Trigger,
        program: &TriggerProgram,
        firings: Vec<Vec<Argument>>,
    ) -> Result<bool, Self::Failure> {
        Box::pin(self.session.interpreter().fire_appending(table, trigger, program, firings)).await
    }

    async fn can_roll_back(&mut self, table: &Table) -> bool {
        super::can_roll_back(&self.session.exec, table).await
    }

    fn invalid_copies(&mut self) -> &mut InvalidCopies {
        &mut self.invalid_copies
    }

    fn last_insert_id(&self) -> u64 {
        self.session.exec.values().last_insert_id
    }

    fn id_step(&self) -> u64 {
        self.session.exec.variables.id_series().map_or(1, |(step, _)| step)
    }

    async fn claim_ids(&mut self, table: TableId, highest: u64) -> Result<(), Self::Failure> {
        Ok(self.session.exec.shared.sequences.claim(table, highest).await?)
    }

    fn commit_after_lookup(&mut self) {
        let exec = &mut self.session.exec;
        exec.connections.written_mut().looked_up.extend(exec.transaction.branches());
    }

    async fn conversion(&mut self, column: &Column, ignores_errors: bool) -> String {
        self.session.interpreter().column_conversion(column, ignores_errors).await
    }

    async fn is_document(&mut self, table: &Table, column: &Column) -> Result<bool, StepError> {
        Box::pin(self.session.interpreter().is_document(table, column)).await
    }

    async fn signature(&mut self, function: &TableName) -> Result<Signature, StepError> {
        Box::pin(self.session.interpreter().signature(function)).await
    }

    async fn convert(
        &mut self,
        value: Value,
        column: &Column,
        ignores_errors: bool,
    ) -> Result<Value, Self::Failure> {
        Box::pin(self.session.interpreter().convert_for_column(value, column, ignores_errors)).await
    }

    async fn auto_updated_columns(&mut self, table: &Table) -> Result<Vec<usize>, Self::Failure> {
        let (shared, version) =
            (self.session.exec.shared.clone(), SchemaVersion::of(&self.session.exec.catalog()));
        if let Some(known) = shared.memos.auto_updated.get(version, &table.id) {
            return Ok(known);
        }
        let sql = format!(
            "SELECT CAST(column_name AS BINARY) FROM information_schema.columns WHERE table_schema = {} \
             AND table_name = {} AND extra LIKE '%on update%' LIMIT {}",
            Value::Text(table.database.clone()).sql(),
            Value::Text(table.name.clone()).sql(),
            table.columns.len()
        );
        let found = Box::pin(self.session.query_any_shard(sql.as_bytes())).await;
        let names = found.map_err(StepError::Ended)?.rows.into_iter().flatten().flatten();
        let places =
            Vec::from_iter(names.filter_map(|it| table.column_index(str::from_utf8(&it).ok()?)));
        shared.memos.auto_updated.put(version, table.id, places.clone());
        Ok(places)
    }

    async fn exact_column(
        &mut self,
        table: &Table,
        at: usize,
    ) -> Result<ExactColumn, Self::Failure> {
        let (shared, version) =
            (self.session.exec.shared.clone(), SchemaVersion::of(&self.session.exec.catalog()));
        if let Some(known) = shared.memos.exact_columns.get(version, &table.id) {
            return Ok(known[at].clone());
        }
        let read = Box::pin(exact_definition::read_columns(&shared.ddl, table)).await?;
        shared.memos.exact_columns.put(version, table.id, read.clone());
        Ok(read[at].clone())
    }

    fn replace_variable(&mut self, name: &'static str, value: Option<String>) -> Option<String> {
        let state = self.session.exec.state_mut();
        let before = state.variable(name).map(|it| it.as_str().to_owned());
        state.restore_variable(name, value.as_deref().map(SqlLiteral::from_trusted));
        before
    }

    fn adopt_time_zone(&mut self) {
        if let Some(zone) = self.session.programs.replace_next_zone(None) {
            self.session.exec.state_mut().restore_variable("time_zone", zone);
        }
    }

    fn locks_scanned_rows(&self) -> bool {
        matches!(self.session.exec.isolation(), Isolation::RepeatableRead | Isolation::Serializable)
    }

    fn would_open_snapshot(&self) -> bool {
        let exec = &self.session.exec;
        !self.is_autocommit && exec.keeps_one_snapshot() && exec.transaction.snapshot().is_none()
    }

    fn savepoint(&mut self) -> Result<(), Self::Failure> {
        let savepoint = self.session.exec.transaction.set_step_savepoint()?;
        self.savepoints.push((savepoint, self.response.warnings.clone()));
        Ok(())
    }

    async fn end_savepoint(&mut self, undo: bool) -> Result<(), Self::Failure> {
        let Some((savepoint, warnings)) = self.savepoints.pop() else { return Ok(()) };
        if undo {
            self.response.warnings = warnings;
        }
        self.session.exec.end_step_savepoint(savepoint, undo).await.map_err(StepError::Ended)
    }

    fn warn(&mut self, error: &SqlError) {
        self.response.warnings.push(Level::Warning, error.number, error.message.clone());
    }
}

impl PendingResponse {
    /// Responds to the client, once the write has succeeded.
    pub(super) fn send(
        self,
        exec: &mut Executor,
        outcome: Outcome,
        write: &WriteStatement,
        statement: &Statement<'_>,
    ) -> Result<(), Failure> {
        exec.diagnostics = self.warnings;
        exec.values_mut().last_insert_id =
            outcome.last_insert_id.unwrap_or(exec.values().last_insert_id);
        if let Some(rows) = &self.rows {
            return exec.answer_table(rows, statement.protocol, statement.position);
        }
        let warnings = exec.diagnostics.count();
        let info = outcome.counts.map(|(first, second)| match write.body {
            WriteBody::Insert(_) => {
                format!("Records: {first}  Duplicates: {second}  Warnings: {warnings}")
            }
            WriteBody::Change(_) => {
                format!("Rows matched: {first}  Changed: {second}  Warnings: {warnings}")
            }
        });
        // Such a client also counts the rows that IGNORE has skipped.
        let counts_matches = matches!(write.body, WriteBody::Change(_))
            && exec.client.capabilities().contains(Capabilities::FOUND_ROWS);
        let affected_rows =
            outcome.counts.filter(|_| counts_matches).map_or(outcome.affected, |it| it.0);
        exec.note_affected(affected_rows);
        let ok = OkPacket {
            affected_rows,
            last_insert_id: outcome.insert_id,
            warnings,
            info: info.unwrap_or_default().into(),
            ..OkPacket::with_status(exec.status(statement.position))
        };
        exec.client.queue_ok(&ok);
        Ok(())
    }
}
