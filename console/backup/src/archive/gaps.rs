//! Lists the periods between an archive's first and last recovery point that cannot be recovered to.

use super::{
    checked_json, directory::ArchiveDir, log_file, point_index::valid_until, points::now_ms,
    record::RecoveryPoint,
};
use crate::logical::store::failed;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_model::id::ShardId;
use std::{
    collections::VecDeque,
    fs::File,
    io::{self, BufRead, BufReader, Seek, SeekFrom},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// The number of daily files that are read at first, and of gaps that are kept.
const DAYS_MAX: usize = 8;
const GAPS_MAX: usize = 20;

/// A period without a recovery point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveGap {
    /// The last recoverable time before it, in Unix seconds.
    pub after_unix_s: u64,
    /// The first recoverable time after it, in Unix seconds.
    pub before_unix_s: u64,
}

/// The gaps among the recovery points that have been read so far.
#[derive(Debug, Default)]
pub struct GapIndex {
    /// The archive's directory and the time of its first point.
    archive: (PathBuf, u64),
    /// Where reading continues.
    day: u64,
    offset: u64,
    last: Option<RecoveryPoint>,
    gaps: VecDeque<ArchiveGap>,
}

impl GapIndex {
    /// Reads the new recovery points, and returns the latest gaps, oldest first.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn update(&mut self, place: &ArchiveDir) -> Result<Vec<ArchiveGap>, OperationError> {
        let archive = (place.root().to_owned(), place.ends()?.map_or(0, |(first, _)| first.at_ms));
        if archive != self.archive {
            *self = Self { archive, ..Self::default() };
        }
        for day in place.days().into_iter().rev().take(DAYS_MAX).rev() {
            if day > self.day {
                (self.day, self.offset) = (day, 0);
            }
            if day == self.day {
                let path = place.points_file(day);
                self.read(&path).map_err(|error| failed("read", &path, &error))?;
            }
        }

        let mut gaps = Vec::from_iter(self.gaps.iter().copied());
        for shard in self.last.iter().flat_map(|it| it.shards.keys()) {
            gaps.extend(lost_files(place, *shard)?);
        }
        gaps.sort_by_key(|it| it.after_unix_s);
        Ok(gaps.split_off(gaps.len().saturating_sub(GAPS_MAX)))
    }

    fn read(&mut self, path: &Path) -> io::Result<()> {
        let (mut file, mut line) = (BufReader::new(File::open(path)?), Vec::new());
        file.seek(SeekFrom::Start(self.offset))?;
        while file.read_until(b'\n', &mut line)? > 0 && line.pop() == Some(b'\n') {
            self.offset += line.len() as u64 + 1;
            if let Ok(point) = checked_json::decode(&line) {
                self.push(point);
            }
            line.clear();
        }
        Ok(())
    }

    fn push(&mut self, point: RecoveryPoint) {
        if let Some(last) = &self.last {
            let after_unix_s = valid_until(last, Some(&point)) / 1_000;
            let before_unix_s = point.at_ms.div_ceil(1_000);
            if before_unix_s > after_unix_s + 1 {
                self.gaps.push_back(ArchiveGap { after_unix_s, before_unix_s });
                self.gaps.drain(..self.gaps.len().saturating_sub(GAPS_MAX));
            }
        }
        self.last = Some(point);
    }
}

/// The periods from the start of each missing binlog file until the next dump.
fn lost_files(place: &ArchiveDir, shard: ShardId) -> Result<Vec<ArchiveGap>, OperationError> {
    let number = |path: &Path| path.extension()?.to_str()?.parse::<u64>().ok();
    let mut gaps = Vec::new();
    for run in place.runs(shard)? {
        let files = place.logs(shard, run.number);
        for pair in files.windows(2).filter(|it| number(&it[0]).map(|it| it + 1) != number(&it[1]))
        {
            let resumed = log_file::start(&pair[1])?.unwrap_or_default();
            let mut bases = place.bases(shard)?.into_iter();
            let dump = bases
                .find(|it| it.run > run.number || (it.run == run.number && it.has.has(&resumed)));
            gaps.push(ArchiveGap {
                after_unix_s: pair[0].metadata().map_or(0, |it| it.mtime().unsigned_abs()),
                before_unix_s: dump.map_or_else(now_ms, |it| it.began_ms).div_ceil(1_000),
            });
        }
    }
    Ok(gaps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_the_seconds_that_a_recovery_refuses() {
        let folder = tempfile::tempdir().expect("folder");
        let place = ArchiveDir::at(folder.path()).expect("a place");
        let (mut index, mut gaps) = (GapIndex::default(), Vec::new());
        // The second gap spans midnight.
        let start_s = 86_370;
        for (at_ms, seen_ms) in [(0, 0), (4_970, 3_970), (20_300, 0), (20_970, 0), (40_000, 22_970)]
        {
            let [at_ms, seen_ms] = [at_ms, seen_ms].map(|it| start_s * 1_000 + it);
            place
                .add_points(&[RecoveryPoint { at_ms, seen_ms, ..Default::default() }])
                .expect("stored");
            gaps = index.update(&place).expect("read");
        }

        assert_eq!(gaps.len(), 2);
        for second in start_s..=start_s + 40 {
            let is_listed =
                gaps.iter().any(|it| it.after_unix_s < second && second < it.before_unix_s);
            assert_eq!(is_listed, place.point((second * 1_000).into()).is_err(), "{second}");
        }
    }
}
