//! A time series of statement rates in bounded memory: 1 s resolution for 10 minutes, then 10 s, 1
//! minute and 10 minutes, up to a week.

use crate::histogram::Histogram;
use serde::{Deserialize, Serialize};
use shardline_model::id::ShardId;
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// The retention period of the series.
pub const SERIES_SPAN: Duration = Duration::from_secs(7 * 86_400);
/// Seconds per point and number of points, for each resolution.
const LEVELS: [(u64, usize); 4] = [(1, 600), (10, 720), (60, 1_440), (600, 1_008)];

/// Statistics for one time interval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// End of the interval, in Unix seconds.
    pub unix_s: u64,
    /// Length of the interval, in seconds.
    pub seconds: u64,
    /// Number of statements that finished.
    pub statements: u64,
    /// Number of statements that failed.
    pub errors: u64,
    /// Latency histogram.
    pub times: Histogram,
    /// Peak number of sessions.
    pub sessions: u64,
    /// Peak number of concurrently running statements.
    pub running: u64,
    /// The statements that each shard took part in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<ShardLoad>,
}

/// A shard, its number of statements, and their total latency in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardLoad(pub ShardId, pub u64, pub u64);

impl ShardLoad {
    #[inline]
    fn add_to(self, all: &mut Vec<Self>) {
        match all.binary_search_by_key(&self.0, |one| one.0) {
            Ok(at) => all[at] = Self(self.0, all[at].1 + self.1, all[at].2 + self.2),
            Err(at) => all.insert(at, self),
        }
    }
}

impl Point {
    /// Returns the median latency in microseconds, or `None` if no statement finished.
    pub fn p50_us(&self) -> Option<u64> {
        self.times.quantile_us(0.5)
    }

    /// Returns the p99 latency in microseconds, or `None` if no statement finished.
    pub fn p99_us(&self) -> Option<u64> {
        self.times.quantile_us(0.99)
    }

    /// Sums the points of several proxies by time, in order. All must have the same resolution.
    pub fn added(points: impl IntoIterator<Item = Point>) -> Vec<Point> {
        let mut sums: BTreeMap<u64, Point> = BTreeMap::new();
        for point in points {
            match sums.get_mut(&point.unix_s) {
                None => drop(sums.insert(point.unix_s, point)),
                Some(sum) => {
                    sum.statements += point.statements;
                    sum.errors += point.errors;
                    sum.times.add(&point.times);
                    sum.sessions += point.sessions;
                    sum.running += point.running;
                    point.shards.iter().for_each(|load| load.add_to(&mut sum.shards));
                }
            }
        }
        sums.into_values().collect()
    }
}

/// Statement counts and latencies accumulated for a point.
#[derive(Debug, Default)]
pub(super) struct Counters {
    statements: u64,
    errors: u64,
    times: Histogram,
    shards: Vec<ShardLoad>,
}

impl Counters {
    #[inline]
    pub(super) fn count_shard(&mut self, shard: ShardId, took: Duration) {
        ShardLoad(shard, 1, took.as_micros() as u64).add_to(&mut self.shards);
    }

    pub(super) fn count(&mut self, took: Duration, failed: bool) {
        self.statements += 1;
        self.errors += u64::from(failed);
        self.times.count(took);
    }

    /// Adds `other` to these counters and resets it.
    pub(super) fn take(&mut self, other: &mut Counters) {
        if other.statements == 0 {
            return;
        }
        self.add(other);
        // Keep the list's memory, so that counting does not allocate.
        let mut shards = std::mem::take(&mut other.shards);
        shards.clear();
        *other = Counters { shards, ..Counters::default() };
    }

    fn add(&mut self, other: &Counters) {
        self.statements += other.statements;
        self.errors += other.errors;
        other.shards.iter().for_each(|load| load.add_to(&mut self.shards));
        self.times.add(&other.times);
    }
}

/// Points of one resolution, and the one that is being filled.
#[derive(Debug)]
struct Level {
    seconds: u64,
    points_max: usize,
    points: VecDeque<Point>,
    open: Counters,
    sessions: u64,
    running: u64,
    /// Index of the interval being filled, in units of `seconds` since the epoch.
    at: Option<u64>,
}

impl Level {
    fn push(&mut self, now: u64, counters: &Counters, sessions: u64, running: u64) {
        // `now` is the end of the second being added.
        let at = now.saturating_sub(1) / self.seconds;
        if self.at.is_some_and(|open| open != at) {
            self.close();
        }
        self.at = Some(at);
        self.open.add(counters);
        self.sessions = self.sessions.max(sessions);
        self.running = self.running.max(running);
        if self.seconds == 1 {
            self.close();
        }
    }

    /// The point that is being filled.
    fn unfinished(&self) -> Option<Point> {
        Some(Point {
            unix_s: (self.at? + 1) * self.seconds,
            seconds: self.seconds,
            statements: self.open.statements,
            errors: self.open.errors,
            times: self.open.times.clone(),
            sessions: self.sessions,
            running: self.running,
            shards: self.open.shards.clone(),
        })
    }

    fn close(&mut self) {
        let Some(point) = self.unfinished() else { return };
        if self.points.len() >= self.points_max {
            self.points.pop_front();
        }
        self.points.push_back(point);
        (self.at, self.open, self.sessions, self.running) = (None, Counters::default(), 0, 0);
    }
}

/// The end time of the last persisted point, for each resolution except the finest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PersistedMarks([u64; LEVELS.len() - 1]);

impl PersistedMarks {
    /// Marks `points` as persisted, except those that ended within 2 s of `now` or later.
    pub fn add(&mut self, points: &[Point], now: u64) {
        for point in points.iter().filter(|point| point.unix_s + 2 < now) {
            let level = LEVELS.iter().skip(1).position(|(seconds, _)| *seconds == point.seconds);
            if let Some(known) = level.and_then(|level| self.0.get_mut(level)) {
                *known = (*known).max(point.unix_s);
            }
        }
    }
}

/// Returns the seconds per point of the finest resolution that covers `span`.
pub fn step_of(span: Duration) -> u64 {
    let reaches = |(seconds, points): &&(u64, usize)| seconds * *points as u64 >= span.as_secs();
    LEVELS.iter().find(reaches).unwrap_or(&LEVELS[LEVELS.len() - 1]).0
}

/// Returns seconds per point and retention in seconds, for each resolution except the finest.
pub fn spans() -> impl Iterator<Item = (u64, u64)> {
    LEVELS.iter().skip(1).map(|(seconds, points)| (*seconds, seconds * *points as u64))
}

/// The time series at all resolutions.
#[derive(Debug)]
pub(super) struct Series {
    levels: [Level; LEVELS.len()],
}

impl Default for Series {
    fn default() -> Self {
        let level = |(seconds, points_max)| Level {
            seconds,
            points_max,
            points: VecDeque::new(),
            open: Counters::default(),
            sessions: 0,
            running: 0,
            at: None,
        };
        Self { levels: LEVELS.map(level) }
    }
}

impl Series {
    /// Adds what was counted in the second that ends now.
    pub(super) fn push(&mut self, now: u64, counters: &Counters, sessions: u64, running: u64) {
        for level in &mut self.levels {
            level.push(now, counters, sessions, running);
        }
    }

    /// Returns the finest resolution that covers `span` (seconds per point), and its points.
    pub(super) fn points(&self, span: Duration) -> (u64, Vec<Point>) {
        let step = step_of(span);
        let level = self.levels.iter().find(|level| level.seconds == step);
        let level = level.unwrap_or(&self.levels[0]);
        let count = span.as_secs().div_ceil(level.seconds) as usize;
        let skipped = level.points.len().saturating_sub(count);
        (level.seconds, level.points.iter().skip(skipped).cloned().collect())
    }

    /// Returns, for each resolution except the finest, up to `points_max` points after `known`,
    /// plus the unfinished point.
    pub(super) fn after(&self, known: &PersistedMarks, points_max: usize) -> Vec<Point> {
        let mut all = Vec::new();
        for (level, known) in self.levels.iter().skip(1).zip(known.0) {
            let new = level.points.iter().filter(|point| point.unix_s > known).take(points_max);
            all.extend(new.cloned().chain(level.unfinished()));
        }
        all
    }

    /// The newest second's point.
    pub(super) fn last(&self) -> Option<Point> {
        self.levels[0].points.back().cloned()
    }

    /// Returns the newest 1 s point, and the median p99 over the last `seconds` seconds.
    pub(super) fn usual(&self, seconds: usize) -> Option<(Point, Option<u64>)> {
        let points = &self.levels[0].points;
        let newest = points.iter().rev().take(seconds);
        let mut times: Vec<u64> = newest.filter_map(Point::p99_us).collect();
        times.sort_unstable();
        Some((points.back()?.clone(), times.get(times.len() / 2).copied()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fortnight_is_bounded_and_adds_up() {
        let mut series = Series::default();
        let mut counters = Counters::default();
        counters.count(Duration::from_millis(3), false);
        counters.count(Duration::from_millis(5), true);
        let begin = 1_000_000_000;
        for second in 1..=14 * 86_400 {
            series.push(begin + second, &counters, second % 7, 1);
        }
        for (span_s, step_s, count) in [
            (60, 1, 60),
            (600, 1, 600),
            (3_600, 10, 360),
            (86_400, 60, 1_440),
            (604_800, 600, 1_008),
        ] {
            let (step, points) = series.points(Duration::from_secs(span_s));
            assert_eq!((step, points.len()), (step_s, count), "{span_s}");
            for pair in points.windows(2) {
                assert_eq!(pair[1].unix_s - pair[0].unix_s, step);
            }
            let last = points.last().unwrap();
            assert_eq!((last.statements, last.errors), (2 * step, step));
            assert!(last.p50_us().is_some_and(|us| (2_500..3_500).contains(&us)), "{last:?}");
        }
        let all: usize = series.levels.iter().map(|level| level.points.len()).sum();
        assert_eq!(all, LEVELS.iter().map(|(_, points)| points).sum::<usize>());
        assert_eq!(series.last().unwrap().unix_s, begin + 14 * 86_400);
    }

    #[test]
    fn points_are_told_once_they_are_over_and_before() {
        let (mut series, mut known) = (Series::default(), PersistedMarks::default());
        let mut counters = Counters::default();
        counters.count(Duration::from_millis(3), false);
        (1..=65).for_each(|second| series.push(6_000 + second, &counters, 1, 1));
        let told = |points: &[Point]| {
            let brief = |point: &Point| (point.seconds, point.unix_s, point.statements);
            points.iter().map(brief).collect::<Vec<_>>()
        };
        let points = series.after(&known, 100);
        let tens: Vec<_> = (1..=6).map(|ten| (10, 6_000 + 10 * ten, 10)).collect();
        let open = [(10, 6_070, 5), (60, 6_060, 60), (60, 6_120, 5), (600, 6_600, 65)];
        assert_eq!(told(&points), [&tens[..], &open].concat());
        known.add(&points, 6_065);
        assert_eq!(told(&series.after(&known, 100)), [open[0], open[2], open[3]]);
    }

    #[test]
    fn points_of_several_proxies_are_added_up() {
        let point = |unix_s, ms| {
            let mut times = Histogram::default();
            times.count(Duration::from_millis(ms));
            Point { unix_s, seconds: 1, statements: 1, times, sessions: 2, ..Point::default() }
        };
        let added = Point::added([point(7, 1), point(8, 1), point(7, 100)]);
        assert_eq!((added.len(), added[0].statements, added[0].sessions), (2, 2, 4));
        assert!(added[0].p50_us() < Some(2_000) && added[0].p99_us() > Some(80_000));
    }
}
