//! The audit directory: files named by the number of their first entry, their retention, and the
//! verification of their chain.

use crate::chain::Chain;
use serde::{Deserialize, Serialize};
use shardline_model::retention_clock::RetentionClock;
use shardline_policy::SqlAuditPolicy;
use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::SystemTime,
};

const PREFIX: &str = "sql-audit-";
const SUFFIX: &str = ".jsonl";

/// The result of verifying one directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditVerdict {
    /// Number of intact entries.
    pub entries: u64,
    /// The hash of the last intact entry.
    pub head: String,
    /// The file and line of the first entry that is changed or out of place.
    pub broken_at: Option<String>,
}

/// Lists the audit files, oldest first.
pub(crate) fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    let is_audit = |name: &str| name.starts_with(PREFIX) && name.ends_with(SUFFIX);
    let named = entries.iter().filter(|entry| entry.file_name().to_str().is_some_and(is_audit));
    let mut files: Vec<PathBuf> = named.map(fs::DirEntry::path).collect();
    files.sort();
    Ok(files)
}

/// Reads a file up to its last complete line. One that retention has just deleted is empty.
pub(crate) fn read_lines(path: &Path) -> io::Result<Vec<u8>> {
    let mut text = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        text => text?,
    };
    text.truncate(memchr::memrchr(b'\n', &text).map_or(0, |at| at + 1));
    Ok(text)
}

pub(crate) fn lines(text: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty())
}

/// Verifies the chain through all audit files of a directory.
///
/// # Errors
/// A file cannot be read.
pub fn verify_directory(directory: &Path) -> io::Result<AuditVerdict> {
    let (mut verdict, mut chain) = (AuditVerdict::default(), None);
    for path in list(directory)? {
        for (number, line) in (1..).zip(lines(&read_lines(&path)?)) {
            let mut next = chain.or_else(|| Chain::before(line)).unwrap_or_default();
            if !next.accepts(line) {
                verdict.broken_at = Some(format!("{}:{number}", path.display()));
                break;
            }
            (chain, verdict.entries) = (Some(next), verdict.entries + 1);
        }
        if verdict.broken_at.is_some() {
            break;
        }
    }
    Ok(AuditVerdict { head: chain.unwrap_or_default().hash(), ..verdict })
}

/// A directory that this process alone writes to.
#[derive(Debug)]
pub(crate) struct AuditDirectory {
    path: PathBuf,
    _lock: File,
    /// The newest file and the length of its complete lines.
    current: Option<(File, u64)>,
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(path)
}

impl AuditDirectory {
    /// Opens the directory, and returns the end of its chain if it has entries.
    pub(crate) fn open(path: &Path) -> io::Result<(Self, Option<Chain>)> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        let lock = open(&path.join("lock"))?;
        lock.try_lock().map_err(|_| io::Error::other("another proxy writes to this directory"))?;
        let mut directory = Self { path: path.to_owned(), _lock: lock, current: None };
        for path in list(path)?.iter().rev() {
            let text = read_lines(path)?;
            let Some(last) = lines(&text).next_back() else {
                fs::remove_file(path)?;
                continue;
            };
            let unreadable = || {
                io::Error::other(format!(
                    "the last line of {} is damaged; move the files away",
                    path.display()
                ))
            };
            let (_, chain) = Chain::split(last).ok_or_else(unreadable)?;
            let file = open(path)?;
            file.set_len(text.len() as u64)?;
            directory.current = Some((file, text.len() as u64));
            return Ok((directory, Some(chain)));
        }
        Ok((directory, None))
    }

    /// Whether the next entry begins a file.
    pub(crate) fn needs_file(&self, policy: &SqlAuditPolicy) -> bool {
        self.current.as_ref().is_none_or(|(_, bytes)| *bytes >= policy.file_mib << 20)
    }

    /// Begins the file whose first entry has the number `seq`.
    pub(crate) fn begin_file(&mut self, seq: u64) -> io::Result<()> {
        if let Some((file, _)) = &self.current {
            file.sync_data()?;
        }
        self.current = Some((open(&self.path.join(format!("{PREFIX}{seq:020}{SUFFIX}")))?, 0));
        Ok(())
    }

    /// Appends lines. After a failure, the same lines overwrite what was written of them.
    pub(crate) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        let Some((file, bytes)) = &mut self.current else { return Ok(()) };
        file.write_all_at(lines, *bytes)?;
        *bytes += lines.len() as u64;
        Ok(())
    }

    /// Deletes the files that are too old or too many, but never the newest.
    pub(crate) fn purge(&self, policy: &SqlAuditPolicy, clock: RetentionClock) -> io::Result<()> {
        let unix_s = |time: SystemTime| {
            time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
        };
        let cutoff =
            clock.earliest(unix_s(SystemTime::now())).saturating_sub(policy.keep_days * 86_400);
        let paths = list(&self.path)?;
        let mut files = paths.iter().map(fs::metadata).collect::<io::Result<Vec<_>>>()?;
        let mut bytes: u64 = files.iter().map(fs::Metadata::len).sum();
        files.pop();
        for (path, file) in paths.iter().zip(files) {
            if unix_s(file.modified()?) >= cutoff && bytes <= policy.max_mib << 20 {
                break;
            }
            fs::remove_file(path)?;
            bytes -= file.len();
        }
        Ok(())
    }
}
