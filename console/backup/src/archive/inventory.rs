//! Lists the files of an archive directory, and notices when one is lost. Files only ever grow,
//! until retention records them as expired. Anything else is a loss.

use super::directory::ArchiveDir;
use shardline_admin::error::OperationError;
use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    time::{Duration, Instant},
};

/// Least interval between two listings.
const WATCH_PAUSE: Duration = Duration::from_secs(1);
/// The interval is at least this many times as long as a listing takes.
const PAUSE_FACTOR: u32 = 20;

/// The size and identity of a file.
#[derive(Clone, Copy, Debug)]
pub(super) struct FileState {
    pub(super) length: u64,
    inode: u64,
}

/// An archive's files, by their paths below its root.
pub(super) type Inventory = BTreeMap<String, FileState>;

/// A kind of file. Each refers only to files of earlier kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FileKind {
    Binlog,
    Dump,
    Record,
    Points,
}

impl FileKind {
    /// `None` for anything else, such as temporary files, which include credentials.
    pub(super) fn of(name: &str) -> Option<Self> {
        match name.split('/').collect::<Vec<_>>()[..] {
            [file] if file.ends_with(".jsonl") => Some(Self::Points),
            [file] | [_, file] if file.ends_with(".json") => Some(Self::Record),
            [_, file] if file.ends_with(".zst") || file.ends_with(".environment") => {
                Some(Self::Dump)
            }
            [_, run, _] if run.starts_with("log-") => Some(Self::Binlog),
            _ => None,
        }
    }
}

/// Lists the files so that everything that they refer to is included, at a sufficient length. A
/// dump is listed only once it is complete.
pub(super) fn list(place: &ArchiveDir) -> Inventory {
    let mut all = Inventory::new();
    walk(place.root(), "", &mut all);
    all
}

fn walk(folder: &Path, prefix: &str, all: &mut Inventory) {
    for kind in [FileKind::Points, FileKind::Record, FileKind::Dump, FileKind::Binlog] {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
            let record = || format!("{}.json", name.split('.').next().unwrap_or_default());
            if entry.file_type().is_ok_and(|it| it.is_dir()) {
                if kind == FileKind::Binlog && name.starts_with("shard-") && !name.contains('.') {
                    walk(&entry.path(), &format!("{name}/"), all);
                }
            } else if FileKind::of(&name) == Some(kind)
                && (kind != FileKind::Dump || all.contains_key(&record()))
                && let Ok(about) = entry.metadata()
            {
                all.insert(name, FileState { length: about.len(), inode: about.ino() });
            }
        }
    }
}

/// Completes when a file has been removed, shortened or replaced since `before`.
pub(super) async fn watch(place: ArchiveDir, mut before: Inventory) -> OperationError {
    let mut pause = WATCH_PAUSE;
    loop {
        tokio::time::sleep(pause).await;
        let begun = Instant::now();
        let now = tokio::task::block_in_place(|| list(&place));
        before.retain(|name, was| {
            now.get(name).is_none_or(|is| is.length < was.length || is.inode != was.inode)
        });
        let expired = if before.is_empty() { Vec::new() } else { place.expired() };
        if let Some(name) = before.keys().find(|name| !expired.contains(name)) {
            let path = place.root().join(name);
            let message = format!("{} was lost or replaced; archiving restarts", path.display());
            return OperationError::failed("files", message);
        }
        (before, pause) = (now, WATCH_PAUSE.max(begun.elapsed() * PAUSE_FACTOR));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_files_and_incomplete_dumps_are_not_listed() {
        let folder = tempfile::tempdir().expect("folder");
        let place = ArchiveDir::at(folder.path()).expect("a place");
        fs::create_dir_all(folder.path().join("shard-1/log-1")).expect("folder");
        let listed =
            ["archive.json", "shard-1/dump-7.json", "shard-1/dump-7.sql.zst", "shard-1/log-1/b.1"];
        let others = ["lock", "shard-1/dump-8.sql.zst", "shard-1/dump-7.sql.login"];
        for name in others.into_iter().chain(listed) {
            fs::write(folder.path().join(name), "abc").expect("written");
        }
        assert_eq!(list(&place).into_keys().collect::<Vec<_>>(), listed);
    }
}
