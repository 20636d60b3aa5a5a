//! Runs queries whose values a program or a write's step stores.

use super::{Cell, Interpreter};
use crate::{
    Host, StepError,
    frame::Frame,
    pushdown::Outputs,
    tokens::without_items,
    value::{ResultFormat, TypedValue, Value, kept_by_cursor, origin},
};
use bytes::Bytes;
use shardline_backend::TextResult;
use shardline_error::SqlError;
use shardline_router::procedure::Target;
use shardline_wire::column::ColumnDefinition;

/// Whether one of a query's first words is the modifier SQL_CALC_FOUND_ROWS.
pub fn calculates_found_rows(sql: &[u8]) -> bool {
    let words = sql.split(u8::is_ascii_whitespace).filter(|it| !it.is_empty());
    words.take(8).any(|word| word.eq_ignore_ascii_case(b"SQL_CALC_FOUND_ROWS"))
}

impl<H: Host> Interpreter<'_, H> {
    /// Returns the cheapest format that changes no value of a query's result.
    pub fn exact_format(&self, sql: &[u8]) -> ResultFormat {
        if self.host.status().has_temporary_tables {
            return ResultFormat::EXACT;
        }
        let mut format = ResultFormat::of(sql, &self.host.catalog(), self.mode());
        // A string literal is in the connection's character set.
        format.keeps_charsets |=
            !sql.is_ascii() && !self.state().names().collation().starts_with("utf8");
        format
    }

    /// Runs a query whose rows are for [`Self::typed_row`].
    pub(super) async fn exact_rows(&mut self, sql: &[u8]) -> Result<TextResult, StepError> {
        let format = self.exact_format(sql);
        self.read_typed(sql, format, H::Context::default()).await
    }

    /// Returns the rows of a cursor, last first.
    pub(super) async fn cursor_rows(&mut self, sql: &[u8]) -> Result<TextResult, StepError> {
        let mut result = self.exact_rows(sql).await?;
        for row in result.rows.iter_mut().filter(|_| self.mode().is_mariadb()) {
            for (column, value) in result.columns.iter().zip(row) {
                if let Some(kept) = value.as_ref().and_then(|it| kept_by_cursor(column, it)) {
                    *value = Some(kept.into());
                }
            }
        }
        result.rows.reverse();
        Ok(result)
    }

    /// Returns the values of a result row.
    pub fn typed_row(
        &self,
        columns: &[ColumnDefinition],
        row: &[Option<Bytes>],
    ) -> Vec<TypedValue> {
        let catalog = self.host.catalog();
        let values = columns.iter().zip(row);
        values
            .map(|(column, value)| TypedValue::of_result(column, value.as_deref(), Some(&catalog)))
            .collect()
    }

    /// Returns the values of a result. Those of a table's columns have their collation, and are documents
    /// if the columns are.
    pub async fn described_rows(
        &mut self,
        result: &TextResult,
    ) -> Result<Vec<Vec<TypedValue>>, StepError> {
        let mut rows =
            Vec::from_iter(result.rows.iter().map(|it| self.typed_row(&result.columns, it)));
        let catalog = self.host.catalog();
        for (at, column) in result.columns.iter().enumerate() {
            let Some((table, column)) = origin(column, &catalog) else { continue };
            let is_document = self.is_document(table, column).await?;
            for value in rows.iter_mut().map(|row| &mut row[at]).filter(|it| it.is_text()) {
                let text = std::mem::replace(value, Value::Null.into());
                *value = if is_document {
                    text.into_document()
                } else {
                    text.collated(column.collation.as_deref())
                };
            }
        }
        Ok(rows)
    }

    /// Runs a scalar query whose value may be stored.
    pub async fn exact_value(&mut self, sql: &[u8]) -> Result<TypedValue, StepError> {
        self.exact_value_for(sql, H::Context::default()).await
    }

    /// Like [`Self::exact_value`], for a part of a statement with this context.
    pub(super) async fn exact_value_for(
        &mut self,
        sql: &[u8],
        whole: H::Context,
    ) -> Result<TypedValue, StepError> {
        let format = self.exact_format(sql);
        let rows = self.read_typed(sql, format, whole).await?;
        let Cell { column, value } = Cell::only(rows)?;
        Ok(self.typed_row(&[column], &[value]).pop().unwrap_or(Value::Null.into()))
    }

    /// Strict mode applies to the items of SELECT .. INTO, but not to its other clauses or inside an aggregate.
    /// A second query tells where a warning came from.
    pub(super) async fn check_strict_items(&mut self, query: &[u8]) -> Result<(), StepError> {
        if self.strict_violation().is_none() {
            return Ok(());
        }
        let mut is_from_items = true;
        if let Some(rest) = without_items(query, self.mode()) {
            let warnings = self.host.diagnostics().clone();
            is_from_items = match Box::pin(self.rows(&rest, H::Context::default())).await {
                Ok(_) => self.strict_violation().is_none(),
                Err(StepError::Raised(_)) => false,
                Err(ended) => return Err(ended),
            };
            *self.host.diagnostics() = warnings;
        }
        if is_from_items { self.check_strict_mode().await } else { Ok(()) }
    }

    /// Runs a scalar query and returns its value as UTF-8 text.
    pub(super) async fn cell(&mut self, sql: &[u8]) -> Result<Cell, StepError> {
        Ok(Cell::only(self.rows(sql, H::Context::default()).await?)?)
    }

    /// Runs a query and returns its rows in UTF-8.
    pub(super) async fn rows(
        &mut self,
        sql: &[u8],
        whole: H::Context,
    ) -> Result<TextResult, StepError> {
        self.host.query(sql, Some(ResultFormat::default()), whole).await
    }

    /// Assigns the output parameters of a body that a shard has run.
    pub(super) async fn take_outputs(
        &mut self,
        frame: &mut Frame,
        outputs: Outputs,
    ) -> Result<(), StepError> {
        let Outputs { parameters, details, mut result, affected } = outputs;
        self.host.programs_mut().affected += affected;
        if parameters.is_empty() {
            return Ok(());
        }
        self.merge_details(&mut result, &details).await?;
        let missing = || SqlError::internal("a procedure returned no output parameters");
        let values = self.typed_row(&result.columns, result.rows.first().ok_or_else(missing)?);
        self.put(frame, parameters.into_iter().map(Target::Local).zip(values).collect()).await
    }
}
