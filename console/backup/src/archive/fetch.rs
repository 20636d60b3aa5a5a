//! Downloads an archive's copy from a bucket. Damage to one file stops no other: recovery checks what
//! it needs, and may need nothing that is damaged.

use super::{
    generation::GenerationId,
    inventory::FileKind,
    mirror::{CHUNK_BYTES_MAX, ChunkRange, list_chunks, name, read_index},
};
use crate::logical::{bucket::Bucket, encryption::Identities, store::failed};
use shardline_admin::error::OperationError;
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

/// The result of a download.
#[derive(Debug, Default)]
pub struct Fetched {
    /// The number of bytes written.
    pub bytes: u64,
    /// The first unreadable file of each earlier generation that has one.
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
    let mut latest = None;
    for id in BTreeSet::from_iter(all.keys().map(|file| GenerationId::split(file).0)) {
        latest = latest.max(Some((read_index(bucket, id).await?.updated_ms, id)));
    }
    let (_, latest) =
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

    match damage.remove(&latest).map(|it| OperationError::precondition("damaged", it)) {
        None => Ok(Fetched { bytes: download.bytes, warnings: damage.into_values().collect() }),
        Some(error) if download.bytes == 0 => Err(error),
        Some(error) => Err(error.hint(format!(
            "the rest is in {}, and may lack the latest times; try shardline up --archive on it",
            folder.display()
        ))),
    }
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
