//! Mirrors an archive to a bucket, in case its host is lost. Files are uploaded in chunks as they
//! grow, encrypted if keys are set. Data is uploaded before the records that refer to it, so an
//! interrupted mirror is consistent up to some point in time. Only retention deletes a file.

use super::{
    archiver::ArchiverHealth,
    checked_json,
    directory::ArchiveDir,
    generation::{self, Fingerprint, GenerationId, GenerationIndex, INDEX_FORMAT},
    inventory::{self, FileKind},
    points::now_ms,
    replay_check::{DumpCheck, plan_point},
};
use crate::logical::{bucket::Bucket, encryption::Recipients, store::failed};
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use shardline_base::Shutdown;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

/// Interval between upload rounds.
const PAUSE: Duration = Duration::from_secs(5);
/// A copy that is older, by any sane clock, has no archiver.
const RECENT_MS: u64 = 300_000;
pub(super) const CHUNK_BYTES_MAX: u64 = 8 << 20;
/// A final chunk with fewer bytes is uploaded again together with the newly appended data.
const CHUNK_BYTES_MIN: u64 = 256 << 10;
/// Path of the unencrypted object that holds the cluster name.
const ABOUT: [&str; 2] = ["about", "cluster"];
/// Path of a generation's index, which is not encrypted.
const INDEX: [&str; 2] = ["about", "index"];
const INDEX_BYTES_MAX: u64 = 1 << 30;
/// Interval between listings of the bucket, each followed by a search for expired generations.
const LIST_PAUSE: Duration = Duration::from_secs(3_600);

/// The byte range of a chunk; the end is exclusive.
pub(super) type ChunkRange = (u64, u64);
/// Each file's chunks in order, by file name.
type ChunksByFile = BTreeMap<String, Vec<ChunkRange>>;

/// The destination of an archive mirror.
pub struct ArchiveMirror {
    /// The destination bucket.
    pub bucket: Bucket,
    /// Public keys that chunks are encrypted to.
    pub recipients: Recipients,
}

/// What the bucket holds, and the generation that the directory continues.
struct MirrorState {
    listed: Instant,
    chunks: ChunksByFile,
    current: GenerationId,
    index: GenerationIndex,
    /// The last update of each other generation, until their expiry has been checked.
    others: BTreeMap<GenerationId, u64>,
}

/// Whether the directory still has each of these files, or retention has removed it.
fn continues<'a>(
    place: &ArchiveDir,
    files: impl Iterator<Item = (&'a String, &'a Fingerprint)>,
) -> bool {
    let mut missing = BTreeSet::new();
    for (name, fingerprint) in files {
        match File::open(place.root().join(name)) {
            Ok(file) if fingerprint.matches(&file) => {}
            Ok(_) => return false,
            Err(_) => missing.extend([name.clone()]),
        }
    }
    missing.is_empty() || missing.is_subset(&place.expired().into_iter().collect())
}

/// Fingerprints the directory's files. Fails unless they continue those of `index`.
fn survey(
    place: &ArchiveDir,
    index: &GenerationIndex,
) -> io::Result<BTreeMap<String, Fingerprint>> {
    let mut files = BTreeMap::new();
    for (name, state) in inventory::list(place) {
        let fingerprint = match index.files.get(&name).filter(|it| it.length == state.length) {
            Some(known) => known.clone(),
            None => {
                // A power cut must not leave the directory behind the bucket.
                let file = File::open(place.root().join(&name))?;
                file.sync_data().and_then(|()| Fingerprint::of(&file, state.length))?
            }
        };
        files.insert(name, fingerprint);
    }
    let changed = index.files.iter().filter(|(name, known)| files.get(*name) != Some(known));
    if continues(place, changed) { Ok(files) } else { Err(replaced()) }
}

fn replaced() -> io::Error {
    io::Error::other("a file was lost or replaced; the copy continues in a new generation")
}

pub(super) fn name(piece: ChunkRange) -> String {
    format!("{:015}-{:015}", piece.0, piece.1)
}

fn parse_chunk_name(name: &str) -> Option<ChunkRange> {
    let (start, end) = name.split_once('-')?;
    Some((start.parse().ok()?, end.parse().ok()?))
}

/// Finds a chunk that is missing before another one, as after a lifecycle rule, and its index.
fn first_gap(chunks: &[ChunkRange]) -> Option<(usize, ChunkRange)> {
    let ends = [0].into_iter().chain(chunks.iter().map(|it| it.1));
    let gaps = ends.zip(chunks).map(|(end, next)| (end, next.0.min(end + CHUNK_BYTES_MAX)));
    gaps.enumerate().find(|(_, (start, end))| start < end)
}

/// Lists the current chunks in a bucket, and those superseded by a longer one at the same offset.
pub(super) async fn list_chunks(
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

pub(super) async fn read_index(
    bucket: &Bucket,
    id: GenerationId,
) -> Result<GenerationIndex, OperationError> {
    let text = bucket.read(&id.path(INDEX[0]), INDEX[1], INDEX_BYTES_MAX).await?;
    Ok(text.and_then(|text| checked_json::decode(&text).ok()).unwrap_or_default())
}

impl ArchiveMirror {
    /// Uploads new data periodically until shutdown. `cutoff_ms` gives the start of the retention period.
    pub async fn run(
        self,
        place: ArchiveDir,
        cluster: String,
        cutoff_ms: impl Fn() -> u64,
        health: Arc<Mutex<ArchiverHealth>>,
        stop: Shutdown,
    ) {
        let mut known = None;
        health.lock().uncopied_since_ms = Some(now_ms());
        while stop.or(tokio::time::sleep(PAUSE)).await.is_some() {
            let began = now_ms();
            let newest_ms = place.last().ok().map(|it| it.at_ms);
            let copied = stop.or(self.round(&place, &cluster, cutoff_ms(), &mut known)).await;
            let Some(copied) = copied else { return };
            let mut health = health.lock();
            match copied {
                Ok(()) => {
                    (health.copies, health.copied_ms) = (None, newest_ms);
                    health.uncopied_since_ms = Some(began);
                }
                Err(error) => {
                    // List the bucket again in the next round.
                    known = None;
                    health.copies = Some(error.message);
                }
            }
        }
    }

    /// Whether an archiver is uploading to the destination. If one did lately, this waits to find out.
    ///
    /// # Errors
    /// The bucket cannot be read.
    pub async fn is_in_use(&self) -> Result<bool, OperationError> {
        let chunks = list_chunks(&self.bucket).await?.0;
        let ids = BTreeSet::from_iter(chunks.keys().map(|path| GenerationId::split(path).0));
        if self.updated_ms(&ids).await? + RECENT_MS < now_ms() {
            return Ok(false);
        }
        // An archiver that was just stopped may finish its round. An idle one skips at most one.
        tokio::time::sleep(PAUSE).await;
        let before = self.updated_ms(&ids).await?;
        tokio::time::sleep(3 * PAUSE).await;
        Ok(self.updated_ms(&ids).await? != before)
    }

    async fn updated_ms(&self, ids: &BTreeSet<GenerationId>) -> Result<u64, OperationError> {
        let mut newest = 0;
        for id in ids {
            newest = newest.max(read_index(&self.bucket, *id).await?.updated_ms);
        }
        Ok(newest)
    }

    async fn round(
        &self,
        place: &ArchiveDir,
        cluster: &str,
        cutoff_ms: u64,
        known: &mut Option<MirrorState>,
    ) -> Result<(), OperationError> {
        known.take_if(|state| state.listed.elapsed() >= LIST_PAUSE);
        let state = match known {
            Some(state) => state,
            none => none.insert(self.attach(place, cluster).await?),
        };
        let files = tokio::task::block_in_place(|| survey(place, &state.index));
        let files = files.map_err(|error| failed("read", place.root(), &error))?;
        if files != state.index.files {
            let recipients = self.recipients.texts().into_iter().collect();
            state.index =
                GenerationIndex { format: INDEX_FORMAT, updated_ms: now_ms(), files, recipients };
            let text = checked_json::encode(&state.index)
                .map_err(|error| OperationError::failed("record", error.to_string()))?;
            self.bucket.write(&state.current.path(INDEX[0]), INDEX[1], text).await?;
        }
        let mut files: Vec<_> = state.index.files.iter().collect();
        files.sort_by_key(|(file, _)| FileKind::of(file));
        for (file, fingerprint) in files {
            let remote = state.current.path(file);
            let chunks = state.chunks.entry(remote.clone()).or_default();
            self.copy(&place.root().join(file), &remote, fingerprint, chunks).await?;
        }
        // What replaces the expired files is in the bucket by now.
        let expired = place.expired().into_iter().filter(|it| !state.index.files.contains_key(it));
        let expired = expired.map(|file| state.current.path(&file)).collect();
        self.delete(expired, &mut state.chunks).await?;
        self.expire_generations(place, state, cutoff_ms).await
    }

    /// Lists the bucket, and chooses the newest generation that the directory continues, or a new
    /// one. A generation has one set of keys, so one whose index does not name them is not continued.
    async fn attach(
        &self,
        place: &ArchiveDir,
        cluster: &str,
    ) -> Result<MirrorState, OperationError> {
        self.take(cluster).await?;
        let (chunks, replaced) = list_chunks(&self.bucket).await?;
        for (file, piece) in replaced {
            self.bucket.delete(&file, &name(piece)).await?;
        }
        let ids: BTreeSet<_> = chunks.keys().map(|path| GenerationId::split(path).0).collect();
        let new = GenerationId(ids.last().map_or(0, |last| now_ms().max(last.0 + 1)));
        let (mut chosen, mut others) = (None, BTreeMap::new());
        for id in ids.into_iter().rev() {
            let index = read_index(&self.bucket, id).await?;
            if chosen.is_none()
                && index.format == INDEX_FORMAT
                && index.recipients == BTreeSet::from_iter(self.recipients.texts())
                && continues(place, index.files.iter())
            {
                chosen = Some((id, index));
            } else {
                // Without an index, it ended when the next one began.
                let next = others.keys().chain(chosen.as_ref().map(|(id, _)| id)).min();
                let ended_ms = next.unwrap_or(&new).0;
                others.insert(id, if index.format == 0 { ended_ms } else { index.updated_ms });
            }
        }
        if chosen.is_none() && !others.is_empty() {
            tracing::warn!(
                generation = new.0,
                "the archive does not continue its S3 copy; keeping that beside a new one"
            );
        }
        let (current, index) = chosen.unwrap_or((new, GenerationIndex::default()));
        Ok(MirrorState { listed: Instant::now(), chunks, current, index, others })
    }

    /// Deletes the expired generations, if a point in the current one is recoverable.
    async fn expire_generations(
        &self,
        place: &ArchiveDir,
        state: &mut MirrorState,
        cutoff_ms: u64,
    ) -> Result<(), OperationError> {
        let mut all = std::mem::take(&mut state.others);
        all.insert(state.current, u64::MAX);
        let (expired, uploaded_ms) = (generation::expired(&all, cutoff_ms), state.index.updated_ms);
        let is_recoverable = || {
            let point = place.point_before(uploaded_ms).ok().flatten();
            let plans = point.and_then(|it| plan_point(place, &it, DumpCheck::Checksum).ok());
            plans.is_some_and(|plans| {
                let mut dumps = plans.iter().map(|(id, it)| place.base_file(*id, it.base.began_ms));
                dumps.all(|dump| state.index.files.keys().any(|file| dump.ends_with(file)))
            })
        };
        if expired.is_empty() || !tokio::task::block_in_place(is_recoverable) {
            return Ok(());
        }
        for id in expired {
            let files = state.chunks.keys().filter(|path| GenerationId::split(path).0 == id);
            let files = files.cloned().collect();
            self.delete(files, &mut state.chunks).await?;
            self.bucket.delete(&id.path(INDEX[0]), INDEX[1]).await?;
        }
        Ok(())
    }

    /// Deletes files in the reverse order of their upload, so that the rest can always be fetched.
    async fn delete(
        &self,
        mut files: Vec<String>,
        chunks: &mut ChunksByFile,
    ) -> Result<(), OperationError> {
        files.retain(|file| chunks.contains_key(file));
        files.sort_by_key(|file| FileKind::of(GenerationId::split(file).1));
        for file in files.iter().rev() {
            for piece in chunks.remove(file).unwrap_or_default().into_iter().rev() {
                self.bucket.delete(file, &name(piece)).await?;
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

    /// Uploads the missing chunks of the part of `path` that `fingerprint` identifies.
    async fn copy(
        &self,
        path: &Path,
        file: &str,
        fingerprint: &Fingerprint,
        pieces: &mut Vec<ChunkRange>,
    ) -> Result<(), OperationError> {
        while let Some((at, gap)) = first_gap(pieces) {
            let bytes =
                self.read(path, fingerprint, gap).map_err(|it| failed("read", path, &it))?;
            self.bucket.write(file, &name(gap), bytes).await?;
            pieces.insert(at, gap);
        }

        let length = fingerprint.length;
        while pieces.last().map_or(0, |last| last.1) < length {
            let last = pieces.last().copied().unwrap_or_default();
            let short = (0 < last.1 && last.1 - last.0 < CHUNK_BYTES_MIN).then_some(last);
            let start = short.map_or(last.1, |short| short.0);
            let new = (start, length.min(start + CHUNK_BYTES_MAX));
            let bytes =
                self.read(path, fingerprint, new).map_err(|error| failed("read", path, &error))?;
            self.bucket.write(file, &name(new), bytes).await?;
            if let Some(short) = short {
                self.bucket.delete(file, &name(short)).await?;
                pieces.pop();
            }
            pieces.push(new);
        }
        Ok(())
    }

    fn read(
        &self,
        path: &Path,
        fingerprint: &Fingerprint,
        (start, end): ChunkRange,
    ) -> io::Result<Vec<u8>> {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(start))?;
        let mut out = self.recipients.encrypt(Vec::new())?;
        let copied = io::copy(&mut (&file).take(end - start), &mut out)?;
        match copied == end - start && fingerprint.matches(&file) {
            true => out.finish(),
            false => Err(replaced()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_deleted_chunks() {
        assert_eq!(first_gap(&[(0, 5), (5, 9)]), None);
        assert_eq!(first_gap(&[(0, 5), (7, 9)]), Some((1, (5, 7))));
        assert_eq!(first_gap(&[(1 << 30, 1 << 31)]), Some((0, (0, CHUNK_BYTES_MAX))));
    }

    #[test]
    fn pieces_are_called_by_their_places() {
        assert_eq!(parse_chunk_name(&name((0, 12))), Some((0, 12)));
        assert_eq!(parse_chunk_name("archive"), None);
    }
}
