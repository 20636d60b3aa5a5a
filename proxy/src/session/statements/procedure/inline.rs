//! Triggers and stored functions that the proxy interprets as part of a statement.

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
use shardline_model::{
    catalog::{Catalog, Table},
    definer::Definer,
    details::Trigger,
};
use shardline_router::{
    naming,
    plan::{Routine, TableName},
    procedure::{Target, read::RETURNED},
    side_effects::{self, Call},
};
use shardline_rowwise::{
    Value,
    trigger::{Argument, TriggerProgram},
};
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
        let calls = side_effects::calls(&sql, self.exec.mode, self.exec.state.database(), &catalog);
        drop(catalog);
        if calls.is_empty() {
            return Err(error.into());
        }
        let scope = self.begin_scope()?;
        let run = async {
            let mut edits = Vec::new();
            for call in calls {
                let value = Box::pin(self.call_function(&call, &sql)).await?;
                edits.push((call.text, value.into_bytes()));
            }
            let text = naming::replace_keeping_names(&sql, self.exec.mode, edits);
            // The response waits for the commit.
            self.held(statement.written_as(&text), super::inner::ROWS_BYTES_MAX, Overflow::Send)
                .await
        };
        let done = run.await.map_err(Failure::from);
        let held = self.end_scope(scope, done).await?;
        self.exec.client.connection.queue_raw(&held.packets);
        self.exec.client.connection.set_sequence(held.sequence);
        Ok(())
    }

    /// Interprets a function, and returns its result as SQL.
    async fn call_function(
        &mut self,
        call: &Call,
        sql: &[u8],
    ) -> Result<String, ProcedureStepError> {
        let name = &call.name;
        let definer: Option<Definer> =
            self.exec.catalog().function(&name.database, &name.table).and_then(|it| it.definer);
        self.check_execute(name, definer.as_ref(), &self.exec.catalog())?;
        let definition =
            ProcedureDefinition { definer, ..self.definition(Routine::Function, name).await? };
        let mut frame = Frame::new(definition.procedure.clone());
        let (expected, got) = (frame.procedure.parameters.len(), call.arguments.len());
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
        let mut given = Vec::new();
        for (at, argument) in call.arguments.iter().enumerate() {
            given.push((
                Target::Local(at),
                self.cell(&as_query(&sql[argument.clone()], self.exec.mode)).await?,
            ));
        }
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
