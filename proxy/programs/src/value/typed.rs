//! A value with its type. Many types have no literal: an `ENUM` is a string or a number, and a
//! `FLOAT` has 6 digits or 17, depending on where it is used. So each context gets its own SQL.

mod assignment;

use super::{DataType, Instant, Storage, Value, charset, json_type::JsonType, null::null_like};
use data_encoding::HEXLOWER;
use shardline_backend::state::SqlLiteral;
use shardline_model::{
    catalog::{Catalog, Column, Table},
    sql::FLOAT_NEGATIVE_ZERO,
};
use shardline_router::{
    lexer::SqlMode,
    plan::ExactMatch,
    procedure::{Charset, NativeValues, VariableType},
};
use shardline_wire::{
    column::{BINARY, BINARY_CHARSET, ColumnDefinition, ZEROFILL},
    value::{ColumnType, Layout},
};
use std::net::IpAddr;

/// The largest fixed scale of a floating-point type.
pub(super) const SCALE_MAX: u8 = 30;
/// `FLOAT(p)` is a `DOUBLE` above this precision.
const FLOAT_BITS: usize = 24;

/// The value of a variable, or of a result column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypedValue {
    pub(super) literal: Value,
    pub(super) kind: Kind,
    /// The collation of a string, unless that of its literal will do.
    collation: Option<String>,
    /// The type that MySQL's JSON functions would record, if no literal has it.
    json_type: Option<JsonType>,
    /// The Unix time of a stored `TIMESTAMP` whose text may denote another moment.
    unix_time: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The type of the literal.
    Literal,
    /// NULL, with another value of its type.
    Null(Box<TypedValue>),
    /// An unsigned integer or a `YEAR`, padded with zeros to this width.
    Unsigned {
        width: usize,
    },
    Decimal {
        width: usize,
    },
    Real {
        is_float: bool,
        scale: Option<usize>,
    },
    Bit {
        bits: usize,
    },
    /// A date or time, with the keyword of its literal.
    Temporal(&'static str),
    /// An `ENUM` or `SET` value, with its number.
    Member(u64),
    /// What an `ENUM` stores for an invalid value.
    ErrorValue,
    /// A string that is stored as other bytes than its UTF-8.
    Stored(Vec<u8>),
    /// A UUID or an IP address of MariaDB, with the name of its type and its bytes.
    Packed(&'static str, Vec<u8>),
    /// A string in this character set, with its default collation.
    Converted(&'static str),
    /// MySQL's `JSON`.
    BinaryJson,
    /// A `JSON` column of MariaDB, which only JSON functions tell from a string.
    TextJson,
}

impl From<Value> for TypedValue {
    fn from(literal: Value) -> Self {
        let kind = if literal == Value::EnumError { Kind::ErrorValue } else { Kind::Literal };
        Self { literal, kind, collation: None, json_type: None, unix_time: None }
    }
}

impl TypedValue {
    /// Stands for [`Value::EnumError`] in a result.
    pub const ENUM_ERROR: &[u8] = b"\0error value";

    /// Whether a result column is an `ENUM` whose error value prints as one of its members.
    pub fn has_empty_member(column: &ColumnDefinition, catalog: &Catalog) -> bool {
        string_origin(column, catalog)
            .is_some_and(|it| DataType::of(&it.column_type).storage() == Storage::EmptyMember)
    }

    /// Whether a result column shows a column of a base table, and no expression.
    pub fn is_table_column(column: &ColumnDefinition, catalog: &Catalog) -> bool {
        origin(column, catalog).is_some_and(|(table, _)| !table.is_view())
    }

    /// Returns the collation of the table or view column that a result column shows.
    pub fn column_collation<'c>(
        column: &ColumnDefinition,
        catalog: &'c Catalog,
    ) -> Option<&'c str> {
        origin(column, catalog)?.1.collation.as_deref()
    }

    /// Returns a signed integer, or NULL.
    pub fn of_integer(number: Option<i64>) -> Self {
        number.map_or(Value::Null, |it| Value::Number(it.to_string())).into()
    }

    /// Reads a value of a result. The catalog knows the members of its column.
    pub fn of_result(
        column: &ColumnDefinition,
        value: Option<&[u8]>,
        catalog: Option<&Catalog>,
    ) -> Self {
        let Some(bytes) = value else { return Self::null_in(column) };
        let text = || String::from_utf8_lossy(bytes).into_owned();
        let width = if column.flags & ZEROFILL == 0 { 0 } else { column.length as usize };
        let (literal, kind) = match (column.kind.layout(), column.kind) {
            (Some(Layout::Int1 | Layout::Int2 | Layout::Int4 | Layout::Int8), _) => {
                let number = text().parse::<i128>().map_or_else(|_| text(), |it| it.to_string());
                (
                    Value::Number(number),
                    if column.unsigned() { Kind::Unsigned { width } } else { Kind::Literal },
                )
            }
            (Some(layout @ (Layout::Float | Layout::Double)), _) => {
                let number = if bytes.contains(&b'e') { text() } else { text() + "e0" };
                let scale = (column.decimals <= SCALE_MAX).then_some(column.decimals.into());
                let real = Kind::Real { is_float: layout == Layout::Float, scale };
                // A server stores the result of an expression with all its digits.
                (
                    Value::Number(number),
                    if column.org_name.is_empty() { Kind::Literal } else { real },
                )
            }
            (_, ColumnType::Decimal | ColumnType::NewDecimal) => {
                (Value::Number(text()), Kind::Decimal { width })
            }
            (_, ColumnType::Bit) => (
                Value::Number(read_bits(column, bytes).to_string()),
                Kind::Bit { bits: column.length as usize },
            ),
            (_, ColumnType::Date | ColumnType::NewDate) => {
                (Value::Text(text()), Kind::Temporal("DATE"))
            }
            (_, ColumnType::DateTime | ColumnType::Timestamp) => {
                let instant = Instant::decode(&text());
                (
                    instant.map_or_else(|| Value::Text(text()), Value::Instant),
                    Kind::Temporal("TIMESTAMP"),
                )
            }
            (_, ColumnType::Time) => (Value::Text(text()), Kind::Temporal("TIME")),
            (_, ColumnType::Json) if bytes.contains(&0) => (Value::Json(text()), Kind::BinaryJson),
            (_, ColumnType::Json) => (Value::Text(text()), Kind::BinaryJson),
            _ if bytes == Self::ENUM_ERROR
                && catalog.is_some_and(|it| Self::has_empty_member(column, it)) =>
            {
                (Value::EnumError, Kind::ErrorValue)
            }
            _ if column.charset == BINARY_CHARSET => (Value::Binary(bytes.to_vec()), Kind::Literal),
            _ => {
                let charset = charset::of_id(column.charset);
                let literal = Value::of_bytes(charset.unwrap_or_default(), bytes);
                let declared = catalog.and_then(|catalog| string_origin(column, catalog));
                let kind =
                    declared.and_then(|it| string_kind(DataType::of(&it.column_type), &literal));
                (
                    literal,
                    kind.or_else(|| charset.map(|_| Kind::Stored(bytes.to_vec())))
                        .unwrap_or(Kind::Literal),
                )
            }
        };
        Self { kind, ..literal.into() }
    }

    /// Returns the value of a variable, given a literal that it stores unchanged.
    pub fn of_variable(literal: Value, variable: &VariableType, is_mariadb: bool) -> Self {
        let unix_time = match &literal {
            Value::Ambiguous { exact: ExactMatch::Instant(time), .. } => Some(time.clone()),
            Value::Instant(it) if !it.is_mariadb => Some(it.unix_time.clone()),
            _ => None,
        };
        let literal = literal.into_stored();
        let VariableType::Declared { text, charset, .. } = variable else { return literal.into() };
        let declared = DataType::of(text);
        let literal = match (literal, declared.storage()) {
            (Value::Number(it), Storage::Float) if it == FLOAT_NEGATIVE_ZERO => {
                Value::negative_zero()
            }
            (literal, _) => literal,
        };
        let length = declared.argument(0);
        let width = length.filter(|_| declared.has("zerofill")).unwrap_or(0);
        let scale = declared.argument(1);
        let kind = match () {
            () if literal == Value::Null => Kind::Literal,
            () if literal == Value::EnumError => Kind::ErrorValue,
            () if declared.is_integer()
                && (declared.has("unsigned") || declared.has("zerofill")) =>
            {
                Kind::Unsigned { width }
            }
            () if declared.is("year") => Kind::Unsigned { width: 4 },
            () if declared.is_decimal() => {
                Kind::Decimal { width: width + usize::from(scale > Some(0)) }
            }
            () if declared.is_real() => {
                let is_float =
                    declared.is("float") && (scale.is_some() || length <= Some(FLOAT_BITS));
                Kind::Real { is_float, scale }
            }
            () if declared.is("bit") => Kind::Bit { bits: length.unwrap_or(1) },
            () if declared.is("date") => Kind::Temporal("DATE"),
            () if declared.is_any(&["datetime", "timestamp"]) => Kind::Temporal("TIMESTAMP"),
            () if declared.is("time") => Kind::Temporal("TIME"),
            () if declared.is("json") && !is_mariadb => Kind::BinaryJson,
            () => string_kind(declared, &literal)
                .or_else(|| declared.charset().map(Kind::Converted))
                .unwrap_or(Kind::Literal),
        };
        let collation = match charset {
            Charset::Written { collation, .. } => collation.clone(),
            _ => None,
        };
        let json_type = JsonType::of(declared).filter(|_| !is_mariadb);
        Self { literal, kind, collation, json_type, unix_time }
    }

    /// Returns the value that a column has with a literal that it stores unchanged.
    pub fn of_column(literal: Value, column: &Column, is_mariadb: bool) -> Self {
        let (text, plain) = (column.column_type.clone(), NativeValues::None);
        Self::of_variable(
            literal,
            &VariableType::Declared { text, plain, charset: Charset::None },
            is_mariadb,
        )
    }

    /// Gives a string a collation.
    #[must_use]
    pub fn collated(self, collation: Option<&str>) -> Self {
        Self { collation: collation.map(str::to_owned), ..self }
    }

    /// The collation that a string was declared with, or was given.
    pub fn collation(&self) -> Option<&str> {
        self.collation.as_deref()
    }

    /// Whether it is a character string, and no date, document or address.
    pub fn is_text(&self) -> bool {
        matches!(self.literal, Value::Text(_) | Value::Encoded { .. })
            && matches!(self.kind, Kind::Literal | Kind::Member(_) | Kind::Stored(_))
    }

    /// Returns the literal of a string that is no document.
    pub fn string(&self) -> Option<&Value> {
        let is_string = matches!(
            self.literal.printed(),
            Value::Text(_) | Value::Binary(_) | Value::Encoded { .. }
        );
        (is_string && self.kind != Kind::TextJson).then_some(&self.literal)
    }

    /// Marks a string as the value of a `JSON` column of MariaDB.
    #[must_use]
    pub fn into_document(self) -> Self {
        if self.literal == Value::Null { self } else { Self { kind: Kind::TextJson, ..self } }
    }

    /// See [`Value::for_mode`].
    #[must_use]
    pub fn for_mode(self, mode: SqlMode) -> Self {
        Self { literal: self.literal.for_mode(mode), ..self }
    }

    /// Returns the literal that a column of the same type stores unchanged.
    pub fn into_literal(self) -> Value {
        self.literal
    }

    /// Returns it as a signed integer or NULL; `None` if it is neither.
    pub fn integer(&self) -> Option<Option<i64>> {
        match (&self.literal, &self.kind) {
            (Value::Null, _) => Some(None),
            (Value::Number(text), Kind::Literal) => text.parse().ok().map(Some),
            _ => None,
        }
    }

    /// Returns SQL for a comparison, from which a route can be derived.
    pub fn bare(&self) -> String {
        let collation = self.collation.as_deref();
        match (&self.literal, &self.kind) {
            (Value::Text(text), Kind::BinaryJson) => Value::Json(text.clone()).sql(),
            // A string with an offset is only for assignments.
            (Value::Instant(it), _) if !it.is_mariadb => Value::Text(it.local.clone()).sql(),
            (_, Kind::Temporal(_)) => self.literal.sql(),
            (Value::EnumError, _) => {
                Self { literal: self.literal.printed().clone(), ..self.clone() }.bare()
            }
            (Value::Text(text), Kind::Converted(charset))
                if collation.is_none() && !shardline_codec::is_ascii(charset, text.as_bytes()) =>
            {
                format!("CONVERT({} USING {charset})", self.literal.sql())
            }
            // Without a decimal point, the literal would be an integer.
            (Value::Number(text), Kind::Decimal { .. }) if !text.contains('.') => {
                format!("{text}.")
            }
            (Value::Text(text), _) => SqlLiteral::text(text.as_bytes(), collation)
                .map_or_else(|_| self.literal.sql(), |it| it.as_str().to_owned()),
            (Value::Encoded { .. }, _) => match collation {
                Some(collation) => {
                    let charset = collation.split('_').next().unwrap_or_default();
                    format!("CONVERT({} USING {charset}) COLLATE {collation}", self.literal.sql())
                }
                None => self.literal.sql(),
            },
            _ => self.literal.sql(),
        }
    }

    /// Returns an expression that has the value's type, or the closest one.
    pub fn typed(&self) -> String {
        let bare = self.bare();
        match self.kind {
            _ if matches!(&self.literal, Value::Instant(it) if it.is_mariadb) => bare,
            Kind::Unsigned { .. } | Kind::Bit { .. } => format!("CAST({bare} AS UNSIGNED)"),
            Kind::Packed(name, _) => format!("CAST({bare} AS {name})"),
            Kind::Real { scale: Some(scale), .. } => format!("ROUND({bare},{scale})"),
            Kind::Real { is_float: true, .. } => format!("CAST({bare} AS FLOAT)"),
            Kind::Temporal(word) if word == "TIME" || has_valid_date(&bare) => {
                format!("{word}{bare}")
            }
            Kind::Null(ref sample) => null_like(&sample.typed()),
            // Without the introducer, MySQL would read the bytes as one number.
            _ if matches!(self.literal, Value::Binary(_)) => format!("_binary {bare}"),
            _ => bare,
        }
    }

    /// Returns an operand for arithmetic.
    pub fn operand(&self) -> String {
        match self.kind {
            Kind::Member(number) => number.to_string(),
            Kind::ErrorValue => "0".to_owned(),
            Kind::Null(ref sample) => null_like(&sample.operand()),
            // A date without a typed literal would be read as a string.
            Kind::Temporal(_) if self.typed().starts_with('\'') => self.assigned(Storage::Number),
            Kind::Real { is_float: true, .. } => self.bare(),
            _ => self.typed(),
        }
    }

    /// Returns an expression for its `UNIX_TIMESTAMP()`.
    pub fn unix_time(&self) -> String {
        match &self.unix_time {
            // A bare number could be taken for a column's position.
            Some(time) => format!("({time} + 0)"),
            None => format!("UNIX_TIMESTAMP({})", self.typed()),
        }
    }

    /// Returns an argument for a function that builds JSON.
    pub fn json_argument(&self) -> String {
        match (&self.literal, &self.kind) {
            // JSON_EXTRACT would reformat the document.
            (Value::Text(text), Kind::TextJson) if text.trim_start().starts_with(['{', '[']) => {
                format!("JSON_QUERY({},'$')", self.bare())
            }
            (_, Kind::TextJson) => format!("JSON_EXTRACT({},'$')", self.bare()),
            _ => self
                .json_type
                .and_then(|it| {
                    it.sql(self.converted(Storage::Binary).as_ref().unwrap_or(&self.literal))
                })
                .unwrap_or_else(|| self.typed()),
        }
    }

    /// Returns SQL to assign to a destination.
    pub fn assigned(&self, storage: Storage) -> String {
        match (self.converted(storage), &self.kind) {
            (Some(converted), _) => converted.sql(),
            (None, Kind::Real { .. } | Kind::Null(_)) => self.bare(),
            (None, _) if matches!(self.literal, Value::Binary(_)) => self.bare(),
            (None, Kind::Packed(..)) if storage != Storage::Text => self.bare(),
            (None, _) => self.typed(),
        }
    }

    /// Returns the literal for a user variable.
    pub fn user_variable(&self) -> SqlLiteral {
        let sql = if self.kind == Kind::BinaryJson {
            self.converted(Storage::Text).as_ref().unwrap_or(&self.literal).sql()
        } else {
            self.assigned(Storage::Other)
        };
        SqlLiteral::from_trusted(&sql)
    }
}

/// Returns what a cursor keeps of a value, if that differs. MariaDB stores its rows in a table, which
/// rounds a floating-point expression to its scale.
pub fn kept_by_cursor(column: &ColumnDefinition, value: &[u8]) -> Option<String> {
    if column.kind != ColumnType::Double
        || column.decimals > SCALE_MAX
        || !column.org_name.is_empty()
    {
        return None;
    }
    let (number, unit) =
        (str::from_utf8(value).ok()?.parse::<f64>().ok()?, 10_f64.powi(column.decimals.into()));
    let fraction = ((number - number.floor()) * unit).round_ties_even() / unit;
    Some(format!("{:e}", number.floor() + fraction))
}

/// Whether a quoted date or time has a typed literal in every SQL mode.
pub(super) fn has_valid_date(quoted: &str) -> bool {
    quoted.get(1..11).is_some_and(|it| it.parse::<jiff::civil::Date>().is_ok())
}

/// Returns the column of a table or view that a result column shows.
pub(crate) fn origin<'c>(
    column: &ColumnDefinition,
    catalog: &'c Catalog,
) -> Option<(&'c Table, &'c Column)> {
    let name = |bytes| str::from_utf8(bytes).ok();
    let table = catalog.table(name(&column.schema)?, name(&column.org_table)?)?;
    Some((table, table.column(name(&column.org_name)?)?))
}

/// The same for a result column of a fixed-length string type.
fn string_origin<'c>(column: &ColumnDefinition, catalog: &'c Catalog) -> Option<&'c Column> {
    (column.kind == ColumnType::String).then(|| Some(origin(column, catalog)?.1))?
}

/// Recognizes the types that a server prints as strings, but does not store as such.
fn string_kind(declared: DataType<'_>, literal: &Value) -> Option<Kind> {
    if let Value::Encoded { charset, bytes } = literal {
        let number = declared.member_number(bytes);
        let decoded = || declared.member_number(charset::decode_roughly(charset, bytes)?);
        return number.or_else(decoded).map(Kind::Member);
    }
    let Value::Text(text) = literal else { return None };
    if declared.is("uuid") {
        return HEXLOWER
            .decode(text.replace('-', "").as_bytes())
            .ok()
            .map(|it| Kind::Packed("UUID", it));
    }
    if declared.is_any(&["inet4", "inet6"]) {
        return Some(match text.parse().ok()? {
            IpAddr::V4(address) => Kind::Packed("INET4", address.octets().to_vec()),
            IpAddr::V6(address) => Kind::Packed("INET6", address.octets().to_vec()),
        });
    }
    let error_value = (declared.is("enum") && text.is_empty()).then_some(Kind::ErrorValue);
    declared.member_number(text).map(Kind::Member).or(error_value)
}

/// A server sends a `BIT` column as bytes, but an expression such as `MAX(column)` as digits.
fn read_bits(column: &ColumnDefinition, bytes: &[u8]) -> u64 {
    let is_expression = column.flags & BINARY != 0 && column.org_name.is_empty();
    let digits = str::from_utf8(bytes)
        .ok()
        .filter(|_| is_expression && bytes.iter().all(u8::is_ascii_digit));
    digits
        .and_then(|it| it.parse().ok())
        .unwrap_or_else(|| bytes.iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte)))
}
