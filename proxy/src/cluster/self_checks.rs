//! The share of reads that are run twice to compare two plans, and what that found.

use metrics::{Counter, counter};
use std::sync::atomic::{AtomicU64, Ordering};

/// The fixed-point representation of a ratio of 1.
pub(crate) const WHOLE: u64 = 1_000_000;

/// A fraction of reads, in millionths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SampleRatio(u64);

impl SampleRatio {
    /// Parses a number from 0 to 1, or DEFAULT.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.trim().trim_matches(['\'', '"']);
        if text.eq_ignore_ascii_case("default") {
            return Some(Self::default());
        }
        let share: f64 = text.parse().ok()?;
        (0.0..=1.0).contains(&share).then(|| SampleRatio((share * WHOLE as f64).round() as u64))
    }
}

impl std::fmt::Display for SampleRatio {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0 as f64 / WHOLE as f64)
    }
}

/// A proxy's self-check ratio and results.
pub(crate) struct SelfChecks {
    /// The ratio for sessions that have not set one.
    share: AtomicU64,
    /// Grows by the ratio with each read. A read is checked when this passes a whole number.
    due: AtomicU64,
    /// The number of checked reads and of mismatches, for SHOW STATUS.
    pub(crate) checked: AtomicU64,
    pub(crate) different: AtomicU64,
    pub(crate) counted: [Counter; 3],
}

impl Default for SelfChecks {
    fn default() -> Self {
        let outcome = |outcome: &'static str| counter!("shardline_proxy_self_checks_total", "outcome" => outcome);
        Self {
            share: AtomicU64::new(0),
            due: AtomicU64::new(0),
            checked: AtomicU64::new(0),
            different: AtomicU64::new(0),
            counted: [outcome("same"), outcome("different"), outcome("given_up")],
        }
    }
}

impl SelfChecks {
    pub(crate) fn share(&self) -> SampleRatio {
        SampleRatio(self.share.load(Ordering::Relaxed))
    }

    pub(crate) fn set_share(&self, share: SampleRatio) {
        self.share.store(share.0, Ordering::Relaxed);
    }

    /// Whether the next read is to be checked.
    pub(crate) fn is_due(&self, share: SampleRatio) -> bool {
        share.0 > 0 && {
            let before = self.due.fetch_add(share.0, Ordering::Relaxed);
            (before + share.0) / WHOLE > before / WHOLE
        }
    }

    pub(crate) fn found(&self, same: bool) {
        self.checked.fetch_add(1, Ordering::Relaxed);
        self.different.fetch_add(u64::from(!same), Ordering::Relaxed);
        self.counted[usize::from(!same)].increment(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_numbers_up_to_one() {
        assert_eq!(SampleRatio::parse("0.01"), Some(SampleRatio(10_000)));
        assert_eq!(SampleRatio::parse("'1'"), Some(SampleRatio(WHOLE)));
        assert_eq!(SampleRatio::parse("DEFAULT"), Some(SampleRatio(0)));
        assert_eq!(SampleRatio(10_000).to_string(), "0.01");
        for text in ["1.1", "-0.1", "often", "NaN", ""] {
            assert_eq!(SampleRatio::parse(text), None, "{text}");
        }
    }

    #[test]
    fn of_a_hundredth_one_in_a_hundred_is_due() {
        let checks = SelfChecks::default();
        let due = (0..1_000).filter(|_| checks.is_due(SampleRatio(10_000))).count();
        assert_eq!(due, 10);
        assert!(checks.is_due(SampleRatio(WHOLE)) && !checks.is_due(SampleRatio(0)));
    }
}
