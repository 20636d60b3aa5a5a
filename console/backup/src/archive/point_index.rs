//! The files of recovery points, and the search for a time. Each file is in the order of sampling.
//! Times rise only until the clock is set back, so one time can occur more than once.

use super::{
    checked_json,
    directory::{ArchiveDir, numbered, parse_record},
    record::RecoveryPoint,
};
use crate::logical::store::failed;
use shardline_admin::{
    error::OperationError,
    time::{format_utc, parse_ms},
};
use shardline_binlog::gtid::executed::ExecutedGtids;
use shardline_model::id::ShardId;
use std::{
    fs::{File, OpenOptions},
    io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write},
    num::NonZeroUsize,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

/// Recovery points are stored in one file per day.
pub(super) const DAY_MS: u64 = 86_400_000;
/// How long a recovery point stays valid after a sample: the sampling interval plus a margin.
const LOOK_MS: u64 = 2_500;
/// Interval between recovery points on an idle cluster.
pub(super) const STILL_MS: u64 = 5_000;
/// Bytes searched for the first or the last point. A recovery point of 1,000 shards is smaller.
const TAIL_BYTES: u64 = 1 << 20;
/// Bytes searched at first.
const SHORT_TAIL_BYTES: u64 = 16 << 10;

/// The time to recover to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryTarget {
    pub(super) at_ms: u64,
    /// Which occurrence, if the clock has shown that time more than once.
    occurrence: Option<NonZeroUsize>,
}

impl RecoveryTarget {
    /// Parses a UTC time, which may end with an occurrence such as `#2`.
    pub fn parse(text: &str) -> Option<Self> {
        let (time, occurrence) = match text.split_once('#') {
            Some((time, number)) => (time, Some(number.trim().parse().ok()?)),
            None => (text, None),
        };
        Some(Self { at_ms: parse_ms(time)?, occurrence })
    }
}

impl From<u64> for RecoveryTarget {
    fn from(at_ms: u64) -> Self {
        Self { at_ms, occurrence: None }
    }
}

/// Finds the point that is valid at `at_ms`, among some whose times rise.
fn valid_at(points: &[RecoveryPoint], at_ms: u64) -> Option<&RecoveryPoint> {
    let next = points.partition_point(|point| point.at_ms <= at_ms);
    let point = points[..next].last()?;
    (at_ms <= valid_until(point, points.get(next))).then_some(point)
}

/// The last time for which a recovery uses `point`, unless `next` is earlier.
pub(super) fn valid_until(point: &RecoveryPoint, next: Option<&RecoveryPoint>) -> u64 {
    // A later time is about a point that was lost. The first sample of a process has none.
    let seen_ms = next.map(|it| it.seen_ms).filter(|it| *it <= point.at_ms + STILL_MS);
    seen_ms.unwrap_or(0).max(point.at_ms) + LOOK_MS
}

fn read_tail(mut file: &File, bytes: u64) -> io::Result<Vec<u8>> {
    let (length, mut end) = (file.metadata()?.len(), Vec::new());
    file.seek(SeekFrom::Start(length.saturating_sub(bytes)))?;
    file.read_to_end(&mut end).map(|_| end)
}

/// Appends a line, after ending one that a power cut or a full disk has left unfinished.
fn append_line(path: &Path, mut line: Vec<u8>) -> io::Result<()> {
    let mut file =
        OpenOptions::new().create(true).read(true).append(true).mode(0o600).open(path)?;
    let mut last = *b"\n";
    file.read_at(&mut last, file.metadata()?.len().saturating_sub(1))?;
    if last != *b"\n" {
        line.insert(0, b'\n');
    }
    line.push(b'\n');
    file.write_all(&line)
}

impl ArchiveDir {
    pub(super) fn points_file(&self, day: u64) -> PathBuf {
        self.root().join(format!("points-{day}.jsonl"))
    }

    /// Appends recovery points, which must be ordered oldest first.
    pub(super) fn add_points(&self, points: &[RecoveryPoint]) -> Result<(), OperationError> {
        for point in points {
            let path = self.points_file(point.at_ms / DAY_MS);
            let line = checked_json::encode(point)
                .map_err(|error| OperationError::failed("record", error.to_string()))?;
            append_line(&path, line).map_err(|error| failed("write", &path, &error))?;
        }
        Ok(())
    }

    /// Reads a day's recovery points, oldest first. Truncated lines are skipped.
    pub(super) fn points(&self, day: u64) -> Result<Vec<RecoveryPoint>, OperationError> {
        let path = self.points_file(day);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(failed("open", &path, &error)),
        };
        let mut points = Vec::new();
        let mut follows_damage = false;
        for line in BufReader::new(file).split(b'\n') {
            let line = line.map_err(|error| failed("read", &path, &error))?;
            let mut point = checked_json::decode::<RecoveryPoint>(&line).ok();
            // `seen_ms` is about the previous line.
            point.iter_mut().filter(|_| follows_damage).for_each(|it| it.seen_ms = 0);
            follows_damage = point.is_none();
            points.extend(point);
        }
        Ok(points)
    }

    /// Reads the first and the last recovery point of a day.
    pub(super) fn edges(
        &self,
        day: u64,
    ) -> Result<Option<(RecoveryPoint, RecoveryPoint)>, OperationError> {
        let path = self.points_file(day);
        let read = |bytes: u64| -> io::Result<Option<(RecoveryPoint, RecoveryPoint)>> {
            let (file, mut first) = (File::open(&path)?, Vec::new());
            (&file).take(bytes).read_to_end(&mut first)?;
            let end = read_tail(&file, bytes)?;
            let parse = |line| checked_json::decode(line).ok();
            let is_end = |byte: &u8| *byte == b'\n';
            Ok(first.split(is_end).find_map(parse).zip(end.rsplit(is_end).find_map(parse)))
        };
        match [SHORT_TAIL_BYTES, TAIL_BYTES].into_iter().find_map(|it| read(it).transpose()) {
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            found => found.transpose().map_err(|error| failed("read", &path, &error)),
        }
    }

    /// The days that have a file.
    pub(super) fn days(&self) -> Vec<u64> {
        numbered(self.root(), "points-", ".jsonl")
    }

    /// Reads the oldest and the newest recovery point.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn ends(&self) -> Result<Option<(RecoveryPoint, RecoveryPoint)>, OperationError> {
        // A power cut or a full disk can leave a day without a complete line.
        let edges = self.days().into_iter().filter_map(|day| self.edges(day).transpose());
        let (firsts, lasts): (Vec<_>, Vec<_>) = edges.collect::<Result<_, _>>()?;
        let first = firsts.into_iter().min_by_key(RecoveryPoint::order);
        Ok(first.zip(lasts.into_iter().reduce(RecoveryPoint::later)))
    }

    /// Reads the newest recovery point.
    ///
    /// # Errors
    /// There is none, or an I/O error occurs.
    pub fn last(&self) -> Result<RecoveryPoint, OperationError> {
        let ends = self.ends()?;
        ends.map(|(_, last)| last).ok_or_else(|| {
            let message = format!("{} has no recovery points yet", self.root().display());
            OperationError::precondition("no_moment", message)
        })
    }

    /// Fails if the newest recovery point is corrupt, so that `intact` is not the latest time. An
    /// unfinished line is no damage.
    pub(super) fn check_last_point(&self, intact: &RecoveryPoint) -> Result<(), OperationError> {
        // A later day with intact points is from before the clock was set back.
        let day = intact.at_ms / DAY_MS;
        let later =
            self.days().into_iter().rfind(|it| *it > day && matches!(self.edges(*it), Ok(None)));
        let path = self.points_file(later.unwrap_or(day));
        let file = File::open(&path).map_err(|error| failed("open", &path, &error))?;
        let end = read_tail(&file, TAIL_BYTES).map_err(|error| failed("read", &path, &error))?;
        let Some(line) = end.rsplit(|byte| *byte == b'\n').nth(1) else { return Ok(()) };
        let time = format_utc(intact.at_ms.div_ceil(1_000));
        let hint = format!("recover to the last intact point with --at {time}");
        parse_record::<RecoveryPoint>(&path, line).map(drop).map_err(|error| error.hint(hint))
    }

    /// Finds the last recovery point at or before the target.
    ///
    /// # Errors
    /// There is none, the time is ambiguous or falls in a gap between samples, or an I/O error occurs.
    pub fn point(&self, target: RecoveryTarget) -> Result<RecoveryPoint, OperationError> {
        let RecoveryTarget { at_ms, occurrence } = target;
        let day = at_ms / DAY_MS;
        let mut around = Vec::new();
        for day in day.saturating_sub(1)..=day + 1 {
            around.extend(self.points(day)?);
        }
        around.sort_by_key(|it| it.clock_reset_ms);
        // Earlier releases did not record that the clock was set back.
        let series = around.chunk_by(|one, next| {
            one.clock_reset_ms == next.clock_reset_ms && one.at_ms <= next.at_ms
        });
        let found = Vec::from_iter(series.filter_map(|it| valid_at(it, at_ms)));
        let wanted = format_utc(at_ms / 1_000);
        if occurrence.is_none() && found.len() > 1 {
            let message =
                format!("{wanted} occurred {} times, because the clock was set back", found.len());
            return Err(OperationError::precondition("no_moment", message)
                .hint("append #1 to the time for the first, or #2 for the second"));
        }
        if let Some(&point) = found.get(occurrence.map_or(0, |it| it.get() - 1)) {
            return Ok(point.clone());
        }
        let times = || around.iter().map(|it| it.at_ms);
        let (before_ms, next_ms) =
            (times().filter(|it| *it <= at_ms).max(), times().filter(|it| *it > at_ms).min());
        let message = format!("{} has no recovery point for {wanted}", self.root().display());
        let error = OperationError::precondition("no_moment", message);
        let text = |ms: u64| format_utc(ms.div_ceil(1_000));
        Err(match (before_ms, next_ms, self.ends()?) {
            (Some(before_ms), Some(next_ms), _) => {
                let (before, next) = (text(before_ms), text(next_ms));
                error.hint(format!("the archive has a gap between {before} and {next}"))
            }
            (_, _, Some((first, last))) => error.hint(format!(
                "the archive covers {} to {}",
                text(first.at_ms),
                text(last.at_ms)
            )),
            (_, _, None) => error.hint("the archive has no recovery points yet"),
        })
    }

    /// Finds the point after `point`, if nothing but transactions lies between them.
    pub(super) fn continuation(
        &self,
        point: &RecoveryPoint,
    ) -> Result<Option<RecoveryPoint>, OperationError> {
        let day = point.at_ms / DAY_MS;
        let points = self.points(day)?.into_iter().chain(self.points(day + 1)?);
        let next = points.skip_while(|it| it != point).nth(1);
        Ok(next.filter(|next| {
            next.at_ms > point.at_ms && next.catalog == point.catalog && next.runs() == point.runs()
        }))
    }

    /// Returns a position in a shard's current run that was sampled after everything that a recovery
    /// from `point` can reach. It may reach the next point, so this is from the one after that.
    pub(super) fn horizon(
        &self,
        point: &RecoveryPoint,
        shard: ShardId,
    ) -> Result<Option<ExecutedGtids>, OperationError> {
        let day = point.at_ms / DAY_MS;
        let points = self.points(day)?.into_iter().chain(self.points(day + 1)?);
        let later = points.skip_while(|it| it != point).nth(2);
        let later = later.and_then(|mut it| it.shards.remove(&shard));
        let run = point.shards.get(&shard).map(|at| at.run);
        Ok(later.filter(|at| Some(at.run) == run).map(|at| at.gtid))
    }

    /// Finds the last recovery point that was sampled by `at_ms`, even if the clock was behind.
    pub(super) fn point_before(&self, at_ms: u64) -> Result<Option<RecoveryPoint>, OperationError> {
        let is_before = |it: &RecoveryPoint| it.at_ms <= at_ms && it.clock_reset_ms <= Some(at_ms);
        let mut found = Vec::new();
        for day in self.days().into_iter().filter(|day| *day <= at_ms / DAY_MS) {
            found.extend(match self.edges(day)? {
                Some((_, last)) if is_before(&last) => Some(last),
                _ => self.points(day)?.into_iter().rfind(is_before),
            });
        }
        Ok(found.into_iter().max_by_key(RecoveryPoint::order))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn point((at_ms, seen_ms): (u64, u64)) -> RecoveryPoint {
        RecoveryPoint { at_ms, seen_ms, ..RecoveryPoint::default() }
    }

    #[test]
    fn a_moment_is_the_last_point_before_it() {
        let folder = tempfile::tempdir().expect("folder");
        let place = ArchiveDir::at(folder.path()).expect("a place");
        assert_eq!(
            place.point(1.into()).expect_err("none").hint.as_deref(),
            Some("the archive has no recovery points yet")
        );
        let day = DAY_MS;
        let points = [(day - 500, 0), (day + 500, day - 500), (day + 9_000, day + 4_000)];
        place.add_points(&points.map(point)).expect("kept");
        let found = |at_ms: u64| place.point(at_ms.into()).map(|point| point.at_ms).ok();
        assert_eq!(found(day + 499), Some(day - 500));
        assert_eq!(found(day + 500), Some(day + 500));
        assert_eq!(found(day + 4_900), Some(day + 500), "nothing happened until then");
        assert_eq!(found(day + 8_000), None, "nobody looked");
        assert_eq!(found(day + 9_900), Some(day + 9_000));
        assert_eq!(found(day + 20_000), None, "behind the last");
        place.add_points(&[point((day + 30_000, 0))]).expect("kept");
        assert_eq!(found(day + 9_000), Some(day + 9_000), "also when nobody looked for long");
        assert_eq!(found(day - 501), None, "before the first");
    }

    #[test]
    fn the_horizon_is_two_points_later_in_the_same_run() {
        let folder = tempfile::tempdir().expect("folder");
        let place = ArchiveDir::at(folder.path()).expect("a place");
        let position = |sequence: u64| format!("0-1-{sequence}").parse().expect("a position");
        let points = [(1, 1), (2, 1), (3, 1), (4, 2)].map(|(sequence, run)| {
            let at = super::super::record::ShardPosition { run, gtid: position(sequence) };
            RecoveryPoint { shards: [(ShardId(1), at)].into(), ..point((sequence * 1_000, 0)) }
        });
        place.add_points(&points).expect("kept");
        let horizons = points.map(|point| place.horizon(&point, ShardId(1)).expect("readable"));
        assert_eq!(horizons, [Some(position(3)), None, None, None]);
    }

    #[test]
    fn a_lost_day_is_a_gap() {
        let folder = tempfile::tempdir().expect("folder");
        let place = ArchiveDir::at(folder.path()).expect("a place");
        place
            .add_points(&[(DAY_MS - 1, 0), (2 * DAY_MS, 2 * DAY_MS - 1)].map(point))
            .expect("stored");
        assert_eq!(place.point((DAY_MS + 60_000).into()).expect_err("a gap").code, "no_moment");
    }

    #[test]
    fn torn_lines_hide_no_other_point() {
        let folder = tempfile::tempdir().expect("folder");
        let place = ArchiveDir::at(folder.path()).expect("a place");
        fs::write(place.points_file(0), b"{\"at_\xff\0\n{\"at").expect("written");
        fs::write(place.points_file(1), b"").expect("written");
        place.add_points(&[(5, 0), (9, 5)].map(point)).expect("stored");

        assert_eq!(place.ends().expect("read"), Some((point((5, 0)), point((9, 5)))));
        assert_eq!(place.point(6.into()).expect("found").at_ms, 5);

        for (line, is_intact) in [("{\"at", true), ("{\"at\n", false)] {
            fs::write(place.points_file(1), line).expect("written");
            assert_eq!(place.check_last_point(&point((9, 5))).is_ok(), is_intact);
        }
    }

    #[test]
    fn catalogs_and_positions_order_the_points_of_earlier_releases() {
        use super::super::record::ShardPosition;
        let folder = tempfile::tempdir().expect("folder");
        let place = ArchiveDir::at(folder.path()).expect("a place");
        for (day, catalog, run, gtid) in
            [(40, 1, 1, "0-1-5"), (30, 1, 1, "0-1-6"), (20, 1, 2, "0-2-3"), (10, 2, 2, "0-2-3")]
        {
            let position = ShardPosition { run, gtid: gtid.parse().expect("a position") };
            let shards = [(shardline_model::id::ShardId(1), position)].into();
            let point = RecoveryPoint { catalog, shards, ..point((day * DAY_MS, 0)) };
            place.add_points(std::slice::from_ref(&point)).expect("stored");
            assert_eq!(place.last().expect("read"), point);
        }
    }

    #[test]
    fn points_keep_their_order_when_the_clock_is_set_back() {
        let folder = tempfile::tempdir().expect("folder");
        let place = ArchiveDir::at(folder.path()).expect("a place");
        let days =
            [(10, None), (40, None), (11, Some(11)), (2, Some(12)), (10, Some(12)), (13, Some(12))];
        let points = days.map(|(day, reset)| RecoveryPoint {
            clock_reset_ms: reset.map(|it| it * DAY_MS),
            ..point((day * DAY_MS, 0))
        });
        for point in &points {
            place.add_points(std::slice::from_ref(point)).expect("stored");
            assert_eq!(place.ends().expect("read"), Some((points[0].clone(), point.clone())));
        }

        for (day, expected) in [(9, None), (10, Some(0)), (11, Some(2)), (50, Some(5))] {
            assert_eq!(
                place.point_before(day * DAY_MS).expect("read").as_ref(),
                expected.map(|at| &points[at])
            );
        }
        let find = |text: &str| place.point(RecoveryTarget::parse(text).expect("a time")).ok();
        assert_eq!(find("1970-01-12 00:00:01").as_ref(), Some(&points[2]));
        for (suffix, expected) in [("", None), ("#1", Some(0)), (" #2", Some(4)), ("#3", None)] {
            assert_eq!(
                find(&format!("1970-01-11 00:00:01{suffix}")).as_ref(),
                expected.map(|at| &points[at])
            );
        }
    }
}
