//! A `TIMESTAMP` whose local time may occur twice, at the end of daylight saving time. MariaDB copies
//! it between columns and variables as Unix time, but would read its text as either moment. MySQL
//! does so only between equal precisions, and without `NO_ZERO_DATE`; otherwise it copies the text.

use crate::frame::{Conversion, Parameter};
use jiff::{
    Timestamp,
    civil::{Date, DateTime},
    tz::Offset,
};
use shardline_router::{
    lexer::SqlMode,
    reserved::{CONVERSIONS, OWN_SCHEMA},
};

/// The most digits in a fraction of a second.
const DIGITS_MAX: usize = 6;
const DAY_S: i64 = 86_400;

/// One of the two moments.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant {
    /// Its text in the session's zone.
    pub local: String,
    /// Its Unix time.
    pub unix_time: String,
    /// Whether it is for MariaDB, which has no literal with an offset.
    pub(super) is_mariadb: bool,
}

impl Instant {
    /// Returns the value that stands for it in a result.
    pub fn encode(local: &[u8], unix_time: &[u8], mode: SqlMode) -> Vec<u8> {
        [local, unix_time, if mode.is_mariadb() { b"M" } else { b"" }].join(&0)
    }

    /// Reads the result of [`Self::encode`]; `None` for a plain text.
    pub(super) fn decode(value: &str) -> Option<Self> {
        let (local, rest) = value.split_once('\0')?;
        let (unix_time, family) = rest.split_once('\0')?;
        Some(Self {
            local: local.to_owned(),
            unix_time: unix_time.to_owned(),
            is_mariadb: !family.is_empty(),
        })
    }

    fn fraction(&self) -> &str {
        self.local.split_once('.').map_or("", |it| it.1)
    }

    /// Returns what a `TIMESTAMP(digits)` stores for it; `None` if that copies its text.
    pub(super) fn with_digits(&self, digits: usize) -> Option<Self> {
        if !self.is_mariadb {
            return (digits == self.fraction().len()).then(|| self.clone());
        }
        let fraction = format!("{:0<digits$.digits$}", self.fraction());
        let with = |text: &str| {
            let whole = text.split('.').next().unwrap_or_default();
            if digits == 0 { whole.to_owned() } else { format!("{whole}.{fraction}") }
        };
        Some(Self { local: with(&self.local), unix_time: with(&self.unix_time), is_mariadb: true })
    }

    /// Returns an expression that a `TIMESTAMP` column stores as this moment.
    pub(super) fn sql(&self) -> String {
        if self.is_mariadb {
            return format!("{}({})", function(self.fraction().len()), self.unix_time);
        }
        let (whole, fraction) =
            self.unix_time.split_at(self.unix_time.find('.').unwrap_or(self.unix_time.len()));
        match whole.parse().ok().and_then(|it| Timestamp::from_second(it).ok()) {
            Some(time) => format!("'{}{fraction}+00:00'", time.strftime("%F %T")),
            None => format!("'{}'", self.local),
        }
    }

    /// The functions that its SQL calls on MariaDB.
    pub fn functions() -> impl Iterator<Item = Conversion> {
        (0..=DIGITS_MAX).map(|digits| Conversion {
            function: function(digits),
            declared: format!("TIMESTAMP({digits})"),
            sql_mode: "''".to_owned(),
            parameter: Parameter::UnixTime,
        })
    }

    /// The query for the days around a year on which the session's zone sets its clocks back.
    pub fn select_repeating_days(year: i16) -> String {
        let first = Date::new(year, 1, 1).map_or(0, day_of).saturating_sub(2).max(0);
        let numbers =
            Vec::from_iter((0..20).map(|it| format!("SELECT {it} n"))).join(" UNION ALL ");
        format!(
            "SELECT day FROM (SELECT {first} + 20 * a.n + b.n AS day FROM ({numbers}) a, ({numbers}) b) days \
             WHERE FROM_UNIXTIME((day + 1) * {DAY_S}) < FROM_UNIXTIME(day * {DAY_S}) + INTERVAL 1 DAY \
             LIMIT 400"
        )
    }

    /// The query that returns a row if a local time occurs twice in the session's zone.
    pub fn select_if_repeated(local: &str) -> String {
        let time = format!("UNIX_TIMESTAMP({})", super::Value::Text(local.to_owned()).sql());
        // MariaDB 11.8 returns a TIMESTAMP, which it would compare as Unix time.
        let shifted =
            |seconds: i32| format!("CAST(FROM_UNIXTIME({time} + {seconds}) AS DATETIME(6))");
        let others = [-7200, -3600, -1800, 1800, 3600, 7200].map(shifted);
        format!("SELECT 1 FROM DUAL WHERE {} IN ({}) LIMIT 1", shifted(0), others.join(","))
    }

    /// Whether a result column with this name is `NOW()` or a synonym, whose type is `DATETIME` but
    /// which a `TIMESTAMP` stores as Unix time.
    pub fn is_current_time(name: &[u8]) -> bool {
        let letters = name.iter().filter(|it| !it.is_ascii_digit() && !b"() \t\r\n".contains(it));
        let word = Vec::from_iter(letters.map(u8::to_ascii_uppercase));
        ["NOW", "CURRENT_TIMESTAMP", "LOCALTIME", "LOCALTIMESTAMP"]
            .iter()
            .any(|it| it.as_bytes() == word)
    }

    /// Returns the Unix time of a local time that the clock showed within minutes of `near`.
    pub fn unix_time_near(local: &[u8], near: &[u8]) -> Option<String> {
        const OFFSET_STEP_S: i64 = 900;
        let local = str::from_utf8(local).ok()?;
        let (whole, fraction) = local.split_at_checked(local.find('.').unwrap_or(local.len()))?;
        let as_utc = Offset::UTC.to_timestamp(whole.parse::<DateTime>().ok()?).ok()?.as_second();
        let near: i64 = str::from_utf8(near).ok()?.split('.').next()?.parse().ok()?;
        let steps = (as_utc - near + OFFSET_STEP_S / 2).div_euclid(OFFSET_STEP_S);
        Some(format!("{}{fraction}", as_utc - steps * OFFSET_STEP_S))
    }

    /// Returns the year of a local time, and its day since the epoch; `None` for the zero date.
    pub fn year_and_day(local: &[u8]) -> Option<(i16, i64)> {
        let date: Date = str::from_utf8(local.get(..10)?).ok()?.parse().ok()?;
        Some((date.year(), day_of(date)))
    }
}

fn day_of(date: Date) -> i64 {
    date.duration_since(Date::constant(1970, 1, 1)).as_secs() / DAY_S
}

fn function(digits: usize) -> String {
    format!("{OWN_SCHEMA}.{CONVERSIONS}timestamp{digits}")
}
