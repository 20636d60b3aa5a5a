//! Backup storage: a directory or a bucket, with one subdirectory per backup. An interrupted backup
//! never looks complete: on disk it has a draft name, and in a bucket it has no manifest.

use super::{
    bucket::{Bucket, SCHEME},
    encryption::{Identities, Recipients},
    manifest::{FORMAT, Manifest, PartEntry},
    part::{PartReader, to_hex},
};
use sha2::{Digest, Sha256};
use shardline_admin::error::OperationError;
use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, BufWriter, Read, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

const MANIFEST: &str = "manifest.json";
/// File name of the manifest's checksum.
const MANIFEST_CHECKSUM: &str = "manifest.sha256";
const MANIFEST_BYTES_MAX: u64 = 1 << 30;
const BUFFER_BYTES: usize = 1 << 18;

/// A location that holds backups.
#[derive(Clone, Debug)]
pub struct Store {
    place: StorageLocation,
    /// Local directory for the temporary clusters of test restores.
    room: PathBuf,
}

#[derive(Clone, Debug)]
enum StorageLocation {
    Folder(PathBuf),
    Bucket(Bucket),
}

/// A backup file open for writing.
pub trait Output: Write + Send {
    /// Closes the file and makes it durable.
    ///
    /// # Errors
    /// A disk or object storage error occurs.
    fn keep(self: Box<Self>) -> io::Result<()>;
}

impl Output for BufWriter<File> {
    fn keep(self: Box<Self>) -> io::Result<()> {
        self.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()
    }
}

/// A backup being written. Dropping it before it is finished removes its files.
#[derive(Debug)]
pub struct DraftBackup {
    place: StorageLocation,
    id: String,
    /// Public keys that the rows are encrypted to.
    pub recipients: Recipients,
    finished: bool,
}

/// A complete, stored backup.
#[derive(Debug)]
pub struct StoredBackup {
    place: StorageLocation,
    room: PathBuf,
    /// The backup's manifest.
    pub manifest: Manifest,
    /// Secret keys for reading an encrypted backup.
    pub identities: Identities,
}

/// Rejects relative paths, which would depend on the working directory.
pub(crate) fn check_absolute(root: &Path) -> Result<(), OperationError> {
    if root.is_absolute() {
        return Ok(());
    }
    let message = format!("{} is not an absolute path", root.display());
    Err(OperationError::usage(message)
        .hint("the path is resolved on the host that handles the request"))
}

/// Wraps an I/O error with the action and path that failed.
pub(crate) fn failed(action: &str, path: &Path, error: &io::Error) -> OperationError {
    OperationError::failed("files", format!("cannot {action} {}: {error}", path.display()))
}

fn draft_name(id: &str) -> String {
    format!(".{id}.draft")
}

fn read_small(path: &Path) -> Result<Vec<u8>, OperationError> {
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(|error| failed("open", path, &error))?;
    let read = file.take(MANIFEST_BYTES_MAX).read_to_end(&mut bytes);
    read.map_err(|error| failed("read", path, &error)).map(|_| bytes)
}

/// Creates a new file with owner-only permissions.
fn create(path: &Path) -> Result<File, OperationError> {
    let made = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    made.map_err(|error| failed("create", path, &error))
}

impl StorageLocation {
    /// Reads a small file of a backup; `None` if it does not exist.
    async fn read(&self, id: &str, name: &str) -> Result<Option<Vec<u8>>, OperationError> {
        match self {
            StorageLocation::Bucket(bucket) => bucket.read(id, name, MANIFEST_BYTES_MAX).await,
            StorageLocation::Folder(root) => {
                let path = root.join(id).join(name);
                if path.is_file() { read_small(&path).map(Some) } else { Ok(None) }
            }
        }
    }

    fn text(&self) -> String {
        match self {
            StorageLocation::Folder(root) => root.display().to_string(),
            StorageLocation::Bucket(bucket) => bucket.url().to_owned(),
        }
    }
}

impl Store {
    /// Opens a location: a directory, which need not exist yet, or `s3://BUCKET/PREFIX`.
    ///
    /// # Errors
    /// The path is relative, or object storage is not configured.
    pub fn at(place: &str, room: PathBuf) -> Result<Self, OperationError> {
        if place.starts_with(SCHEME) {
            return Ok(Self { place: StorageLocation::Bucket(Bucket::at(place)?), room });
        }
        let root = PathBuf::from(place);
        check_absolute(&root)?;
        Ok(Self { room: root.clone(), place: StorageLocation::Folder(root) })
    }

    /// The location as a path or URL.
    pub fn text(&self) -> String {
        self.place.text()
    }

    /// Local directory for temporary clusters.
    pub fn room(&self) -> &Path {
        &self.room
    }

    /// The local directory; `None` for object storage, which all hosts can reach.
    pub fn folder(&self) -> Option<&Path> {
        match &self.place {
            StorageLocation::Folder(root) => Some(root),
            StorageLocation::Bucket(_) => None,
        }
    }

    /// Starts writing the backup `id`.
    ///
    /// # Errors
    /// It already exists, or the location is not writable.
    pub async fn begin(
        &self,
        id: &str,
        recipients: Recipients,
    ) -> Result<DraftBackup, OperationError> {
        let is_there = match &self.place {
            StorageLocation::Folder(root) => root.join(id).exists(),
            // Ids are times, so another cluster with the same schedule may choose the same.
            StorageLocation::Bucket(bucket) => !bucket.claim(id, MANIFEST_CHECKSUM).await?,
        };
        if is_there {
            let message = format!("{}/{id} already exists", self.text());
            return Err(OperationError::precondition("exists", message));
        }
        if let StorageLocation::Folder(root) = &self.place {
            let folder = |path: &Path, all: bool| {
                let made = DirBuilder::new().mode(0o700).recursive(all).create(path);
                made.map_err(|error| failed("create", path, &error))
            };
            folder(root, true)?;
            folder(&root.join(draft_name(id)), false)?;
        }
        Ok(DraftBackup {
            place: self.place.clone(),
            id: id.to_owned(),
            recipients,
            finished: false,
        })
    }

    /// Opens a backup.
    ///
    /// # Errors
    /// It does not exist, or its manifest is corrupt.
    pub async fn open(&self, id: &str) -> Result<StoredBackup, OperationError> {
        let place = format!("{}/{id}", self.text());
        let Some(text) = self.place.read(id, MANIFEST).await? else {
            return Err(OperationError::not_found("backup in", place).hint(
                "send the request to the Shardline process on the host that stores the backup",
            ));
        };
        shardline_admin::format::check(format_args!("the backup {place}"), &text, FORMAT)?;
        let damaged = |why: String| {
            let message = format!("{place}/{MANIFEST} is corrupt: {why}");
            OperationError::precondition("damaged", message).hint("use another backup")
        };
        let seal = self.place.read(id, MANIFEST_CHECKSUM).await?.unwrap_or_default();
        if seal.trim_ascii() != to_hex(&Sha256::digest(&text)).as_bytes() {
            return Err(damaged("checksum mismatch".to_owned()));
        }
        let manifest = Manifest::from_json(&text).map_err(|error| damaged(error.to_string()))?;
        let (place, room) = (self.place.clone(), self.room.clone());
        Ok(StoredBackup { place, room, manifest, identities: Identities::default() })
    }

    /// Removes a complete or partial backup. Returns whether anything existed.
    ///
    /// # Errors
    /// The location is not writable.
    pub async fn remove(&self, id: &str) -> Result<bool, OperationError> {
        let root = match &self.place {
            StorageLocation::Folder(root) => root,
            StorageLocation::Bucket(bucket) => return bucket.remove(id, MANIFEST).await,
        };
        let (draft, kept) = (root.join(draft_name(id)), root.join(id));
        // Rename first, so an interrupted removal does not leave what looks like a backup.
        let renamed =
            if kept.join(MANIFEST).is_file() { fs::rename(&kept, &draft) } else { Ok(()) };
        renamed.map_err(|error| failed("rename", &kept, &error))?;
        match fs::remove_dir_all(&draft) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(failed("remove", &draft, &error)),
        }
    }
}

impl DraftBackup {
    /// Creates a file in the backup.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn create(&self, name: &str) -> Result<Box<dyn Output>, OperationError> {
        match &self.place {
            StorageLocation::Bucket(bucket) => Ok(Box::new(bucket.create(&self.id, name))),
            StorageLocation::Folder(root) => {
                let file = create(&root.join(draft_name(&self.id)).join(name))?;
                Ok(Box::new(BufWriter::with_capacity(BUFFER_BYTES, file)))
            }
        }
    }

    /// Removes the files whose names start with `prefix`.
    pub(super) async fn remove_files(&self, prefix: &str) -> Result<(), OperationError> {
        let folder = match &self.place {
            StorageLocation::Bucket(bucket) => return bucket.remove_files(&self.id, prefix).await,
            StorageLocation::Folder(root) => root.join(draft_name(&self.id)),
        };
        let remove = || {
            for entry in fs::read_dir(&folder)? {
                let entry = entry?;
                if entry.file_name().to_string_lossy().starts_with(prefix) {
                    fs::remove_file(entry.path())?;
                }
            }
            Ok(())
        };
        remove().map_err(|error: io::Error| failed("clear", &folder, &error))
    }

    /// Writes the manifest and publishes the backup.
    ///
    /// # Errors
    /// The location is not writable.
    pub async fn finish(mut self, manifest: &Manifest) -> Result<(), OperationError> {
        let text = manifest
            .to_json()
            .map_err(|error| OperationError::failed("manifest", error.to_string()))?;
        let seal = to_hex(&Sha256::digest(&text)).into_bytes();
        match &self.place {
            StorageLocation::Folder(root) => {
                self.rename(root, [(MANIFEST_CHECKSUM, &seal), (MANIFEST, &text)])?
            }
            StorageLocation::Bucket(bucket) => {
                bucket.write(&self.id, MANIFEST_CHECKSUM, seal).await?;
                bucket.write(&self.id, MANIFEST, text).await?;
            }
        }
        self.finished = true;
        Ok(())
    }

    fn rename(&self, root: &Path, last: [(&str, &[u8]); 2]) -> Result<(), OperationError> {
        let (draft, kept) = (root.join(draft_name(&self.id)), root.join(&self.id));
        for (name, content) in last {
            let path = draft.join(name);
            let mut file = create(&path)?;
            let written = file.write_all(content).and_then(|()| file.sync_all());
            written.map_err(|error| failed("write", &path, &error))?;
        }
        let sync = |path: &Path| File::open(path).and_then(|folder| folder.sync_all());
        sync(&draft)
            .and_then(|()| fs::rename(&draft, &kept))
            .and_then(|()| sync(root))
            .map_err(|error| failed("finalize", &kept, &error))
    }
}

impl Drop for DraftBackup {
    fn drop(&mut self) {
        if self.finished {
            return;
        }
        match &self.place {
            StorageLocation::Bucket(bucket) => bucket.remove_later(&self.id, MANIFEST),
            StorageLocation::Folder(root) => {
                let path = root.join(draft_name(&self.id));
                if let Err(error) = fs::remove_dir_all(&path) {
                    tracing::warn!(path = %path.display(), %error, "cannot remove incomplete backup");
                }
            }
        }
    }
}

impl StoredBackup {
    fn bytes(&self, part: &PartEntry) -> io::Result<Box<dyn Read + Send>> {
        match &self.place {
            StorageLocation::Bucket(bucket) => {
                Ok(Box::new(bucket.open(&self.manifest.id, &part.file)))
            }
            StorageLocation::Folder(root) => {
                Ok(Box::new(File::open(root.join(&self.manifest.id).join(&part.file))?))
            }
        }
    }

    /// Opens one of the backup's data files.
    ///
    /// # Errors
    /// A storage error occurs, or the file is encrypted and no key matches.
    pub fn read(&self, part: &PartEntry) -> io::Result<PartReader> {
        let keys = self.is_encrypted().then_some(&self.identities);
        PartReader::new(self.bytes(part)?, keys)
    }

    /// Verifies a file's checksums. Row checksums are skipped if it is encrypted and has no key.
    ///
    /// # Errors
    /// The file is corrupt or unreadable.
    pub fn check(&self, part: &PartEntry) -> io::Result<()> {
        match self.is_readable() {
            true => self.read(part)?.finish(part),
            false => part.check_bytes(self.bytes(part)?),
        }
    }

    fn is_encrypted(&self) -> bool {
        !self.manifest.recipients.is_empty()
    }

    /// Whether the rows can be read: the backup is unencrypted, or secret keys are set.
    pub fn is_readable(&self) -> bool {
        !self.is_encrypted() || !self.identities.is_empty()
    }

    /// The backup's path or URL.
    pub fn text(&self) -> String {
        format!("{}/{}", self.place.text(), self.manifest.id)
    }

    /// Local directory for temporary clusters.
    pub fn room(&self) -> &Path {
        &self.room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(path: &Path) -> Store {
        Store::at(&path.display().to_string(), PathBuf::new()).expect("a store")
    }

    fn manifest() -> Manifest {
        Manifest { format: FORMAT, id: "b".into(), ..Manifest::default() }
    }

    #[tokio::test]
    async fn what_is_not_finished_is_no_backup() {
        let folder = tempfile::tempdir().expect("folder");
        let (root, open) = (folder.path().join("deep/er"), Recipients::default);
        let store = store(&root);
        let draft = store.begin("b", open()).await.expect("begun");
        draft.create("x").map(|_| ()).expect("file");
        assert!(store.open("b").await.is_err());
        drop(draft);
        assert_eq!(fs::read_dir(&root).expect("folder").count(), 0, "nothing is left");

        let draft = store.begin("b", open()).await.expect("begun");
        draft.finish(&manifest()).await.expect("kept");
        assert_eq!(store.open("b").await.expect("whole").manifest, manifest());
        assert!(store.begin("b", open()).await.is_err(), "it is there");
        assert!(store.remove("b").await.expect("removed"));
        assert!(!store.remove("b").await.expect("nothing to remove"));
    }

    #[tokio::test]
    async fn a_changed_manifest_is_found() {
        let folder = tempfile::tempdir().expect("folder");
        let store = store(folder.path());
        let draft = store.begin("b", Recipients::default()).await.expect("begun");
        draft.finish(&manifest()).await.expect("kept");
        let path = folder.path().join("b").join(MANIFEST);
        let text = fs::read_to_string(&path).expect("read");
        fs::write(&path, text.replace("\"epoch\": 0", "\"epoch\": 1")).expect("written");
        assert_eq!(store.open("b").await.expect_err("damaged").code, "damaged");
    }
}
