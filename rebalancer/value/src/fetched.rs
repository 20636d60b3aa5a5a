//! Values that a statement fetches in a client's session, whatever its time zone and character
//! sets. The connection that writes them must treat backslashes as escapes.

use crate::{ColumnCodec, bytes_of, push_json, push_quoted};
use jiff::Timestamp;

const INVALID: &str = "a shard returned a value that is invalid for its column type";

impl ColumnCodec {
    /// Like [`Self::select`], for any session. A `TIMESTAMP` is selected as Unix time.
    pub fn fetch(&self, column: &str) -> String {
        match self {
            Self::Timestamp => format!("UNIX_TIMESTAMP({column})"),
            Self::String(charset) if charset != "binary" => bytes_of(column),
            Self::Json => {
                format!("CONVERT(CONVERT({} USING utf8mb4) USING binary)", self.select(column))
            }
            _ => self.select(column),
        }
    }

    /// Appends the literal of a fetched value, for a connection in the time zone `+00:00`.
    ///
    /// # Errors
    /// The value does not have this type.
    pub fn push_fetched(
        &self,
        out: &mut Vec<u8>,
        value: Option<&[u8]>,
    ) -> Result<(), &'static str> {
        let is_numeric = |byte: &u8| byte.is_ascii_digit() || b"+-.e".contains(byte);
        self.check(value)?;
        match (self, value) {
            (
                Self::Number | Self::Ordinal | Self::Set | Self::Float | Self::Double,
                Some(number),
            ) if number.is_empty() || !number.iter().all(is_numeric) => {
                return Err(INVALID);
            }
            (Self::String(charset), Some(text))
                if charset == "utf8mb4" && str::from_utf8(text).is_ok() =>
            {
                push_utf8(out, text);
            }
            (Self::String(_), Some(bytes)) => {
                out.extend_from_slice(b"_binary");
                push_quoted(out, bytes);
            }
            (Self::Json, Some(document)) => push_json(out, document, push_utf8),
            (Self::Timestamp, Some(time)) => {
                push_quoted(out, date_and_time(time).ok_or(INVALID)?.as_bytes());
            }
            _ => self.push_literal(out, value),
        }
        Ok(())
    }

    /// Like [`Self::push_fetched`], for any time zone in which the value's local time is unambiguous.
    ///
    /// # Errors
    /// The value does not have this type.
    pub fn push_fetched_in_any_zone(
        &self,
        out: &mut Vec<u8>,
        value: Option<&[u8]>,
    ) -> Result<(), &'static str> {
        let is_zero = || value.unwrap_or_default().iter().all(|byte| b"0.".contains(byte));
        if *self != Self::Timestamp || is_zero() {
            return self.push_fetched(out, value);
        }
        out.extend_from_slice(b"FROM_UNIXTIME(");
        Self::Number.push_fetched(out, value)?;
        out.push(b')');
        Ok(())
    }

    /// Whether LOAD DATA can store its values exactly.
    pub fn fits_field(&self) -> bool {
        !matches!(self, Self::Ordinal | Self::Set | Self::Json)
    }

    /// Appends a fetched value as a field of a tab-separated, newline-terminated LOAD DATA file.
    ///
    /// # Errors
    /// The value does not have this type, or fails [`Self::fits_field`].
    pub fn push_field(&self, out: &mut Vec<u8>, value: Option<&[u8]>) -> Result<(), &'static str> {
        match value {
            None => out.extend_from_slice(b"\\N"),
            Some(_) if !self.fits_field() => return Err(INVALID),
            Some(time) if *self == Self::Timestamp => {
                out.extend_from_slice(date_and_time(time).ok_or(INVALID)?.as_bytes());
            }
            Some(mut rest) => {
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
}

fn push_utf8(out: &mut Vec<u8>, text: &[u8]) {
    out.extend_from_slice(b"_utf8mb4");
    push_quoted(out, text);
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

    fn written(kind: &str, collation: &str, value: &[u8]) -> Result<String, &'static str> {
        let mut out = Vec::new();
        let codec = ColumnCodec::of_type(kind, collation).expect("a known type");
        codec.push_fetched(&mut out, Some(value))?;
        Ok(String::from_utf8_lossy(&out).into_owned())
    }

    #[test]
    fn literals_do_not_depend_on_the_character_set_of_the_connection() {
        for (kind, collation, value, expected) in [
            ("decimal(4,2)", "", &b"-12.50"[..], "-12.50"),
            ("double", "", b"1e300", "1e300"),
            ("blob", "", b"a'b\\c\0d", r"_binary'a\'b\\c\0d'"),
            ("char(2)", "latin1_bin", b"", "_binary''"),
            ("text", "utf8mb4_bin", b"{}", "_utf8mb4'{}'"),
            ("text", "utf8mb4_bin", b"\xff", "_binary'\u{fffd}'"),
        ] {
            assert_eq!(written(kind, collation, value).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn invalid_values_are_rejected() {
        for (kind, value) in [("int", "1 OR 1"), ("int", ""), ("timestamp", "1.x"), ("json", "")] {
            assert!(written(kind, "", value.as_bytes()).is_err(), "{kind} {value}");
        }
    }

    #[test]
    fn fields_escape_their_terminators() {
        let field = |codec: ColumnCodec, value| {
            let mut out = Vec::new();
            codec.push_field(&mut out, value).map(|()| String::from_utf8(out).unwrap())
        };
        let bytes = ColumnCodec::String("binary".into());
        assert_eq!(field(bytes, Some(b"a\tb\\\nc'")), Ok("a\\tb\\\\\\nc'".into()));
        assert_eq!(field(ColumnCodec::Printed, None), Ok("\\N".into()));
        assert_eq!(field(ColumnCodec::Timestamp, Some(b"1")), Ok("1970-01-01 00:00:01".into()));
        assert_eq!(field(ColumnCodec::Ordinal, Some(b"1")), Err(INVALID));
    }

    #[test]
    fn unix_times_become_dates_in_utc() {
        for (time, expected) in [
            ("0", "'0000-00-00 00:00:00'"),
            ("0.000", "'0000-00-00 00:00:00.000'"),
            ("1", "'1970-01-01 00:00:01'"),
            ("951782399", "'2000-02-28 23:59:59'"),
            ("951782400", "'2000-02-29 00:00:00'"),
            ("1792895400.123", "'2026-10-25 02:30:00.123'"),
            ("2147483647", "'2038-01-19 03:14:07'"),
            ("4294967295", "'2106-02-07 06:28:15'"),
        ] {
            assert_eq!(written("timestamp", "", time.as_bytes()).as_deref(), Ok(expected));
        }
    }
}
