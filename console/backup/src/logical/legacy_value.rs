//! The encoding of values in backup formats 1 to 3, whose checksums depend on it. It converts all
//! text to UTF-8. No I/O.

use data_encoding::HEXLOWER;

/// The encoding of a column's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueFormat {
    /// An integer or DECIMAL, written verbatim.
    Number,
    /// A floating-point number, written with an exponent so that it is not parsed as DECIMAL.
    Real,
    /// A BIT, ENUM or SET value, written as its number.
    Code,
    /// A quoted string.
    Text,
    /// A hexadecimal literal.
    Bytes,
}

impl ValueFormat {
    /// Chooses the encoding for a column type from the catalog.
    pub(super) fn of(column_type: &str) -> Self {
        let word = column_type.split(|letter: char| !letter.is_ascii_alphanumeric()).next();
        match word.unwrap_or_default().to_ascii_lowercase().as_str() {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" => {
                ValueFormat::Number
            }
            "float" | "double" => ValueFormat::Real,
            "bit" | "enum" | "set" => ValueFormat::Code,
            "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob"
            | "geometry" | "point" | "linestring" | "polygon" | "multipoint"
            | "multilinestring" | "multipolygon" | "geometrycollection" | "geomcollection"
            | "vector" => ValueFormat::Bytes,
            // Strings, dates, times, years, JSON, UUIDs and IP addresses.
            _ => ValueFormat::Text,
        }
    }

    /// The SELECT expression for a quoted column name.
    pub(super) fn selected(self, name: String) -> String {
        match self {
            // The server rounds a FLOAT column when printing it, but not a product.
            ValueFormat::Real => format!("{name} * 1e0"),
            ValueFormat::Code => format!("CAST({name} AS UNSIGNED)"),
            ValueFormat::Number | ValueFormat::Text | ValueFormat::Bytes => name,
        }
    }

    /// Appends the literal for a selected value; `None` is NULL.
    pub(super) fn push(self, out: &mut Vec<u8>, value: Option<&[u8]>) {
        let Some(value) = value else {
            out.extend_from_slice(b"NULL");
            return;
        };
        match self {
            ValueFormat::Number | ValueFormat::Code => out.extend_from_slice(value),
            ValueFormat::Real => {
                out.extend_from_slice(value);
                if !value.iter().any(|byte| matches!(byte, b'e' | b'E')) {
                    out.extend_from_slice(b"e0");
                }
            }
            ValueFormat::Text => push_text(out, value),
            ValueFormat::Bytes => {
                out.extend_from_slice(b"x'");
                out.extend_from_slice(HEXLOWER.encode(value).as_bytes());
                out.push(b'\'');
            }
        }
    }
}

/// Appends a quoted string. Bytewise escaping is safe because no byte of a multibyte UTF-8
/// character looks like a quote. Newlines are escaped to keep the row on one line.
pub(super) fn push_text(out: &mut Vec<u8>, value: &[u8]) {
    out.push(b'\'');
    for byte in value {
        match byte {
            b'\'' => out.extend_from_slice(b"\\'"),
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            0 => out.extend_from_slice(b"\\0"),
            0x1a => out.extend_from_slice(b"\\Z"),
            byte => out.push(*byte),
        }
    }
    out.push(b'\'');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(column_type: &str, value: &[u8]) -> String {
        let mut out = Vec::new();
        ValueFormat::of(column_type).push(&mut out, Some(value));
        String::from_utf8(out).expect("UTF-8")
    }

    #[test]
    fn every_value_is_on_one_line() {
        assert_eq!(written("text", b"a'b\\c\n\r\0\x1a"), "'a\\'b\\\\c\\n\\r\\0\\Z'");
        assert_eq!(written("varbinary(4)", b"\n\xff"), "x'0aff'");
        assert_eq!(written("bigint(20) unsigned", b"18446744073709551615"), "18446744073709551615");
        assert_eq!(written("enum('a','b')", b"2"), "2");
    }

    #[test]
    fn floats_are_no_decimals() {
        assert_eq!(written("float", b"0.10000000149011612"), "0.10000000149011612e0");
        assert_eq!(written("double(10,2)", b"1e300"), "1e300");
        assert_eq!(written("double unsigned", b"-0"), "-0e0");
    }
}
