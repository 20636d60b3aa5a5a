//! The snapshot file. It is written to a temporary file, synced and renamed into place, so a crash
//! leaves either the old or the new snapshot intact. Checksums detect corruption.

use shardline_model::version::{ClusterVersion, NewerFormat};
use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};
use xxhash_rust::xxh3::xxh3_64;

/// The first bytes, before one byte with the format version.
const MAGIC: [u8; 7] = *b"SLSNAP\0";
/// The format version is the cluster version plus this: the first release wrote format 7.
const FORMAT_OFFSET: u32 = 6;
pub(crate) const FILE: &str = "snapshot";
const FRESH_FILE: &str = "snapshot.new";

/// Why the snapshot cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotFileError {
    /// An I/O operation failed.
    #[error("cannot {operation} the snapshot {}", path.display())]
    Io {
        /// The operation that failed: `read` or `write`.
        operation: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The snapshot was written by a later release.
    #[error(transparent)]
    Newer(#[from] NewerFormat),
    /// The file is corrupt.
    #[error("the snapshot {} is damaged: {reason}", path.display())]
    Damaged {
        /// The path of the file.
        path: PathBuf,
        /// The symptom of the corruption.
        reason: &'static str,
    },
}

/// Replaces the snapshot in `folder`; durable when it returns.
pub(crate) fn write(
    folder: &Path,
    version: ClusterVersion,
    meta: &[u8],
    body: &[u8],
) -> Result<(), SnapshotFileError> {
    let (fresh, path) = (folder.join(FRESH_FILE), folder.join(FILE));
    let failed =
        |operation| move |source| SnapshotFileError::Io { operation, path: fresh.clone(), source };
    let fresh = folder.join(FRESH_FILE);
    let write_fresh = || {
        let mut file = File::create(&fresh)?;
        file.write_all(&MAGIC)?;
        file.write_all(&[u8::try_from(version.0 + FORMAT_OFFSET).map_err(io::Error::other)?])?;
        for part in [meta, body] {
            file.write_all(&(part.len() as u64).to_le_bytes())?;
            file.write_all(&xxh3_64(part).to_le_bytes())?;
            file.write_all(part)?;
        }
        file.sync_all()?;
        fs::rename(&fresh, &path)?;
        File::open(folder)?.sync_all()
    };
    write_fresh().map_err(failed("write"))
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SnapshotParts {
    /// The version in which both parts are encoded.
    pub(crate) version: ClusterVersion,
    /// The encoded Raft snapshot metadata.
    pub(crate) meta: Vec<u8>,
    /// The encoded replicated state.
    pub(crate) body: Vec<u8>,
}

/// Reads the snapshot; None when there is none.
pub(crate) fn read(folder: &Path) -> Result<Option<SnapshotParts>, SnapshotFileError> {
    let path = folder.join(FILE);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(SnapshotFileError::Io { operation: "read", path, source }),
    };
    let damaged = |reason| SnapshotFileError::Damaged { path: path.clone(), reason };
    let marked = bytes.strip_prefix(&MAGIC).and_then(<[u8]>::split_first);
    let marked = marked.filter(|(format, _)| u32::from(**format) > FORMAT_OFFSET);
    let (&format, rest) = marked.ok_or_else(|| damaged("unrecognized file header"))?;
    let (format, supported) = (u32::from(format), ClusterVersion::CURRENT.0 + FORMAT_OFFSET);
    NewerFormat::check(format_args!("the snapshot {}", path.display()), format, supported)?;
    let version = ClusterVersion(format - FORMAT_OFFSET);
    let (meta, rest) = take_part(rest).map_err(damaged)?;
    let (body, rest) = take_part(rest).map_err(damaged)?;
    if !rest.is_empty() {
        return Err(damaged("unexpected trailing bytes"));
    }
    Ok(Some(SnapshotParts { version, meta: meta.to_vec(), body: body.to_vec() }))
}

fn take_part(bytes: &[u8]) -> Result<(&[u8], &[u8]), &'static str> {
    let (length, rest) = take_number(bytes)?;
    let (checksum, rest) = take_number(rest)?;
    let length = usize::try_from(length).map_err(|_| "invalid length field")?;
    let (part, rest) = rest.split_at_checked(length).ok_or("the file is truncated")?;
    if xxh3_64(part) != checksum {
        return Err("checksum mismatch");
    }
    Ok((part, rest))
}

fn take_number(bytes: &[u8]) -> Result<(u64, &[u8]), &'static str> {
    let (number, rest) = bytes.split_first_chunk::<8>().ok_or("the file is truncated")?;
    Ok((u64::from_le_bytes(*number), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_replaced_whole_and_damage_is_noticed() {
        let (folder, version) = (tempfile::tempdir().unwrap(), ClusterVersion::CURRENT);
        assert!(read(folder.path()).unwrap().is_none());
        write(folder.path(), version, b"meta", b"old body").unwrap();
        write(folder.path(), version, b"meta2", b"body").unwrap();
        let whole = read(folder.path()).unwrap();
        assert_eq!(
            whole,
            Some(SnapshotParts { version, meta: b"meta2".to_vec(), body: b"body".to_vec() })
        );
        let path = folder.path().join(FILE);
        let bytes = fs::read(&path).unwrap();
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 0x10;
            fs::write(&path, &flipped).unwrap();
            assert!(read(folder.path()).is_err(), "a flip at {at} goes unnoticed");
            fs::write(&path, &bytes[..at]).unwrap();
            assert!(read(folder.path()).is_err(), "a cut at {at} goes unnoticed");
        }
    }
}
