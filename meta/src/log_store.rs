//! Stores the Raft log and vote in one redb file. A write is acknowledged after its fsync. A failed
//! write is reported to Raft, which then stops the node.

use crate::{
    log_entry::LogEntry,
    log_format::{self, LogFormat, VALUES},
    raft_types::{Entry, LogId, MetaRaft, Vote},
};
use openraft::{
    LogState, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use redb::{
    Database, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable, WriteTransaction,
};
use serde::{Serialize, de::DeserializeOwned};
use shardline_meta_client::codec::{self, CodecError, Encoded};
use shardline_model::version::{ClusterVersion, NewerFormat};
use std::{fmt::Debug, io, ops::RangeBounds, path::Path, sync::Arc};

/// The name of the file in a node's directory.
pub(crate) const FILE: &str = "log.redb";

const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";

/// A replication read stops after the entry that reaches this size, in bytes. Even with the largest
/// change, the batch fits one frame.
const READ_BYTES_MAX: usize = 8 << 20;

/// redb's cache, in bytes. The log is short-lived and mostly read from its end.
const CACHE_BYTES: usize = 32 << 20;

/// A low-level failure: a redb error, an I/O error or corrupt data.
type Failure = Box<dyn std::error::Error + Send + Sync>;

type EntriesTable = ReadOnlyTable<u64, &'static [u8]>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    #[error(transparent)]
    Newer(#[from] NewerFormat),
    #[error(transparent)]
    Storage(#[from] redb::Error),
}

/// The Raft log store. Clones share the file.
#[derive(Clone)]
pub(crate) struct LogStore {
    database: Arc<Database>,
}

impl LogStore {
    /// Opens or creates the file.
    pub(crate) fn open(path: &Path) -> Result<Self, OpenError> {
        let database = Database::builder().set_cache_size(CACHE_BYTES).create(path);
        let mut database = database.map_err(redb::Error::from)?;
        // Reads verify no checksum, and a damaged entry may still decode.
        if !database.check_integrity().map_err(redb::Error::from)? {
            tracing::warn!(path = %path.display(), "the metadata log was damaged, and is repaired");
        }
        Self::over(database)
    }

    /// Wraps an open database. A log in a newer format is rejected and left unchanged.
    pub(crate) fn over(database: Database) -> Result<Self, OpenError> {
        let write = database.begin_write().map_err(redb::Error::from)?;
        let format = log_format::raise(&write, ClusterVersion::FIRST)?;
        NewerFormat::check("the Raft log", format.0.0, ClusterVersion::CURRENT.0)?;
        write.open_table(format.entries()).map_err(redb::Error::from)?;
        write.commit().map_err(redb::Error::from)?;
        Ok(Self { database: Arc::new(database) })
    }

    /// Migrates the file to the format of a cluster version, unless it has that or a later one.
    pub(crate) fn migrate(&self, version: ClusterVersion) -> Result<(), redb::Error> {
        let write = self.database.begin_write()?;
        log_format::raise(&write, version)?;
        Ok(write.commit()?)
    }

    fn read_entries(&self) -> Result<(LogFormat, EntriesTable), redb::Error> {
        let read = self.database.begin_read()?;
        let format = LogFormat::of(&read.open_table(VALUES)?)?;
        Ok((format, read.open_table(format.entries())?))
    }

    /// Runs one write transaction on a blocking thread. Dropping the future does not cancel it;
    /// Raft issues its writes sequentially.
    async fn write<F>(&self, durability: Durability, work: F) -> Result<(), Failure>
    where
        F: FnOnce(&WriteTransaction) -> Result<(), Failure> + Send + 'static,
    {
        let database = self.database.clone();
        let writing = tokio::task::spawn_blocking(move || {
            let mut write = database.begin_write()?;
            write.set_durability(durability)?;
            work(&write)?;
            write.commit()?;
            Ok(())
        });
        writing.await?
    }

    async fn put<T: Serialize>(
        &self,
        name: &'static str,
        value: &T,
        durability: Durability,
    ) -> Result<(), Failure> {
        let bytes = postcard::to_vec(value)?;
        self.write(durability, move |write| {
            write.open_table(VALUES)?.insert(name, bytes.as_slice())?;
            Ok(())
        })
        .await
    }

    fn get<T: DeserializeOwned>(&self, name: &'static str) -> Result<Option<T>, Failure> {
        let values = self.database.begin_read()?.open_table(VALUES)?;
        let found = values.get(name)?;
        Ok(found.map(|bytes| postcard::from_bytes(bytes.value())).transpose()?)
    }

    fn entries(
        &self,
        range: impl RangeBounds<u64>,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, Failure> {
        let (format, table) = self.read_entries()?;
        let mut entries = Vec::new();
        let mut bytes_read = 0;
        for item in table.range((range.start_bound().cloned(), range.end_bound().cloned()))? {
            let (_, bytes) = item?;
            entries.push(decode(format, bytes.value())?);
            bytes_read += bytes.value().len();
            if bytes_read >= bytes_max {
                break;
            }
        }
        Ok(entries)
    }

    fn last_entry(&self) -> Result<Option<Entry>, Failure> {
        let (format, table) = self.read_entries()?;
        let last = table.last()?;
        last.map(|(_, bytes)| decode(format, bytes.value())).transpose()
    }
}

impl RaftLogReader<MetaRaft> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let read = self.entries(range, usize::MAX);
        read.map_err(io::Error::other)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.get(VOTE).map_err(io::Error::other)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let read = self.entries(start..end, READ_BYTES_MAX);
        read.map_err(io::Error::other)
    }
}

impl RaftLogStorage<MetaRaft> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<MetaRaft>> {
        let last_purged_log_id = self.get::<LogId>(PURGED).map_err(io::Error::other)?;
        let last_entry = self.last_entry().map_err(io::Error::other)?;
        let last_log_id = last_entry.map(|entry| entry.log_id).or(last_purged_log_id);
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let saved = self.put(VOTE, vote, Durability::Immediate).await;
        saved.map_err(io::Error::other)
    }

    /// Not durable: it only lets a restarted node apply its log before contacting the leader.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let saved = self.put(COMMITTED, &committed, Durability::None).await;
        saved.map_err(io::Error::other)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let read = self.get::<Option<LogId>>(COMMITTED);
        let read = read.map(Option::flatten);
        read.map_err(io::Error::other)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<MetaRaft>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let encoded = entries
            .into_iter()
            .map(|entry| Ok((entry.log_id.index, codec::encode(&LogEntry::from(entry))?)))
            .collect::<Result<Vec<_>, CodecError>>();
        let written = match encoded {
            Ok(encoded) => self.write(Durability::Immediate, |write| insert(write, encoded)).await,
            Err(error) => Err(error.into()),
        };
        match written {
            Ok(()) => {
                callback.io_completed(Ok(()));
                Ok(())
            }
            Err(failure) => {
                callback.io_completed(Err(io::Error::other(failure.to_string())));
                Err(io::Error::other(failure))
            }
        }
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let first = last.map_or(0, |last| last.index + 1);
        let truncated = self.write(Durability::Immediate, move |write| {
            write.open_table(format_of(write)?.entries())?.retain_in(first.., |_, _| false)?;
            Ok(())
        });
        let truncated = truncated.await;
        truncated.map_err(io::Error::other)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let purged = self.write(Durability::Immediate, move |write| {
            let bytes = postcard::to_vec(&log_id)?;
            write.open_table(VALUES)?.insert(PURGED, bytes.as_slice())?;
            write
                .open_table(format_of(write)?.entries())?
                .retain_in(..=log_id.index, |_, _| false)?;
            Ok(())
        });
        purged.await.map_err(io::Error::other)
    }
}

fn format_of(write: &WriteTransaction) -> Result<LogFormat, redb::Error> {
    LogFormat::of(&write.open_table(VALUES)?)
}

fn decode(format: LogFormat, stored: &[u8]) -> Result<Entry, Failure> {
    let (version, bytes) = format.unpack(stored)?;
    Ok(codec::decode::<LogEntry>(version, bytes)?.into())
}

/// Inserts entries by index. The first entry of a newer version migrates the file.
fn insert(write: &WriteTransaction, encoded: Vec<(u64, Encoded)>) -> Result<(), Failure> {
    let newest = encoded.iter().map(|(_, entry)| entry.version).max().unwrap_or_default();
    let format = log_format::raise(write, newest)?;
    let mut table = write.open_table(format.entries())?;
    for (index, entry) in encoded {
        table.insert(index, format.pack(&entry).as_slice())?;
    }
    Ok(())
}
