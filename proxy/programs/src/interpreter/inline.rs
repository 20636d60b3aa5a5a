//! Triggers, stored functions and events, which the proxy interprets as procedures.

use super::{Interpreter, context::ProcedureDefinition};
use crate::{
    Host, StepError,
    frame::{Conversion, Frame},
    trigger::{Argument, TriggerProgram, char_value},
    value::{TypedValue, Value},
};
use shardline_backend::state::SqlLiteral;
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::memo::SchemaVersion;
use shardline_model::{
    catalog::{Column, Table},
    definer::Definer,
    details::Trigger,
    event::Event,
    sql::quote_identifier,
};
use shardline_results::answer::Protocol;
use shardline_router::{
    plan::{Routine, TableName},
    procedure::{Instruction, Procedure, SqlTemplate, Target, read::RETURNED},
    write_plan::appends::AppendedRows,
};
use std::sync::Arc;

/// The variables that a server restores when a trigger or function ends.
const RESTORED_VARIABLES: [&str; 11] = [
    "check_constraint_checks",
    "foreign_key_checks",
    "sql_auto_is_null",
    "sql_big_selects",
    "sql_buffer_result",
    "sql_if_exists",
    "sql_notes",
    "sql_quote_show_create",
    "sql_safe_updates",
    "sql_warnings",
    "unique_checks",
];

/// The caller's values of the [`RESTORED_VARIABLES`].
type CallerOptions = Vec<Option<SqlLiteral>>;

impl<H: Host> Interpreter<'_, H> {
    fn enter_substatement(&mut self) -> CallerOptions {
        self.host.enter_substatement();
        RESTORED_VARIABLES.iter().map(|name| self.state().variable(name).cloned()).collect()
    }

    fn leave_substatement(&mut self, options: CallerOptions) {
        self.host.leave_substatement();
        for (name, value) in RESTORED_VARIABLES.into_iter().zip(options) {
            self.state_mut().restore_variable(name, value);
        }
    }

    /// Runs a trigger for one row. Returns the new value of each argument that it assigned.
    pub async fn fire_trigger(
        &mut self,
        table: &Table,
        trigger: &Trigger,
        program: &TriggerProgram,
        arguments: Vec<Argument>,
    ) -> Result<Vec<Option<Value>>, StepError> {
        let definition = ProcedureDefinition::of_trigger(self.host, table, trigger, &program.text)?;
        let mut frame = self.trigger_frame(table, trigger, program, &definition, arguments).await?;
        let zone = self.state().variable("time_zone").cloned();
        self.run_trigger(table, trigger, &definition, &mut frame).await?;
        let new_zone = self.state().variable("time_zone").cloned();
        if new_zone != zone {
            self.state_mut().restore_variable("time_zone", zone);
            Box::pin(self.follow_time_zone(&mut frame, new_zone.as_ref().map(SqlLiteral::as_str)))
                .await?;
            self.host.programs_mut().next_zone = Some(new_zone);
        }
        let mut results = vec![None; program.variables.len()];
        for at in frame.assigned.range(..results.len()) {
            let column = &table.columns[program.variables[*at].column];
            results[*at] = Some(frame.values[*at].clone().assigned_to(column));
        }
        Ok(results)
    }

    /// Runs a trigger that only appends for each of several rows, and then its joined INSERT statements.
    /// Returns whether none of those had a warning.
    pub async fn fire_appending(
        &mut self,
        table: &Table,
        trigger: &Trigger,
        program: &TriggerProgram,
        firings: Vec<Vec<Argument>>,
    ) -> Result<bool, StepError> {
        let definition = ProcedureDefinition::of_trigger(self.host, table, trigger, &program.text)?;
        let mut appended = Some(AppendedRows::default());
        for arguments in firings {
            let mut frame =
                self.trigger_frame(table, trigger, program, &definition, arguments).await?;
            frame.appended = appended;
            self.run_trigger(table, trigger, &definition, &mut frame).await?;
            appended = frame.appended;
        }

        for insert in appended.unwrap_or_default().into_statements() {
            let code = vec![Instruction::Run(SqlTemplate::plain(&insert))];
            let mut frame = Frame::new(Arc::new(Procedure { code, ..Procedure::default() }));
            self.host.diagnostics().clear();
            self.run_trigger(table, trigger, &definition, &mut frame).await?;
            if self.host.diagnostics().count() > 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the variables of one firing.
    async fn trigger_frame(
        &mut self,
        table: &Table,
        trigger: &Trigger,
        program: &TriggerProgram,
        definition: &ProcedureDefinition,
        arguments: Vec<Argument>,
    ) -> Result<Frame, StepError> {
        let mut frame = Frame::new(definition.procedure.clone());
        frame.row_columns = program.variables.len();
        for (at, variable) in program.variables.iter().enumerate() {
            if self.is_document(table, &table.columns[variable.column]).await? {
                frame.documents.push(at);
            }
        }
        // The statement's SQL mode converts the values, not the trigger's.
        for (at, Argument { value, is_stored, ignores_errors }) in arguments.into_iter().enumerate()
        {
            if is_stored || matches!(value, Value::Ambiguous { .. } | Value::EnumError) {
                frame.set(at, value, self.mode().is_mariadb());
            } else {
                self.store(&mut frame, at, value.into(), ignores_errors).await?;
            }
            let column = &table.columns[program.variables[at].column];
            if let Some(value) = char_value(&frame.values[at], column, trigger) {
                frame.set(at, value, self.mode().is_mariadb());
            }
        }
        Ok(frame)
    }

    async fn run_trigger(
        &mut self,
        table: &Table,
        trigger: &Trigger,
        definition: &ProcedureDefinition,
        frame: &mut Frame,
    ) -> Result<(), StepError> {
        let name =
            |name: &str| TableName { database: table.database.clone(), table: name.to_owned() };
        self.host.programs_mut().triggering.push(name(&table.name));
        let options = self.enter_substatement();
        let run = self.run_inline(definition, &name(&trigger.name), frame, Vec::new()).await;
        self.leave_substatement(options);
        self.host.programs_mut().triggering.pop();
        run
    }

    /// Whether a column is a `JSON` column of MariaDB. The catalog has those as `LONGTEXT`.
    pub async fn is_document(&mut self, table: &Table, column: &Column) -> Result<bool, StepError> {
        if !self.mode().is_mariadb() || column.type_name() != "longtext" {
            return Ok(false);
        }

        let version = SchemaVersion::of(&self.host.catalog());
        let mut checks = self.host.cache().column_checks.get(version, &table.id);
        if checks.is_none() {
            let sql = format!(
                "SELECT CAST(check_clause AS BINARY) FROM information_schema.check_constraints \
                 WHERE constraint_schema = {} AND table_name = {} AND level = 'Column' LIMIT {}",
                Value::Text(table.database.clone()).sql(),
                Value::Text(table.name.clone()).sql(),
                table.columns.len()
            );
            let found =
                self.host.query_any_shard(sql.as_bytes()).await.map_err(StepError::Ended)?;
            let clauses = found.rows.iter().flatten().flatten();
            // ANSI_QUOTES changes how the server prints the names.
            let clauses =
                Vec::from_iter(clauses.map(|it| String::from_utf8_lossy(it).replace('"', "`")));
            self.host.cache().column_checks.put(version, table.id, clauses.clone());
            checks = Some(clauses);
        }

        Ok(checks
            .unwrap_or_default()
            .contains(&format!("json_valid({})", quote_identifier(&column.name))))
    }

    /// Runs an event, in a session of its definer.
    pub async fn run_event(&mut self, event: &Event) -> Result<(), Failure> {
        self.host.set_definer(Some(event.definer.clone()));
        let zone = Value::Text(event.time_zone.clone()).sql();
        self.host.execute(format!("SET time_zone = {zone}").as_bytes()).await?;
        let text = format!("PROCEDURE event() {}", event.body);
        let settings = (event.sql_mode.as_str(), event.collation.as_str());
        let definition =
            ProcedureDefinition::of_text(self.host, &event.database, settings, text.as_bytes())?;
        let name = TableName { database: event.database.clone(), table: event.name.clone() };
        let mut frame = Frame::new(definition.procedure.clone());
        self.host.programs_mut().discards_results = true;
        Ok(self.run_inline(&definition, &name, &mut frame, Vec::new()).await?)
    }

    /// Runs a body with its definer's privileges, leaving the statement's counters as they are.
    async fn run_inline(
        &mut self,
        definition: &ProcedureDefinition,
        name: &TableName,
        frame: &mut Frame,
        given: Vec<(Target, TypedValue)>,
    ) -> Result<(), StepError> {
        let outer = self.host.programs_mut().nest()?;
        let before = self
            .enter_context(definition, name)
            .inspect_err(|_| self.host.programs_mut().nesting = outer)?;
        let values = self.values();
        let counters = (values.last_insert_id, values.found_rows, values.row_count);
        frame.conversions =
            frame.procedure.variables.iter().map(|it| self.conversion(&it.kind)).collect();
        frame.strings = self.string_settings();
        self.prepare_conversions(&frame.conversions).await;
        let run = async {
            self.put_arguments(frame, given, &before).await?;
            self.run_program(frame, Protocol::Text).await.map_err(|failure| self.raise(failure))
        };
        let run = run.await;
        let values = self.values();
        (values.last_insert_id, values.found_rows, values.row_count) = counters;
        self.host.programs_mut().nesting = outer;
        self.leave_context(before);
        run
    }

    /// Returns the definition of a function that the session may call.
    pub(super) async fn function(
        &mut self,
        name: &TableName,
    ) -> Result<ProcedureDefinition, StepError> {
        let definer: Option<Definer> =
            self.host.catalog().function(&name.database, &name.table).and_then(|it| it.definer);
        self.host.check_execute(name, definer.as_ref())?;
        Ok(ProcedureDefinition { definer, ..self.definition(Routine::Function, name).await? })
    }

    /// Returns the conversion to a function's result type.
    pub(super) async fn result_conversion(
        &mut self,
        name: &TableName,
    ) -> Result<Option<Conversion>, StepError> {
        let definition = self.function(name).await?;
        let mut frame = Frame::new(definition.procedure.clone());
        let result = frame.procedure.variables.get(frame.procedure.parameters.len());
        let before = self.enter_context(&definition, name)?;
        frame.conversions = vec![result.and_then(|it| self.conversion(&it.kind))];
        self.leave_context(before);
        self.prepare_conversions(&frame.conversions).await;
        Ok(frame.conversions.pop().flatten())
    }

    /// Evaluates the arguments, interprets a function, and returns its result as SQL.
    pub(super) async fn call_function(
        &mut self,
        name: &TableName,
        arguments: &[Vec<u8>],
        caller: H::Context,
    ) -> Result<String, StepError> {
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
        if self.host.programs().functions.contains(name) {
            let text = "Recursive stored functions and triggers are not allowed";
            return Err(SqlError::of_program(1424, b"HY000", text).into());
        }
        let mut given = Vec::new();
        for (at, argument) in arguments.iter().enumerate() {
            let value =
                self.evaluate_as(&frame.procedure.variables[at].kind, argument, caller).await?;
            self.check_strict_mode().await?;
            given.push((Target::Local(at), value));
        }
        self.host.programs_mut().functions.push(name.clone());
        let options = self.enter_substatement();
        let run = self.run_inline(&definition, name, &mut frame, given).await;
        self.leave_substatement(options);
        self.host.programs_mut().functions.pop();
        run?;
        if frame.at != RETURNED {
            let text = format!("FUNCTION {} ended without RETURN", name.table);
            return Err(SqlError::of_program(1321, b"2F005", &text).into());
        }
        Ok(frame.typed(expected))
    }
}
