//! An expression may read a column that its statement has just assigned. It then sees the value as
//! the column stores it: rounded, padded, and with the column's type.

use crate::{
    Host, Run, Value,
    new_row::NewRow,
    sql::{Expression, columns_read, with_columns, with_default_calls},
};
use shardline_error::SqlError;
use shardline_model::catalog::{Column, Table};
use shardline_programs::value::DataType;
use shardline_router::{
    lexer::SqlMode,
    write_statement::{Insert, Sql},
};
use std::collections::BTreeMap;

/// Returns a new row's column as a default expression reads it: a `NOT NULL` one is never NULL, even if
/// a trigger has yet to fill it.
pub(crate) fn read_by_default(row: &NewRow, table: &Table, at: usize) -> Option<Expression> {
    let column = &table.columns[at];
    let is_null = row[at].as_ref().map_or(!column.generated, |it| it.value == Some(Value::Null));
    if is_null && !column.nullable {
        Some(Value::implicit_default(column).into())
    } else {
        row[at].clone()
    }
}

impl<H: Host> Run<'_, H> {
    /// Returns SQL that reads like `column` after an assignment. With `is_lenient`, a value that does
    /// not fit is adjusted.
    pub(crate) async fn as_stored(
        &mut self,
        assigned: &Expression,
        column: &Column,
        is_lenient: bool,
    ) -> Sql {
        let value = assigned.value.as_ref();
        let stored = value.and_then(|it| it.stored_in(column));
        if let Some(stored) = stored.filter(|it| DataType::of(&column.column_type).reads_like(it)) {
            return format!("({})", stored.sql()).into_bytes();
        }
        // These come from a column, and would not survive as text.
        let is_exact =
            matches!(value, Some(Value::Encoded { .. } | Value::Instant(_) | Value::Json(_)));
        let function = self.host.conversion(column, is_lenient && !is_exact).await;
        [function.as_bytes(), b"(", &assigned.sql, b")"].concat()
    }

    /// Replaces the columns in an expression for which `assigned` returns what they were given.
    pub(crate) async fn after_assignments(
        &mut self,
        sql: &[u8],
        (table, alias, mode): (&Table, &str, SqlMode),
        assigned: impl Fn(usize) -> Option<Expression>,
        is_lenient: bool,
    ) -> Sql {
        let mut values = BTreeMap::new();
        for at in columns_read(sql, (table, alias), mode) {
            if let Some(value) = assigned(at) {
                values.insert(at, self.as_stored(&value, &table.columns[at], is_lenient).await);
            }
        }
        with_columns(sql, (table, alias), mode, |at| values.get(&at).cloned())
    }

    /// Evaluates the values of a new row from left to right, if one of them reads a column, or what the
    /// write changes. A column has its default until it is assigned.
    pub(crate) async fn evaluate_in_order(
        &mut self,
        insert: &Insert,
        row: &mut NewRow,
    ) -> Result<(), H::Failure> {
        let (table, mode) = (&*insert.table, self.settings.mode);
        let names = (table, table.name.as_str());
        let mut defaults = Vec::new();
        for &at in &insert.columns {
            let default = table.columns[at].default.as_deref().unwrap_or_default();
            match &row[at] {
                Some(given) if given.value.is_none() => {
                    let sql = self.with_defaults(&given.sql, table).await?;
                    row[at] = Some(Expression { sql, value: None });
                }
                // A server evaluates an explicit DEFAULT in its turn.
                None if !table.columns[at].generated
                    && !columns_read(default.as_bytes(), names, mode).is_empty() =>
                {
                    row[at] = self.default_of(table, at).await?;
                    defaults.push(at);
                }
                Some(_) | None => {}
            }
        }
        let open = row.iter().flatten().filter(|it| it.value.is_none());
        let read = Vec::from_iter(open.flat_map(|it| columns_read(&it.sql, names, mode)));
        if read.is_empty() && self.plan.changed_state.is_none() {
            return Ok(());
        }

        let mut current: NewRow = vec![None; row.len()];
        for at in read {
            let column = &table.columns[at];
            let implicit = || Value::implicit_default(column).into();
            current[at] = Some(match self.default_of(table, at).await? {
                Some(default) if columns_read(&default.sql, names, mode).is_empty() => default,
                // A default that reads other columns has no value yet.
                Some(_) if column.nullable => Value::Null.into(),
                Some(_) | None => implicit(),
            });
        }
        for &at in &insert.columns {
            let Some(given) = &mut row[at] else { continue };
            if given.value.is_none() {
                let is_default = defaults.contains(&at) && mode.is_mariadb();
                let input = |other: usize| match is_default {
                    true => read_by_default(&current, table, other),
                    false => current[other].clone(),
                };
                let names = (table, table.name.as_str(), mode);
                let sql = self.after_assignments(&given.sql, names, input, self.ignores).await;
                let sql = self.unrounded(sql, &table.columns[at]).await;
                let value = self.evaluate(&[sql], "").await?.remove(0);
                *given = value.assigned_to(&table.columns[at]).into();
            }
            let is_pending_id =
                table.auto_increment == Some(at) && given.value == Some(Value::Null);
            if !is_pending_id {
                current[at] = Some(given.clone());
            }
        }
        Ok(())
    }

    /// Replaces each `DEFAULT(column)`, which a query without the table cannot evaluate.
    async fn with_defaults(&mut self, sql: &[u8], table: &Table) -> Result<Sql, H::Failure> {
        let (mode, mut defaults) = (self.settings.mode, BTreeMap::new());
        with_default_calls(sql, table, mode, |at| defaults.insert(at, None).flatten());
        for (at, stored) in &mut defaults {
            let column = &table.columns[*at];
            let default = match self.default_of(table, *at).await? {
                Some(default) => default,
                None if table.auto_increment == Some(*at) => Value::implicit_default(column).into(),
                None => {
                    let text = format!("Field '{}' doesn't have a default value", column.name);
                    return Err(SqlError::of_program(1364, b"HY000", &text).into());
                }
            };
            *stored = Some(self.as_stored(&default, column, self.ignores).await);
        }
        Ok(with_default_calls(sql, table, mode, |at| defaults.get(&at).cloned().flatten()))
    }

    /// Evaluates the columns that the default expression at `at` reads.
    pub(crate) async fn resolve_inputs(
        &mut self,
        insert: &Insert,
        row: &mut NewRow,
        at: usize,
    ) -> Result<(), H::Failure> {
        let (table, mode) = (&*insert.table, self.settings.mode);
        let inputs = |it: &Option<Expression>| {
            let open = it.iter().filter(|it| it.value.is_none());
            Vec::from_iter(open.flat_map(|it| columns_read(&it.sql, (table, &table.name), mode)))
        };
        for other in inputs(&row[at]) {
            if row[other].is_none()
                && !table.columns[other].generated
                && table.auto_increment != Some(other)
            {
                row[other] = self.default_of(table, other).await?;
            }
            // A default cannot read a later one that is an expression, so this ends.
            if other < at || inputs(&row[other]).is_empty() {
                Box::pin(self.resolve(insert, std::slice::from_mut(row), &[other])).await?;
            }
        }
        Ok(())
    }
}
