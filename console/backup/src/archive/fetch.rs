//! Downloads an archive's copy from a bucket. Damage to one file stops no other: recovery checks what
//! it needs, and may need nothing that is damaged.

use super::{
    checked_json,
    directory::ArchiveDir,
    generation::{Fingerprint, GenerationId, GenerationIndex},
    inventory::FileKind,
    mirror::{CHUNK_BYTES_MAX, ChunkRange, list_chunks, name, read_index},
    replay_check::{DumpCheck, plan_point},
};
use crate::logical::{bucket::Bucket, encryption::Identities, store::failed};
use serde::de::IgnoredAny;
use shardline_admin::{error::OperationError, time::format_utc};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{DirBuilder, File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
};

/// Maximum size of a downloaded chunk, in bytes. Leaves room for encryption overhead.
const READ_MAX: u64 = 2 * CHUNK_BYTES_MAX;
/// Maximum attempts to download a chunk that an upload replaces meanwhile.
const FETCH_ATTEMPTS_MAX: usize = 5;
/// How far the recovery points of an intact copy may lag behind its index, in milliseconds.
const LAG_MAX_MS: u64 = 20_000;

/// The result of a download.
#[derive(Debug, Default)]
pub struct Fetched {
    /// The number of bytes written.
    pub bytes: u64,
    /// What is unreadable in earlier generations, and what is missing from any.
    pub warnings: Vec<String>,
}

/// Downloads all that is readable into a new directory.
///
/// # Errors
/// The copy is missing, its latest generation is not readable in full, or an I/O error occurs.
pub async fn fetch(
    bucket: &Bucket,
    keys: &Identities,
    folder: &Path,
) -> Result<Fetched, OperationError> {
    let (all, _) = list_chunks(bucket).await?;
    let mut indexes = BTreeMap::new();
    for id in BTreeSet::from_iter(all.keys().map(|file| GenerationId::split(file).0)) {
        indexes.insert(id, read_index(bucket, id).await?);
    }
    let latest = indexes.iter().max_by_key(|(_, index)| index.updated_ms);
    let (&latest, _) =
        latest.ok_or_else(|| OperationError::not_found("archive in", bucket.url()))?;

    let mut download = Download { bucket, keys, folder, bytes: 0 };
    let mut damage = BTreeMap::new();
    for (file, chunks) in all {
        if let Some(problem) = download.file(&file, chunks).await? {
            damage
                .entry(GenerationId::split(&file).0)
                .or_insert(format!("{}/{file} {problem}", bucket.url()));
        }
    }

    let mut warnings = Vec::new();
    for (id, index) in &indexes {
        let root = folder.join(id.path(""));
        if let Some(file) = changed_file(&root, index) {
            damage.entry(*id).or_insert(format!("{}/{} is corrupt", bucket.url(), id.path(file)));
        }
        let shortfall =
            shortfall(&root, index).map(|it| format!("{}/{} {it}", bucket.url(), id.path("")));
        warnings.extend(
            damage
                .get(id)
                .map(|it| format!("an earlier generation is incomplete: {it}"))
                .or(shortfall),
        );
    }
    match damage.remove(&latest).map(|it| OperationError::precondition("damaged", it)) {
        None => Ok(Fetched { bytes: download.bytes, warnings }),
        Some(error) if download.bytes == 0 => Err(error),
        Some(error) => Err(error.hint(format!(
            "the rest is in {}, and may lack the latest times; try shardline up --archive on it",
            folder.display()
        ))),
    }
}

/// Finds a downloaded file that has its length in the index, but not its checksum.
fn changed_file<'a>(root: &Path, index: &'a GenerationIndex) -> Option<&'a String> {
    index.files.iter().find_map(|(name, expected)| {
        let found = Fingerprint::of(&File::open(root.join(name)).ok()?, expected.length).ok()?;
        let is_corrupt_record = FileKind::of(name) == Some(FileKind::Record)
            && checked_json::decode::<IgnoredAny>(&std::fs::read(root.join(name)).ok()?).is_err();
        (found != *expected || is_corrupt_record).then_some(name)
    })
}

/// Describes what a generation lacks. Its index is uploaded first, so this need not be damage.
fn shortfall(root: &Path, index: &GenerationIndex) -> Option<String> {
    if let Some(name) = index.files.keys().find(|name| !root.join(name).exists()) {
        return Some(format!("lacks {name}, which was deleted or not uploaded yet"));
    }
    let place = ArchiveDir::at(&std::path::absolute(root).ok()?).ok()?;
    let last = place.last().ok()?;
    let [reached, updated] = [last.at_ms, index.updated_ms].map(|it| format_utc(it / 1_000));
    if let Err(error) = plan_point(&place, &last, DumpCheck::Checksum) {
        return Some(format!(
            "cannot be recovered to its latest time, {reached}: {}",
            error.message
        ));
    }
    (last.at_ms + LAG_MAX_MS < index.updated_ms)
        .then(|| format!("has recovery points only until {reached}, but was updated at {updated}"))
}

struct Download<'a> {
    bucket: &'a Bucket,
    keys: &'a Identities,
    folder: &'a Path,
    bytes: u64,
}

impl Download<'_> {
    /// Writes a file up to its first unreadable chunk, and describes that.
    async fn file(
        &mut self,
        file: &str,
        chunks: Vec<ChunkRange>,
    ) -> Result<Option<String>, OperationError> {
        let path = self.folder.join(file);
        let (mut out, mut at) = (None, 0);
        for listed in chunks {
            let found =
                if listed.0 == at { download(self.bucket, file, listed).await? } else { None };
            let Some((range, stored)) = found else {
                return Ok(Some(format!("is missing the chunk at offset {at}")));
            };
            let Some(mut bytes) = decrypt(self.keys, stored, range.1.saturating_sub(range.0))
            else {
                return Ok(Some(
                    "is corrupt or encrypted; pass a file with its secret key as --identity".into(),
                ));
            };
            // Later recovery points would refer to data that was not listed.
            if FileKind::of(GenerationId::split(file).1) == Some(FileKind::Points) {
                bytes.truncate(listed.1.saturating_sub(listed.0) as usize);
            }

            let out = match &mut out {
                Some(out) => out,
                none => {
                    none.insert(create(&path).map_err(|error| failed("create", &path, &error))?)
                }
            };
            out.write_all(&bytes).map_err(|error| failed("write", &path, &error))?;
            at = range.1;
            self.bytes += bytes.len() as u64;
        }
        Ok(None)
    }
}

fn create(path: &Path) -> io::Result<File> {
    DirBuilder::new().mode(0o700).recursive(true).create(path.parent().unwrap_or(path))?;
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

/// Encryption makes a chunk longer. Earlier releases wrote plain and encrypted chunks into one file.
fn decrypt(keys: &Identities, stored: Vec<u8>, length: u64) -> Option<Vec<u8>> {
    if stored.len() as u64 == length {
        return Some(stored);
    }
    let mut plain = Vec::new();
    keys.open(&stored[..]).and_then(|mut it| it.read_to_end(&mut plain)).ok()?;
    Some(plain).filter(|it| it.len() as u64 == length)
}

/// Reads a chunk, or the longer one by which a running archiver has replaced it.
async fn download(
    bucket: &Bucket,
    file: &str,
    mut piece: ChunkRange,
) -> Result<Option<(ChunkRange, Vec<u8>)>, OperationError> {
    for _ in 0..FETCH_ATTEMPTS_MAX {
        if let Some(found) = bucket.read(file, &name(piece), READ_MAX).await? {
            return Ok(Some((piece, found)));
        }
        let now = list_chunks(bucket).await?.0.remove(file).unwrap_or_default();
        let Some(longer) = now.into_iter().find(|other| other.0 == piece.0) else { break };
        piece = longer;
    }
    Ok(None)
}
