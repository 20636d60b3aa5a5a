//! Byte-exact SQL literals. They do not depend on the session's character set: strings are
//! hexadecimal and everything else is ASCII. The session must use [`crate::undo::SESSION`].

use crate::json::Json;
use data_encoding::HEXLOWER;
use std::fmt::Write;

/// Formats a binary string literal.
pub fn binary(bytes: &[u8]) -> String {
    hex_literal("binary", bytes)
}

/// Formats a string literal with a `charset` introducer. `bytes` must be in that character set.
pub fn text(charset: &str, bytes: &[u8]) -> String {
    hex_literal(charset, bytes)
}

fn hex_literal(charset: &str, bytes: &[u8]) -> String {
    let mut out = String::with_capacity(charset.len() + 5 + 2 * bytes.len());
    out.push('_');
    out.push_str(charset);
    out.push_str(" x'");
    HEXLOWER.encode_append(bytes, &mut out);
    out.push('\'');
    out
}

/// Quotes an identifier with backticks.
pub fn quote_identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Formats a float in exponent notation, with enough digits to round-trip. Widen a `FLOAT` value
/// first: the server compares the column and the literal as doubles, so only the widened value
/// matches (0.1 does not). The exponent is needed because the server compares a fixed-point literal
/// with a `FLOAT(M,D)` or `DOUBLE(M,D)` column only approximately.
pub fn double(number: f64) -> String {
    format!("{number:e}")
}

/// Builds a SQL expression that reproduces a JSON value with its types; `None` if impossible. JSON
/// text would turn decimals into doubles, dates into strings, and small unsigned integers into
/// signed integers.
pub fn json(value: &Json) -> Option<String> {
    if value.is_plain() {
        let text = text("utf8mb4", value.to_string().as_bytes());
        return Some(format!("CAST({text} AS JSON)"));
    }
    match value {
        Json::Array(_) | Json::Object(_) => json_part(value),
        // A bare scalar would be interpreted as JSON text.
        scalar => Some(format!("JSON_EXTRACT(JSON_ARRAY({}), '$[0]')", json_part(scalar)?)),
    }
}

fn json_part(value: &Json) -> Option<String> {
    if value.is_plain() {
        return json(value);
    }
    Some(match value {
        Json::UInt(number) => format!("CAST({number} AS UNSIGNED)"),
        Json::Double(number) => double(*number),
        Json::Int(number) => number.to_string(),
        Json::Decimal(number) => decimal(&number.to_string()),
        Json::Timestamp(moment) => json_timestamp(&moment.to_string()),
        Json::Opaque { kind, bytes } => json_opaque(*kind, bytes)?,
        Json::Date(date) => format!("CAST('{date}' AS DATE)"),
        Json::Time(time) => json_time(&time.to_string()),
        Json::DateTime(moment) => format!("CAST('{moment}' AS DATETIME(6))"),
        Json::Array(items) => {
            let items: Option<Vec<_>> = items.iter().map(json_part).collect();
            format!("JSON_ARRAY({})", items?.join(", "))
        }
        Json::Object(members) => {
            let mut out = String::from("JSON_OBJECT(");
            for (place, (key, value)) in members.iter().enumerate() {
                let key = text("utf8mb4", key.as_bytes());
                let comma = if place == 0 { "" } else { ", " };
                write!(out, "{comma}{key}, {}", json_part(value)?).ok()?;
            }
            out.push(')');
            out
        }
        Json::Null | Json::Bool(_) | Json::String(_) => json(value)?,
    })
}

/// Formats a printed `DECIMAL`, which would be an integer without its point.
pub fn decimal(text: &str) -> String {
    // A server has room for 9 groups of 9 digits, and a zero before the point takes one.
    if text.trim_start_matches('-').strip_prefix("0.").is_some_and(|it| it.len() > 8 * 9) {
        return text.replacen("0.", ".", 1);
    }
    let is_integer = text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok();
    format!("{text}{}", if is_integer { "." } else { "" })
}

/// Builds a JSON value of type `TIMESTAMP`, or `DATETIME` if the session's zone has no such time.
pub fn json_timestamp(text: &str) -> String {
    let datetime = format!("CAST(TIMESTAMP'{text}' AS JSON)");
    format!("IFNULL({},{datetime})", json_of_column(&datetime, "TIMESTAMP(6)"))
}

/// Builds a JSON value of type `TIME`. MySQL 8.4 takes each 32 hours of one for a day.
pub fn json_time(text: &str) -> String {
    const HOURS_MAX: i32 = 838;
    let plain = format!("TIME'{text}'");
    let (hours, rest) = text.split_once(':').unwrap_or_default();
    let hours = hours.parse::<i16>().map_or(0, i32::from);
    let stretched = hours / 24 * 32 + hours % 24;
    if hours.abs() < 32 || stretched.abs() > HOURS_MAX {
        return plain;
    }
    let is_correct = "LOCATE('32',CAST(TIME'32:00:00' AS JSON))";
    json_of_column(
        &format!("CAST(IF({is_correct},{plain},TIME'{stretched}:{rest}') AS JSON)"),
        "JSON",
    )
}

/// Builds a binary JSON value with a column type code; `None` for an unknown code.
pub fn json_opaque(code: u8, bytes: &[u8]) -> Option<String> {
    let column_type = match code {
        15 => return Some(binary(bytes)),
        16 => {
            let number = bytes.iter().fold(0_u64, |all, byte| all << 8 | u64::from(*byte));
            return Some(json_of_column(
                &format!("'{number}'"),
                &format!("BIT({})", 8 * bytes.len()),
            ));
        }
        249 => "TINYBLOB",
        250 => "MEDIUMBLOB",
        251 => "LONGBLOB",
        252 => "BLOB",
        254 => &format!("BINARY({})", bytes.len()),
        _ => return None,
    };
    Some(json_of_column(&format!("CAST({} AS JSON)", binary(bytes)), column_type))
}

/// No literal or CAST has these types, but a column of JSON_TABLE can.
fn json_of_column(document: &str, column_type: &str) -> String {
    format!(
        "(SELECT CAST(v AS JSON) FROM JSON_TABLE({document},'$' COLUMNS(v {column_type} PATH '$')) AS j)"
    )
}

/// Formats a stored MariaDB `UUID`. Versions 1 to 5 are stored with their segments reversed, which
/// shows as the high bit set in byte 6 and a value of 1 to 0x80 in byte 8.
pub fn uuid(stored: &[u8; 16]) -> String {
    let turned = stored[6] & 0x80 != 0 && (1..=0x80).contains(&stored[8]);
    let mut bytes = *stored;
    if turned {
        bytes[..4].copy_from_slice(&stored[12..]);
        bytes[4..6].copy_from_slice(&stored[10..12]);
        bytes[6..8].copy_from_slice(&stored[8..10]);
        bytes[8..10].copy_from_slice(&stored[6..8]);
        bytes[10..].copy_from_slice(&stored[..6]);
    }
    let mut out = String::with_capacity(36);
    for (place, byte) in bytes.iter().enumerate() {
        if matches!(place, 4 | 6 | 8 | 10) {
            out.push('-');
        }
        HEXLOWER.encode_append(&[*byte], &mut out);
    }
    out
}

/// Formats a stored MariaDB `INET6`.
pub fn inet6(stored: &[u8; 16]) -> String {
    let groups = stored.as_chunks::<2>().0.iter();
    groups.map(|pair| HEXLOWER.encode(pair)).collect::<Vec<_>>().join(":")
}

/// Formats a stored MariaDB `INET4`.
pub fn inet4([a, b, c, d]: &[u8; 4]) -> String {
    format!("{a}.{b}.{c}.{d}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_names_and_numbers() {
        assert_eq!(binary(b"a\0'"), "_binary x'610027'");
        assert_eq!(text("latin1", &[0xe9]), "_latin1 x'e9'");
        assert_eq!(quote_identifier("a`b"), "`a``b`");
        assert_eq!(double(f64::from(0.1f32)), "1.0000000149011612e-1");
        assert_eq!(double(-0.0), "-0e0");
    }

    #[test]
    fn json_keeps_its_types() {
        let plain = json(&Json::Array(vec![Json::Int(1)])).expect("plain");
        assert_eq!(plain, "CAST(_utf8mb4 x'5b315d' AS JSON)");
        let mixed = Json::Object(vec![("a".into(), Json::UInt(1))]);
        let mixed = json(&mixed).expect("an expression");
        assert_eq!(mixed, "JSON_OBJECT(_utf8mb4 x'61', CAST(1 AS UNSIGNED))");
        let scalar = json(&Json::UInt(7)).expect("an expression");
        assert_eq!(scalar, "JSON_EXTRACT(JSON_ARRAY(CAST(7 AS UNSIGNED)), '$[0]')");
        let number = |number| json(&Json::Array(vec![Json::Double(number)]));
        assert_eq!(number(0.25).as_deref(), Some("CAST(_utf8mb4 x'5b302e32355d' AS JSON)"));
        assert_eq!(number(1.0 / 3.0).as_deref(), Some("JSON_ARRAY(3.333333333333333e-1)"));
        assert_eq!(json(&Json::Opaque { kind: 99, bytes: "x".into() }), None);
    }

    #[test]
    fn addresses_and_uuids() {
        assert_eq!(inet4(&[10, 0, 0, 255]), "10.0.0.255");
        assert!(inet6(&[0; 16]).starts_with("0000:0000:"));
        // 6ccd780c-baba-1026-9564-5b8c656024db as it is stored.
        let stored = [
            0x5b, 0x8c, 0x65, 0x60, 0x24, 0xdb, 0x95, 0x64, 0x10, 0x26, 0xba, 0xba, 0x6c, 0xcd,
            0x78, 0x0c,
        ];
        assert_eq!(uuid(&stored), "6ccd780c-baba-1026-9564-5b8c656024db");
        assert_eq!(uuid(&[0; 16]), "00000000-0000-0000-0000-000000000000");
    }
}
