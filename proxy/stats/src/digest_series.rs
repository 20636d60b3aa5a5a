//! The last hour of the most expensive digests, derived from their totals off the query path.

use crate::digests::DigestStat;
use serde::{Deserialize, Serialize};
use std::{
    cmp::Reverse,
    collections::{HashMap, VecDeque},
};

/// Length of an interval, in seconds.
pub const DIGEST_STEP_S: u64 = 10;
const INTERVALS_MAX: usize = 360;
/// Number of digests kept per interval, by total latency.
const DIGESTS_MAX: usize = 100;

/// One digest's statements in one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestPoint {
    /// End of the interval, in Unix seconds.
    pub unix_s: u64,
    /// Number of calls.
    pub calls: u64,
    /// Number of failed calls.
    pub errors: u64,
    /// Total latency, in microseconds.
    pub total_us: u64,
    /// Rows returned or changed.
    pub rows: u64,
    /// Rows that the shards sent to merges and compute nodes.
    pub rows_fetched: u64,
    /// Number of shards used, summed over all calls.
    pub shards: u64,
}

impl DigestPoint {
    fn of(stat: &DigestStat) -> Self {
        let DigestStat { calls, errors, rows, rows_fetched, shards, .. } = *stat;
        let total_us = stat.total.as_micros() as u64;
        Self { unix_s: 0, calls, errors, total_us, rows, rows_fetched, shards }
    }

    /// Combines each count with that of `other`.
    #[must_use]
    pub fn combine(self, other: &Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            unix_s: self.unix_s,
            calls: with(self.calls, other.calls),
            errors: with(self.errors, other.errors),
            total_us: with(self.total_us, other.total_us),
            rows: with(self.rows, other.rows),
            rows_fetched: with(self.rows_fetched, other.rows_fetched),
            shards: with(self.shards, other.shards),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct DigestSeries {
    /// Each digest's totals at the end of the last interval.
    totals: HashMap<u64, DigestPoint>,
    intervals: VecDeque<Vec<(u64, DigestPoint)>>,
}

impl DigestSeries {
    /// Ends the interval at `unix_s`.
    pub(super) fn push(&mut self, unix_s: u64, digests: &[DigestStat]) {
        let totals: HashMap<_, _> = digests.iter().map(|it| (it.id, DigestPoint::of(it))).collect();
        let since = |(id, now): (&u64, &DigestPoint)| {
            // A digest that was evicted has started again from 0.
            let before = self.totals.get(id).filter(|before| before.calls <= now.calls);
            let point = before.map_or(*now, |before| now.combine(before, u64::saturating_sub));
            (point.calls > 0).then_some((*id, DigestPoint { unix_s, ..point }))
        };
        let mut points: Vec<_> = totals.iter().filter_map(since).collect();
        points.sort_unstable_by_key(|(_, point)| Reverse(point.total_us));
        points.truncate(DIGESTS_MAX);
        points.shrink_to_fit();
        if self.intervals.len() >= INTERVALS_MAX {
            self.intervals.pop_front();
        }
        self.intervals.push_back(points);
        self.totals = totals;
    }

    pub(super) fn of(&self, digest: u64) -> Vec<DigestPoint> {
        let all = self.intervals.iter().flatten();
        all.filter(|(id, _)| *id == digest).map(|(_, point)| *point).collect()
    }
}
