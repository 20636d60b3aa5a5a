//! Encodes selected rows as the parameters of MariaDB's bulk execution. The server parses no SQL
//! for them, which halves its CPU time per row. The values are those that the codec selects.

use crate::{error::MoveError, table::Table};
use bytes::{BufMut, BytesMut};
use shardline_binlog::undo::{ColumnDefinition, SqlType, UndoError};
use shardline_wire::{bulk, lenenc, statement::ParameterType, value::ColumnType};

/// Returns the type in which a column's values are sent.
pub(crate) fn parameter_type(column: &ColumnDefinition) -> ParameterType {
    let (kind, unsigned) = match &column.kind {
        SqlType::Int { unsigned, .. } => (ColumnType::LongLong, *unsigned),
        SqlType::Bit | SqlType::Enum | SqlType::Set => (ColumnType::LongLong, true),
        SqlType::Float | SqlType::Double => (ColumnType::Double, false),
        SqlType::Text { charset, .. } if charset == "utf8mb4" => (ColumnType::VarString, false),
        // The server would convert any other string type from the session's character set.
        SqlType::Text { .. }
        | SqlType::Binary { .. }
        | SqlType::Bytes
        | SqlType::Geometry
        | SqlType::Vector => (ColumnType::Blob, false),
        _ => (ColumnType::VarString, false),
    };
    ParameterType { kind, unsigned }
}

/// Appends the parameters for a row selected by [`Table::select_list`].
pub(crate) fn push_row(
    out: &mut BytesMut,
    table: &Table,
    row: &[Option<&[u8]>],
) -> Result<(), MoveError> {
    for (column, value) in table.written_values(row) {
        push_value(out, column, value).ok_or_else(|| {
            let (table, column) = (table.name.clone(), column.name.clone());
            MoveError::row(&UndoError::Value { table, column })
        })?;
    }
    Ok(())
}

fn push_value(out: &mut BytesMut, column: &ColumnDefinition, value: Option<&[u8]>) -> Option<()> {
    out.put_u8(if value.is_some() { bulk::VALUE } else { bulk::NULL });
    let Some(value) = value else { return Some(()) };
    let text = || std::str::from_utf8(value).ok();
    match parameter_type(column) {
        ParameterType { kind: ColumnType::LongLong, unsigned: true } => {
            out.put_u64_le(text()?.parse().ok()?);
        }
        ParameterType { kind: ColumnType::LongLong, .. } => out.put_i64_le(text()?.parse().ok()?),
        ParameterType { kind: ColumnType::Double, .. } => {
            out.put_f64_le(text()?.parse().ok()?);
        }
        _ => lenenc::put_bytes(out, value),
    }
    Some(())
}
