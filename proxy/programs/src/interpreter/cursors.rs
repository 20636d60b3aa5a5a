//! OPEN and FETCH. A cursor's rows are read when it is opened.

use super::{Interpreter, NO_DATA_TEXT};
use crate::{Host, StepError, frame::Frame, value::origin};
use shardline_error::SqlError;
use shardline_model::{catalog::Catalog, er};
use shardline_router::procedure::{Instruction, VariableType};
use shardline_wire::{column::ColumnDefinition, value::ColumnType};
use std::sync::Arc;

impl<H: Host> Interpreter<'_, H> {
    pub(super) async fn open_program_cursor(
        &mut self,
        frame: &mut Frame,
        cursor: usize,
    ) -> Result<(), StepError> {
        if frame.cursors.contains_key(&cursor) {
            return Err(SqlError::of_program(1325, b"24000", "Cursor is already open").into());
        }
        let query = frame.procedure.cursors.get(cursor).cloned().unwrap_or_default();
        let query = frame.written(&query, &self.host.catalog());
        let rows = self.cursor_rows(&query).await?;
        let fills_record = |it: &Instruction| match it {
            Instruction::FetchFields { cursor: own, .. } => *own == cursor,
            _ => false,
        };
        if frame.procedure.code.iter().any(fills_record) {
            let collations = Box::pin(self.column_collations(&query, &rows)).await?;
            frame.field_collations.insert(cursor, collations);
        }
        frame.cursors.insert(cursor, rows);
        Ok(())
    }

    /// Gives a field of a cursor's record the type of its column, before it is assigned. A fetched value
    /// has that type already.
    pub(super) async fn declare_field(
        &mut self,
        frame: &mut Frame,
        variable: usize,
    ) -> Result<(), StepError> {
        let procedure = frame.procedure.clone();
        let is_untyped = procedure.variables[variable].kind == VariableType::Any;
        let mut fields = procedure.record_fields.iter();
        let Some(field) = fields.find(|it| it.variable == variable && is_untyped) else {
            return Ok(());
        };
        let query = frame.written(&procedure.cursors[field.cursor], &self.host.catalog());
        let columns = match frame.cursors.get(&field.cursor) {
            Some(open) => open.columns.clone(),
            None => Box::pin(self.host.describe(&query)).await.map_err(|it| self.raise(it))?,
        };

        let column =
            columns.iter().find(|it| it.name.eq_ignore_ascii_case(field.column.as_bytes()));
        let declared = column.and_then(|it| declared_type(it, &self.host.catalog_of(&query)));
        if let Some(kind) = declared.as_deref().and_then(VariableType::parse) {
            Arc::make_mut(&mut frame.procedure).variables[variable].kind = kind;
        }
        Ok(())
    }

    /// Fetches the named fields of a record. A FOR loop continues at its `end` after the last row.
    pub(super) async fn fetch_record(
        &mut self,
        frame: &mut Frame,
        cursor: usize,
        into: &[(String, usize)],
        end: Option<usize>,
    ) -> Result<(), StepError> {
        let rows = frame.cursors.get(&cursor);
        if let (Some(end), true) = (end, rows.is_some_and(|it| it.rows.is_empty())) {
            frame.at = end;
            return Ok(());
        }
        let columns = rows.map(|it| it.columns.as_slice()).unwrap_or_default();
        let is_it = |column: &ColumnDefinition, field: &str| {
            column.name.eq_ignore_ascii_case(field.as_bytes())
        };
        if let Some((field, _)) = into
            .iter()
            .find(|it| rows.is_some() && !columns.iter().any(|column| is_it(column, &it.0)))
        {
            let text = format!("Row variable does not have a field '{field}'");
            return Err(SqlError::of_program(4082, b"HY000", &text).into());
        }
        let into: Vec<_> = columns
            .iter()
            .map(|column| into.iter().find(|it| is_it(column, &it.0)).map(|it| it.1))
            .collect();
        self.fetch(frame, cursor, into).await
    }

    /// Fetches each column into its variable, if it has one.
    pub(super) async fn fetch(
        &mut self,
        frame: &mut Frame,
        cursor: usize,
        into: Vec<Option<usize>>,
    ) -> Result<(), StepError> {
        let Some(rows) = frame.cursors.get_mut(&cursor) else {
            return Err(SqlError::of_program(1326, b"24000", "Cursor is not open").into());
        };
        if rows.columns.len() != into.len() {
            let text = "Incorrect number of FETCH variables";
            return Err(SqlError::of_program(1328, b"HY000", text).into());
        }
        let Some(row) = rows.rows.pop() else {
            return Err(SqlError::of_program(er::SP_FETCH_NO_DATA, b"02000", NO_DATA_TEXT).into());
        };
        let mut collations = frame.field_collations.get(&cursor).into_iter().flatten();
        let cells = self.typed_row(&rows.columns, &row).into_iter();
        let cells = cells.map(|cell| cell.collated(collations.next().and_then(Option::as_deref)));
        let fetched =
            into.into_iter().zip(cells).filter_map(|(variable, cell)| Some((variable?, cell)));
        let fetched = Vec::from_iter(fetched);
        for (variable, value) in fetched {
            self.put_local(frame, variable, value).await?;
        }
        Ok(())
    }
}

/// Returns the data type of a result column; `None` for a computed string, whose metadata depends on the
/// session's character set.
fn declared_type(column: &ColumnDefinition, catalog: &Catalog) -> Option<String> {
    if let Some((_, shown)) = origin(column, catalog) {
        return Some(shown.variable_type());
    }
    let scale = u32::from(column.decimals);
    let number = match column.kind {
        ColumnType::Tiny | ColumnType::Short | ColumnType::Int24 | ColumnType::Long => "INT".into(),
        ColumnType::LongLong => "BIGINT".into(),
        ColumnType::NewDecimal => {
            let signs = u32::from(scale > 0) + u32::from(!column.unsigned());
            format!("DECIMAL({},{scale})", column.length.saturating_sub(signs).clamp(1, 65))
        }
        ColumnType::Double => "DOUBLE".into(),
        ColumnType::Date => return Some("DATE".into()),
        ColumnType::Time => return Some(format!("TIME({})", scale.min(6))),
        ColumnType::DateTime | ColumnType::Timestamp => {
            return Some(format!("DATETIME({})", scale.min(6)));
        }
        _ => return None,
    };
    Some(if column.unsigned() { format!("{number} UNSIGNED") } else { number })
}
