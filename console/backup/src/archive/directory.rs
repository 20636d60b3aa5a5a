//! The archive directory: its file layout, and how files are written and found.

use super::{
    checked_json,
    record::{ArchiveHeader, BaseDump, BinlogRun, DumpFormat, FORMAT},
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
    io::Write,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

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

pub(super) fn parse_record<T: DeserializeOwned>(
    path: &Path,
    text: &[u8],
) -> Result<T, OperationError> {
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

    /// When a dump began, in Unix milliseconds. Its name is later if the clock has been ahead.
    pub fn dump_time_ms(&self, shard: ShardId, base: &BaseDump) -> u64 {
        if base.began_ms <= super::points::now_ms() {
            return base.began_ms;
        }
        let written = self.base_file(shard, base.began_ms).metadata();
        base.began_ms.min(written.map_or(u64::MAX, |it| (it.mtime().unsigned_abs() + 1) * 1_000))
    }

    /// A name for a dump that begins now. Names only rise, whatever the clock does.
    pub(super) fn next_dump(&self, shard: ShardId, now_ms: u64) -> u64 {
        now_ms.max(numbered(&self.shard(shard), "dump-", ".json").pop().map_or(0, |it| it + 1))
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
        // A recovery has no sessions, and JSON cannot express the keys of their locks.
        let catalog = &Catalog { table_locks: Default::default(), ..catalog.clone() };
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
