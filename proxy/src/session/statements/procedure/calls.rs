//! Runs a statement whose stored functions have side effects; see [`shardline_rowwise::calls`].

use super::{
    ProcedureStepError,
    convert::{Cell, as_query, lacks_conversion},
    inner::ROWS_BYTES_MAX,
    subqueries::SubqueryReads,
};
use crate::{
    execute::{statement::Statement, statement_context::StatementContext},
    session::Session,
};
use bytes::Bytes;
use shardline_backend::TextResult;
use shardline_ddl::shard::built_in_functions;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::catalog::Catalog;
use shardline_programs::value::{TypedValue, Value};
use shardline_router::{lexer::Lexer, naming, plan::TableName, side_effects};
use shardline_rowwise::calls::{self, Evaluation, MARKER, Program, RowItem, Step, Template};
use shardline_wire::{
    column::{BINARY_CHARSET, ColumnDefinition},
    connection::Overflow,
    value::ColumnType,
};
use std::sync::Arc;

/// For each slot of a program, the function that gives a call's result its declared type.
type Conversions = Vec<Option<String>>;

fn typed(conversion: &Option<String>, value: &str) -> String {
    conversion.as_ref().map_or_else(|| value.to_owned(), |it| format!("{it}({value})"))
}

fn nulls(conversions: &Conversions) -> Vec<String> {
    conversions.iter().map(|conversion| typed(conversion, "NULL")).collect()
}

impl Session {
    /// Runs the statement as one unit. `error` applies if the proxy cannot make its calls.
    pub(crate) async fn call_functions(
        &mut self,
        statement: Statement<'_>,
        error: SqlError,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let outer = self.subquery_reads;
        let is_query = Lexer::tokenize(statement.sql, self.exec.mode)
            .is_ok_and(|tokens| tokens.is_keyword(0, "SELECT"));
        if is_query && self.running_writes.scopes == 0 {
            self.subquery_reads.get_or_insert(SubqueryReads::Snapshot);
        }
        let done = self.run_with_calls(statement, error, catalog).await;
        self.subquery_reads = outer;
        done.map_err(|failure| match failure {
            Failure::Sql(error) if lacks_conversion(&error) => {
                SqlError::helper_function_missing().into()
            }
            failure => failure,
        })
    }

    async fn run_with_calls(
        &mut self,
        statement: Statement<'_>,
        error: SqlError,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let sql = self.with_literals(&statement)?;
        self.refuse_built_in_names(&sql, &catalog).await?;
        let (mode, context) = (self.exec.mode, statement.context);
        let found = calls::evaluation(&sql, mode, self.exec.state.database(), &catalog);
        match found.filter(|_| !context.is_write_step()).ok_or_else(|| error.clone())? {
            Evaluation::InWrite => {
                Box::pin(self.fall_back_to_steps(statement, error, catalog)).await
            }
            Evaluation::PerRow(items) => {
                drop(catalog);
                let scope = self.begin_scope()?;
                let done = self.call_for_rows(&sql, &items, context).await.map_err(Failure::from);
                let table = self.end_scope(scope, done).await?.into();
                self.exec.answer_table(&table, statement.protocol, statement.position)
            }
            Evaluation::Once(program) => {
                drop(catalog);
                let scope = self.begin_scope()?;
                let run = async {
                    // Only a call that is made has a value, which can stand for its type.
                    let makes_all =
                        !program.steps.iter().any(|it| matches!(it, Step::SkipUnless(..)));
                    let is_portable = makes_all && !self.has_conversions();
                    let conversions = self.result_conversions(&program, is_portable).await?;
                    let mut slots = nulls(&conversions);
                    self.run_steps(&program, &conversions, &mut slots, context).await?;
                    let edits = program.result.edits(&slots);
                    let text = naming::replace_keeping_names(&sql, mode, edits);
                    // The response waits for the commit.
                    self.held(statement.written_as(&text), ROWS_BYTES_MAX, Overflow::Send).await
                };
                let done = run.await.map_err(Failure::from);
                let held = self.end_scope(scope, done).await?;
                self.exec.client.connection.queue_raw(&held.packets);
                self.exec.client.connection.set_sequence(held.sequence);
                Ok(())
            }
        }
    }

    /// Fails if the proxy would interpret a stored function where a server calls a built-in one.
    pub(crate) async fn refuse_built_in_names(
        &mut self,
        sql: &[u8],
        catalog: &Catalog,
    ) -> Result<(), SqlError> {
        let Some(database) = self.exec.state.database() else { return Ok(()) };
        let calls =
            built_in_functions::resolve(&self.exec.shared.ddl, sql, self.exec.mode, database)
                .await?;
        for call in calls.built_in {
            let function = TableName { database: database.to_owned(), table: call.name };
            if side_effects::has_any(&function, catalog) {
                let name = function.table;
                return Err(SqlError::not_supported(
                    format!(
                        "a stored function that writes or uses session state has the name of built-in function {name}"
                    ),
                    format!("rename the stored function, or call it as {database}.{name}()"),
                ));
            }
        }
        Ok(())
    }

    /// Checks the privileges for all calls, made or not, as a server does.
    async fn result_conversions(
        &mut self,
        program: &Program,
        is_portable: bool,
    ) -> Result<Conversions, ProcedureStepError> {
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
        context: StatementContext,
    ) -> Result<(), ProcedureStepError> {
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
        context: StatementContext,
    ) -> Result<TypedValue, ProcedureStepError> {
        self.exact_value_for(&as_query(&value.fill(slots), self.exec.mode), context).await
    }

    /// Reads the query's rows, then evaluates the items for each.
    async fn call_for_rows(
        &mut self,
        sql: &[u8],
        items: &[RowItem],
        context: StatementContext,
    ) -> Result<TextResult, ProcedureStepError> {
        let mut conversions = Vec::new();
        for item in items {
            conversions.push(self.result_conversions(&item.program, false).await?);
        }
        let empty: Vec<_> = conversions.iter().map(nulls).collect();
        let read =
            self.rows_for(&calls::row_query(sql, self.exec.mode, items, &empty), context).await?;
        let is_marker = |column: &ColumnDefinition| column.name == MARKER.as_bytes();
        let (mut result, mut places) = (TextResult::default(), Vec::new());
        let (mut at, mut rest) = (0, items.iter().zip(conversions.iter().zip(&empty)));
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
                let Some((item, (conversions, empty))) = item else {
                    values.push(row[*at].clone());
                    continue;
                };
                let mut slots = Vec::clone(empty);
                for (input, slot) in (at - 2 * item.inputs.len()..).step_by(2).zip(&item.inputs) {
                    let collation =
                        row[input + 1].as_deref().and_then(|it| str::from_utf8(it).ok());
                    let value =
                        TypedValue::of_result(&read.columns[input], row[input].as_deref(), None);
                    slots[*slot] = value.collated(collation).typed();
                }
                self.run_steps(&item.program, conversions, &mut slots, context).await?;
                values.push(self.item_value(item, &slots, known, context).await?);
            }
            result.rows.push(values);
        }
        self.transcode(&mut result).await?;
        Ok(result)
    }

    /// Evaluates an item whose calls are made. Widens `known` if the type depends on the value.
    async fn item_value(
        &mut self,
        item: &RowItem,
        slots: &[String],
        known: &mut ColumnDefinition,
        context: StatementContext,
    ) -> Result<Option<Bytes>, ProcedureStepError> {
        let mut value = item.program.result.fill(slots);
        // An operand that is NULL has lost its scale.
        if item.has_fixed_type && known.kind == ColumnType::NewDecimal {
            let scale = format!(" AS DECIMAL(65,{}))", known.decimals);
            value = [b"CAST(", &value[..], scale.as_bytes()].concat();
        }
        let Cell { column, value } =
            self.cell_for(&[b"SELECT ", &value[..]].concat(), context).await?;
        if !item.has_fixed_type && value.is_some() && column.length >= known.length {
            *known = ColumnDefinition { name: known.name.clone(), ..column };
        }
        Ok(value)
    }

    /// Converts a result's strings from UTF-8 to the session's `character_set_results`.
    async fn transcode(&mut self, result: &mut TextResult) -> Result<(), ProcedureStepError> {
        if self.exec.state.names().results().is_none_or(|it| it.starts_with("utf8")) {
            return Ok(());
        }
        let shown = self.rows_as_shown(b"SELECT _utf8mb4''").await?;
        let charset = shown.columns.first().map_or(BINARY_CHARSET, |it| it.charset);
        let columns = result.columns.iter_mut().enumerate();
        for (at, column) in columns.filter(|(_, it)| it.charset != BINARY_CHARSET) {
            for row in
                result.rows.iter_mut().filter(|it| it[at].as_ref().is_some_and(|it| !it.is_ascii()))
            {
                let text = Cell { column: column.clone(), value: row[at].take() }.literal();
                let mut shown = self.rows_as_shown(format!("SELECT {text}").as_bytes()).await?;
                row[at] = shown.rows.pop().and_then(|mut it| it.pop()).flatten();
            }
            column.charset = charset;
        }
        Ok(())
    }
}
