//! Rows as text: what is selected of a column so that nothing is lost, and the literal that gives the value again. A
//! row is one line whatever it holds, and says the same on every server. Pure.

use data_encoding::HEXLOWER;
use shardline_model::{catalog::Column, sql::quote_identifier};

/// How a column's values are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Digits as they are.
    Number,
    /// A floating-point number: with an exponent, so that it is none of DECIMAL.
    Real,
    /// By its number: bits, and members of ENUM and SET.
    Code,
    /// In quotes.
    Text,
    /// As hexadecimal digits.
    Bytes,
}

impl Form {
    /// Of a column's type, as the catalog has it.
    pub fn of(column_type: &str) -> Self {
        let word = column_type.split(|letter: char| !letter.is_ascii_alphanumeric()).next();
        match word.unwrap_or_default().to_ascii_lowercase().as_str() {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" => Form::Number,
            "float" | "double" => Form::Real,
            "bit" | "enum" | "set" => Form::Code,
            "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob"
            | "geometry" | "point" | "linestring" | "polygon" | "multipoint"
            | "multilinestring" | "multipolygon" | "geometrycollection" | "geomcollection"
            | "vector" => Form::Bytes,
            // Texts, dates, times, years, JSON, UUIDs, addresses.
            _ => Form::Text,
        }
    }

    /// What is selected of a column.
    pub fn selected(self, column: &Column) -> String {
        let name = quote_identifier(&column.name);
        match self {
            // The text of a float is rounded; that of a product is not.
            Form::Real => format!("{name} * 1e0"),
            Form::Code => format!("CAST({name} AS UNSIGNED)"),
            Form::Number | Form::Text | Form::Bytes => name,
        }
    }

    /// Appends the literal of a selected value; None is NULL.
    pub fn push(self, out: &mut Vec<u8>, value: Option<&[u8]>) {
        let Some(value) = value else {
            out.extend_from_slice(b"NULL");
            return;
        };
        match self {
            Form::Number | Form::Code => out.extend_from_slice(value),
            Form::Real => {
                out.extend_from_slice(value);
                if !value.iter().any(|byte| matches!(byte, b'e' | b'E')) {
                    out.extend_from_slice(b"e0");
                }
            }
            Form::Text => push_text(out, value),
            Form::Bytes => {
                out.extend_from_slice(b"x'");
                out.extend_from_slice(HEXLOWER.encode(value).as_bytes());
                out.push(b'\'');
            }
        }
    }
}

/// A text in UTF-8, in which no byte of a longer character looks like a quote. Line ends are written as `\n`: a row
/// is one line.
fn push_text(out: &mut Vec<u8>, value: &[u8]) {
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
        Form::of(column_type).push(&mut out, Some(value));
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
