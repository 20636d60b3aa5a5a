//! Triggers, stored functions and events, which the proxy interprets as procedures.

use super::{
    ProcedureStepError,
    context::ProcedureDefinition,
    convert::Cell,
    frame::{Frame, value::Value as FrameValue},
};
use crate::{
    error::{SqlError, failure::Failure},
    execute::answer::Protocol,
    session::Session,
};
use shardline_model::event::Event;
use shardline_model::{
    catalog::{Column, Table},
    definer::Definer,
    details::Trigger,
};
use shardline_router::{
    plan::{Routine, TableName},
    procedure::{Target, read::RETURNED},
};
use shardline_rowwise::Value as RowValue;
use shardline_rowwise::{
    Value,
    trigger::{Argument, TriggerProgram},
};
use std::mem::replace;

/// Returns the literal for a trigger's argument that would change if a server printed it.
fn exact_literal(value: &Value, column: &Column, is_stored: bool) -> Option<String> {
    match value {
        Value::Encoded { literal, .. } if is_stored => {
            Some(format!("{literal} COLLATE {}", column.collation.as_ref()?))
        }
        Value::Number(digits) | Value::Float(digits)
            if !is_stored && column.column_type == "float" =>
        {
            digits.parse::<f32>().ok()?.is_finite().then(|| Value::Float(digits.clone()).sql())
        }
        _ => None,
    }
}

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
            let column = &table.columns[program.variables[at].column];
            if let Some(literal) = exact_literal(&value, column, is_stored) {
                frame.values[at] = FrameValue::of_literal(literal);
                continue;
            }
            let cell = Cell::of_value(value, column, is_stored);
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
        self.become_account(&event.definer);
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

    /// Returns the definition of a function that the session may call.
    async fn function(
        &mut self,
        name: &TableName,
    ) -> Result<ProcedureDefinition, ProcedureStepError> {
        let definer: Option<Definer> =
            self.exec.catalog().function(&name.database, &name.table).and_then(|it| it.definer);
        self.check_execute(name, definer.as_ref(), &self.exec.catalog())?;
        Ok(ProcedureDefinition { definer, ..self.definition(Routine::Function, name).await? })
    }

    /// Returns the name of the conversion to a function's result type.
    pub(super) async fn result_conversion(
        &mut self,
        name: &TableName,
    ) -> Result<Option<String>, ProcedureStepError> {
        let definition = self.function(name).await?;
        let mut frame = Frame::new(definition.procedure.clone());
        let result = frame.procedure.variables.get(frame.procedure.parameters.len());
        let before = self.enter_context(&definition, name)?;
        frame.conversions = vec![result.and_then(|it| self.conversion(&it.kind))];
        self.leave_context(before);
        self.prepare_conversions(&frame).await;
        Ok(frame.conversions.pop().flatten().map(|conversion| conversion.function))
    }

    /// Interprets a function, and returns its result as SQL.
    pub(super) async fn call_function(
        &mut self,
        name: &TableName,
        arguments: Vec<Cell>,
    ) -> Result<String, ProcedureStepError> {
        let definition = self.function(name).await?;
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
