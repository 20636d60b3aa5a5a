//! Encodes values from a shard's text result as INSERT literals for another server. No I/O. The
//! target connection must treat backslashes as escapes and use the time zone `+00:00`.

use jiff::Timestamp;
use shardline_codec::{push_json, push_quoted};
use shardline_router::plan::ValueEncoding;

fn push_utf8(out: &mut Vec<u8>, text: &[u8]) {
    out.extend_from_slice(b"_utf8mb4");
    push_quoted(out, text);
}

/// A value that is invalid for its column's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a shard returned a value that is invalid for its column type")]
pub struct InvalidValue;

/// Appends a value as an SQL literal; `None` is NULL.
pub fn write(
    carried: ValueEncoding,
    value: Option<&[u8]>,
    out: &mut Vec<u8>,
) -> Result<(), InvalidValue> {
    let Some(value) = value else {
        out.extend_from_slice(b"NULL");
        return Ok(());
    };
    match carried {
        ValueEncoding::Number | ValueEncoding::Code => {
            let fits = |byte: &u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
            if value.is_empty() || !value.iter().all(fits) {
                return Err(InvalidValue);
            }
            out.extend_from_slice(value);
        }
        ValueEncoding::Text | ValueEncoding::Float => push_quoted(out, value),
        ValueEncoding::Bytes => {
            out.extend_from_slice(b"_binary");
            push_quoted(out, value);
        }
        ValueEncoding::Utf8 => push_utf8(out, value),
        ValueEncoding::Json => push_json(out, value, push_utf8),
        ValueEncoding::Timestamp => {
            let text = date_and_time(value).ok_or(InvalidValue)?;
            push_quoted(out, text.as_bytes());
        }
    }
    Ok(())
}

/// Like [`write`], for a connection in any time zone in which the value's local time is unambiguous.
pub fn write_in_any_zone(
    carried: ValueEncoding,
    value: Option<&[u8]>,
    out: &mut Vec<u8>,
) -> Result<(), InvalidValue> {
    let is_zero = value.unwrap_or_default().iter().all(|byte| b"0.".contains(byte));
    if carried != ValueEncoding::Timestamp || is_zero {
        return write(carried, value, out);
    }
    out.extend_from_slice(b"FROM_UNIXTIME(");
    write(ValueEncoding::Number, value, out)?;
    out.push(b')');
    Ok(())
}

/// Appends a value as a field of a tab-separated, newline-terminated LOAD DATA file.
pub fn write_field(
    carried: ValueEncoding,
    value: Option<&[u8]>,
    out: &mut Vec<u8>,
) -> Result<(), InvalidValue> {
    match (carried, value) {
        (_, None) => out.extend_from_slice(b"\\N"),
        (ValueEncoding::Code | ValueEncoding::Json, Some(_)) => return Err(InvalidValue),
        (ValueEncoding::Timestamp, Some(value)) => {
            out.extend_from_slice(date_and_time(value).ok_or(InvalidValue)?.as_bytes());
        }
        (
            ValueEncoding::Number
            | ValueEncoding::Float
            | ValueEncoding::Text
            | ValueEncoding::Bytes
            | ValueEncoding::Utf8,
            Some(value),
        ) => {
            let mut rest = value;
            while let Some(at) = memchr::memchr3(b'\t', b'\n', b'\\', rest) {
                out.extend_from_slice(&rest[..at]);
                out.push(b'\\');
                out.push(match rest[at] {
                    b'\t' => b't',
                    b'\n' => b'n',
                    _ => b'\\',
                });
                rest = &rest[at + 1..];
            }
            out.extend_from_slice(rest);
        }
    }
    Ok(())
}

/// Converts the `UNIX_TIMESTAMP()` of a TIMESTAMP column to its value in `+00:00`. The TIMESTAMP
/// range starts after the epoch, so 0 means the zero date.
fn date_and_time(value: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(value).ok()?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let seconds: u32 = seconds.parse().ok()?;
    let point = if fraction.is_empty() { "" } else { "." };
    if seconds == 0 && fraction.bytes().all(|byte| byte == b'0') {
        return Some(format!("0000-00-00 00:00:00{point}{fraction}"));
    }
    let at = Timestamp::from_second(seconds.into()).ok()?;
    Some(format!("{}{point}{fraction}", at.strftime("%Y-%m-%d %H:%M:%S")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(carried: ValueEncoding, value: &[u8], expected: &str) {
        let mut out = Vec::new();
        write(carried, Some(value), &mut out).unwrap();
        assert_eq!(String::from_utf8_lossy(&out), expected);
    }

    #[test]
    fn values_are_written_for_their_kind() {
        check(ValueEncoding::Number, b"-12.50", "-12.50");
        check(ValueEncoding::Text, b"1e300", "'1e300'");
        check(ValueEncoding::Bytes, b"a'b\\c\0d", "_binary'a\\'b\\\\c\\0d'");
        check(ValueEncoding::Bytes, b"", "_binary''");
        check(ValueEncoding::Utf8, b"{}", "_utf8mb4'{}'");
        let mut out = Vec::new();
        write(ValueEncoding::Text, None, &mut out).unwrap();
        assert_eq!(out, b"NULL");
        assert_eq!(write(ValueEncoding::Number, Some(b"1 OR 1"), &mut out), Err(InvalidValue));
        assert_eq!(write(ValueEncoding::Number, Some(b""), &mut out), Err(InvalidValue));
        assert_eq!(write(ValueEncoding::Timestamp, Some(b"1.x"), &mut out), Err(InvalidValue));
    }

    #[test]
    fn fields_of_a_file_have_no_ends_inside() {
        let field = |carried, value| {
            let mut out = Vec::new();
            write_field(carried, value, &mut out).map(|()| String::from_utf8(out).unwrap())
        };
        assert_eq!(field(ValueEncoding::Bytes, Some(b"a\tb\\\nc'")), Ok("a\\tb\\\\\\nc'".into()));
        assert_eq!(field(ValueEncoding::Text, None), Ok("\\N".into()));
        assert_eq!(field(ValueEncoding::Timestamp, Some(b"1")), Ok("1970-01-01 00:00:01".into()));
        assert_eq!(field(ValueEncoding::Code, Some(b"1")), Err(InvalidValue));
    }

    #[test]
    fn timestamps_are_dates_of_their_seconds() {
        check(ValueEncoding::Timestamp, b"0", "'0000-00-00 00:00:00'");
        check(ValueEncoding::Timestamp, b"0.000", "'0000-00-00 00:00:00.000'");
        check(ValueEncoding::Timestamp, b"1", "'1970-01-01 00:00:01'");
        check(ValueEncoding::Timestamp, b"951782399", "'2000-02-28 23:59:59'");
        check(ValueEncoding::Timestamp, b"951782400", "'2000-02-29 00:00:00'");
        check(ValueEncoding::Timestamp, b"1792895400.123", "'2026-10-25 02:30:00.123'");
        check(ValueEncoding::Timestamp, b"2147483647", "'2038-01-19 03:14:07'");
        check(ValueEncoding::Timestamp, b"4294967295", "'2106-02-07 06:28:15'");
    }
}
