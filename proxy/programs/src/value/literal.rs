//! Column values, and their SQL literals.

use super::{DataType, Instant, charset};
use data_encoding::HEXLOWER;
use shardline_codec::{push_hex, push_json};
use shardline_model::{
    catalog::Column,
    key::{CollatedType, KeyType, KeyUse, Literal},
};
use shardline_router::{
    lexer::{Lexer, SqlMode, TokenKind, literal::unquote},
    plan::ExactMatch,
};

/// The value of a column or expression.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    /// NULL.
    Null,
    /// A numeric literal. A floating-point number has an exponent.
    Number(String),
    /// A document for a `JSON` column of MySQL, as [`push_json`] takes it.
    Json(String),
    /// A character string, or a date or time as servers print it.
    Text(String),
    /// A binary string.
    Binary(Vec<u8>),
    /// A stored string whose bytes may not survive a conversion to UTF-8 and back.
    Encoded {
        /// Its character set.
        charset: &'static str,
        /// Its bytes.
        bytes: Vec<u8>,
    },
    /// A `TIMESTAMP` whose text may denote another moment.
    Instant(Instant),
    /// The error value of an `ENUM` that has the member `''`, which prints the same.
    EnumError,
    /// A stored key whose literal may denote another value.
    Ambiguous {
        /// What a server prints for it.
        printed: Box<Self>,
        /// What finds it again.
        exact: ExactMatch,
    },
}

impl Value {
    /// Reads a string in the character set that a collation's name begins with.
    pub fn of_bytes(collation: &str, bytes: &[u8]) -> Self {
        let charset = charset::of_name(collation).unwrap_or("utf8mb4");
        charset::decode(charset, bytes)
            .map_or_else(|| Self::Encoded { charset, bytes: bytes.to_vec() }, Self::Text)
    }

    /// The negative zero of a floating-point type.
    pub fn negative_zero() -> Self {
        Self::Number("-0e0".to_owned())
    }

    /// Reads `b'101'` or `0x05`, which is a number if it is assigned to a numeric type.
    pub fn of_bit_literal(sql: &[u8], destination: DataType<'_>) -> Option<Self> {
        let (digits, radix) = match sql.trim_ascii() {
            [b'b' | b'B', b'\'', digits @ .., b'\''] | [b'0', b'b', digits @ ..] => (digits, 2),
            [b'0', b'x', digits @ ..] => (digits, 16),
            _ => return None,
        };
        let number = u64::from_str_radix(str::from_utf8(digits).ok()?, radix).ok()?;
        destination.storage().is_numeric().then(|| Self::Number(number.to_string()))
    }

    /// Reads an expression that is a plain literal.
    pub fn of_literal(sql: &[u8], mode: SqlMode) -> Option<Self> {
        let tokens = Lexer::tokenize(sql, mode).ok()?;
        let last = tokens.len().checked_sub(1)?;
        let text = tokens.text(last);
        match (last, tokens.kind(0)?, tokens.kind(last)?) {
            (0, _, TokenKind::Word) if tokens.is_keyword(0, "NULL") => Some(Self::Null),
            (0, _, TokenKind::Integer | TokenKind::Decimal)
            | (1, TokenKind::Minus, TokenKind::Integer | TokenKind::Decimal) => {
                let sign = if last == 1 { "-" } else { "" };
                Some(Self::Number(format!("{sign}{}", std::str::from_utf8(text).ok()?)))
            }
            (0, _, TokenKind::String) if mode.empty_string_is_null && text.len() == 2 => {
                Some(Self::Null)
            }
            (0, _, TokenKind::String) if mode.utf8 || text.is_ascii() => {
                String::from_utf8(unquote(text, mode).into_owned()).ok().map(Self::Text)
            }
            (1, TokenKind::Introducer, TokenKind::Hex) if tokens.text(0) == b"_utf8mb4" => {
                let digits = text.strip_prefix(b"x'")?.strip_suffix(b"'")?;
                String::from_utf8(HEXLOWER.decode(digits).ok()?).ok().map(Self::Text)
            }
            _ => None,
        }
    }

    /// Returns an equal value whose literal is not NULL under `mode`.
    #[must_use]
    pub fn for_mode(self, mode: SqlMode) -> Self {
        match self {
            Self::Text(text) if text.is_empty() && mode.empty_string_is_null => {
                Self::Encoded { charset: "utf8mb4", bytes: Vec::new() }
            }
            value => value,
        }
    }

    /// Returns it as a server prints it.
    #[must_use]
    pub fn printed(&self) -> &Self {
        static EMPTY: Value = Value::Text(String::new());
        match self {
            Self::Ambiguous { printed, .. } => printed,
            Self::EnumError => &EMPTY,
            _ => self,
        }
    }

    /// Returns it without what finds it again.
    #[must_use]
    pub(super) fn into_stored(self) -> Self {
        if let Self::Ambiguous { printed, .. } = self { *printed } else { self }
    }

    /// Whether `column = literal` may miss it, or find another value.
    pub fn is_ambiguous(&self) -> bool {
        matches!(self, Self::Ambiguous { .. } | Self::Instant(_) | Self::EnumError)
    }

    /// Returns the condition that the quoted `column` has this value. It may be a conjunction.
    pub fn condition(&self, column: &str) -> String {
        match self {
            Self::Ambiguous { exact, .. } => exact.condition(column),
            Self::Instant(it) => ExactMatch::Instant(it.unix_time.clone()).condition(column),
            _ => format!("{column}={}", self.sql()),
        }
    }

    /// Returns a literal that means the same in every client character set, and after
    /// [`Self::for_mode`] in every SQL mode.
    pub fn sql(&self) -> String {
        let is_plain = |byte: u8| (b' '..=b'~').contains(&byte) && !b"'\\".contains(&byte);
        let push_text = |out: &mut Vec<u8>, text: &[u8]| push_hex(out, "utf8mb4", text);
        let mut sql = Vec::new();
        match self {
            Self::Null => return "NULL".to_owned(),
            Self::Number(literal) => return literal.clone(),
            Self::EnumError => return "0".to_owned(),
            Self::Ambiguous { printed, .. } => return printed.sql(),
            Self::Instant(instant) => return instant.sql(),
            Self::Text(text) if text.bytes().all(is_plain) => return format!("'{text}'"),
            Self::Binary(bytes) => return format!("x'{}'", HEXLOWER.encode(bytes)),
            Self::Text(text) => push_text(&mut sql, text.as_bytes()),
            Self::Encoded { charset, bytes } => push_hex(&mut sql, charset, bytes),
            Self::Json(text) => {
                sql.extend_from_slice(b"CAST(");
                push_json(&mut sql, text.as_bytes(), push_text);
                sql.extend_from_slice(b" AS JSON)");
            }
        }
        String::from_utf8_lossy(&sql).into_owned()
    }

    /// Returns it as an integer, if it is one.
    pub fn integer(&self) -> Option<i128> {
        match self {
            Self::Number(text) | Self::Text(text) => text.parse().ok(),
            Self::Null
            | Self::Json(_)
            | Self::Binary(_)
            | Self::Encoded { .. }
            | Self::Instant(_)
            | Self::EnumError => None,
            Self::Ambiguous { printed, .. } => printed.integer(),
        }
    }

    /// Whether the column's character set may lack one of its characters.
    pub fn may_exceed_charset(&self, column: &Column) -> bool {
        let (Self::Text(text), Some(collation)) = (self, &column.collation) else { return false };
        let name = collation.split('_').next().unwrap_or_default();
        let has_one_plane = ["utf8", "utf8mb3", "ucs2"].contains(&name);
        (has_one_plane && text.chars().any(|it| it.len_utf16() > 1))
            || charset::encode(name, text).is_none()
    }

    /// Returns the value that the column stores for this one; `None` if only a server can tell.
    pub fn stored_in(&self, column: &Column) -> Option<Self> {
        let text = match self {
            Self::Null => return column.nullable.then_some(Self::Null),
            Self::Number(text) | Self::Text(text) => Some(text),
            Self::Binary(_) => None,
            Self::Json(_) | Self::Ambiguous { .. } | Self::EnumError => return Some(self.clone()),
            Self::Instant(instant) => {
                let declared = DataType::of(&column.column_type);
                let stored = instant.with_digits(declared.argument(0).unwrap_or(0))?;
                return declared.is("timestamp").then_some(Self::Instant(stored));
            }
            Self::Encoded { charset, .. } => {
                let is_same =
                    column.collation.as_deref().and_then(charset::of_name) == Some(charset);
                return is_same.then(|| self.clone());
            }
        };
        let key_type = KeyType::of_column(column).ok()?;
        let literal = match (&key_type, self) {
            (
                KeyType::Text { chars_max, .. }
                | KeyType::Collated(_, CollatedType { chars_max, .. }),
                _,
            ) => {
                let is_kept = matches!(self, Self::Text(_))
                    || self.integer().map(|it| it.to_string()).as_ref() == text;
                let text =
                    text.filter(|text| is_kept && text.chars().count() <= *chars_max as usize);
                return text.cloned().map(Self::Text);
            }
            (KeyType::Integer { .. }, _) => {
                let number = self.integer()?;
                key_type.canonical(&Literal::Integer(number), KeyUse::Store).ok()?;
                return Some(Self::Number(number.to_string()));
            }
            (KeyType::Binary { bytes_max, fixed }, Self::Text(_) | Self::Binary(_)) => {
                let bytes = if let Self::Binary(bytes) = self { bytes } else { text?.as_bytes() };
                let fits = bytes.len() == *bytes_max as usize
                    || (!fixed && bytes.len() < *bytes_max as usize);
                return fits.then(|| Self::Binary(bytes.to_vec()));
            }
            (KeyType::Decimal { .. }, Self::Number(text)) => Literal::Decimal(text.into()),
            (KeyType::Decimal { .. } | KeyType::Binary { .. }, _) => return None,
            (_, Self::Text(text)) => Literal::Text(text.into()),
            _ => return None,
        };
        key_type.canonical(&literal, KeyUse::Store).ok().map(|_| self.clone())
    }

    /// Returns an expression that converts another nearly as storing it in the column does.
    pub fn cast(value: String, column: &Column) -> String {
        let declared = &column.column_type;
        let size = declared
            .find('(')
            .zip(declared.find(')'))
            .map_or("", |(from, to)| &declared[from..=to]);
        match column.type_name() {
            _ if DataType::of(declared).is_integer() => {
                format!("ROUND(CAST({value} AS DECIMAL(65,30)))")
            }
            name @ ("decimal" | "date" | "datetime" | "time" | "binary") => {
                format!("CAST({value} AS {name}{size})")
            }
            "timestamp" => format!("CAST({value} AS DATETIME{size})"),
            "char" | "varchar" | "varbinary" => format!("LEFT({value}, {size})"),
            "float" => format!("CAST({value} AS FLOAT)*1e0"),
            _ => value,
        }
    }

    /// Returns what a NOT NULL column without a default holds before a value is assigned.
    pub fn implicit_default(column: &Column) -> Self {
        match column.type_name() {
            "date" => Self::Text("0000-00-00".to_owned()),
            "datetime" | "timestamp" => Self::Text("0000-00-00 00:00:00".to_owned()),
            "time" => Self::Text("00:00:00".to_owned()),
            "decimal" | "float" | "double" | "year" | "bit" => Self::Number("0".to_owned()),
            _ if DataType::of(&column.column_type).is_integer() => Self::Number("0".to_owned()),
            _ => Self::Text(String::new()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_survive_a_round_trip() {
        for text in ["plain", "it's \\ \n", "straße", ""] {
            let value = Value::Text(text.to_owned());
            assert_eq!(Value::of_literal(value.sql().as_bytes(), SqlMode::default()), Some(value));
        }
        assert_eq!(Value::of_literal(b"- 5", SqlMode::default()), Some(Value::Number("-5".into())));
        assert_eq!(Value::of_literal(b"1 + 5", SqlMode::default()), None);
    }
}
