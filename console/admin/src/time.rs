//! Formats and parses UTC timestamps.

use jiff::{Timestamp, civil::DateTime, tz::Offset};

/// Formats Unix seconds as `2026-11-21 00:00:00Z`.
pub fn format_utc(unix_s: u64) -> String {
    let at = i64::try_from(unix_s).ok().and_then(|second| Timestamp::from_second(second).ok());
    at.unwrap_or(Timestamp::MAX).strftime("%Y-%m-%d %H:%M:%SZ").to_string()
}

/// Formats Unix milliseconds like [`format_utc`], with a fraction unless that is zero.
pub fn format_utc_ms(unix_ms: u64) -> String {
    match (format_utc(unix_ms / 1_000), unix_ms % 1_000) {
        (text, 0) => text,
        (text, ms) => text.replace('Z', &format!(".{ms:03}Z")),
    }
}

/// Parses `2026-11-21 00:00:05` or `2026-11-21T00:00:05.250Z`, both UTC, to Unix milliseconds.
pub fn parse_ms(text: &str) -> Option<u64> {
    let (date, time) = text.trim().trim_end_matches('Z').split_once([' ', 'T'])?;
    let (time, fraction) = time.split_once('.').unwrap_or((time, ""));
    let ms = format!("{fraction:0<3}").get(..3)?.parse::<u64>().ok()?;
    Some(parse_s("%Y-%m-%d %H:%M:%S", &format!("{date} {time}"))? * 1_000 + ms)
}

/// Parses a UTC time in a `strptime` format into Unix seconds.
pub fn parse_s(format: &str, text: &str) -> Option<u64> {
    let at = Offset::UTC.to_timestamp(DateTime::strptime(format, text).ok()?).ok()?;
    at.as_second().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_and_back() {
        for (text, at) in [
            ("1970-01-01 00:00:00Z", 0),
            ("2000-02-28 23:59:59Z", 951_782_399),
            ("2026-11-21 00:00:00Z", 1_795_219_200),
        ] {
            assert_eq!(format_utc(at), text);
            assert_eq!(format_utc_ms(at * 1_000), text);
            assert_eq!(parse_ms(text), Some(at * 1_000));
            assert_eq!(parse_ms(&format_utc_ms(at * 1_000 + 70)), Some(at * 1_000 + 70));
        }
        assert_eq!(parse_ms("2026-2-3 4:5:6"), Some(1_770_091_506_000));
        assert_eq!(parse_ms("2026-02-30 00:00:00"), None);
    }

    #[test]
    fn moments_as_people_write_them() {
        let at = 951_782_399_000;
        assert_eq!(parse_ms("2000-02-28 23:59:59"), Some(at));
        assert_eq!(parse_ms(" 2000-02-28T23:59:59.25Z"), Some(at + 250));
        for wrong in ["", "2000-02-28", "2000-02-28 24:00:00", "2000-02 10:00:00", "x y"] {
            assert_eq!(parse_ms(wrong), None, "{wrong}");
        }
    }
}
