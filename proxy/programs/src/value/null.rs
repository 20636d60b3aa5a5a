//! A NULL keeps its type: `IFNULL(v, 0)` is `0.00` for a `DECIMAL(9,2)`, and compares by the collation of
//! a string. So it is written like a sample value of that type.

use super::{
    DataType, Storage, TypedValue, Value,
    typed::{Kind, SCALE_MAX},
};
use shardline_router::procedure::VariableType;
use shardline_wire::{column::ColumnDefinition, value::ColumnType};

const DATE: &str = "2000-01-01";
const DATETIME: &str = "2000-01-01 00:00:00";
const TIME: &str = "00:00:00";

/// Returns NULL with the type, collation and coercibility of an expression.
pub(crate) fn null_like(sample: &str) -> String {
    format!("IF(FALSE,{sample},NULL)")
}

fn with_fraction(whole: &str, digits: usize) -> String {
    if digits == 0 { whole.to_owned() } else { format!("{whole}.{}", "0".repeat(digits)) }
}

impl TypedValue {
    /// Returns the NULL of a result column.
    pub(super) fn null_in(column: &ColumnDefinition) -> Self {
        let digits = if column.decimals <= SCALE_MAX { column.decimals.into() } else { 0 };
        let sample = match column.kind {
            ColumnType::Null | ColumnType::Geometry => return Value::Null.into(),
            ColumnType::Decimal | ColumnType::NewDecimal => with_fraction("0", digits),
            ColumnType::Date | ColumnType::NewDate => DATE.to_owned(),
            ColumnType::DateTime | ColumnType::Timestamp => with_fraction(DATETIME, digits),
            ColumnType::Time => with_fraction(TIME, digits),
            _ => "0".to_owned(),
        };
        let sample = Self::of_result(column, Some(sample.as_bytes()), None);
        let mut null = Self::from(Value::Null);
        null.kind = Kind::Null(sample.into());
        null
    }

    /// Returns a value of a variable's type; `None` if it has no type, or a spatial one.
    pub(crate) fn sample_of(variable: &VariableType, is_mariadb: bool) -> Option<Self> {
        let VariableType::Declared { text, .. } = variable else { return None };
        let declared = DataType::of(text);
        let argument = |index| declared.argument(index).unwrap_or(0);
        let literal = match declared.storage() {
            _ if declared.is_decimal() => Value::Number(with_fraction("0", argument(1))),
            _ if declared.is_real() => Value::Number("0e0".to_owned()),
            _ if declared.is("year") => Value::Number("2000".to_owned()),
            Storage::Number | Storage::Integer | Storage::YearOrBit => {
                Value::Number("0".to_owned())
            }
            Storage::Binary | Storage::Varbinary => Value::Binary(b"0".to_vec()),
            Storage::Text | Storage::Char | Storage::Json => Value::Text("0".to_owned()),
            _ => Value::Text(match () {
                () if declared.is_any(&["enum", "set"]) => "0".to_owned(),
                () if declared.is("date") => DATE.to_owned(),
                () if declared.is_any(&["datetime", "timestamp"]) => {
                    with_fraction(DATETIME, argument(0))
                }
                () if declared.is("time") => with_fraction(TIME, argument(0)),
                () if declared.is("uuid") => "00000000-0000-0000-0000-000000000000".to_owned(),
                () if declared.is("inet4") => "0.0.0.0".to_owned(),
                () if declared.is("inet6") => "::".to_owned(),
                () => return None,
            }),
        };
        let mut sample = Self::of_variable(literal, variable, is_mariadb);
        if declared.is_any(&["enum", "set"]) {
            sample.kind = Kind::Member(0);
        }
        Some(sample)
    }

    /// Whether it is NULL.
    pub fn is_null(&self) -> bool {
        self.literal == Value::Null
    }
}
