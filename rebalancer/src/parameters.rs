//! Encodes selected rows as the parameters of MariaDB's bulk execution. The server parses no SQL
//! for them, which halves its CPU time per row. The values are those of [`crate::literal`].

use crate::{error::MoveError, literal::Encoding, table::Table};
use bytes::{BufMut, BytesMut};
use shardline_binlog::undo::{ColumnDefinition, SqlType, UndoError};
use shardline_wire::{bulk, lenenc, statement::ParameterType, value::ColumnType};

/// A number that a FLOAT column stores as negative zero; the server drops the sign of -0 itself.
const FLOAT_NEGATIVE_ZERO: f64 = -1e-300;

/// Returns the type in which a column's values are sent.
pub(crate) fn parameter_type(column: &ColumnDefinition) -> ParameterType {
    let (kind, unsigned) = match (&column.kind, Encoding::of(&column.kind)) {
        (SqlType::Int { unsigned, .. }, _) => (ColumnType::LongLong, *unsigned),
        (SqlType::Bit | SqlType::Enum | SqlType::Set, _) => (ColumnType::LongLong, true),
        (_, Encoding::Float | Encoding::Double) => (ColumnType::Double, false),
        (SqlType::Text { charset }, _) if charset == "utf8mb4" => (ColumnType::VarString, false),
        // The server would convert any other string type from the session's character set.
        (_, Encoding::Binary | Encoding::Text) => (ColumnType::Blob, false),
        (_, Encoding::Number | Encoding::Quoted | Encoding::Utf8) => (ColumnType::VarString, false),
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
            let number: f64 = text()?.parse().ok()?;
            let loses_sign = column.kind == SqlType::Float && number.to_bits() == 1 << 63;
            out.put_f64_le(if loses_sign { FLOAT_NEGATIVE_ZERO } else { number });
        }
        _ => lenenc::put_bytes(out, value),
    }
    Some(())
}
