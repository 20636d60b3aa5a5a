//! The expression that selects a column, and the literal that stores the same bytes again. Both
//! need the [`SESSION`] settings. A literal never contains a line break. No I/O.

use data_encoding::HEXLOWER;
use shardline_binlog::undo::SqlType;

/// The settings of a session that selects values for a [`ColumnCodec`], or writes its literals.
/// Strict mode is off, because stored values may be invalid under today's SQL mode.
pub const SESSION: &str = "SET NAMES utf8mb4, time_zone = '+00:00', \
     sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO,NO_ENGINE_SUBSTITUTION'";

/// Longer strings are escaped, because hexadecimal doubles their size.
const HEX_BYTES_MAX: usize = 4_096;
/// The character sets in which a byte below 128 need not be that ASCII character.
pub const NOT_ASCII: [&str; 6] = ["ucs2", "utf16", "utf16le", "utf32", "swe7", "sjis"];

/// How the values of one column are selected and written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ColumnCodec {
    /// An integer or `DECIMAL`.
    Number,
    /// `FLOAT`.
    Float,
    /// `DOUBLE`.
    Double,
    /// `BIT` or `ENUM`, as its number.
    Ordinal,
    /// `SET`, as its unsigned number. Servers sort it so, but compare it as a signed one or as a `DOUBLE`.
    Set,
    /// A date, time, year, UUID or IP address, as the server prints it.
    Printed,
    /// `TIMESTAMP`, which a server prints in the session's time zone.
    Timestamp,
    /// A string in this character set, which is `binary` for BLOB, spatial and vector types.
    String(String),
    /// MySQL's binary JSON.
    Json,
}

impl ColumnCodec {
    /// Whether a value is carried as its number, instead of its text or bits.
    pub fn is_numbered(&self) -> bool {
        matches!(self, Self::Ordinal | Self::Set)
    }

    /// The codec of a parsed type.
    pub fn of(kind: &SqlType) -> Self {
        match kind {
            SqlType::Int { .. } | SqlType::Decimal => Self::Number,
            SqlType::Float => Self::Float,
            SqlType::Double => Self::Double,
            SqlType::Bit | SqlType::Enum => Self::Ordinal,
            SqlType::Set => Self::Set,
            SqlType::Year
            | SqlType::Date
            | SqlType::Time { .. }
            | SqlType::DateTime { .. }
            | SqlType::Uuid
            | SqlType::Inet4
            | SqlType::Inet6 => Self::Printed,
            SqlType::Timestamp { .. } => Self::Timestamp,
            SqlType::Text { charset, .. } => Self::String(charset.clone()),
            SqlType::Binary { .. } | SqlType::Bytes | SqlType::Geometry | SqlType::Vector => {
                Self::String("binary".to_owned())
            }
            SqlType::Json => Self::Json,
        }
    }

    /// The codec of a type such as `varchar(8)`. `collation` may also be a character set, and is
    /// empty for a type without one. `None` for an unknown type.
    pub fn of_type(column_type: &str, collation: &str) -> Option<Self> {
        let name = column_type.split(|letter: char| !letter.is_ascii_alphanumeric()).next()?;
        let charset = collation.split('_').next()?;
        SqlType::from_text(name, name, charset, 0, 0).as_ref().map(Self::of)
    }

    /// The expression that selects the quoted `column`, with results in utf8mb4 or binary.
    pub fn select(&self, column: &str) -> String {
        match self {
            Self::Float => shardline_model::sql::select_float(column),
            // A server rounds a column when it prints it, but not a product.
            Self::Double => format!("{column} * 1e0"),
            Self::Ordinal | Self::Set => format!("CAST({column} AS UNSIGNED)"),
            Self::String(charset) if charset != "binary" && !is_utf8(charset) => bytes_of(column),
            // CONCAT returns NULL for a text above max_allowed_packet.
            Self::Json => {
                let text = shardline_model::sql::select_json(column);
                format!("IFNULL({text}, IF({column} IS NULL, NULL, ''))")
            }
            Self::Number | Self::Printed | Self::Timestamp | Self::String(_) => column.to_owned(),
        }
    }

    /// The expression with which `INSERT .. SELECT` copies the quoted `column` to one of its type. As
    /// text, it would lose an empty member, or one that equals another. The error value of an `ENUM`
    /// then needs a non-strict mode.
    pub fn copy(&self, column: &str) -> String {
        if self.is_numbered() { self.select(column) } else { column.to_owned() }
    }

    /// Checks a selected value that will not be written at once, which would fail.
    ///
    /// # Errors
    /// The server could not print it.
    pub fn check(&self, value: Option<&[u8]>) -> Result<(), &'static str> {
        // A zero byte separates the text from the list of its types.
        if *self == Self::Json && value.is_some_and(|it| it.first().is_none_or(|it| *it == 0)) {
            return Err(
                "the text of a JSON value exceeds max_allowed_packet; raise that on the servers",
            );
        }
        Ok(())
    }

    /// Appends the literal of a selected value; `None` is NULL. For JSON with a value that the
    /// server's parser would change, it is a function call.
    pub fn push_literal(&self, out: &mut Vec<u8>, value: Option<&[u8]>) {
        let Some(value) = value else { return out.extend_from_slice(b"NULL") };
        match self {
            Self::Number | Self::Ordinal | Self::Set => out.extend_from_slice(value),
            Self::Float | Self::Double => {
                out.extend_from_slice(value);
                if !value.contains(&b'e') {
                    out.extend_from_slice(b"e0");
                }
            }
            Self::Printed | Self::Timestamp => push_quoted(out, value),
            Self::String(charset) => push_string(out, charset, value),
            Self::Json => crate::json::push_json(out, value, push_quoted),
        }
    }

    /// Like [`ColumnCodec::push_literal`], into a new buffer.
    pub fn literal(&self, value: Option<&[u8]>) -> Vec<u8> {
        let mut out = Vec::new();
        self.push_literal(&mut out, value);
        out
    }
}

/// The expression for the bytes of a string. `CAST` returns NULL above `max_allowed_packet`, so it only
/// gives the type: in a temporary table, MariaDB cuts `CONVERT` to as many bytes as it has characters.
pub fn bytes_of(string: &str) -> String {
    format!("COALESCE(CONVERT({string} USING binary),CAST({string} AS BINARY))")
}

/// Whether a character set is `utf8mb3` or `utf8mb4`.
pub fn is_utf8(charset: &str) -> bool {
    charset.starts_with("utf8")
}

/// Whether a string in this character set has only ASCII characters, with their usual bytes.
pub fn is_ascii(charset: &str, bytes: &[u8]) -> bool {
    bytes.is_ascii() && !NOT_ASCII.contains(&charset)
}

fn push_string(out: &mut Vec<u8>, charset: &str, bytes: &[u8]) {
    let is_plain = match charset {
        "binary" => false,
        _ if is_utf8(charset) => str::from_utf8(bytes).is_ok(),
        _ => is_ascii(charset, bytes),
    };
    if is_plain {
        return push_quoted(out, bytes);
    }

    if bytes.len() <= HEX_BYTES_MAX {
        return push_hex(out, charset, bytes);
    }
    out.push(b'_');
    out.extend_from_slice(charset.as_bytes());
    push_quoted(out, bytes);
}

/// Appends a string literal that means the same in every SQL mode and client character set.
pub fn push_hex(out: &mut Vec<u8>, charset: &str, bytes: &[u8]) {
    out.push(b'_');
    out.extend_from_slice(charset.as_bytes());
    out.extend_from_slice(b" x'");
    let start = out.len();
    out.resize(start + bytes.len() * 2, 0);
    HEXLOWER.encode_mut(bytes, &mut out[start..]);
    out.push(b'\'');
}

/// Appends a string literal. Bytewise escaping is safe, because no byte of a multibyte UTF-8
/// character looks like ASCII.
pub fn push_quoted(out: &mut Vec<u8>, mut text: &[u8]) {
    let is_special = |byte: &u8| matches!(byte, b'\'' | b'\\' | b'\n' | b'\r' | 0 | 0x1a);
    out.push(b'\'');
    while let Some(at) = text.iter().position(is_special) {
        let escaped = match text[at] {
            b'\n' => b'n',
            b'\r' => b'r',
            0 => b'0',
            0x1a => b'Z',
            other => other,
        };
        out.extend_from_slice(&text[..at]);
        out.extend_from_slice(&[b'\\', escaped]);
        text = &text[at + 1..];
    }
    out.extend_from_slice(text);
    out.push(b'\'');
}

/// The condition that a SET column has the value with this number. It can use an index.
pub fn set_equals(column: &str, value: &str) -> String {
    match value.parse::<u64>() {
        Ok(number) if number >> f64::MANTISSA_DIGITS > 0 => format!(
            "(({column} = {number} OR {column} = {}) AND CAST({column} AS UNSIGNED) = {number})",
            number.cast_signed()
        ),
        Ok(_) | Err(_) => format!("{column} = {value}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_keep_bytes_on_one_line() {
        for (kind, collation, value, expected) in [
            ("text", "utf8mb4_bin", &b"a'\\\n\r\0\x1a"[..], r"'a\'\\\n\r\0\Z'"),
            ("char(2)", "cp932_bin", b"\x87\x90", "_cp932 x'8790'"),
            ("char(2)", "sjis", b"\\", "_sjis x'5c'"),
            ("char(2)", "latin1_bin", b"ab", "'ab'"),
            ("varbinary(4)", "", b"\n\xff", "_binary x'0aff'"),
            ("float", "", b"1234567.5", "1234567.5e0"),
            ("double(10,2)", "", b"1e300", "1e300"),
            ("enum('a','b')", "latin1_bin", b"2", "2"),
        ] {
            let codec = ColumnCodec::of_type(kind, collation).expect("a known type");
            assert_eq!(String::from_utf8_lossy(&codec.literal(Some(value))), expected);
        }
    }
}
