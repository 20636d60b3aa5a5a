//! The time by which retention deletes data. It follows the wall clock, but accepts a jump only
//! after a day, so that a wrong clock erases nothing. A long outage looks the same. No I/O.

use crate::catalog::Catalog;
use serde::{Deserialize, Serialize};

/// The kind and name of the catalog record.
pub const KIND: &str = "retention-clock";
/// A smaller difference from the record is no jump.
pub const TOLERANCE_S: u64 = 3_600;
/// How long the cluster must run after a jump until it is accepted.
const PROBATION_S: u64 = 86_400;

/// The stored state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionClock {
    /// The accepted time at the last update; `None` before the first.
    unix_s: Option<u64>,
    jump: Option<Jump>,
}

/// A jump of the wall clock that is not accepted yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Jump {
    to_unix_s: u64,
    /// How long the cluster has run since.
    age_s: u64,
}

impl RetentionClock {
    /// Reads the record.
    pub fn of(catalog: &Catalog) -> Self {
        let record = catalog.records.get(KIND).and_then(|all| all.get(KIND));
        record.and_then(|it| serde_json::from_str(&it.text).ok()).unwrap_or_default()
    }

    /// The time that has certainly been reached. What is due by then may be deleted.
    pub fn earliest(self, wall_unix_s: u64) -> u64 {
        wall_unix_s.min(self.unix_s.map_or(u64::MAX, |it| it + TOLERANCE_S))
    }

    /// The time at which the retention period of new data starts.
    pub fn latest(self, wall_unix_s: u64) -> u64 {
        wall_unix_s.max(self.unix_s.unwrap_or(0))
    }

    /// Whether the wall clock has not jumped.
    pub fn agrees_with(self, wall_unix_s: u64) -> bool {
        self.unix_s.is_none_or(|it| it.abs_diff(wall_unix_s) <= TOLERANCE_S)
    }

    /// The state after `elapsed_s` of a monotonic clock.
    #[must_use]
    pub fn advanced(self, elapsed_s: u64, wall_unix_s: u64) -> Self {
        let next = Self { unix_s: self.unix_s.map(|it| it + elapsed_s), jump: None };
        let Some(accepted) = next.unix_s.filter(|_| !next.agrees_with(wall_unix_s)) else {
            return Self { unix_s: Some(wall_unix_s), jump: None };
        };
        let jump = match self.jump {
            Some(jump) => Jump { age_s: jump.age_s + elapsed_s, ..jump },
            None => Jump { to_unix_s: wall_unix_s, age_s: 0 },
        };
        if jump.age_s < PROBATION_S {
            return Self { jump: Some(jump), ..next };
        }
        // A further jump gets a probation of its own.
        let reached = jump.to_unix_s + jump.age_s;
        Self {
            unix_s: Some(wall_unix_s.clamp(accepted.min(reached), accepted.max(reached))),
            jump: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600;
    const START: u64 = 10_000 * HOUR;

    fn run(clock: RetentionClock, from: u64, hours: u64) -> RetentionClock {
        (1..=hours).fold(clock.advanced(0, from), |it, hour| it.advanced(HOUR, from + hour * HOUR))
    }

    #[test]
    fn a_wrong_clock_neither_expires_nor_backdates_data() {
        let clock = run(RetentionClock::default(), START, 0);
        for wrong in [0, 2 * START] {
            let (later, now) = (run(clock, wrong, 23), START + 23 * HOUR);
            assert!(later.earliest(wrong) <= now + TOLERANCE_S && later.latest(wrong) >= now);
            assert_eq!(run(later, now, 0), run(clock, START, 23));
        }
    }

    #[test]
    fn each_jump_is_accepted_after_a_day() {
        let clock = run(RetentionClock::default(), START, 0);
        for to in [0, 2 * START] {
            assert!(run(clock, to, 24).agrees_with(to + 24 * HOUR));
        }
        let twice = run(run(clock, 2 * START, 23), 3 * START, 1);
        assert!(twice.agrees_with(2 * START + 24 * HOUR));
    }
}
