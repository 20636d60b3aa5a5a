//! What a column or a variable takes of a value that is assigned to it.

use super::{Kind, TypedValue};
use crate::value::{DataType, Instant, Storage, Value};
use shardline_model::{catalog::Column, sql::FLOAT_NEGATIVE_ZERO};
use shardline_router::procedure::{NativeValues, VariableType};

impl TypedValue {
    /// Returns the literal that a column stores as it would store this value.
    pub fn assigned_to(self, column: &Column) -> Value {
        self.converted(DataType::of(&column.column_type).storage()).unwrap_or(self.literal)
    }

    /// Returns what a destination takes of the value, if that is not its literal.
    pub fn converted(&self, storage: Storage) -> Option<Value> {
        use Storage::{Binary, Char, Integer, Json, Number, Text, Varbinary};
        if storage == Storage::YearOrBit {
            // Both read a date without a typed literal as its text.
            return if self.is_invalid_date() { None } else { self.converted(Integer) };
        }
        let storage = match (storage, &self.literal) {
            (Storage::EmptyMember, _) if self.kind == Kind::ErrorValue => {
                return Some(Value::EnumError);
            }
            (Number | Integer | Storage::Float, _) if self.kind == Kind::ErrorValue => {
                return Some(Value::Number("0".to_owned()));
            }
            (_, Value::EnumError) => return Some(self.literal.printed().clone()),
            (Storage::Float, Value::Number(text))
                if matches!(self.kind, Kind::Real { is_float: true, .. })
                    && text.parse::<f64>().is_ok_and(|it| it == 0.0 && it.is_sign_negative()) =>
            {
                return Some(Value::Number(FLOAT_NEGATIVE_ZERO.to_owned()));
            }
            (Storage::Timestamp, Value::Instant(it)) if !it.is_mariadb => {
                return Some(self.literal.clone());
            }
            (Number | Integer | Storage::Float, Value::Encoded { .. }) if self.is_member() => {
                return Some(Value::Number(self.operand()));
            }
            (Number | Integer | Storage::Float, Value::Binary(bytes)) => {
                return Some(Value::Encoded { charset: "binary", bytes: bytes.clone() });
            }
            (Storage::Float, _) => Number,
            (Storage::Date | Storage::Timestamp, _) if self.kind == Kind::Temporal("TIME") => {
                return Some(Value::Number(self.typed()));
            }
            (Storage::Time, _) if self.kind == Kind::Temporal("DATE") => {
                return Some(Value::Number(self.typed()));
            }
            (Storage::EmptyMember | Storage::Date | Storage::Time, _) => Storage::Other,
            (Char | Varbinary, Value::Number(_)) => return Some(self.literal.clone()),
            (Char, _) => Text,
            (Varbinary, _) => Binary,
            _ => storage,
        };
        if let Value::Instant(Instant { local, .. }) = &self.literal {
            let plain = Self { literal: Value::Text(local.clone()), ..self.clone() };
            let converted = plain.converted(storage).unwrap_or(plain.literal);
            return (storage != Storage::Timestamp).then_some(converted);
        }
        if let Value::Json(selected) = &self.literal
            && !matches!(storage, Json | Storage::Timestamp | Storage::Other)
        {
            return selected.split('\0').next().map(|text| Value::Text(text.to_owned()));
        }
        let (Value::Number(text) | Value::Text(text)) = &self.literal else { return None };
        Some(match (&self.kind, storage) {
            (Kind::Member(number), Number | Integer) => Value::Number(number.to_string()),
            (Kind::Temporal(_), Integer) if !self.typed().starts_with('\'') => {
                Value::Number(self.typed())
            }
            (Kind::Temporal(_), Number | Integer) => {
                let sign = if text.starts_with('-') { "-" } else { "" };
                Value::Number(sign.to_owned() + &text.replace(['-', ':', ' '], ""))
            }
            (Kind::Unsigned { width } | Kind::Decimal { width }, Text | Binary) if *width > 1 => {
                Value::Text(format!("{text:0>width$}"))
            }
            (Kind::Real { scale: Some(scale), .. }, Text | Binary) => {
                Value::Text(format!("{:.scale$}", text.parse::<f64>().ok()?))
            }
            (Kind::Real { is_float: true, .. }, Text | Binary) => {
                Value::Number(format!("{:.5e}", text.parse::<f64>().ok()?))
            }
            (Kind::Bit { bits }, Text | Binary) => {
                let bytes = text.parse::<u64>().ok()?.to_be_bytes();
                Value::Binary(bytes[bytes.len().saturating_sub(bits.div_ceil(8))..].to_vec())
            }
            (Kind::Stored(bytes) | Kind::Packed(_, bytes), Binary) => Value::Binary(bytes.clone()),
            (Kind::BinaryJson, Json) => Value::Json(text.clone()),
            _ => return None,
        })
    }

    /// Returns the literal that a variable stores for the value; `None` if only a server can tell.
    pub fn stored_in(&self, variable: &VariableType) -> Option<Value> {
        let VariableType::Declared { text: declared, plain, .. } = variable else { return None };
        let declared = DataType::of(declared);
        let value = self.converted(declared.storage()).unwrap_or_else(|| self.literal.clone());
        let fits = match (&value, *plain) {
            (Value::Null | Value::EnumError, _) => true,
            (Value::Instant(instant), _) => {
                return instant.with_digits(declared.argument(0).unwrap_or(0)).map(Value::Instant);
            }
            (Value::Json(_), _) => declared.storage() == Storage::Json,
            (Value::Number(text), NativeValues::Integers(least, most)) => {
                let number = text.parse::<i64>().ok().filter(|it| (least..=most).contains(it))?;
                return Some(Value::Number(number.to_string()));
            }
            (Value::Number(text), NativeValues::Decimals(digits, scale)) => {
                let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
                let length = whole.trim_start_matches(['-', '0']).len() + fraction.len();
                !text.contains('e') && fraction.len() == scale as usize && length <= digits as usize
            }
            // The variable's character set may lack other characters.
            (Value::Text(text), NativeValues::Texts(most)) => text.is_ascii() && text.len() <= most,
            (Value::Text(_), NativeValues::Dates) => self.kind == Kind::Temporal("DATE"),
            (Value::Text(text), NativeValues::DateTimes) => {
                self.kind == Kind::Temporal("TIMESTAMP") && !text.contains('.')
            }
            (Value::Text(text), _) => {
                let is_error_value = self.kind == Kind::ErrorValue && declared.is("enum");
                is_error_value || declared.member_number(text).is_some()
            }
            _ => false,
        };
        fits.then_some(value)
    }

    /// Whether it is an exact number with more decimals than a `DECIMAL` variable keeps.
    pub(crate) fn is_rounded_in(&self, variable: &VariableType) -> bool {
        let (Value::Number(number), VariableType::Declared { text, .. }) =
            (&self.literal, variable)
        else {
            return false;
        };
        let declared = DataType::of(text);
        let decimals = number.split_once('.').map_or(0, |it| it.1.trim_end_matches('0').len());
        declared.is_decimal()
            && !number.contains('e')
            && decimals > declared.argument(1).unwrap_or(0)
    }
}
