//! Interprets stored programs. Their statements run like the client's own, so they see the whole
//! cluster and join the client's transaction. The shards store the definitions.

mod calls;
mod collations;
mod context;
mod convert;
mod cursors;
mod details;
mod inline;
mod invalid_copies;
mod queries;
mod statement;
mod strict_mode;
mod subqueries;

pub use context::Signature;
pub use convert::{Cell, as_query, lacks_conversion};
pub use details::Pages;
pub use invalid_copies::InvalidCopies;
pub use queries::calculates_found_rows;
pub use subqueries::{SubqueryReads, with_subquery_locks};

use crate::{
    Host, StepError,
    frame::{Condition, Frame},
    value::{TypedValue, Value},
};
use shardline_backend::state::SessionState;
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::memo::SchemaVersion;
use shardline_model::er;
use shardline_results::{answer::Protocol, diagnostics::Level};
use shardline_router::{
    lexer::SqlMode,
    plan::{Routine, TableName},
    procedure::{
        self, Argument, DiagnosticsItem, Digits, Instruction, ParameterMode, SqlTemplate, Target,
        VariableType, with_digits,
    },
    template::SessionValues,
};
use shardline_wire::column::ColumnDefinition;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Instructions between checks for KILL and client disconnect.
const STEPS: u32 = 512;
/// The longest call that counts as short.
const SHORT_CALL: Duration = Duration::from_millis(250);

/// Runs stored programs in a session.
pub struct Interpreter<'h, H> {
    host: &'h mut H,
}

impl<'h, H: Host> Interpreter<'h, H> {
    /// Borrows the session.
    pub fn new(host: &'h mut H) -> Self {
        Self { host }
    }

    fn mode(&self) -> SqlMode {
        self.host.variables().mode()
    }

    fn state(&self) -> &SessionState {
        self.host.variables().state()
    }

    fn state_mut(&mut self) -> &mut SessionState {
        self.host.variables_mut().state_mut()
    }

    fn values(&mut self) -> &mut SessionValues {
        self.host.variables_mut().values_mut()
    }

    /// Runs a CALL, or another statement that only programs have. Returns its affected rows.
    ///
    /// # Errors
    /// A condition that no handler catches.
    pub async fn call(&mut self, sql: &[u8], protocol: Protocol) -> Result<u64, Failure> {
        if !self.host.programs().called.is_empty() {
            let what = "a procedure cannot EXECUTE a prepared CALL";
            let instead = "write the CALL directly in the procedure";
            return Err(SqlError::not_supported(what, instead).into());
        }
        let database = self.state().database().unwrap_or_default();
        let sql =
            procedure::with_declared_types(sql, self.mode(), database, &self.host.catalog_of(sql));
        let program = procedure::read_call(&sql, self.mode());
        let mut frame = Frame::new(Arc::new(program.map_err(|it| SqlError::refused(&it))?));
        frame.strings = self.string_settings();
        self.host.programs_mut().affected = 0;
        self.run_program(&mut frame, protocol).await?;
        if matches!(frame.procedure.code[..], [Instruction::Diagnose(..)]) {
            self.values().row_count = 0;
        }

        // MariaDB sums the affected rows of all statements; MySQL reports the last statement's.
        let last = u64::try_from(self.values().row_count).unwrap_or(0);
        Ok(if self.mode().is_mariadb() { self.host.programs().affected } else { last })
    }

    /// Lets a handler in the caller catch the failure of a program, if it may.
    fn raise(&self, failure: Failure) -> StepError {
        match failure {
            Failure::Sql(error) if self.host.can_continue_after(&error) => error.into(),
            failure => StepError::Ended(failure),
        }
    }

    async fn run_program(&mut self, frame: &mut Frame, protocol: Protocol) -> Result<(), Failure> {
        let handles =
            u16::from(self.host.status().is_in_substatement && frame.procedure.handles_errors());
        self.host.programs_mut().handling += handles;
        let done = self.run_instructions(frame, protocol).await;
        self.host.programs_mut().handling -= handles;
        done
    }

    async fn run_instructions(
        &mut self,
        frame: &mut Frame,
        protocol: Protocol,
    ) -> Result<(), Failure> {
        let procedure = frame.procedure.clone();
        let mut steps = 0_u32;
        let mut zone = self.state().variable("time_zone").cloned();
        while let Some(instruction) = procedure.code.get(frame.at) {
            steps = steps.wrapping_add(1);
            // A killed SLEEP() returns no error.
            let is_killed =
                matches!(instruction, Instruction::Run(_)) && self.host.status().is_killed;
            if steps.is_multiple_of(STEPS) || is_killed {
                self.host.check_interrupt().await?;
            }
            frame.at += 1;
            let back = match (instruction, procedure.code.get(frame.at)) {
                (Instruction::Unless { after, .. }, _) => *after,
                // The operand of a CASE.
                (Instruction::Set { variable, .. }, Some(Instruction::Unless { after, .. }))
                    if procedure.variables[*variable].kind == VariableType::Any
                        && procedure.variables[*variable].name == "CASE" =>
                {
                    *after
                }
                _ => frame.at,
            };
            let done = Box::pin(self.step(frame, instruction, protocol)).await;
            let now = self.state().variable("time_zone");
            if now != zone.as_ref() {
                let old = std::mem::replace(&mut zone, now.cloned());
                // Other instructions may have assigned values in the new zone already.
                if done.is_ok() && matches!(instruction, Instruction::Run(_)) {
                    Box::pin(self.follow_time_zone(frame, old.as_ref().map(|it| it.as_str())))
                        .await?;
                }
            }
            let raised = match done {
                Ok(()) => continue,
                // No handler inside a trigger or function can catch these.
                Err(StepError::Raised(Condition { error, is_warning: false }))
                    if [er::LOCK_WAIT_TIMEOUT, er::STATEMENT_TIMEOUT].contains(&error.number)
                        && self.host.status().is_in_substatement =>
                {
                    return Err(error.into());
                }
                // One server would not raise it, so a handler would hide the statement's failure.
                Err(StepError::Raised(Condition { error, .. }))
                    if convert::lacks_conversion(&error) =>
                {
                    return Err(error.into());
                }
                Err(StepError::Ended(failure)) => return Err(failure),
                Err(StepError::Raised(condition)) => frame.raise(condition, back),
            };
            if let Err(condition) = raised
                && !condition.is_warning
            {
                return Err(condition.error.into());
            }
        }
        Ok(())
    }

    async fn step(
        &mut self,
        frame: &mut Frame,
        instruction: &Instruction,
        protocol: Protocol,
    ) -> Result<(), StepError> {
        match instruction {
            Instruction::Run(text) => return self.run_statement(frame, text, protocol).await,
            Instruction::Select { query, into } => {
                return self.select_into(frame, query, into).await;
            }
            Instruction::Set { variable, value } => {
                return self.assign(frame, *variable, value).await;
            }
            Instruction::Unless { condition, to, .. } => {
                if !self.is_true(frame, condition).await? {
                    frame.at = *to;
                }
            }
            Instruction::Jump { to, leave } => {
                frame.leave(*leave);
                frame.at = *to;
            }
            Instruction::Enter { handlers, cursors, end } => {
                frame.enter(handlers.clone(), cursors.clone(), *end);
            }
            Instruction::Leave => frame.leave(1),
            Instruction::Handled => frame.finish_handler(),
            Instruction::Open(cursor) => {
                return Box::pin(self.open_program_cursor(frame, *cursor)).await;
            }
            Instruction::Fetch { cursor, into } => {
                return self.fetch(frame, *cursor, into.iter().copied().map(Some).collect()).await;
            }
            Instruction::FetchFields { cursor, into, end } => {
                return Box::pin(self.fetch_record(frame, *cursor, into, *end)).await;
            }
            Instruction::Close(cursor) => {
                if frame.cursors.remove(cursor).is_none() {
                    return Err(SqlError::of_program(1326, b"24000", "Cursor is not open").into());
                }
            }
            Instruction::Call { database, name, arguments } => {
                let database = database.as_deref().or(self.state().database());
                let database = database.ok_or_else(SqlError::no_database)?.to_owned();
                let name = TableName { database, table: name.clone() };
                let outer = self.host.programs_mut().nest()?;
                let done = Box::pin(self.enter_procedure(frame, name, arguments, protocol)).await;
                self.host.programs_mut().nesting = outer;
                return done;
            }
            Instruction::Signal { again, state, message, number } => {
                return self.signal(frame, *again, *state, message.as_ref(), number.as_ref()).await;
            }
            Instruction::Diagnose(number, asked) => {
                return self.diagnose(frame, number.as_ref(), asked).await;
            }
            Instruction::NoCase => {
                let text = "Case not found for CASE statement";
                return Err(SqlError::of_program(1339, b"20000", text).into());
            }
        }
        Ok(())
    }

    /// Raises the last statement's last warning, if any, as a condition.
    fn warned(&mut self) -> Result<(), StepError> {
        let Some((number, message)) = self.host.diagnostics().last_warning() else { return Ok(()) };
        let state = if number == er::SP_FETCH_NO_DATA { b"02000" } else { b"01000" };
        let error = SqlError::from_server(number, *state, message.to_vec());
        Err(StepError::Raised(Condition { error, is_warning: true }))
    }

    async fn select_into(
        &mut self,
        frame: &mut Frame,
        query: &SqlTemplate,
        into: &[Target],
    ) -> Result<(), StepError> {
        let query = frame.written(query, &self.host.catalog());
        if let Some(sql) = convert::into_user_variables(&query, into, self.mode()) {
            self.host.execute(&sql).await?;
            self.host.programs_mut().affected +=
                u64::try_from(self.values().row_count).unwrap_or(0);
            return self.warned();
        }
        let mut wanted = Vec::new();
        for target in into {
            wanted.push(match target {
                Target::Local(one) => {
                    self.declare_field(frame, *one).await?;
                    self.digits_for(&frame.procedure.variables[*one].kind, &query).await
                }
                Target::User(_) => Digits::Printed,
            });
        }
        let query = with_digits(&query, self.mode(), &wanted).unwrap_or(query);
        let mut rows = self.exact_rows(&query).await?;
        if into.iter().all(|it| matches!(it, Target::Local(_))) && !rows.rows.is_empty() {
            self.check_strict_items(&query).await?;
        }
        if rows.columns.len() != into.len() {
            let text = "The used SELECT statements have a different number of columns";
            return Err(SqlError::of_program(1222, b"21000", text).into());
        }
        if let [first, _, ..] = &rows.rows[..] {
            // A handler sees the first row's values.
            let cells = self.typed_row(&rows.columns, first);
            self.put(frame, into.iter().cloned().zip(cells).collect()).await?;
            let text = "Result consisted of more than one row";
            return Err(SqlError::of_program(1172, b"42000", text).into());
        }
        let found = !rows.rows.is_empty();
        self.values().row_count = found.into();
        if !calculates_found_rows(&query) {
            self.values().found_rows = found.into();
        }
        let Some(row) = rows.rows.pop() else {
            self.host.diagnostics().push(Level::Warning, er::SP_FETCH_NO_DATA, NO_DATA_TEXT);
            return self.warned();
        };
        self.host.programs_mut().affected += 1;
        let cells = self.typed_row(&rows.columns, &row);
        self.put_noting_rounding(frame, into.iter().cloned().zip(cells).collect()).await
    }

    /// Evaluates a condition. NULL counts as false.
    async fn is_true(&mut self, frame: &Frame, condition: &SqlTemplate) -> Result<bool, StepError> {
        if let Some(value) = frame.computed(condition) {
            return Ok(value.is_some_and(|value| value != 0));
        }
        let sql =
            [b"SELECT (", frame.written(condition, &self.host.catalog()).as_slice(), b") IS TRUE"]
                .concat();
        let cell =
            with_subquery_locks(self.host, (&sql, H::Context::default()), async |host, sql| {
                Interpreter::new(host).cell(sql).await
            })
            .await?;
        Ok(cell.value.as_deref() == Some(b"1"))
    }

    async fn assign(
        &mut self,
        frame: &mut Frame,
        variable: usize,
        value: &SqlTemplate,
    ) -> Result<(), StepError> {
        self.declare_field(frame, variable).await?;
        let cell = self.value_for(&frame.procedure.variables[variable].kind, frame, value).await;
        let cell = cell.inspect_err(|_| frame.fail_assignment(variable))?;
        self.put_noting_rounding(frame, vec![(Target::Local(variable), cell)]).await
    }

    async fn signal(
        &mut self,
        frame: &mut Frame,
        again: bool,
        state: Option<[u8; 5]>,
        message: Option<&SqlTemplate>,
        number: Option<&SqlTemplate>,
    ) -> Result<(), StepError> {
        let handled = frame.condition().filter(|_| again).cloned();
        if again && handled.is_none() {
            let text = "RESIGNAL when handler not active";
            return Err(SqlError::of_program(1645, b"0K000", text).into());
        }
        let mut condition = match (state, handled) {
            (None, Some(handled)) => handled,
            (state, handled) => {
                let state = state.unwrap_or(*b"45000");
                let (number, text) = match &state[..2] {
                    b"01" => (1642, "Unhandled user-defined warning condition"),
                    b"02" => (1643, "Unhandled user-defined not found condition"),
                    _ => (1644, "Unhandled user-defined exception condition"),
                };
                let text = handled.map_or(text.into(), |handled| handled.error.message);
                let error = SqlError::from_server(number, state, text);
                Condition { error, is_warning: state.starts_with(b"01") }
            }
        };
        if let Some(message) = message {
            let told = self.told(frame, message).await?;
            condition.error.message = told.chars().take(128).collect::<String>().into_bytes();
        }
        if let Some(number) = number {
            let told = self.told(frame, number).await?;
            let number = told.parse().ok().filter(|number| *number > 0);
            condition.error.number =
                number.ok_or_else(|| SqlError::wrong_value("MYSQL_ERRNO", &told))?;
        }
        if condition.is_warning {
            let SqlError { number, message, .. } = &condition.error;
            self.host.diagnostics().push(Level::Warning, *number, message.clone());
        }
        Err(StepError::Raised(condition))
    }

    async fn told(&mut self, frame: &Frame, text: &SqlTemplate) -> Result<String, StepError> {
        let cell = self
            .cell(&convert::as_query(&frame.written(text, &self.host.catalog()), self.mode()))
            .await?;
        Ok(String::from_utf8_lossy(cell.value.as_deref().unwrap_or_default()).into_owned())
    }

    /// Runs GET DIAGNOSTICS, which leaves the conditions as they are.
    async fn diagnose(
        &mut self,
        frame: &mut Frame,
        number: Option<&SqlTemplate>,
        asked: &[(Target, DiagnosticsItem)],
    ) -> Result<(), StepError> {
        let (mut area, rows) = (self.host.diagnostics().clone(), self.values().row_count);
        let all = frame.condition().map_or_else(|| area.conditions(), |it| vec![it.error.clone()]);
        let number = match number {
            None => None,
            Some(number) => match frame.computed(number) {
                Some(value) => value,
                None => self.told(frame, number).await?.parse().ok(),
            }
            .or(Some(0)),
        };
        let chosen = number.and_then(|number| all.get(usize::try_from(number - 1).ok()?));
        let text = |bytes: Option<&[u8]>| {
            bytes.map_or(Value::Null, |it| Value::of_bytes("utf8mb4", it)).into()
        };
        let value = |item: DiagnosticsItem| match item {
            DiagnosticsItem::Number => TypedValue::of_integer(Some(all.len() as i64)),
            DiagnosticsItem::RowCount => TypedValue::of_integer(Some(rows)),
            DiagnosticsItem::Errno => {
                let digits = chosen.map(|error| error.number.to_string().into_bytes());
                TypedValue::of_result(
                    &ColumnDefinition::integer("v", true),
                    digits.as_deref(),
                    None,
                )
            }
            DiagnosticsItem::State => text(chosen.map(|error| &error.state[..])),
            DiagnosticsItem::Message => text(chosen.map(|error| &error.message[..])),
            DiagnosticsItem::Empty => text(Some(b"")),
        };
        if number.is_some() && chosen.is_none() {
            area.push(Level::Error, 1758, "Invalid condition number");
        } else {
            self.put(frame, asked.iter().map(|it| (it.0.clone(), value(it.1))).collect()).await?;
        }
        *self.host.diagnostics() = area;
        Ok(())
    }

    /// Runs a procedure called by the client or by another procedure.
    async fn enter_procedure(
        &mut self,
        caller: &mut Frame,
        name: TableName,
        arguments: &[Argument],
        protocol: Protocol,
    ) -> Result<(), StepError> {
        let shown = format!("{}.{}", name.database, name.table);
        self.check_recursion(&name).await?;
        let definition = self.definition(Routine::Procedure, &name).await;
        // An account without EXECUTE does not learn whether the procedure exists.
        let definer = definition.as_ref().ok().and_then(|found| found.definer.as_ref());
        self.host.check_execute(&name, definer)?;
        let definition = definition?;
        let procedure = definition.procedure.clone();
        let (expected, got) = (procedure.parameters.len(), arguments.len());
        if expected != got {
            let text = format!(
                "Incorrect number of arguments for PROCEDURE {shown}; expected {expected}, got {got}"
            );
            return Err(SqlError::of_program(1318, b"42000", &text).into());
        }
        let mut inputs = Vec::new();
        for (number, (direction, argument)) in
            procedure.parameters.iter().zip(arguments).enumerate()
        {
            if *direction != ParameterMode::In && argument.target.is_none() {
                let text = format!(
                    "OUT or INOUT argument {} for routine {shown} is not a variable or NEW \
                     pseudo-variable in BEFORE trigger",
                    number + 1
                );
                return Err(SqlError::of_program(1414, b"42000", &text).into());
            }
            if *direction != ParameterMode::Out {
                inputs.push((number, &procedure.variables[number].kind, &argument.value));
            }
        }
        let given = self.argument_values(caller, &inputs).await?;
        let before = self.enter_context(&definition, &name)?;
        self.host.programs_mut().called.push(name.clone());
        let mut frame = Frame::new(procedure.clone());
        let kinds = procedure.variables.iter().map(|variable| self.conversion(&variable.kind));
        frame.conversions = kinds.collect();
        frame.strings = self.string_settings();
        self.prepare_conversions(&frame.conversions).await;
        let run = async {
            self.put_arguments(&mut frame, given, &before).await?;
            self.run_body(&name, &mut frame, protocol).await
        };
        let run = run.await;
        self.host.programs_mut().called.pop();
        self.leave_context(before);
        match run {
            Err(StepError::Ended(failure)) => return Err(self.raise(failure)),
            run => run?,
        }
        for (number, direction) in procedure.parameters.iter().enumerate() {
            let target = arguments.get(number).and_then(|argument| argument.target.clone());
            let Some(target) = target.filter(|_| *direction != ParameterMode::In) else { continue };
            self.put(caller, vec![(target, frame.value(number))]).await?;
        }
        Ok(())
    }

    /// Runs a body on one shard if possible. A block keeps its catalog until it ends, and so delays
    /// schema changes; one with a loop is therefore pushed down only if it is known to be short.
    async fn run_body(
        &mut self,
        name: &TableName,
        frame: &mut Frame,
        protocol: Protocol,
    ) -> Result<(), StepError> {
        let (version, began) = (SchemaVersion::of(&self.host.catalog()), Instant::now());
        let has_loop = frame.procedure.has_loop();
        let is_short = !has_loop || self.host.cache().short_loops.get(version, name).is_some();
        let mut outputs = None;
        if is_short && !self.host.status().is_in_statement {
            outputs = Box::pin(self.host.run_on_one_shard(frame, protocol)).await?;
        }
        match outputs {
            Some(outputs) => Box::pin(self.take_outputs(frame, outputs)).await?,
            None => self.run_program(frame, protocol).await.map_err(StepError::Ended)?,
        }
        if has_loop && began.elapsed() < SHORT_CALL {
            self.host.cache().short_loops.put(version, name.clone(), ());
        }
        Ok(())
    }

    /// Refuses a call that would exceed the session's `max_sp_recursion_depth`.
    async fn check_recursion(&mut self, name: &TableName) -> Result<(), StepError> {
        let depth = self.host.programs().called.iter().filter(|running| *running == name).count();
        if depth == 0 {
            return Ok(());
        }
        let limit = self.cell(b"SELECT @@max_sp_recursion_depth").await?.value;
        let limit = limit.and_then(|text| std::str::from_utf8(&text).ok()?.parse::<usize>().ok());
        let limit = limit.unwrap_or(0);
        if depth <= limit {
            return Ok(());
        }
        let text = format!(
            "Recursive limit {limit} (as set by the max_sp_recursion_depth variable) was exceeded \
             for routine {}",
            name.table
        );
        Err(SqlError::of_program(1456, b"HY000", &text).into())
    }
}

const NO_DATA_TEXT: &str = "No data - zero rows fetched, selected, or processed";
