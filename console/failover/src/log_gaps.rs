//! The sequence numbers that a MariaDB replica has passed without logging them. No I/O.

use crate::{gtid::GtidHistory, relay_log::EMPTY_TRANSACTION};
use shardline_binlog::gtid::MariadbGtid;
use std::ops::RangeInclusive;

/// Some missing sequence numbers.
#[derive(Clone, Debug, Default)]
pub(super) struct Gaps {
    /// The transactions before the first gap.
    before: GtidHistory,
    /// Each with its domain.
    ranges: Vec<(u32, RangeInclusive<u64>)>,
}

impl Gaps {
    /// The GTID position from which a binlog stream has all missing transactions.
    pub(super) fn start(&self) -> String {
        Vec::from_iter(self.before.position().map(|it| it.to_string())).join(",")
    }

    /// Whether a server with this history is past all gaps.
    pub(super) fn are_within(&self, history: &GtidHistory) -> bool {
        let mut ends = self.ranges.iter().map(|(domain, range)| (*domain, *range.end()));
        history.contains(&self.before)
            && ends.all(|(domain, end)| history.last_number(domain) >= Some(end))
    }

    pub(super) fn contains(&self, gtid: MariadbGtid) -> bool {
        self.ranges
            .iter()
            .any(|(domain, range)| *domain == gtid.domain && range.contains(&gtid.sequence))
    }

    /// Removes the gaps that end with this transaction or earlier.
    pub(super) fn forget_through(&mut self, gtid: MariadbGtid) {
        self.ranges
            .retain(|(domain, range)| *domain != gtid.domain || *range.end() > gtid.sequence);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }
}

/// Collects the gaps in a log. A domain begins with its first known transaction.
pub(super) struct GapFinder {
    known: GtidHistory,
    gaps: Gaps,
}

impl GapFinder {
    pub(super) fn new(known: GtidHistory) -> Self {
        Self { known, gaps: Gaps::default() }
    }

    /// Adds the log's next transaction.
    pub(super) fn add_logged(&mut self, transaction: &GtidHistory) {
        transaction.position().for_each(|gtid| self.advance(gtid, gtid.sequence.saturating_sub(1)));
    }

    /// Adds the SQL thread's position, after the log's last transaction.
    pub(super) fn add_passed(&mut self, passed: &GtidHistory) {
        passed.position().for_each(|gtid| self.advance(gtid, gtid.sequence));
    }

    fn advance(&mut self, gtid: MariadbGtid, last_missing: u64) {
        if let Some(last) = self.known.last_number(gtid.domain).filter(|it| *it < last_missing) {
            if self.gaps.is_empty() {
                self.gaps.before.clone_from(&self.known);
            }
            self.gaps.ranges.push((gtid.domain, last + 1..=last_missing));
        }
        self.known.add(gtid.domain, gtid.server, gtid.sequence);
    }

    /// Whether the log was read up to this position.
    pub(super) fn has_reached(&self, passed: &GtidHistory) -> bool {
        passed.position().all(|it| self.known.last_number(it.domain) >= Some(it.sequence))
    }

    /// The transactions that were searched, and the gaps among them.
    pub(super) fn finish(self) -> (GtidHistory, Option<Gaps>) {
        (self.known, Some(self.gaps).filter(|it| !it.is_empty()))
    }
}

/// Whether a replica that applies this statement always logs it. Errors of account statements are
/// ignored there by `slave_skip_errors`.
pub(super) fn has_effect(sql: &[u8]) -> bool {
    let unlogged = [
        "SAVEPOINT",
        "ROLLBACK",
        "COMMIT",
        "CREATE USER",
        "ALTER USER",
        "DROP USER",
        EMPTY_TRANSACTION,
    ];
    let starts_with = |word: &&str| {
        sql.get(..word.len()).is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()))
    };
    !unlogged.iter().any(starts_with)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(text: &str) -> GtidHistory {
        GtidHistory::parse(text).expect("a history")
    }

    #[test]
    fn a_gap_is_a_missing_number_of_a_known_domain() {
        for (logged, passed, expected) in [
            ("0-1-6 0-1-7 0-2-8 5-2-90 0-2-9", "0-2-9,5-2-90", None),
            ("0-1-9", "0-1-9", Some(("0-1-7", vec![(0, 8..=8)]))),
            ("0-1-8 0-1-11", "0-1-12", Some(("0-1-8", vec![(0, 9..=10), (0, 12..=12)]))),
            ("5-1-3", "0-1-9,5-1-3", Some(("0-1-7,5-1-3", vec![(0, 8..=9)]))),
        ] {
            let mut finder = GapFinder::new(history("0-3-2,0-1-7"));
            logged.split(' ').for_each(|it| finder.add_logged(&history(it)));
            finder.add_passed(&history(passed));
            let found = finder.finish().1.map(|it| (it.start(), it.ranges));
            assert_eq!(found, expected.map(|it| (it.0.to_owned(), it.1)), "{logged}");
        }
    }
}
