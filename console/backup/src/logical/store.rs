//! Where backups are: a folder or a bucket, with one folder for each. What is not whole is none: in a folder it has
//! another name, in a bucket it has no manifest, so that an attempt that was broken off never looks like a backup.

use super::{
    bucket::{Bucket, SCHEME},
    manifest::{FORMAT, Manifest, PartEntry},
    part::{PartReader, digits},
    seal::{Identities, Recipients},
};
use sha2::{Digest, Sha256};
use shardline_admin::error::OperationError;
use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, BufWriter, Read, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

/// What a backup says of itself.
const MANIFEST: &str = "manifest.json";
/// The hash of that.
const SEAL: &str = "manifest.sha256";
/// The largest manifest that is read.
const MANIFEST_BYTES_MAX: u64 = 1 << 30;
/// Bytes of a file that are written at once.
const BUFFER_BYTES: usize = 1 << 18;

/// A place with backups.
#[derive(Clone, Debug)]
pub struct Store {
    place: Place,
    /// A folder of this machine, for clusters that are made of backups for a while.
    room: PathBuf,
}

#[derive(Clone, Debug)]
enum Place {
    Folder(PathBuf),
    Bucket(Bucket),
}

/// A file of a backup that is being written.
pub trait Output: Write + Send {
    /// Ends it; it is there for good then.
    ///
    /// # Errors
    /// The disk's, or the storage's.
    fn keep(self: Box<Self>) -> io::Result<()>;
}

impl Output for BufWriter<File> {
    fn keep(self: Box<Self>) -> io::Result<()> {
        self.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()
    }
}

/// A backup that is being written. Dropped before its end, it leaves nothing.
#[derive(Debug)]
pub struct Draft {
    place: Place,
    id: String,
    /// Whom its rows are encrypted for.
    pub recipients: Recipients,
    finished: bool,
}

/// A whole backup.
#[derive(Debug)]
pub struct Kept {
    place: Place,
    room: PathBuf,
    /// What it says of itself.
    pub manifest: Manifest,
    /// What its rows are read with, where they are encrypted.
    pub identities: Identities,
}

/// Refuses a path that would depend on where the process was started.
pub(crate) fn check_absolute(root: &Path) -> Result<(), OperationError> {
    if root.is_absolute() {
        return Ok(());
    }
    let message = format!("{} is no absolute path", root.display());
    Err(OperationError::usage(message).hint("it is one of the server's machine"))
}

/// What the disk said.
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

/// Makes a file for its owner alone.
fn create(path: &Path) -> Result<File, OperationError> {
    let made = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    made.map_err(|error| failed("create", path, &error))
}

impl Place {
    /// A small file of a backup; None when there is none.
    async fn read(&self, id: &str, name: &str) -> Result<Option<Vec<u8>>, OperationError> {
        match self {
            Place::Bucket(bucket) => bucket.read(id, name, MANIFEST_BYTES_MAX).await,
            Place::Folder(root) => {
                let path = root.join(id).join(name);
                if path.is_file() { read_small(&path).map(Some) } else { Ok(None) }
            }
        }
    }

    fn text(&self) -> String {
        match self {
            Place::Folder(root) => root.display().to_string(),
            Place::Bucket(bucket) => bucket.url().to_owned(),
        }
    }
}

impl Store {
    /// The place of a name: a folder, which need not be there yet, or `s3://BUCKET/PREFIX`.
    ///
    /// # Errors
    /// The path is not absolute: it would depend on where the process was started. Or nothing says how the
    /// storage is reached.
    pub fn at(place: &str, room: PathBuf) -> Result<Self, OperationError> {
        if place.starts_with(SCHEME) {
            return Ok(Self { place: Place::Bucket(Bucket::at(place)?), room });
        }
        let root = PathBuf::from(place);
        check_absolute(&root)?;
        Ok(Self { room: root.clone(), place: Place::Folder(root) })
    }

    /// As it was named.
    pub fn text(&self) -> String {
        self.place.text()
    }

    /// A folder of this machine with room for a cluster.
    pub fn room(&self) -> &Path {
        &self.room
    }

    /// Whether this machine alone has what is there; None for storage that all reach.
    pub fn folder(&self) -> Option<&Path> {
        match &self.place {
            Place::Folder(root) => Some(root),
            Place::Bucket(_) => None,
        }
    }

    /// Begins a backup of this name.
    ///
    /// # Errors
    /// There is one already, or the place cannot be written.
    pub async fn begin(&self, id: &str, recipients: Recipients) -> Result<Draft, OperationError> {
        let is_there = match &self.place {
            Place::Folder(root) => root.join(id).exists(),
            bucket @ Place::Bucket(_) => bucket.read(id, MANIFEST).await?.is_some(),
        };
        if is_there {
            let message = format!("{}/{id} is there already", self.text());
            return Err(OperationError::precondition("exists", message));
        }
        if let Place::Folder(root) = &self.place {
            let folder = |path: &Path, all: bool| {
                let made = DirBuilder::new().mode(0o700).recursive(all).create(path);
                made.map_err(|error| failed("create", path, &error))
            };
            folder(root, true)?;
            folder(&root.join(draft_name(id)), false)?;
        }
        Ok(Draft { place: self.place.clone(), id: id.to_owned(), recipients, finished: false })
    }

    /// Opens a backup.
    ///
    /// # Errors
    /// There is none of this name, or its manifest is not what was written.
    pub async fn open(&self, id: &str) -> Result<Kept, OperationError> {
        let place = format!("{}/{id}", self.text());
        let Some(text) = self.place.read(id, MANIFEST).await? else {
            return Err(OperationError::not_found("backup in", place)
                .hint("backups are read where they are: ask the process on that machine"));
        };
        shardline_admin::format::check(format_args!("the backup {place}"), &text, FORMAT)?;
        let damaged = |why: String| {
            let message = format!("{place}/{MANIFEST} is damaged: {why}");
            OperationError::precondition("damaged", message).hint("take another backup")
        };
        let seal = self.place.read(id, SEAL).await?.unwrap_or_default();
        if seal.trim_ascii() != digits(&Sha256::digest(&text)).as_bytes() {
            return Err(damaged("its bytes are not those that were written".to_owned()));
        }
        let manifest: Manifest =
            serde_json::from_slice(&text).map_err(|error| damaged(error.to_string()))?;
        let (place, room) = (self.place.clone(), self.room.clone());
        Ok(Kept { place, room, manifest, identities: Identities::default() })
    }

    /// Removes a backup, or what is left of an attempt; true when something was there.
    ///
    /// # Errors
    /// The place cannot be written.
    pub async fn remove(&self, id: &str) -> Result<bool, OperationError> {
        let root = match &self.place {
            Place::Folder(root) => root,
            Place::Bucket(bucket) => return bucket.remove(id, MANIFEST).await,
        };
        let (draft, kept) = (root.join(draft_name(id)), root.join(id));
        // From here on it is none, also when the removal is broken off.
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

impl Draft {
    /// Makes a file in it.
    ///
    /// # Errors
    /// The disk's.
    pub fn create(&self, name: &str) -> Result<Box<dyn Output>, OperationError> {
        match &self.place {
            Place::Bucket(bucket) => Ok(Box::new(bucket.create(&self.id, name))),
            Place::Folder(root) => {
                let file = create(&root.join(draft_name(&self.id)).join(name))?;
                Ok(Box::new(BufWriter::with_capacity(BUFFER_BYTES, file)))
            }
        }
    }

    /// Makes it a backup.
    ///
    /// # Errors
    /// The place cannot be written.
    pub async fn finish(mut self, manifest: &Manifest) -> Result<(), OperationError> {
        let text = serde_json::to_vec_pretty(manifest)
            .map_err(|error| OperationError::failed("manifest", error.to_string()))?;
        let seal = digits(&Sha256::digest(&text)).into_bytes();
        match &self.place {
            Place::Folder(root) => self.rename(root, [(SEAL, &seal), (MANIFEST, &text)])?,
            Place::Bucket(bucket) => {
                bucket.write(&self.id, SEAL, seal).await?;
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
            .map_err(|error| failed("keep", &kept, &error))
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if self.finished {
            return;
        }
        match &self.place {
            Place::Bucket(bucket) => bucket.remove_later(&self.id, MANIFEST),
            Place::Folder(root) => {
                let path = root.join(draft_name(&self.id));
                if let Err(error) = fs::remove_dir_all(&path) {
                    tracing::warn!(path = %path.display(), %error, "a broken backup is left");
                }
            }
        }
    }
}

impl Kept {
    fn bytes(&self, part: &PartEntry) -> io::Result<Box<dyn Read + Send>> {
        match &self.place {
            Place::Bucket(bucket) => Ok(Box::new(bucket.open(&self.manifest.id, &part.file))),
            Place::Folder(root) => {
                Ok(Box::new(File::open(root.join(&self.manifest.id).join(&part.file))?))
            }
        }
    }

    /// Reads the rows of one of its files.
    ///
    /// # Errors
    /// The place's, or it is encrypted and no key fits.
    pub fn read(&self, part: &PartEntry) -> io::Result<PartReader> {
        let keys = self.is_sealed().then_some(&self.identities);
        PartReader::new(self.bytes(part)?, keys)
    }

    /// Compares one of its files with what was written: every row, or every byte where there is no key.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check(&self, part: &PartEntry) -> io::Result<()> {
        match self.is_readable() {
            true => self.read(part)?.finish(part),
            false => part.check_bytes(self.bytes(part)?),
        }
    }

    fn is_sealed(&self) -> bool {
        !self.manifest.recipients.is_empty()
    }

    /// Whether its rows can be read: they are not encrypted, or there are keys.
    pub fn is_readable(&self) -> bool {
        !self.is_sealed() || !self.identities.is_empty()
    }

    /// Where it is.
    pub fn text(&self) -> String {
        format!("{}/{}", self.place.text(), self.manifest.id)
    }

    /// A folder of this machine with room for a cluster.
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
