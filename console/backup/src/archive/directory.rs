//! The archive directory: its file layout, and how files are written and found.

use super::{
    checked_json,
    record::{ArchiveHeader, BaseDump, BinlogRun, DumpFormat, FORMAT, RecoveryPoint},
};
use crate::logical::store::{check_absolute, failed};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use shardline_admin::{error::OperationError, format};
use shardline_model::{
    catalog::Catalog,
    id::ShardId,
    version::{ClusterVersion, NewerFormat},
};
use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write},
    os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt},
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
const RECORD_BYTES_MAX: u64 = 1 << 30;
/// The file that names what retention has removed, as a JSON array.
const EXPIRED: &str = "expired";
/// How many names of earlier removals it keeps. To the S3 copy, an older one looks like a loss.
const EXPIRED_MAX: usize = 10_000;
/// Name prefix of the further archives inside a fetched copy.
pub(super) const GENERATION: &str = "generation-";

/// An archive directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveDir {
    root: PathBuf,
}

/// The sorted numbers `N` of the directory entries named `{begin}N{end}`.
pub(super) fn numbered(folder: &Path, begin: &str, end: &str) -> Vec<u64> {
    let names = fs::read_dir(folder).into_iter().flatten().flatten().map(|one| one.file_name());
    let number = |name: std::ffi::OsString| {
        name.to_str()?.strip_prefix(begin)?.strip_suffix(end)?.parse().ok()
    };
    let mut numbers: Vec<u64> = names.filter_map(number).collect();
    numbers.sort_unstable();
    numbers
}

fn read_record(path: &Path) -> Result<Vec<u8>, OperationError> {
    let size = fs::metadata(path).map_err(|error| failed("read", path, &error))?.len();
    if size > RECORD_BYTES_MAX {
        let message = format!("archive record {} is too large", path.display());
        return Err(OperationError::precondition("damaged", message));
    }
    fs::read(path).map_err(|error| failed("read", path, &error))
}

fn read_tail(mut file: &File) -> io::Result<Vec<u8>> {
    let (length, mut end) = (file.metadata()?.len(), Vec::new());
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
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

fn parse_record<T: DeserializeOwned>(path: &Path, text: &[u8]) -> Result<T, OperationError> {
    checked_json::decode(text).map_err(|error| {
        OperationError::precondition("damaged", format!("{} is corrupt: {error}", path.display()))
    })
}

impl ArchiveDir {
    /// Refers to the archive at `root` without accessing it.
    ///
    /// # Errors
    /// The path is not absolute.
    pub fn at(root: &Path) -> Result<Self, OperationError> {
        check_absolute(root)?;
        Ok(Self { root: root.to_owned() })
    }

    /// The path of the archive directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// This archive, and those that a fetched copy has from after each loss of the directory.
    pub(super) fn generations(&self) -> Vec<Self> {
        let later = numbered(&self.root, GENERATION, "").into_iter();
        let later = later.map(|id| Self { root: self.root.join(format!("{GENERATION}{id}")) });
        [self.clone()].into_iter().chain(later).collect()
    }

    /// Creates or reopens the archive for writing. The returned file holds the exclusive lock.
    ///
    /// # Errors
    /// Another process holds the lock, the archive is another cluster's, or an I/O error occurs.
    pub fn take(&self, cluster: &str) -> Result<File, OperationError> {
        self.folder(&self.root)?;
        let path = self.root.join("lock");
        let open = OpenOptions::new().create(true).append(true).mode(0o600).open(&path);
        let lock = open.map_err(|error| failed("open", &path, &error))?;
        lock.try_lock().map_err(|_| {
            let message = format!("another process is writing to {}", self.root.display());
            OperationError::precondition("busy", message)
        })?;
        let own = ArchiveHeader { format: FORMAT, cluster: cluster.to_owned() };
        match self.about()? {
            None => self.write(&self.root.join("archive.json"), &own)?,
            Some(found) if found == own => {}
            Some(found) => {
                let (root, name) = (self.root.display(), &found.cluster);
                let message =
                    format!("{root} holds the archive of cluster {name}; choose another directory");
                return Err(OperationError::precondition("occupied", message));
            }
        }
        Ok(lock)
    }

    /// Whether an archiver is writing to the directory.
    pub fn is_in_use(&self) -> bool {
        File::open(self.root.join("lock"))
            .is_ok_and(|it| matches!(it.try_lock_shared(), Err(fs::TryLockError::WouldBlock)))
    }

    /// Reads the archive header; `None` if the directory holds no archive.
    ///
    /// # Errors
    /// An I/O error occurs, or the format is unsupported.
    pub fn about(&self) -> Result<Option<ArchiveHeader>, OperationError> {
        let path = self.root.join("archive.json");
        if !path.is_file() {
            return Ok(None);
        }
        let text = read_record(&path)?;
        format::check(format_args!("the archive {}", self.root.display()), &text, FORMAT)?;
        parse_record(&path, &text).map(Some)
    }

    fn folder(&self, path: &Path) -> Result<(), OperationError> {
        let made = DirBuilder::new().mode(0o700).recursive(true).create(path);
        made.map_err(|error| failed("create", path, &error))
    }

    /// Creates or truncates a file with owner-only permissions.
    pub(super) fn create(&self, path: &Path) -> Result<File, OperationError> {
        let open =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
        open.map_err(|error| failed("create", path, &error))
    }

    /// Writes a record atomically.
    fn write(&self, path: &Path, record: &impl Serialize) -> Result<(), OperationError> {
        let text = checked_json::encode(record)
            .map_err(|error| OperationError::failed("record", error.to_string()))?;
        let draft = path.with_extension("new");
        let mut file = self.create(&draft)?;
        let written = file.write_all(&text).and_then(|()| file.sync_all());
        written
            .and_then(|()| fs::rename(&draft, path))
            .and_then(|()| File::open(path.parent().unwrap_or(&self.root))?.sync_all())
            .map_err(|error| failed("write", path, &error))
    }

    /// Reads a shard's records named `{prefix}N.json`. A corrupt one counts as lost.
    pub(super) fn records<T: DeserializeOwned>(
        &self,
        shard: ShardId,
        prefix: &str,
    ) -> Result<Vec<T>, OperationError> {
        let mut all = Vec::new();
        for number in numbered(&self.shard(shard), prefix, ".json") {
            let path = self.shard(shard).join(format!("{prefix}{number}.json"));
            all.extend(parse_record(&path, &read_record(&path)?).ok());
        }
        Ok(all)
    }

    /// Fails if one of a shard's records is corrupt.
    pub(super) fn check_records(&self, shard: ShardId) -> Result<(), OperationError> {
        for prefix in ["log-", "dump-"] {
            for number in numbered(&self.shard(shard), prefix, ".json") {
                let path = self.shard(shard).join(format!("{prefix}{number}.json"));
                parse_record::<serde::de::IgnoredAny>(&path, &read_record(&path)?)?;
            }
        }
        Ok(())
    }

    fn shard(&self, shard: ShardId) -> PathBuf {
        self.root.join(format!("shard-{}", shard.0))
    }

    /// The directory that holds a run's binlog files.
    pub(super) fn run_folder(&self, shard: ShardId, run: u32) -> PathBuf {
        self.shard(shard).join(format!("log-{run}"))
    }

    /// Lists a shard's runs, oldest first.
    pub fn runs(&self, shard: ShardId) -> Result<Vec<BinlogRun>, OperationError> {
        self.records(shard, "log-")
    }

    /// A run number that nothing in the directory uses or refers to.
    pub(super) fn next_run(&self, shard: ShardId) -> Result<u32, OperationError> {
        let named = ["", ".json"].map(|end| numbered(&self.shard(shard), "log-", end)).concat();
        let named = named.into_iter().filter_map(|number| u32::try_from(number).ok());
        let dumped = self.bases(shard)?.into_iter().map(|base| base.run);
        let sampled = self.ends()?.and_then(|(_, last)| Some(last.shards.get(&shard)?.run));
        Ok(named.chain(dumped).chain(sampled).max().unwrap_or(0) + 1)
    }

    /// Creates the directory and the record of a new run.
    pub(super) fn add_run(&self, shard: ShardId, run: &BinlogRun) -> Result<(), OperationError> {
        self.folder(&self.run_folder(shard, run.number))?;
        self.write(&self.shard(shard).join(format!("log-{}.json", run.number)), run)
    }

    /// Writes a run's record again if it is corrupt.
    pub(super) fn repair_run(&self, shard: ShardId, run: &BinlogRun) -> Result<(), OperationError> {
        let text = fs::read(self.shard(shard).join(format!("log-{}.json", run.number)));
        let is_corrupt = text.is_ok_and(|it| checked_json::decode::<BinlogRun>(&it).is_err());
        if is_corrupt { self.add_run(shard, run) } else { Ok(()) }
    }

    /// Lists a run's binlog files, oldest first.
    pub(super) fn logs(&self, shard: ShardId, run: u32) -> Vec<PathBuf> {
        let folder = fs::read_dir(self.run_folder(shard, run)).into_iter().flatten().flatten();
        let mut files: Vec<PathBuf> = folder.map(|one| one.path()).collect();
        // Sort by length first, because the numeric suffix can gain a digit.
        files.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
        files
    }

    /// Lists a shard's dumps whose files have the recorded size, oldest first.
    pub fn bases(&self, shard: ShardId) -> Result<Vec<BaseDump>, OperationError> {
        let mut all: Vec<BaseDump> = self.records(shard, "dump-")?;
        let file = |base: &BaseDump| fs::metadata(self.dump(shard, base.began_ms, base.form));
        all.retain(|base| file(base).is_ok_and(|about| about.len() == base.bytes));
        Ok(all)
    }

    pub(super) fn base_file(&self, shard: ShardId, began_ms: u64) -> PathBuf {
        self.shard(shard).join(format!("dump-{began_ms}.json"))
    }

    pub(super) fn catalog_file(&self, number: u64) -> PathBuf {
        self.root.join(format!("catalog-{number}.json"))
    }

    /// The path of a dump file.
    pub(super) fn dump(&self, shard: ShardId, began_ms: u64, form: DumpFormat) -> PathBuf {
        let kind = match form {
            DumpFormat::Statements => "sql",
            DumpFormat::Files => "files",
        };
        self.shard(shard).join(format!("dump-{began_ms}.{kind}.zst"))
    }

    /// The path of the script with a dumped server's settings. Earlier releases wrote none.
    pub(super) fn environment(&self, shard: ShardId, began_ms: u64) -> PathBuf {
        self.shard(shard).join(format!("dump-{began_ms}.environment"))
    }

    /// Records a dump whose file is complete.
    pub(super) fn add_base(&self, shard: ShardId, base: &BaseDump) -> Result<(), OperationError> {
        self.write(&self.base_file(shard, base.began_ms), base)
    }

    /// Stores a catalog snapshot, and returns its number. That is its epoch, unless a recovered or a new
    /// cluster has taken over the directory: numbers only rise, so that none gets a second meaning.
    pub(super) fn add_catalog(&self, catalog: &Catalog) -> Result<u64, OperationError> {
        let stored = numbered(&self.root, "catalog-", ".json").pop();
        let newest = stored.max(self.ends()?.map(|(_, last)| last.catalog)).unwrap_or(0);
        if fs::read(self.catalog_file(newest))
            .is_ok_and(|text| checked_json::encode(catalog).ok() == Some(text))
        {
            return Ok(newest);
        }
        let number = catalog.epoch.0.max(newest + 1);
        self.write(&self.catalog_file(number), catalog).map(|()| number)
    }

    /// Reads the catalog snapshot with this number.
    ///
    /// # Errors
    /// An I/O error occurs, or the file is corrupt.
    pub fn catalog(&self, number: u64) -> Result<Catalog, OperationError> {
        /// A catalog's format version is its cluster version.
        #[derive(Deserialize)]
        struct Mark {
            version: u32,
        }
        let path = self.catalog_file(number);
        let text = read_record(&path)?;
        if let Ok(Mark { version }) = checked_json::decode(&text) {
            NewerFormat::check(path.display(), version, ClusterVersion::CURRENT.0)?;
        }
        parse_record(&path, &text)
    }

    pub(super) fn points_file(&self, day: u64) -> PathBuf {
        self.root.join(format!("points-{day}.jsonl"))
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
        let read = || {
            let (file, mut first) = (File::open(&path)?, Vec::new());
            (&file).take(TAIL_BYTES).read_to_end(&mut first)?;
            Ok((first, read_tail(&file)?))
        };
        let (first, end) = match read() {
            Ok(read) => read,
            Err(error) if io::Error::kind(&error) == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed("read", &path, &error)),
        };
        let parse = |line| checked_json::decode(line).ok();
        let is_end = |byte: &u8| *byte == b'\n';
        Ok(first.split(is_end).find_map(parse).zip(end.rsplit(is_end).find_map(parse)))
    }

    /// Reads the oldest and the newest recovery point.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn ends(&self) -> Result<Option<(RecoveryPoint, RecoveryPoint)>, OperationError> {
        let days = numbered(&self.root, "points-", ".jsonl");
        // A power cut or a full disk can leave a day without a complete line.
        let edges = || days.iter().filter_map(|day| self.edges(*day).transpose());
        let (first, last) = (edges().next().transpose()?, edges().next_back().transpose()?);
        Ok(first.zip(last).map(|((first, _), (_, last))| (first, last)))
    }

    /// Reads the newest recovery point.
    ///
    /// # Errors
    /// There is none, or an I/O error occurs.
    pub fn last(&self) -> Result<RecoveryPoint, OperationError> {
        let ends = self.ends()?;
        ends.map(|(_, last)| last).ok_or_else(|| {
            let message = format!("{} has no recovery points yet", self.root.display());
            OperationError::precondition("no_moment", message)
        })
    }

    /// Fails if the newest recovery point is corrupt, so that `intact` is not the latest time. An
    /// unfinished line is no damage.
    pub(super) fn check_last_point(&self, intact: &RecoveryPoint) -> Result<(), OperationError> {
        let Some(day) = numbered(&self.root, "points-", ".jsonl").pop() else { return Ok(()) };
        let path = self.points_file(day);
        let file = File::open(&path).map_err(|error| failed("open", &path, &error))?;
        let end = read_tail(&file).map_err(|error| failed("read", &path, &error))?;
        let Some(line) = end.rsplit(|byte| *byte == b'\n').nth(1) else { return Ok(()) };
        let time = shardline_admin::time::format_utc(intact.at_ms.div_ceil(1_000));
        let hint = format!("recover to the last intact point with --at {time}");
        parse_record::<RecoveryPoint>(&path, line).map(drop).map_err(|error| error.hint(hint))
    }

    /// Finds the last recovery point at or before `at_ms`.
    ///
    /// # Errors
    /// There is none, `at_ms` falls in a gap between samples, or an I/O error occurs.
    pub fn point(&self, at_ms: u64) -> Result<RecoveryPoint, OperationError> {
        let day = at_ms / DAY_MS;
        let mut around = Vec::new();
        for day in day.saturating_sub(1)..=day + 1 {
            around.extend(self.points(day)?);
        }
        let next = around.partition_point(|point| point.at_ms <= at_ms);
        let (seen_ms, next_ms) = around.get(next).map(|next| (next.seen_ms, next.at_ms)).unzip();
        let mut found = next.checked_sub(1).map(|place| around.swap_remove(place));
        let seen = |point: &RecoveryPoint| {
            // A later time is about a point that was lost. The first sample of a process has none.
            let seen_ms = seen_ms.filter(|it| *it <= point.at_ms + STILL_MS);
            at_ms <= seen_ms.unwrap_or(0).max(point.at_ms) + LOOK_MS
        };
        if let Some(point) = found.take_if(|point| seen(point)) {
            return Ok(point);
        }
        let wanted = shardline_admin::time::format_utc(at_ms / 1_000);
        let message = format!("{} has no recovery point for {wanted}", self.root.display());
        let error = OperationError::precondition("no_moment", message);
        let text = |ms: u64| shardline_admin::time::format_utc(ms.div_ceil(1_000));
        Err(match (found, next_ms, self.ends()?) {
            (Some(before), Some(next_ms), _) => {
                let (before, next) = (text(before.at_ms), text(next_ms));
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

    /// Finds the last recovery point at or before `at_ms`, however long before.
    pub(super) fn point_before(&self, at_ms: u64) -> Result<Option<RecoveryPoint>, OperationError> {
        let days = numbered(&self.root, "points-", ".jsonl");
        for day in days.into_iter().rev().filter(|day| *day <= at_ms / DAY_MS) {
            if let Some(point) = self.points(day)?.into_iter().rfind(|it| it.at_ms <= at_ms) {
                return Ok(Some(point));
            }
        }
        Ok(None)
    }

    /// The files that retention has removed, as paths below the root.
    pub(super) fn expired(&self) -> Vec<String> {
        let path = self.root.join(EXPIRED);
        read_record(&path).and_then(|text| parse_record(&path, &text)).unwrap_or_default()
    }

    /// Records files as expired, and then removes them.
    pub(super) fn expire(&self, files: &[PathBuf]) -> Result<(), OperationError> {
        let mut names = self.expired();
        names.drain(..names.len().saturating_sub(EXPIRED_MAX));
        let below = files.iter().filter_map(|file| file.strip_prefix(&self.root).ok());
        names.extend(below.map(|name| name.display().to_string()));
        self.write(&self.root.join(EXPIRED), &names)?;
        let remove =
            |file: &PathBuf| fs::remove_file(file).map_err(|it| failed("remove", file, &it));
        files.iter().try_for_each(remove)
    }

    /// Total size of the archive, in bytes.
    pub fn bytes(&self) -> u64 {
        fn length(folder: &Path) -> u64 {
            let entries = fs::read_dir(folder).into_iter().flatten().flatten();
            let one = |entry: fs::DirEntry| match entry.metadata() {
                Ok(about) if about.is_dir() => length(&entry.path()),
                Ok(about) => about.len(),
                Err(_) => 0,
            };
            entries.map(one).sum()
        }
        length(&self.root)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point((at_ms, seen_ms): (u64, u64)) -> RecoveryPoint {
        RecoveryPoint { at_ms, seen_ms, ..RecoveryPoint::default() }
    }

    #[test]
    fn a_repeated_epoch_replaces_no_catalog() {
        let folder = tempfile::tempdir().expect("folder");
        let place = ArchiveDir::at(folder.path()).expect("a place");
        let all = [(5, "old", 5), (7, "old", 7), (5, "new", 8), (5, "new", 8), (20, "new", 20)];
        for (epoch, name, number) in all {
            let epoch = shardline_model::id::Epoch(epoch);
            let catalog = Catalog { epoch, cluster: name.to_owned(), ..Catalog::default() };
            assert_eq!(place.add_catalog(&catalog).expect("stored"), number);
        }
        for (_, name, number) in all {
            assert_eq!(place.catalog(number).expect("kept").cluster, name);
        }
    }

    #[test]
    fn a_moment_is_the_last_point_before_it() {
        let folder = tempfile::tempdir().expect("folder");
        let place = ArchiveDir::at(folder.path()).expect("a place");
        assert_eq!(
            place.point(1).expect_err("none").hint.as_deref(),
            Some("the archive has no recovery points yet")
        );
        let day = DAY_MS;
        let points = [(day - 500, 0), (day + 500, day - 500), (day + 9_000, day + 4_000)];
        place.add_points(&points.map(point)).expect("kept");
        let found = |at_ms: u64| place.point(at_ms).map(|point| point.at_ms).ok();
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
    fn a_lost_day_is_a_gap() {
        let folder = tempfile::tempdir().expect("folder");
        let place = ArchiveDir::at(folder.path()).expect("a place");
        place
            .add_points(&[(DAY_MS - 1, 0), (2 * DAY_MS, 2 * DAY_MS - 1)].map(point))
            .expect("stored");
        assert_eq!(place.point(DAY_MS + 60_000).expect_err("a gap").code, "no_moment");
    }

    #[test]
    fn torn_lines_hide_no_other_point() {
        let folder = tempfile::tempdir().expect("folder");
        let place = ArchiveDir::at(folder.path()).expect("a place");
        fs::write(place.points_file(0), b"{\"at_\xff\0\n{\"at").expect("written");
        fs::write(place.points_file(1), b"").expect("written");
        place.add_points(&[(5, 0), (9, 5)].map(point)).expect("stored");

        assert_eq!(place.ends().expect("read"), Some((point((5, 0)), point((9, 5)))));
        assert_eq!(place.point(6).expect("found").at_ms, 5);

        for (line, is_intact) in [("{\"at", true), ("{\"at\n", false)] {
            fs::write(place.points_file(1), line).expect("written");
            assert_eq!(place.check_last_point(&point((9, 5))).is_ok(), is_intact);
        }
    }

    #[test]
    fn one_writes_and_for_one_cluster() {
        let folder = tempfile::tempdir().expect("folder");
        let place = ArchiveDir::at(&folder.path().join("a")).expect("a place");
        let lock = place.take("bank").expect("free");
        assert_eq!(place.take("bank").expect_err("taken").code, "busy");
        drop(lock);
        assert_eq!(place.take("shop").expect_err("another's").code, "occupied");
        place.take("bank").expect("free again");
    }
}
