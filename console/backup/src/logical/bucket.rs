//! S3-compatible object storage for backups, behind blocking readers and writers. Background
//! threads transfer the chunks, so each open file holds only a few chunks in memory.

use futures_util::TryStreamExt;
use object_store::{
    ObjectStore, ObjectStoreExt, PutMode, PutPayload, aws::AmazonS3Builder,
    path::Path as ObjectPath,
};
use shardline_admin::error::OperationError;
use shardline_base::chain;
use std::{
    future::Future,
    io::{self, Read, Write},
    sync::{
        Arc,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
};
use tokio::runtime::Handle;

/// URL prefix of an object storage location.
pub const SCHEME: &str = "s3://";
/// Chunk size. S3 requires parts of at least 5 MiB, and at most 10,000 per object.
const CHUNK_BYTES: usize = 8 << 20;
/// Number of chunks queued per file for upload or reading.
const CHUNKS_AHEAD: usize = 1;

/// A key prefix in a bucket.
#[derive(Clone, Debug)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    url: String,
    prefix: String,
    /// The runtime that owns the connections.
    runtime: Handle,
}

/// A message from a writer to its upload thread.
enum UploadChunk {
    Bytes(Vec<u8>),
    End,
}

struct Upload {
    full: Vec<u8>,
    pieces: SyncSender<UploadChunk>,
    ended: Receiver<io::Result<()>>,
}

struct Download {
    piece: io::Cursor<bytes::Bytes>,
    pieces: Receiver<io::Result<bytes::Bytes>>,
}

fn broken(action: &str, name: &str, why: &str) -> OperationError {
    OperationError::unavailable("object_storage", format!("cannot {action} {name}: {why}")).hint(
        "check AWS_ENDPOINT_URL, AWS_REGION, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the \
         environment of the Shardline process that handles the request",
    )
}

fn lost() -> io::Error {
    io::Error::other("lost the connection to object storage")
}

impl Bucket {
    /// Opens `s3://BUCKET/PREFIX`, taking the endpoint and credentials from the environment.
    pub fn at(url: &str) -> Result<Self, OperationError> {
        let rest = url.strip_prefix(SCHEME).unwrap_or(url);
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let runtime = Handle::try_current()
            .map_err(|error| OperationError::failed("threads", error.to_string()))?;
        let built = AmazonS3Builder::from_env().with_bucket_name(bucket).build();
        let store = built.map_err(|error| broken("use", url, &chain(&error)))?;
        let prefix = prefix.trim_matches('/').to_owned();
        Ok(Self {
            store: Arc::new(store),
            url: url.trim_end_matches('/').to_owned(),
            prefix,
            runtime,
        })
    }

    /// The location's URL, without a trailing slash.
    pub fn url(&self) -> &str {
        &self.url
    }

    fn path(&self, id: &str, name: &str) -> ObjectPath {
        ObjectPath::from(format!("{}/{id}/{name}", self.prefix))
    }

    /// Runs a request on the bucket's runtime, so any thread can call it.
    async fn run_request<T: Send + 'static>(
        &self,
        action: &str,
        name: &str,
        asked: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Result<T, OperationError> {
        let name = format!("{}/{name}", self.url);
        match self.runtime.spawn(asked).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => Err(broken(action, &name, &chain(&error))),
            Err(error) => Err(broken(action, &name, &error.to_string())),
        }
    }

    /// Reads a whole object of at most `bytes_max` bytes; `None` if it does not exist.
    pub async fn read(
        &self,
        id: &str,
        name: &str,
        bytes_max: u64,
    ) -> Result<Option<Vec<u8>>, OperationError> {
        let (store, path) = (self.store.clone(), self.path(id, name));
        let asked = async move {
            match store.get(&path).await {
                Ok(found) if found.meta.size > bytes_max => Err(object_store::Error::Generic {
                    store: "S3",
                    source: format!("object is larger than {bytes_max} bytes").into(),
                }),
                Ok(found) => Ok(Some(found.bytes().await?.to_vec())),
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                Err(error) => Err(error),
            }
        };
        self.run_request("read", &format!("{id}/{name}"), asked).await
    }

    /// Writes a small object in one request.
    pub async fn write(&self, id: &str, name: &str, bytes: Vec<u8>) -> Result<(), OperationError> {
        let (store, path) = (self.store.clone(), self.path(id, name));
        let asked = async move { store.put(&path, PutPayload::from(bytes)).await.map(|_| ()) };
        self.run_request("write", &format!("{id}/{name}"), asked).await
    }

    /// Creates an empty object. Returns false if it exists. That is atomic if the store has conditional writes.
    pub(super) async fn claim(&self, id: &str, name: &str) -> Result<bool, OperationError> {
        let (store, path) = (self.store.clone(), self.path(id, name));
        let asked = async move {
            match store.head(&path).await {
                Err(object_store::Error::NotFound { .. }) => {}
                found => return found.map(|_| false),
            }
            match store.put_opts(&path, PutPayload::new(), PutMode::Create.into()).await {
                Ok(_) => Ok(true),
                Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                Err(_) => store.put(&path, PutPayload::new()).await.map(|_| true),
            }
        };
        self.run_request("write", &format!("{id}/{name}"), asked).await
    }

    /// Lists all object names, relative to the prefix.
    pub async fn names(&self) -> Result<Vec<String>, OperationError> {
        let (store, prefix) = (self.store.clone(), ObjectPath::from(self.prefix.as_str()));
        let asked = async move {
            let below = |path: ObjectPath| {
                let parts: Option<Vec<String>> = path
                    .prefix_match(&prefix)
                    .map(|parts| parts.map(|part| part.as_ref().to_owned()).collect());
                parts.unwrap_or_default().join("/")
            };
            let found = store.list(Some(&prefix)).map_ok(|object| object.location);
            let found: Vec<ObjectPath> = found.try_collect().await?;
            Ok(found.into_iter().map(below).collect())
        };
        self.run_request("list", "", asked).await
    }

    /// Deletes an object if it exists.
    pub(crate) async fn delete(&self, id: &str, name: &str) -> Result<(), OperationError> {
        let (store, path) = (self.store.clone(), self.path(id, name));
        let asked = async move {
            match store.delete(&path).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                deleted => deleted,
            }
        };
        self.run_request("remove", &format!("{id}/{name}"), asked).await
    }

    /// Deletes a backup, starting with the object `first`. Returns whether anything existed.
    pub(super) async fn remove(&self, id: &str, first: &str) -> Result<bool, OperationError> {
        let (store, folder) = (self.store.clone(), self.path(id, ""));
        let first = self.path(id, first);
        let asked = async move {
            let mut all: Vec<ObjectPath> =
                store.list(Some(&folder)).map_ok(|object| object.location).try_collect().await?;
            all.sort_by_key(|path| *path != first);
            for path in &all {
                store.delete(path).await?;
            }
            Ok(!all.is_empty())
        };
        self.run_request("remove", id, asked).await
    }

    /// Deletes the files of a backup whose names start with `prefix`.
    pub(super) async fn remove_files(&self, id: &str, prefix: &str) -> Result<(), OperationError> {
        let (store, folder, prefix) = (self.store.clone(), self.path(id, ""), prefix.to_owned());
        let asked = async move {
            let all: Vec<ObjectPath> =
                store.list(Some(&folder)).map_ok(|object| object.location).try_collect().await?;
            for path in
                all.iter().filter(|it| it.filename().is_some_and(|it| it.starts_with(&prefix)))
            {
                store.delete(path).await?;
            }
            Ok(())
        };
        self.run_request("remove", id, asked).await
    }

    /// Deletes a backup in the background, for callers that cannot await.
    pub(super) fn remove_later(&self, id: &str, first: &str) {
        let (bucket, id, first) = (self.clone(), id.to_owned(), first.to_owned());
        self.runtime.spawn(async move {
            if let Err(error) = bucket.remove(&id, &first).await {
                tracing::warn!(id, %error, "cannot remove incomplete backup");
            }
        });
    }

    /// Starts a multipart upload.
    pub(super) fn create(&self, id: &str, name: &str) -> impl super::store::Output + use<> {
        let (pieces, waiting) = sync_channel(CHUNKS_AHEAD);
        let (end, ended) = sync_channel(1);
        let (store, path, runtime) =
            (self.store.clone(), self.path(id, name), self.runtime.clone());
        self.runtime.spawn_blocking(move || {
            let sent = runtime.block_on(async { store.put_multipart(&path).await });
            let sent = sent.and_then(|mut upload| {
                loop {
                    match waiting.recv() {
                        Ok(UploadChunk::Bytes(bytes)) => {
                            runtime.block_on(upload.put_part(PutPayload::from(bytes)))?;
                        }
                        Ok(UploadChunk::End) => {
                            break runtime.block_on(upload.complete()).map(|_| ());
                        }
                        // The writer was dropped.
                        Err(_) => break runtime.block_on(upload.abort()),
                    }
                }
            });
            // The writer may be gone.
            let _ = end.send(sent.map_err(|error| io::Error::other(chain(&error))));
        });
        Upload { full: Vec::new(), pieces, ended }
    }

    /// Opens an object for streaming reads.
    pub(super) fn open(&self, id: &str, name: &str) -> impl Read + Send + use<> {
        let (piece, pieces) = sync_channel(CHUNKS_AHEAD);
        let (store, path, runtime) =
            (self.store.clone(), self.path(id, name), self.runtime.clone());
        self.runtime.spawn_blocking(move || {
            // One request per chunk, so a slow reader does not hold a request open.
            let failed = |error: object_store::Error| io::Error::other(chain(&error));
            let size = match runtime.block_on(async { store.head(&path).await }) {
                Ok(found) => found.size,
                Err(error) => return drop(piece.send(Err(failed(error)))),
            };
            let mut at = 0;
            while at < size {
                let until = size.min(at + CHUNK_BYTES as u64);
                let read = runtime.block_on(async {
                    match (at, until) {
                        // Not every store returns a partial response for a full range.
                        (0, until) if until == size => store.get(&path).await?.bytes().await,
                        (at, until) => store.get_range(&path, at..until).await,
                    }
                });
                let ends = read.is_err();
                if piece.send(read.map_err(failed)).is_err() || ends {
                    return;
                }
                at = until;
            }
        });
        Download { piece: io::Cursor::default(), pieces }
    }
}

impl Upload {
    fn send(&mut self, piece: UploadChunk) -> io::Result<()> {
        if self.pieces.send(piece).is_ok() {
            return Ok(());
        }
        Err(self.ended.recv().ok().and_then(Result::err).unwrap_or_else(lost))
    }
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.full.reserve(CHUNK_BYTES.saturating_sub(self.full.len()).min(CHUNK_BYTES));
        let room = CHUNK_BYTES - self.full.len();
        let taken = &bytes[..bytes.len().min(room)];
        self.full.extend_from_slice(taken);
        if self.full.len() == CHUNK_BYTES {
            let full = std::mem::take(&mut self.full);
            self.send(UploadChunk::Bytes(full))?;
        }
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl super::store::Output for Upload {
    fn keep(mut self: Box<Self>) -> io::Result<()> {
        let last = std::mem::take(&mut self.full);
        if !last.is_empty() {
            self.send(UploadChunk::Bytes(last))?;
        }
        self.send(UploadChunk::End)?;
        self.ended.recv().unwrap_or_else(|_| Err(lost()))
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.piece.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            match self.pieces.recv() {
                Ok(piece) => self.piece = io::Cursor::new(piece?),
                Err(_) => return Ok(0),
            }
        }
    }
}
