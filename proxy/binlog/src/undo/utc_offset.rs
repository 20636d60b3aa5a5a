//! Fixed time zones. A stored generated column such as `DATE(timestamp)` is computed in the time
//! zone of the session that writes the row, so only a write in an equivalent zone restores it.

use crate::{transaction::RowChange, value::Value};
use std::fmt;

/// Lists a server's named zones. No offset stands for one across a change to daylight saving time.
pub const NAMED_ZONES: &str = "SELECT name FROM mysql.time_zone_name WHERE name NOT LIKE 'posix/%' AND name NOT LIKE 'right/%'";

/// A value of `time_zone`, such as `+08:00`. The default is UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UtcOffset {
    minutes: i32,
}

impl UtcOffset {
    /// The offsets that both servers accept, in steps of 15 minutes: UTC, whole hours, the rest.
    pub fn all() -> Vec<Self> {
        let mut all: Vec<_> = (-51..=52).map(|quarters| Self { minutes: quarters * 15 }).collect();
        all.sort_by_key(|it| (it.minutes % 60 != 0, it.minutes.abs()));
        all
    }

    /// The other offsets that they accept.
    pub fn unusual() -> impl Iterator<Item = Self> {
        (-779..780).filter(|minutes| minutes % 15 != 0).map(|minutes| Self { minutes })
    }

    /// Shifts a change's `TIMESTAMP` values, so that they print as local times of this zone.
    /// `None` if one of them would leave the type's range.
    pub fn localize(self, change: &RowChange) -> Option<RowChange> {
        let mut change = change.clone();
        for value in change.before.iter_mut().chain(&mut change.after).flatten().flatten() {
            if let Value::Timestamp(time) = value
                && (time.seconds, time.micros) != (0, 0)
            {
                let local = time.seconds.checked_add_signed(self.minutes * 60)?;
                time.seconds = Some(local).filter(|it| (*it, time.micros) != (0, 0))?;
            }
        }
        Some(change)
    }
}

impl fmt::Display for UtcOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.minutes < 0 { '-' } else { '+' };
        write!(f, "{sign}{:02}:{:02}", self.minutes.abs() / 60, self.minutes.abs() % 60)
    }
}
