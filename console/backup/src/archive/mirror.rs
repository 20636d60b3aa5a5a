//! Mirrors an archive to a bucket, in case its host is lost. Files are uploaded in chunks as they
//! grow, encrypted if keys are set. Data is uploaded before the records that refer to it, so an
//! interrupted mirror is consistent up to some point in time.

use super::{archiver::ArchiverHealth, directory::ArchiveDir};
use crate::logical::{
    bucket::Bucket,
    encryption::{Identities, Recipients},
    store::failed,
};
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use shardline_base::Shutdown;
use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
    sync::Arc,
    time::Duration,
};

/// Interval between upload rounds.
const PAUSE: Duration = Duration::from_secs(5);
const CHUNK_BYTES_MAX: u64 = 8 << 20;
/// A final chunk with fewer bytes is uploaded again together with the newly appended data.
const CHUNK_BYTES_MIN: u64 = 256 << 10;
/// Maximum size of a downloaded chunk, in bytes. Leaves room for encryption overhead.
const READ_MAX: u64 = 2 * CHUNK_BYTES_MAX;
/// Path of the unencrypted object that holds the cluster name.
const ABOUT: [&str; 2] = ["about", "cluster"];

/// The byte range of a chunk; the end is exclusive.
type ChunkRange = (u64, u64);
/// Each file's chunks in order, by file name.
type ChunksByFile = BTreeMap<String, Vec<ChunkRange>>;

/// The destination of an archive mirror.
pub struct ArchiveMirror {
    /// The destination bucket.
    pub bucket: Bucket,
    /// Public keys that chunks are encrypted to.
    pub recipients: Recipients,
}

/// Lists the names and sizes of the record files if `records`, otherwise of the data files.
fn files(place: &ArchiveDir, records: bool) -> Vec<(String, u64)> {
    fn walk(folder: &Path, before: &str, all: &mut Vec<(String, u64)>) {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let Ok(about) = entry.metadata() else { continue };
            let name = format!("{before}{}", entry.file_name().to_string_lossy());
            match about.is_dir() {
                true => walk(&entry.path(), &format!("{name}/"), all),
                false => all.push((name, about.len())),
            }
        }
    }
    let mut all = Vec::new();
    walk(place.root(), "", &mut all);
    all.retain(|(name, _)| if records { is_record(name) } else { is_data(name) });
    all
}

fn is_record(name: &str) -> bool {
    name.ends_with(".json") || name.ends_with(".jsonl")
}

/// Matches dumps and binlog files. Temporary files, which include credentials, are excluded.
fn is_data(name: &str) -> bool {
    let is_of_log = |folder: &str| folder.starts_with("log-");
    match name.split('/').collect::<Vec<_>>()[..] {
        [_shard, folder, _file] => is_of_log(folder),
        [_shard, file] => file.ends_with(".zst"),
        _ => false,
    }
}

fn name(piece: ChunkRange) -> String {
    format!("{:015}-{:015}", piece.0, piece.1)
}

fn parse_chunk_name(name: &str) -> Option<ChunkRange> {
    let (start, end) = name.split_once('-')?;
    Some((start.parse().ok()?, end.parse().ok()?))
}

/// Lists the current chunks in a bucket, and those superseded by a longer one at the same offset.
async fn list_chunks(
    bucket: &Bucket,
) -> Result<(ChunksByFile, Vec<(String, ChunkRange)>), OperationError> {
    let (mut all, mut replaced) = (ChunksByFile::new(), Vec::new());
    for found in bucket.names().await? {
        if let Some((file, last)) = found.rsplit_once('/')
            && let Some(piece) = parse_chunk_name(last)
        {
            all.entry(file.to_owned()).or_default().push(piece);
        }
    }
    for (file, pieces) in &mut all {
        pieces.sort_unstable_by_key(|(start, end)| (*start, u64::MAX - end));
        pieces.dedup_by(|next, kept| {
            let is_replaced = next.0 == kept.0;
            if is_replaced {
                replaced.push((file.clone(), *next));
            }
            is_replaced
        });
    }
    Ok((all, replaced))
}

impl ArchiveMirror {
    /// Uploads new data periodically until shutdown.
    pub async fn run(
        self,
        place: ArchiveDir,
        cluster: String,
        health: Arc<Mutex<ArchiverHealth>>,
        stop: Shutdown,
    ) {
        let mut known = None;
        while stop.or(tokio::time::sleep(PAUSE)).await.is_some() {
            let began = super::points::now_ms();
            let copied = stop.or(self.round(&place, &cluster, &mut known)).await;
            let Some(copied) = copied else { return };
            let mut health = health.lock();
            match copied {
                Ok(()) => (health.copies, health.copied_ms) = (None, Some(began)),
                Err(error) => {
                    // List the bucket again in the next round.
                    known = None;
                    health.copies = Some(error.message);
                }
            }
        }
    }

    async fn round(
        &self,
        place: &ArchiveDir,
        cluster: &str,
        known: &mut Option<ChunksByFile>,
    ) -> Result<(), OperationError> {
        let known = match known {
            Some(known) => known,
            none => {
                self.take(cluster).await?;
                let (all, replaced) = list_chunks(&self.bucket).await?;
                for (file, piece) in replaced {
                    self.bucket.delete(&file, &name(piece)).await?;
                }
                none.insert(all)
            }
        };
        // List records first, so the data they refer to exists and is uploaded before them.
        let records = files(place, true);
        let data = files(place, false);
        for (file, length) in data.iter().chain(&records) {
            self.copy(place, file, *length, known.entry(file.clone()).or_default()).await?;
        }
        let is_there = |name: &String| data.iter().chain(&records).any(|(file, _)| file == name);
        let mut gone: Vec<String> = known.keys().filter(|name| !is_there(name)).cloned().collect();
        gone.sort_by_key(|name| !name.contains(".json"));
        for file in gone {
            for piece in known.remove(&file).unwrap_or_default() {
                self.bucket.delete(&file, &name(piece)).await?;
            }
        }
        Ok(())
    }

    /// Claims the destination for `cluster`. Fails if it holds another cluster's archive.
    async fn take(&self, cluster: &str) -> Result<(), OperationError> {
        let [folder, name] = ABOUT;
        match self.bucket.read(folder, name, 1 << 10).await? {
            None => self.bucket.write(folder, name, cluster.as_bytes().to_vec()).await,
            Some(found) if found == cluster.as_bytes() => Ok(()),
            Some(found) => {
                let (place, found) = (self.bucket.url(), String::from_utf8_lossy(&found));
                let message = format!(
                    "{place} holds the archive of cluster {found}; choose another location"
                );
                Err(OperationError::precondition("occupied", message))
            }
        }
    }

    /// Uploads the missing chunks of the first `length` bytes of a file.
    async fn copy(
        &self,
        place: &ArchiveDir,
        file: &str,
        length: u64,
        pieces: &mut Vec<ChunkRange>,
    ) -> Result<(), OperationError> {
        while pieces.last().map_or(0, |last| last.1) < length {
            let last = pieces.last().copied().unwrap_or_default();
            let short = (0 < last.1 && last.1 - last.0 < CHUNK_BYTES_MIN).then_some(last);
            let start = short.map_or(last.1, |short| short.0);
            let new = (start, length.min(start + CHUNK_BYTES_MAX));
            let path = place.root().join(file);
            let bytes = match self.read(&path, new) {
                // Retention has removed the file.
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                read => read.map_err(|error| failed("read", &path, &error))?,
            };
            self.bucket.write(file, &name(new), bytes).await?;
            if let Some(short) = short {
                self.bucket.delete(file, &name(short)).await?;
                pieces.pop();
            }
            pieces.push(new);
        }
        Ok(())
    }

    fn read(&self, path: &Path, (start, end): ChunkRange) -> io::Result<Vec<u8>> {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(start))?;
        let mut out = self.recipients.encrypt(Vec::new())?;
        let copied = io::copy(&mut file.take(end - start), &mut out)?;
        match copied == end - start {
            true => out.finish(),
            false => Err(io::Error::other("the file was truncated")),
        }
    }
}

/// Downloads a mirror into a new directory and returns the number of bytes written.
///
/// # Errors
/// The mirror is missing or incomplete, no key matches, or an I/O error occurs.
pub async fn fetch(
    bucket: &Bucket,
    keys: &Identities,
    folder: &Path,
) -> Result<u64, OperationError> {
    let (all, _) = list_chunks(bucket).await?;
    if all.is_empty() {
        return Err(OperationError::not_found("archive in", bucket.url()));
    }
    let make = |path: &Path| {
        let made = DirBuilder::new().mode(0o700).recursive(true).create(path);
        made.map_err(|error| failed("create", path, &error))
    };
    make(folder)?;
    let mut bytes = 0;
    for (file, pieces) in all {
        let path = folder.join(&file);
        path.parent().map_or(Ok(()), make)?;
        let open = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        let mut out = open.map_err(|error| failed("create", &path, &error))?;
        let mut at = 0;
        for piece in pieces {
            let missing = || {
                let message =
                    format!("{}/{file} is missing the chunk at offset {at}", bucket.url());
                OperationError::precondition("damaged", message)
            };
            if piece.0 != at {
                return Err(missing());
            }
            let found = bucket.read(&file, &name(piece), READ_MAX).await?.ok_or_else(missing)?;
            let written = match keys.is_empty() {
                true => out.write_all(&found).map(|()| found.len() as u64),
                false => keys.open(&found[..]).and_then(|mut found| io::copy(&mut found, &mut out)),
            };
            let written = written.map_err(|error| failed("write", &path, &error))?;
            if written != piece.1 - piece.0 {
                let message = format!("{}/{file} is corrupt or encrypted", bucket.url());
                return Err(OperationError::precondition("damaged", message)
                    .hint("if it is encrypted, pass the secret key file with --identity"));
            }
            (at, bytes) = (piece.1, bytes + written);
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_called_by_their_places() {
        assert_eq!(parse_chunk_name(&name((0, 12))), Some((0, 12)));
        assert_eq!(parse_chunk_name("archive"), None);
    }

    #[test]
    fn records_are_told_from_data() {
        let folder = tempfile::tempdir().expect("folder");
        let place = ArchiveDir::at(folder.path()).expect("a place");
        fs::create_dir_all(folder.path().join("shard-1/log-1")).expect("folder");
        let (log, dump) = ("shard-1/log-1/binlog.1", "shard-1/dump-7.sql.zst");
        let others = ["lock", "archive.json", "shard-1/dump-7.new", "shard-1/dump-7.sql.login"];
        for name in others.into_iter().chain([log, dump]) {
            fs::write(folder.path().join(name), "abc").expect("written");
        }
        assert_eq!(files(&place, true), [("archive.json".to_owned(), 3)]);
        let mut data = files(&place, false);
        data.sort();
        assert_eq!(data, [(dump.to_owned(), 3), (log.to_owned(), 3)]);
    }
}
