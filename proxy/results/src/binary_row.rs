//! Prints a row of the binary protocol as the text protocol would, but a FLOAT with all its digits.

use bytes::Bytes;
use shardline_wire::{
    column::ColumnDefinition,
    row::{BinaryColumn, BinaryRow},
    value::Value,
};

/// The most digits in the fraction of a second.
const SECOND_DIGITS_MAX: usize = 6;

/// Returns the values of a row; `None` if it is malformed.
pub fn as_text(payload: &Bytes, columns: &[ColumnDefinition]) -> Option<Vec<Option<Bytes>>> {
    let types: Vec<_> =
        columns.iter().map(|it| BinaryColumn { kind: it.kind, unsigned: it.unsigned() }).collect();
    let print = |value: Value<'_>, column: &ColumnDefinition| {
        let text = match value {
            Value::Null => return None,
            Value::Bytes(bytes) => return Some(payload.slice_ref(bytes)),
            Value::Int(number) => number.to_string(),
            Value::UInt(number) => number.to_string(),
            Value::Float(number) => format!("{:e}", f64::from(number)),
            Value::Double(number) => format!("{number:e}"),
            Value::Date(date) => date.date_text(),
            Value::DateTime(time) => with_fraction(&time.to_string(), column.decimals.into()),
            Value::Time(time) => with_fraction(&time.to_string(), column.decimals.into()),
        };
        Some(text.into())
    };
    let values = BinaryRow::new(payload, &types).ok()?;
    values.zip(columns).map(|(value, column)| Some(print(value.ok()?, column))).collect()
}

fn with_fraction(time: &str, digits: usize) -> String {
    let (seconds, fraction) = time.split_once('.').unwrap_or((time, ""));
    match digits {
        1..=SECOND_DIGITS_MAX => format!("{seconds}.{fraction:0<digits$.digits$}"),
        _ => time.to_owned(),
    }
}
