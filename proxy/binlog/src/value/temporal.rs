//! Temporal values: their row image encodings, and the server's text format.

use crate::{error::DecodeError, reader::Reader};
use jiff::tz::Offset;
use std::fmt;

/// A `DATE`. Any part may be zero (`0000-00-00`, `2026-00-00`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Date {
    /// 0 to 9999.
    pub year: u16,
    /// 0 to 12.
    pub month: u8,
    /// 0 to 31.
    pub day: u8,
}

/// A `TIME`: a signed duration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Time {
    /// Whether the duration is negative.
    pub negative: bool,
    /// 0 to 838.
    pub hours: u16,
    /// 0 to 59.
    pub minutes: u8,
    /// 0 to 59.
    pub seconds: u8,
    /// Microseconds, 0 to 999,999.
    pub micros: u32,
    /// The column's fractional seconds precision, 0 to 6.
    pub digits: u8,
}

/// A `DATETIME`, which has no time zone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct DateTime {
    /// The date part.
    pub date: Date,
    /// 0 to 23.
    pub hour: u8,
    /// 0 to 59.
    pub minute: u8,
    /// 0 to 59.
    pub second: u8,
    /// Microseconds, 0 to 999,999.
    pub micros: u32,
    /// The column's fractional seconds precision, 0 to 6.
    pub digits: u8,
}

/// A `TIMESTAMP`. Zero represents `0000-00-00 00:00:00`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Timestamp {
    /// Seconds since the Unix epoch.
    pub seconds: u32,
    /// Microseconds, 0 to 999,999.
    pub micros: u32,
    /// The column's fractional seconds precision, 0 to 6.
    pub digits: u8,
}

/// Storage size in bytes of fractional seconds with precision `digits`.
fn fraction_bytes(digits: u8) -> usize {
    usize::from(digits.div_ceil(2))
}

/// Reads the fractional seconds of a non-negative value, in microseconds.
fn fraction(reader: &mut Reader, digits: u8) -> Result<u32, DecodeError> {
    let field = "fractional seconds";
    let bytes = fraction_bytes(digits);
    let scale = [1_000_000, 10_000, 100, 1][bytes.min(3)];
    let micros = reader.uint_be(bytes, field)?.saturating_mul(scale);
    u32::try_from(micros)
        .ok()
        .filter(|micros| *micros < 1_000_000)
        .ok_or(DecodeError::Invalid { field })
}

/// Reads a number of MariaDB's old format, in units of its precision, and returns microseconds.
fn old_micros(
    reader: &mut Reader,
    bytes: usize,
    digits: u8,
    field: &'static str,
) -> Result<u64, DecodeError> {
    let unit = 10u64.pow(6 - u32::from(digits.min(6)));
    reader.uint_be(bytes, field)?.checked_mul(unit).ok_or(DecodeError::Invalid { field })
}

impl Date {
    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        let bits = reader.uint(3, "date")?;
        Self::from_parts(bits >> 9, bits >> 5 & 15, bits & 31)
    }

    fn from_parts(year: u64, month: u64, day: u64) -> Result<Self, DecodeError> {
        if year > 9999 || month > 12 || day > 31 {
            return Err(DecodeError::Invalid { field: "date" });
        }
        Ok(Self { year: year as u16, month: month as u8, day: day as u8 })
    }

    /// Converts days since 1970-01-01 to a date.
    fn from_days(days: u32) -> Self {
        let at = jiff::Timestamp::from_second(i64::from(days) * 86_400).unwrap_or_default();
        let date = Offset::UTC.to_datetime(at);
        Self { year: date.year() as u16, month: date.month() as u8, day: date.day() as u8 }
    }
}

impl Time {
    /// Decodes the `TIME2` format. A negative value is the complement of the whole packed number,
    /// so its fraction counts down.
    pub(crate) fn decode(reader: &mut Reader, digits: u8) -> Result<Self, DecodeError> {
        let field = "time";
        let bytes = fraction_bytes(digits);
        let scale = [0, 10_000, 100, 1][bytes.min(3)];
        let packed = reader.uint_be(3 + bytes, field)? as i64;
        let packed = packed - (0x80_0000i64 << (8 * bytes));
        let magnitude = packed.unsigned_abs();
        let micros = (magnitude & ((1u64 << (8 * bytes)) - 1)) * scale;
        let whole = magnitude >> (8 * bytes);
        let (hours, minutes, seconds) = (whole >> 12 & 0x3ff, whole >> 6 & 63, whole & 63);
        if minutes > 59 || seconds > 59 || micros > 999_999 || whole >> 22 != 0 {
            return Err(DecodeError::Invalid { field });
        }
        Ok(Self {
            negative: packed < 0,
            hours: hours as u16,
            minutes: minutes as u8,
            seconds: seconds as u8,
            micros: micros as u32,
            digits,
        })
    }

    /// Decodes MariaDB's old format with fractional seconds: the time since -839:00:00.
    fn decode_old_fractional(reader: &mut Reader, digits: u8) -> Result<Self, DecodeError> {
        const ZERO_MICROS: u64 = 839 * 3_600 * 1_000_000;
        let field = "time";
        let bytes = [3, 4, 4, 5, 5, 5, 6][usize::from(digits.min(6))];
        let stored = old_micros(reader, bytes, digits, field)?;
        let magnitude = stored.abs_diff(ZERO_MICROS);
        if magnitude >= ZERO_MICROS {
            return Err(DecodeError::Invalid { field });
        }
        let seconds = magnitude / 1_000_000;
        Ok(Self {
            negative: stored < ZERO_MICROS,
            hours: (seconds / 3_600) as u16,
            minutes: (seconds / 60 % 60) as u8,
            seconds: (seconds % 60) as u8,
            micros: (magnitude % 1_000_000) as u32,
            digits,
        })
    }

    /// Decodes the old format. Without fractional seconds, it is a signed integer `HHHMMSS`.
    pub(crate) fn decode_old(reader: &mut Reader, digits: u8) -> Result<Self, DecodeError> {
        if digits > 0 {
            return Self::decode_old_fractional(reader, digits);
        }
        let field = "time";
        let bits = reader.uint(3, field)? as u32;
        let number = ((bits << 8) as i32) >> 8;
        let magnitude = number.unsigned_abs();
        let (hours, minutes, seconds) =
            (magnitude / 10_000, magnitude / 100 % 100, magnitude % 100);
        if minutes > 59 || seconds > 59 {
            return Err(DecodeError::Invalid { field });
        }
        Ok(Self {
            negative: number < 0,
            hours: hours as u16,
            minutes: minutes as u8,
            seconds: seconds as u8,
            ..Self::default()
        })
    }
}

impl DateTime {
    pub(crate) fn decode(reader: &mut Reader, digits: u8) -> Result<Self, DecodeError> {
        let field = "datetime";
        let packed = reader.uint_be(5, field)?;
        // Negative values are reserved.
        let packed = packed.checked_sub(0x80_0000_0000).ok_or(DecodeError::Invalid { field })?;
        let (days, time) = (packed >> 17, packed & 0x1_ffff);
        let months = days >> 5;
        let date = Date::from_parts(months / 13, months % 13, days & 31)?;
        let micros = fraction(reader, digits)?;
        Self::from_parts(date, time >> 12, time >> 6 & 63, time & 63, micros, digits)
    }

    /// Decodes MariaDB's old format with fractional seconds: a duration in years of 13 months of 32 days.
    fn decode_old_fractional(reader: &mut Reader, digits: u8) -> Result<Self, DecodeError> {
        let bytes = [5, 6, 6, 7, 7, 7, 8][usize::from(digits.min(6))];
        let stored = old_micros(reader, bytes, digits, "datetime")?;
        let (seconds, micros) = (stored / 1_000_000, (stored % 1_000_000) as u32);
        let days = seconds / 86_400;
        let date = Date::from_parts(days / 32 / 13, days / 32 % 13, days % 32)?;
        Self::from_parts(
            date,
            seconds / 3_600 % 24,
            seconds / 60 % 60,
            seconds % 60,
            micros,
            digits,
        )
    }

    /// Decodes the old format. Without fractional seconds, it is an integer `YYYYMMDDhhmmss`.
    pub(crate) fn decode_old(reader: &mut Reader, digits: u8) -> Result<Self, DecodeError> {
        if digits > 0 {
            return Self::decode_old_fractional(reader, digits);
        }
        let number = reader.u64("datetime")?;
        let (days, time) = (number / 1_000_000, number % 1_000_000);
        let date = Date::from_parts(days / 10_000, days / 100 % 100, days % 100)?;
        Self::from_parts(date, time / 10_000, time / 100 % 100, time % 100, 0, 0)
    }

    fn from_parts(
        date: Date,
        hour: u64,
        minute: u64,
        second: u64,
        micros: u32,
        digits: u8,
    ) -> Result<Self, DecodeError> {
        if hour > 23 || minute > 59 || second > 59 {
            return Err(DecodeError::Invalid { field: "datetime" });
        }
        let (hour, minute, second) = (hour as u8, minute as u8, second as u8);
        Ok(Self { date, hour, minute, second, micros, digits })
    }
}

impl Timestamp {
    pub(crate) fn decode(reader: &mut Reader, digits: u8) -> Result<Self, DecodeError> {
        let seconds = reader.uint_be(4, "timestamp")? as u32;
        Ok(Self { seconds, micros: fraction(reader, digits)?, digits })
    }

    /// Decodes the old format, which is little-endian only without fractional seconds.
    pub(crate) fn decode_old(reader: &mut Reader, digits: u8) -> Result<Self, DecodeError> {
        let field = "timestamp";
        if digits == 0 {
            return Ok(Self { seconds: reader.u32(field)?, ..Self::default() });
        }
        let seconds = reader.uint_be(4, field)? as u32;
        match old_micros(reader, fraction_bytes(digits), digits, field)? {
            micros @ ..1_000_000 => Ok(Self { seconds, micros: micros as u32, digits }),
            _ => Err(DecodeError::Invalid { field }),
        }
    }

    /// Converts the timestamp to a date and time in UTC.
    pub fn utc(self) -> DateTime {
        let Self { seconds, micros, digits } = self;
        if seconds == 0 && micros == 0 {
            return DateTime { digits, ..DateTime::default() };
        }
        let rest = seconds % 86_400;
        DateTime {
            date: Date::from_days(seconds / 86_400),
            hour: (rest / 3_600) as u8,
            minute: (rest / 60 % 60) as u8,
            second: (rest % 60) as u8,
            micros,
            digits,
        }
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:02}-{:02}", self.year, self.month, self.day)
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.negative { "-" } else { "" };
        write!(f, "{sign}{:02}:{:02}:{:02}", self.hours, self.minutes, self.seconds)?;
        write_fraction(f, self.micros, self.digits)
    }
}

impl fmt::Display for DateTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:02}:{:02}:{:02}", self.date, self.hour, self.minute, self.second)?;
        write_fraction(f, self.micros, self.digits)
    }
}

/// Formats the timestamp in UTC.
impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.utc().fmt(f)
    }
}

fn write_fraction(f: &mut fmt::Formatter<'_>, micros: u32, digits: u8) -> fmt::Result {
    let digits = usize::from(digits.min(6));
    if digits == 0 {
        return Ok(());
    }
    let shown = micros / 10u32.pow(6 - digits as u32);
    write!(f, ".{shown:0digits$}")
}

#[cfg(test)]
mod tests;
