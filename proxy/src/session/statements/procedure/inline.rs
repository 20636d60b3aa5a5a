//! Triggers, stored functions and events, which the proxy interprets as procedures.

use super::{
    ProcedureStepError,
    context::ProcedureDefinition,
    convert::{Cell, as_query},
    frame::Frame,
};
use crate::{
    error::{SqlError, failure::Failure},
    execute::{answer::Protocol, statement::Statement},
    session::Session,
};
use bytes::Bytes;
use shardline_backend::TextResult;
use shardline_model::event::Event;
use shardline_model::{
    catalog::{Catalog, Table},
    definer::Definer,
    details::Trigger,
};
use shardline_results::answer::Table as ResultTable;
use shardline_router::{
    naming,
    plan::{Routine, TableName},
    procedure::{Target, read::RETURNED},
    side_effects::{self, Call, Evaluation},
};
use shardline_rowwise::Value as RowValue;
use shardline_rowwise::{
    Value,
    trigger::{Argument, TriggerProgram},
};
use shardline_wire::column::ColumnDefinition;
use shardline_wire::connection::Overflow;
use std::{mem::replace, sync::Arc};

impl Session {
    /// Runs a trigger for one row. Returns the new value of each argument that it assigned.
    pub(crate) async fn fire_trigger(
        &mut self,
        table: &Table,
        trigger: &Trigger,
        program: &TriggerProgram,
        arguments: Vec<Argument>,
    ) -> Result<Vec<Option<Value>>, ProcedureStepError> {
        let definition =
            ProcedureDefinition::of_trigger(&self.exec, table, trigger, &program.text)?;
        let name = TableName { database: table.database.clone(), table: trigger.name.clone() };
        let (mut frame, mut given) = (Frame::new(definition.procedure.clone()), Vec::new());
        for (at, Argument { value, is_stored }) in arguments.into_iter().enumerate() {
            let cell =
                Cell::of_value(value, &table.columns[program.variables[at].column], is_stored);
            match is_stored {
                true => frame.values[at] = cell.as_sql(&frame.procedure.variables[at].kind)?,
                false => given.push((Target::Local(at), cell)),
            }
        }
        self.row_by_row
            .in_use
            .push(TableName { database: table.database.clone(), table: table.name.clone() });
        let run = self.run_inline(&definition, &name, &mut frame, given).await;
        self.row_by_row.in_use.pop();
        run?;
        let mut results = vec![None; program.variables.len()];
        for at in frame.assigned.range(..results.len()) {
            let cell =
                self.cell(format!("SELECT {}", frame.values[*at].typed()).as_bytes()).await?;
            results[*at] = Some(Cell::value_of(&cell.column, cell.value.as_deref()));
        }
        Ok(results)
    }

    /// Runs an event. The session belongs to its definer from now on.
    pub(crate) async fn run_event(&mut self, event: &Event) -> Result<(), Failure> {
        if !self.exec.catalog().users.contains_key(&event.definer) {
            return Err(SqlError::no_such_definer(&event.definer).into());
        }
        self.user.clone_from(&event.definer);
        self.exec.registration.set_user(&self.user);
        self.exec.values.user = format!("{}@localhost", self.user);
        self.set_definer(Some(event.definer.clone()));
        let zone = RowValue::Text(event.time_zone.clone()).sql();
        self.response(format!("SET time_zone = {zone}").as_bytes()).await?;
        let text = format!("PROCEDURE event() {}", event.body);
        let settings = (event.sql_mode.as_str(), event.collation.as_str());
        let definition =
            ProcedureDefinition::of_text(&self.exec, &event.database, settings, text.as_bytes())?;
        let name = TableName { database: event.database.clone(), table: event.name.clone() };
        let mut frame = Frame::new(definition.procedure.clone());
        self.discards_results = true;
        Ok(self.run_inline(&definition, &name, &mut frame, Vec::new()).await?)
    }

    /// Runs a body with its definer's privileges, leaving the statement's counters as they are.
    async fn run_inline(
        &mut self,
        definition: &ProcedureDefinition,
        name: &TableName,
        frame: &mut Frame,
        given: Vec<(Target, Cell)>,
    ) -> Result<(), ProcedureStepError> {
        let outer = self.nest()?;
        let before = self.enter_context(definition, name).inspect_err(|_| self.nesting = outer)?;
        let is_checked = replace(&mut self.views_inlined, false);
        let (values, affected) = (&self.exec.values, self.affected);
        let counters = (values.last_insert_id, values.found_rows, values.row_count);
        frame.conversions =
            frame.procedure.variables.iter().map(|it| self.conversion(&it.kind)).collect();
        self.prepare_conversions(frame).await;
        let run = async {
            self.put(frame, given).await?;
            frame.assigned.clear();
            self.run_program(frame, Protocol::Text).await.map_err(|failure| match failure {
                Failure::Sql(error) if self.can_continue_after(&error) => error.into(),
                failure => ProcedureStepError::Ended(failure),
            })
        };
        let run = run.await;
        let values = &mut self.exec.values;
        (values.last_insert_id, values.found_rows, values.row_count) = counters;
        (self.affected, self.views_inlined, self.nesting) = (affected, is_checked, outer);
        self.leave_context(before);
        run
    }

    /// Runs a statement's functions with side effects, then the statement with their results.
    pub(crate) async fn call_functions(
        &mut self,
        statement: Statement<'_>,
        error: SqlError,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let sql = self.with_literals(&statement)?;
        let (mode, database) = (self.exec.mode, self.exec.state.database());
        let found = side_effects::evaluation(&sql, mode, database, &catalog);
        let (calls, query) = match found.filter(|_| !self.row_by_row.is_step) {
            Some(Evaluation::Once(calls)) => (calls, None),
            Some(Evaluation::PerRow(calls, query)) => (calls, Some(query)),
            Some(Evaluation::InWrite) => {
                return Box::pin(self.run_row_by_row(statement, error, catalog)).await;
            }
            None => return Err(error.into()),
        };
        drop(catalog);
        let scope = self.begin_scope()?;
        let run = async {
            let mut given = Vec::new().into_iter();
            if let Some(query) = &query {
                let mut result = self.rows(query).await?;
                let extra: usize = calls.iter().map(|call| call.arguments.len()).sum();
                let columns = result.columns.split_off(result.columns.len() - extra);
                let cells = |row: &mut Vec<Option<Bytes>>| {
                    let values = columns.iter().cloned().zip(row.split_off(row.len() - extra));
                    values.map(|(column, value)| Cell { column, value }).collect::<Vec<_>>()
                };
                let mut arguments: Vec<_> = result.rows.iter_mut().map(cells).collect();
                if arguments.len() != 1 {
                    let table = self.call_for_rows(&calls, result, arguments, error).await?;
                    return Ok(Err(table));
                }
                given = arguments.swap_remove(0).into_iter();
            }
            let mut edits = Vec::new();
            for call in calls {
                let mut arguments: Vec<_> = given.by_ref().take(call.arguments.len()).collect();
                for argument in call.arguments.iter().filter(|_| query.is_none()) {
                    arguments.push(self.cell(&as_query(&sql[argument.clone()], mode)).await?);
                }
                let value = Box::pin(self.call_function(&call.name, arguments)).await?;
                edits.push((call.text, value.into_bytes()));
            }
            let text = naming::replace_keeping_names(&sql, mode, edits);
            // The response waits for the commit.
            self.held(statement.written_as(&text), super::inner::ROWS_BYTES_MAX, Overflow::Send)
                .await
                .map(Ok)
        };
        let done = run.await.map_err(Failure::from);
        let held = match self.end_scope(scope, done).await? {
            Ok(held) => held,
            Err(table) => {
                return self.exec.answer_table(&table, statement.protocol, statement.position);
            }
        };
        self.exec.client.connection.queue_raw(&held.packets);
        self.exec.client.connection.set_sequence(held.sequence);
        Ok(())
    }

    /// Fills in the result columns that are calls. `error` applies if a call is only part of one.
    async fn call_for_rows(
        &mut self,
        calls: &[Call],
        mut result: TextResult,
        arguments: Vec<Vec<Cell>>,
        error: SqlError,
    ) -> Result<ResultTable, ProcedureStepError> {
        let is_utf8 = self.exec.state.names().results().is_none_or(|it| it.starts_with("utf8"));
        for (row, arguments) in result.rows.iter_mut().zip(arguments) {
            let mut arguments = arguments.into_iter();
            for call in calls {
                let at = call.column.filter(|_| is_utf8).ok_or_else(|| error.clone())?;
                let own = arguments.by_ref().take(call.arguments.len()).collect();
                let value = Box::pin(self.call_function(&call.name, own)).await?;
                let Cell { column, value } =
                    self.cell(format!("SELECT {value}").as_bytes()).await?;
                let known = &mut result.columns[at];
                if value.is_some() && column.length >= known.length {
                    *known = ColumnDefinition { name: known.name.clone(), ..column };
                }
                row[at] = value;
            }
        }
        Ok(result.into())
    }

    /// Interprets a function, and returns its result as SQL.
    async fn call_function(
        &mut self,
        name: &TableName,
        arguments: Vec<Cell>,
    ) -> Result<String, ProcedureStepError> {
        let definer: Option<Definer> =
            self.exec.catalog().function(&name.database, &name.table).and_then(|it| it.definer);
        self.check_execute(name, definer.as_ref(), &self.exec.catalog())?;
        let definition =
            ProcedureDefinition { definer, ..self.definition(Routine::Function, name).await? };
        let mut frame = Frame::new(definition.procedure.clone());
        let (expected, got) = (frame.procedure.parameters.len(), arguments.len());
        if expected != got {
            let text = format!(
                "Incorrect number of arguments for FUNCTION {}.{}; expected {expected}, got {got}",
                name.database, name.table
            );
            return Err(SqlError::of_program(1318, b"42000", &text).into());
        }
        if self.functions.contains(name) {
            let text = "Recursive stored functions and triggers are not allowed";
            return Err(SqlError::of_program(1424, b"HY000", text).into());
        }
        let given = (0..).map(Target::Local).zip(arguments).collect();
        self.functions.push(name.clone());
        let run = self.run_inline(&definition, name, &mut frame, given).await;
        self.functions.pop();
        run?;
        if frame.at != RETURNED {
            let text = format!("FUNCTION {} ended without RETURN", name.table);
            return Err(SqlError::of_program(1321, b"2F005", &text).into());
        }
        Ok(frame.values[expected].typed().to_owned())
    }
}
