//! Procedure variable values as SQL literals, and checks for values that need no conversion.

use shardline_backend::state::{LiteralError, SqlLiteral, user_variable_literal};
use shardline_router::procedure::{Charset, NativeValues, VariableType};
use shardline_wire::{
    column::ColumnDefinition,
    value::{ColumnType, Layout},
};

/// A variable's value as SQL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    bare: String,
    /// A typed literal, if the bare one would have a different type.
    typed: Option<String>,
    /// `Some` if the value is a signed integer or NULL (`Some(None)`).
    integer: Option<Option<i64>>,
}

impl Value {
    /// Returns NULL.
    pub fn null() -> Self {
        Value { bare: "NULL".into(), typed: None, integer: Some(None) }
    }

    /// Wraps a literal that has its own type.
    pub fn of_literal(literal: String) -> Self {
        Value { bare: literal, typed: None, integer: None }
    }

    /// Converts a text-protocol value, in UTF-8 unless binary. `collation` applies to strings.
    ///
    /// # Errors
    /// The value is invalid for the column's type.
    pub fn of(
        column: &ColumnDefinition,
        value: Option<&[u8]>,
        collation: Option<&str>,
    ) -> Result<Self, LiteralError> {
        let literal = user_variable_literal(column, value, collation)?;
        let text = value.and_then(|value| std::str::from_utf8(value).ok()).unwrap_or_default();
        if value.is_none() {
            return Ok(Self::null());
        }
        if is_integer(column) {
            let number = text.parse::<i64>().ok().filter(|_| !column.unsigned());
            // Without leading zeros.
            let bare =
                text.parse::<i128>().map_or_else(|_| text.to_owned(), |number| number.to_string());
            let typed = column.unsigned().then(|| literal.as_str().to_owned());
            return Ok(Value { bare, typed, integer: number.map(Some) });
        }
        let word = match column.kind {
            ColumnType::Date | ColumnType::NewDate => "DATE",
            ColumnType::DateTime | ColumnType::Timestamp => "TIMESTAMP",
            ColumnType::Time => "TIME",
            _ => {
                return Ok(Value { bare: literal.as_str().to_owned(), typed: None, integer: None });
            }
        };
        let plain = text.bytes().all(|byte| byte.is_ascii_digit() || b"-:. ".contains(&byte));
        // Dates with a zero month or day have no typed literal.
        let typed = (plain && !text.contains("-00")).then(|| format!("{word}'{text}'"));
        Ok(Value { bare: format!("'{text}'"), typed, integer: None })
    }

    /// Returns it as a plain literal.
    pub fn bare(&self) -> &str {
        &self.bare
    }

    /// Returns it as an expression that has the variable's type.
    pub fn typed(&self) -> &str {
        self.typed.as_deref().unwrap_or(&self.bare)
    }

    /// Returns it as an integer or NULL; `None` if it is neither.
    pub fn integer(&self) -> Option<Option<i64>> {
        self.integer
    }

    /// Returns the value as a literal for a user variable.
    pub fn literal(&self) -> SqlLiteral {
        SqlLiteral::from_trusted(self.typed())
    }
}

fn is_integer(column: &ColumnDefinition) -> bool {
    let integers = [Layout::Int1, Layout::Int2, Layout::Int4, Layout::Int8];
    column.kind.layout().is_some_and(|layout| integers.contains(&layout))
}

/// Whether a value already has the type `kind` and needs no conversion.
pub fn is_of(kind: &VariableType, column: &ColumnDefinition, value: Option<&[u8]>) -> bool {
    let VariableType::Declared { plain, charset, .. } = kind else { return true };
    let Some(value) = value else { return true };
    let Ok(text) = std::str::from_utf8(value) else { return false };
    match *plain {
        NativeValues::None => false,
        NativeValues::Integers(least, most) => {
            is_integer(column)
                && !column.unsigned()
                && text.parse::<i64>().is_ok_and(|number| (least..=most).contains(&number))
        }
        NativeValues::Decimals(digits, behind) => {
            let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
            let whole = whole.trim_start_matches(['-', '0']).len();
            let is_decimal = matches!(column.kind, ColumnType::Decimal | ColumnType::NewDecimal);
            is_decimal
                && fraction.len() == behind as usize
                && whole + fraction.len() <= digits as usize
        }
        NativeValues::Texts(most) => {
            let is_text = column.kind.layout() == Some(Layout::Bytes)
                && column.charset != shardline_wire::column::BINARY_CHARSET
                && !matches!(column.kind, ColumnType::Decimal | ColumnType::NewDecimal);
            // The variable's character set may lack non-ASCII characters.
            let safe = text.is_ascii() && *charset != Charset::None;
            is_text && safe && text.len() <= most
        }
        NativeValues::Dates => matches!(column.kind, ColumnType::Date | ColumnType::NewDate),
        NativeValues::DateTimes => {
            matches!(column.kind, ColumnType::DateTime | ColumnType::Timestamp)
                && !text.contains('.')
        }
    }
}
