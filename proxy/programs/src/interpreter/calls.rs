//! Runs a statement whose stored functions have side effects; see [`crate::calls`].

use super::{Cell, Interpreter, as_query, with_subquery_locks};
use crate::{
    Host, StepError,
    calls::{self, MARKER, Program, RowItem, Step, Template},
    place::Place,
    value::{ResultFormat, TypedValue, Value},
};
use bytes::Bytes;
use shardline_backend::TextResult;
use shardline_error::failure::Failure;
use shardline_results::answer::Protocol;
use shardline_router::naming;
use shardline_wire::{
    column::{BINARY_CHARSET, ColumnDefinition},
    value::ColumnType,
};

/// For each slot of a program, the function that gives a call's result its declared type.
type Conversions = Vec<Option<String>>;

fn typed(conversion: &Option<String>, value: &str) -> String {
    conversion.as_ref().map_or_else(|| value.to_owned(), |it| format!("{it}({value})"))
}

fn is_marker(column: &ColumnDefinition) -> bool {
    column.name == MARKER.as_bytes()
}

fn nulls(conversions: &Conversions) -> Vec<String> {
    conversions.iter().map(|conversion| typed(conversion, "NULL")).collect()
}

impl<H: Host> Interpreter<'_, H> {
    /// Makes the calls of a statement that evaluates each once. Returns its text with their results.
    pub async fn call_once(
        &mut self,
        sql: &[u8],
        program: &Program,
        context: H::Context,
    ) -> Result<Vec<u8>, StepError> {
        // Only a call that is made has a value, which can stand for its type.
        let makes_all = !program.steps.iter().any(|it| matches!(it, Step::SkipUnless(..)));
        let is_portable = makes_all && !self.has_conversions();
        let conversions = self.result_conversions(program, is_portable).await?;
        let mut slots = nulls(&conversions);
        self.run_steps(program, &conversions, &mut slots, context).await?;
        Ok(naming::replace_keeping_names(sql, self.mode(), program.result.edits(&slots)))
    }

    /// Makes the calls that read tables, since a server would run their subqueries without locks for a
    /// SELECT. Returns the query with their results; `None` if it stays as it is.
    pub(super) async fn call_reading_functions(
        &mut self,
        sql: &[u8],
        context: H::Context,
    ) -> Result<Option<Vec<u8>>, StepError> {
        let (mode, database) = (self.mode(), self.state().database());
        let Some(program) = calls::reading_calls(sql, mode, database, &self.host.catalog()) else {
            return Ok(None);
        };
        let writes = calls::has_calls(sql, mode, database, &self.host.catalog());
        // The query itself reports a missing privilege, and can run what the proxy cannot interpret.
        match self.result_conversions(&program, false).await {
            Err(StepError::Raised(_)) => return Ok(None),
            checked => drop(checked?),
        }
        if self.host.calls_built_in_namesake(sql).await? {
            return Ok(None);
        }
        let scope = writes.then(|| self.host.begin_scope(false)).transpose()?;
        let called = self.call_once(sql, &program, context).await;
        let Some(scope) = scope else { return called.map(Some) };
        let ended = self.host.end_scope(scope, called.map_err(Failure::from)).await;
        ended.map(Some).map_err(|failure| self.raise(failure))
    }

    /// Checks the privileges for all calls, made or not, as a server does.
    async fn result_conversions(
        &mut self,
        program: &Program,
        is_portable: bool,
    ) -> Result<Conversions, StepError> {
        let mut conversions = vec![None; program.slots];
        for (slot, name) in program.calls() {
            let conversion = self.result_conversion(name).await?;
            let needed =
                conversion.filter(|it| program.needs_types && !(is_portable && it.is_optional()));
            conversions[slot] = needed.map(|it| it.function);
        }
        Ok(conversions)
    }

    async fn run_steps(
        &mut self,
        program: &Program,
        conversions: &Conversions,
        slots: &mut [String],
        context: H::Context,
    ) -> Result<(), StepError> {
        let mut next = 0;
        while let Some(step) = program.steps.get(next) {
            next += 1;
            match step {
                Step::Evaluate(slot, value) => {
                    slots[*slot] = self.cell_of(value, slots, context).await?.typed()
                }
                Step::SkipUnless(condition, to) => {
                    if self.cell_of(condition, slots, context).await?.into_literal()
                        != Value::Number("1".to_owned())
                    {
                        next = *to;
                    }
                }
                Step::Call(slot, name, arguments) => {
                    let arguments = Vec::from_iter(arguments.iter().map(|it| it.fill(slots)));
                    let value = Box::pin(self.call_function(name, &arguments, context)).await?;
                    slots[*slot] = typed(&conversions[*slot], &value);
                }
            }
        }
        Ok(())
    }

    async fn cell_of(
        &mut self,
        value: &Template,
        slots: &[String],
        context: H::Context,
    ) -> Result<TypedValue, StepError> {
        let query = as_query(&value.fill(slots), self.mode());
        let run = async |host: &mut H, sql: &[u8]| {
            Interpreter::new(host).exact_value_for(sql, context).await
        };
        Box::pin(with_subquery_locks(self.host, (&query, context), run)).await
    }

    /// Reads the query's rows, then evaluates the items for each.
    pub async fn call_for_rows(
        &mut self,
        sql: &[u8],
        items: &[RowItem],
        protocol: Protocol,
        context: H::Context,
    ) -> Result<TextResult, StepError> {
        let mut conversions = Vec::new();
        for item in items {
            conversions.push(self.result_conversions(&item.program, false).await?);
        }
        let empty: Vec<_> = conversions.iter().map(nulls).collect();
        let format =
            ResultFormat { is_binary: protocol == Protocol::Binary, keeps_charsets: false };
        let query = calls::row_query(sql, self.mode(), items, &empty, &[]);
        let mut read = self.host.query(&query, Some(format), context).await?;
        let markers = read.columns.iter().enumerate().filter(|(_, it)| is_marker(it)).zip(items);
        let inputs = markers.flat_map(|((at, _), item)| {
            read.columns[at + 1..].iter().step_by(2).take(item.inputs.len())
        });
        let are_floats = Vec::from_iter(inputs.map(|it| it.kind == ColumnType::Float));
        if !format.is_binary && are_floats.contains(&true) {
            let query = calls::row_query(sql, self.mode(), items, &empty, &are_floats);
            read.rows = self.host.query(&query, Some(format), context).await?.rows;
        }
        let mut numeric = Vec::new();
        for item in items {
            numeric.push(self.numeric_arguments(&item.program).await?);
        }

        let mut warnings = self.host.diagnostics().clone();
        let (mut result, mut places) = (TextResult::default(), Vec::new());
        let (mut at, mut rest) =
            (0, items.iter().zip(conversions.iter().zip(&empty).zip(&numeric)));
        while let Some(column) = read.columns.get(at) {
            let item = is_marker(column).then(|| rest.next()).flatten();
            at += item.map_or(0, |(item, _)| 1 + 2 * item.inputs.len());
            result.columns.extend(read.columns.get(at).cloned());
            places.push((at, item));
            at += 1;
        }
        for row in &read.rows {
            let mut values = Vec::new();
            for ((at, item), known) in places.iter().zip(&mut result.columns) {
                let Some((item, ((conversions, empty), numeric))) = item else {
                    values.push(row[*at].clone());
                    continue;
                };
                let mut slots = Vec::clone(empty);
                for (at, input) in (at - 2 * item.inputs.len()..).step_by(2).zip(&item.inputs) {
                    let collation = row[at + 1].as_deref().and_then(|it| str::from_utf8(it).ok());
                    let catalog = self.host.catalog();
                    let value = TypedValue::of_result(
                        &read.columns[at],
                        row[at].as_deref(),
                        Some(&catalog),
                    );
                    let value = value.collated(collation);
                    slots[input.slot] = match input.place {
                        _ if numeric.contains(&input.slot) => Place::Operand.sql(&value),
                        place @ (Place::Operand | Place::Text) => place.sql(&value),
                        Place::Whole | Place::Compared | Place::Other => value.typed(),
                    };
                }
                self.run_steps(&item.program, conversions, &mut slots, context).await?;
                values.push(self.item_value(item, &slots, known, format, context).await?);
                warnings.append(self.host.diagnostics());
            }
            result.rows.push(values);
        }
        self.transcode(&mut result).await?;
        *self.host.diagnostics() = warnings;
        Ok(result)
    }

    /// Returns the slots that are whole arguments of numeric parameters.
    async fn numeric_arguments(&mut self, program: &Program) -> Result<Vec<usize>, StepError> {
        let mut slots = Vec::new();
        for step in &program.steps {
            let Step::Call(_, name, arguments) = step else { continue };
            let procedure = self.function(name).await?.procedure;
            let numeric =
                arguments.iter().zip(&procedure.variables).filter(|it| it.1.kind.is_numeric());
            slots.extend(numeric.filter_map(|(argument, _)| argument.only_slot()));
        }
        Ok(slots)
    }

    /// Evaluates an item whose calls are made. Widens `known` if the type depends on the value.
    async fn item_value(
        &mut self,
        item: &RowItem,
        slots: &[String],
        known: &mut ColumnDefinition,
        format: ResultFormat,
        context: H::Context,
    ) -> Result<Option<Bytes>, StepError> {
        let mut value = item.program.result.fill(slots);
        // An operand that is NULL has lost its scale.
        if item.has_fixed_type && known.kind == ColumnType::NewDecimal {
            let scale = format!(" AS DECIMAL(65,{}))", known.decimals);
            value = [b"CAST(", &value[..], scale.as_bytes()].concat();
        }
        let query = [b"SELECT ", &value[..]].concat();
        let run = async |host: &mut H, sql: &[u8]| host.query(sql, Some(format), context).await;
        let rows = Box::pin(with_subquery_locks(self.host, (&query, context), run)).await?;
        let Cell { column, value } = Cell::only(rows)?;
        // Only its own definition tells whether a `BIT` value is in bytes or in digits.
        let is_wider = !item.has_fixed_type && column.length >= known.length;
        if value.is_some() && (is_wider || known.kind == ColumnType::Bit) {
            *known = ColumnDefinition { name: known.name.clone(), ..column };
        }
        Ok(value)
    }

    /// Converts a result's strings from UTF-8 to the session's `character_set_results`.
    async fn transcode(&mut self, result: &mut TextResult) -> Result<(), StepError> {
        if self.state().names().results().is_none_or(|it| it.starts_with("utf8")) {
            return Ok(());
        }
        let shown = self.host.query(b"SELECT _utf8mb4''", None, H::Context::default()).await?;
        let charset = shown.columns.first().map_or(BINARY_CHARSET, |it| it.charset);
        let columns = result.columns.iter_mut().enumerate();
        for (at, column) in columns.filter(|(_, it)| it.charset != BINARY_CHARSET) {
            for row in
                result.rows.iter_mut().filter(|it| it[at].as_ref().is_some_and(|it| !it.is_ascii()))
            {
                let text = Cell { column: column.clone(), value: row[at].take() }.literal();
                let mut shown = self
                    .host
                    .query(format!("SELECT {text}").as_bytes(), None, H::Context::default())
                    .await?;
                row[at] = shown.rows.pop().and_then(|mut it| it.pop()).flatten();
            }
            column.charset = charset;
        }
        Ok(())
    }
}
