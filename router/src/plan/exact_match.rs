//! Conditions for stored values that `column = literal` would miss in a client's session.

use super::lookup::{is_valid_date, timestamp_condition};

/// What identifies such a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExactMatch {
    /// The Unix time of a TIMESTAMP. A local time occurs twice at the end of daylight saving time.
    Instant(String),
    /// The number of an ENUM or SET value. An empty member prints as the error value does.
    Member(u64),
    /// A zero or invalid date, whose literal MySQL rejects in some SQL modes.
    InvalidDate(String),
}

impl ExactMatch {
    /// For a TIMESTAMP with this Unix time; `None` at the ends of its range.
    pub fn of_timestamp(unix_time: &[u8]) -> Option<Self> {
        if unix_time.iter().all(|byte| b"0.".contains(byte)) {
            return Self::of_date(b"0000-00-00");
        }
        timestamp_condition("", unix_time)?;
        Some(Self::Instant(str::from_utf8(unix_time).ok()?.to_owned()))
    }

    /// For the text of a DATE or DATETIME; `None` if it is valid, or no date.
    pub fn of_date(text: &[u8]) -> Option<Self> {
        let is_date = text.get(4) == Some(&b'-')
            && text.get(7) == Some(&b'-')
            && text.iter().all(|byte| byte.is_ascii_digit() || b"-:. ".contains(byte));
        (is_date && !is_valid_date(text))
            .then(|| Self::InvalidDate(String::from_utf8_lossy(text).into_owned()))
    }

    /// Selects the Unix time of a TIMESTAMP column if its local time may occur twice, or else NULL.
    pub fn select_instant(column: &str) -> String {
        Self::if_repeated(&format!("UNIX_TIMESTAMP({column})"))
    }

    /// Selects a Unix time if its local time may occur twice, or else NULL.
    pub fn if_repeated(time: &str) -> String {
        // Outside these bounds, FROM_UNIXTIME would warn.
        format!(
            "IF({time} BETWEEN 21600 AND 2147462046 AND \
             FROM_UNIXTIME({time}+10800)<FROM_UNIXTIME({time}-10800)+INTERVAL 6 HOUR,{time},NULL)"
        )
    }

    /// The condition that the quoted `column` has the value. It may be a conjunction.
    pub fn condition(&self, column: &str) -> String {
        match self {
            Self::Instant(time) => {
                let range = timestamp_condition(column, time.as_bytes());
                let range = range.map_or_else(String::new, |it| it + " AND ");
                format!("{range}UNIX_TIMESTAMP({column})={time}")
            }
            Self::Member(number) => format!("{column}={number}"),
            Self::InvalidDate(text) if text.bytes().all(|byte| b"0-:. ".contains(&byte)) => {
                format!("{column}=0")
            }
            Self::InvalidDate(text) => format!("CONCAT({column})='{text}'"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invalid_dates_need_it() {
        let condition =
            |text: &str| ExactMatch::of_date(text.as_bytes()).map(|it| it.condition("k"));
        assert_eq!(condition("2020-02-31").as_deref(), Some("CONCAT(k)='2020-02-31'"));
        assert_eq!(condition("0000-00-00 00:00:00.0").as_deref(), Some("k=0"));
        for text in ["2020-02-29 10:00:00", "-838:59:59", "1234.5", "2020-02-31'"] {
            assert_eq!(condition(text), None, "{text}");
        }
    }
}
