//! The declared type of a column or variable, as far as it decides how a value is written.

use super::Value;
use data_encoding::HEXLOWER_PERMISSIVE;
use shardline_model::catalog::Column;
use shardline_router::lexer::{Lexer, SqlMode, TokenKind, literal::unquote};

/// A type such as `float(7,2)` or `ENUM('a') CHARACTER SET latin1`.
#[derive(Clone, Copy, Debug)]
pub struct DataType<'t> {
    name: &'t str,
    rest: &'t str,
}

/// What a destination takes of a value that is both a string and a number, such as an `ENUM`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    /// Its number.
    Number,
    /// Its number, but a date or time as such, whose fraction each server family drops or rounds in its own way.
    Integer,
    /// The same, but the text of an invalid date.
    YearOrBit,
    /// Its number, with the sign of zero: a plain `FLOAT`.
    Float,
    /// Its literal, unless it is an error value: an `ENUM` with the member `''`.
    EmptyMember,
    /// Its characters, as a `TEXT` or a string function does.
    Text,
    /// Its bytes, as a `BLOB` does.
    Binary,
    /// Its characters, but the plain digits of a number: `CHAR` and `VARCHAR`.
    Char,
    /// Its bytes, but the plain digits of a number: `BINARY` and `VARBINARY`.
    Varbinary,
    /// A document in MySQL's binary JSON.
    Json,
    /// Its Unix time.
    Timestamp,
    /// Its literal, but a `TIME` as such, which gets the current date: `DATE` and `DATETIME`.
    Date,
    /// Its literal, but a `DATE` as such, which is midnight.
    Time,
    /// Its literal.
    Other,
}

impl Storage {
    pub(super) fn is_numeric(self) -> bool {
        matches!(self, Self::Number | Self::Integer | Self::YearOrBit | Self::Float)
    }
}

const INTEGERS: [&str; 8] =
    ["int", "bigint", "tinyint", "smallint", "mediumint", "integer", "bool", "boolean"];
const DECIMALS: [&str; 4] = ["decimal", "dec", "numeric", "fixed"];
const REALS: [&str; 3] = ["float", "double", "real"];
const CHARS: [&str; 3] = ["varchar", "char", "character"];
const TEXTS: [&str; 4] = ["tinytext", "text", "mediumtext", "longtext"];
const BLOBS: [&str; 4] = ["tinyblob", "blob", "mediumblob", "longblob"];

/// Follows the type of a column whose members were read from a server, so that a `?` in one is its own.
pub const EXACT_MEMBERS: &str = " /* exact */";

/// Like [`Column::variable_type`], also for a column with [`EXACT_MEMBERS`].
pub fn variable_type(column: &Column) -> String {
    match column.column_type.strip_suffix(EXACT_MEMBERS) {
        Some(exact) => column.variable_type().replacen("longtext", exact, 1),
        None => column.variable_type(),
    }
}

impl<'t> DataType<'t> {
    /// Reads a declaration.
    pub fn of(declared: &'t str) -> Self {
        let end = declared.find(|it: char| !it.is_ascii_alphanumeric()).unwrap_or(declared.len());
        let (name, rest) = declared.split_at(end);
        Self { name, rest }
    }

    /// What a column or variable of this type takes of a value.
    pub fn storage(self) -> Storage {
        if self.is("float") && self.rest.trim().is_empty() {
            Storage::Float
        } else if self.is("enum") && self.rest.contains("''") && self.member_number("").is_some() {
            Storage::EmptyMember
        } else if self.is_any(&["bit", "year"]) {
            Storage::YearOrBit
        } else if self.is_integer() {
            Storage::Integer
        } else if self.is_decimal() || self.is_real() {
            Storage::Number
        } else if self.is_any(&TEXTS) {
            Storage::Text
        } else if self.is_any(&BLOBS) {
            Storage::Binary
        } else if self.is_any(&CHARS) {
            Storage::Char
        } else if self.is_any(&["binary", "varbinary"]) {
            Storage::Varbinary
        } else if self.is("json") {
            Storage::Json
        } else if self.is("timestamp") {
            Storage::Timestamp
        } else if self.is_any(&["date", "datetime"]) {
            Storage::Date
        } else if self.is("time") {
            Storage::Time
        } else {
            Storage::Other
        }
    }

    /// A type that takes every value that may be assigned to this one.
    pub(crate) fn widest(self) -> &'static str {
        match self.storage() {
            _ if self.is("bit") => "BIT(64)",
            Storage::Binary | Storage::Varbinary => "LONGBLOB",
            _ if self.is("geometry") => "LONGBLOB",
            _ => "LONGTEXT CHARACTER SET utf8mb4",
        }
    }

    /// Whether `literal` has the value and the type that it has after it is stored in this type.
    pub fn reads_like(self, literal: &Value) -> bool {
        let Value::Number(text) = literal else { return false };
        let scale = text.split_once('.').map(|(_, fraction)| fraction.len());
        let is_plain = !text.contains('e') && !self.has("unsigned");
        is_plain
            && if self.is_decimal() {
                scale.is_some() && scale == self.argument(1)
            } else {
                self.is_integer() && scale.is_none()
            }
    }

    /// Whether it is a `DECIMAL` that prints a number with more digits than its literal has.
    pub fn pads(self, literal: &Value) -> bool {
        let Value::Number(text) = literal else { return false };
        let digits = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
        self.is_decimal() && digits < self.argument(1).unwrap_or(0)
    }

    /// Whether it is a character or binary string.
    pub fn is_string(self) -> bool {
        matches!(
            self.storage(),
            Storage::Text | Storage::Binary | Storage::Char | Storage::Varbinary
        )
    }

    /// Returns the select item that prints an expression of this type with all its digits.
    pub fn select(self, expression: &str) -> String {
        if self.is_printed_rounded() {
            shardline_codec::ColumnCodec::Double.select(expression)
        } else {
            expression.to_owned()
        }
    }

    /// If another value of this type prints as `printed` does, returns it, and the condition that an
    /// expression is that one.
    pub fn lookalike(self, printed: &Value, expression: &str) -> Option<(Value, String)> {
        match (self.storage(), printed) {
            (Storage::EmptyMember, Value::Text(text)) if text.is_empty() => {
                Some((Value::EnumError, format!("{expression} + 0 = 0")))
            }
            (Storage::Float, Value::Number(text))
                if text.parse() == Ok(0_f64) && expression.contains('-') =>
            {
                Some((Value::negative_zero(), format!("ATAN2({expression}, -1) < 0")))
            }
            _ => None,
        }
    }

    /// Whether the text protocol may omit digits of its values.
    pub(super) fn is_printed_rounded(self) -> bool {
        self.is("float") || (self.is_real() && self.argument(1).is_some())
    }

    pub(super) fn is(self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    pub(super) fn is_any(self, names: &[&str]) -> bool {
        names.iter().any(|name| self.is(name))
    }

    pub(super) fn is_integer(self) -> bool {
        self.is_any(&INTEGERS)
    }

    pub(super) fn is_decimal(self) -> bool {
        self.is_any(&DECIMALS)
    }

    pub(super) fn is_real(self) -> bool {
        self.is_any(&REALS)
    }

    /// Whether a numeric type has an attribute, such as `unsigned`.
    pub(super) fn has(self, attribute: &str) -> bool {
        self.rest
            .split(|it: char| !it.is_ascii_alphabetic())
            .any(|it| it.eq_ignore_ascii_case(attribute))
    }

    /// Returns the character set that a string type names, unless it is UTF-8.
    pub(super) fn charset(self) -> Option<&'static str> {
        self.rest.rsplit(')').next()?.split_ascii_whitespace().find_map(super::charset::of_name)
    }

    /// Returns the length or precision at index 0, and the scale at index 1.
    pub(super) fn argument(self, index: usize) -> Option<usize> {
        self.rest.split(['(', ')']).nth(1)?.split(',').nth(index)?.trim().parse().ok()
    }

    /// Returns the literals of an `ENUM` or a `SET`, if one is in hexadecimal. No function can return
    /// such a type.
    pub(crate) fn encoded_members(self) -> Option<Vec<&'t [u8]>> {
        let list = self.is_any(&["enum", "set"]).then_some(self.rest.as_bytes())?;
        let tokens = Lexer::tokenize(list, SqlMode::default()).ok()?;
        let members = tokens.iter().filter(|it| it.kind.is_literal()).map(|it| it.span.of(list));
        tokens.iter().any(|it| it.kind == TokenKind::Hex).then(|| members.collect())
    }

    /// Turns the conversion of a value to this type into an operand for arithmetic.
    pub fn operand(self, converted: Vec<u8>) -> Vec<u8> {
        let Some(members) = self.encoded_members() else { return converted };
        if self.is("enum") {
            let list = members.join(&b',');
            return [
                b"IF(ISNULL(",
                &converted[..],
                b"),NULL,FIELD(",
                &converted,
                b",",
                &list,
                b"))",
            ]
            .concat();
        }
        let bit = |(at, member): (usize, &&[u8])| {
            let end = format!(" AS BINARY))>0)<<{at}");
            [b"(FIND_IN_SET(", *member, b",CAST(", &converted, end.as_bytes()].concat()
        };
        [b"(", &Vec::from_iter(members.iter().enumerate().map(bit)).join(&b'|')[..], b")"].concat()
    }

    /// Returns the number of an `ENUM` or `SET` value, if it is spelled as the server prints it.
    pub(super) fn member_number(self, text: impl AsRef<[u8]>) -> Option<u64> {
        if !self.is_any(&["enum", "set"]) {
            return None;
        }
        let mode = SqlMode { utf8: true, ..SqlMode::default() };
        let tokens = Lexer::tokenize(self.rest.as_bytes(), mode).ok()?;
        let members =
            (0..tokens.len()).filter_map(|at| match (tokens.kind(at)?, tokens.text(at)) {
                (TokenKind::String, quoted) => Some(unquote(quoted, mode)),
                (TokenKind::Hex, [_, b'\'', digits @ .., b'\'']) => {
                    Some(HEXLOWER_PERMISSIVE.decode(digits).unwrap_or_default().into())
                }
                _ => None,
            });
        let mut members = members.zip(0_u32..);
        let mut find =
            |wanted: &[u8]| members.find(|(member, _)| **member == *wanted).map(|(_, at)| at);
        if self.is("enum") {
            return find(text.as_ref()).map(|at| u64::from(at) + 1);
        }
        let names = text.as_ref().split(|it| *it == b',').filter(|_| !text.as_ref().is_empty());
        names.map(|member| 1_u64.checked_shl(find(member)?)).sum()
    }
}
