//! The migration of the Raft log: when it happens, and that a crash at any write loses nothing.

use super::format::assert_released_content;
use crate::{
    command::Command,
    log_store::{LogStore, OpenError},
    raft_types::{Entry, log_id},
};
use openraft::{EntryPayload, RaftLogReader, storage::RaftLogStorageExt};
use parking_lot::Mutex;
use redb::{BackendError, Database, ReadableDatabase, StorageBackend, TableDefinition};
use shardline_formats::fixture;
use shardline_meta_client::rpc::RequestId;
use shardline_model::{
    change::Change,
    id::Epoch,
    version::{ClusterVersion, Requires},
};
use std::{io, sync::Arc};

/// The index after the last entry of the fixture.
fn next_index() -> u64 {
    fixture::json_lines("e6da92f/metadata/log.jsonl.gz").len() as u64 + 1
}

/// An in-memory file. Once `writes_left` is 0, it stays as kill -9 would leave it.
#[derive(Clone, Debug)]
struct File(Arc<Mutex<Content>>);

#[derive(Debug)]
struct Content {
    bytes: Vec<u8>,
    writes_left: usize,
}

impl File {
    fn new(bytes: Vec<u8>) -> Self {
        Self(Arc::new(Mutex::new(Content { bytes, writes_left: usize::MAX })))
    }

    fn copy(&self) -> Self {
        Self::new(self.0.lock().bytes.clone())
    }

    fn database(&self) -> Database {
        Database::builder().create_with_backend(self.clone()).expect("a database")
    }

    fn log(&self) -> LogStore {
        LogStore::over(self.database()).expect("a log")
    }

    /// Whether the table of entries opens as the released build opens it.
    fn released_build_opens(&self) -> bool {
        let entries: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
        let database = self.copy().database();
        let exists = database.begin_read().expect("a transaction").open_table(entries).is_ok();
        let opens = database.begin_write().expect("a transaction").open_table(entries).is_ok();
        assert_eq!(exists, opens, "the released build would start with an empty log");
        opens
    }

    fn change(&self, change: impl FnOnce(&mut Vec<u8>)) -> Result<(), BackendError> {
        let mut content = self.0.lock();
        content.writes_left =
            content.writes_left.checked_sub(1).ok_or_else(|| io::Error::other("killed"))?;
        change(&mut content.bytes);
        Ok(())
    }
}

impl StorageBackend for File {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().bytes.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        out.copy_from_slice(&self.0.lock().bytes[offset as usize..][..out.len()]);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.change(|bytes| bytes.resize(len as usize, 0))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.change(|_| ())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.change(|bytes| bytes[offset as usize..][..data.len()].copy_from_slice(data))
    }
}

fn entry(index: u64, change: Change) -> Entry {
    let request = RequestId { client: 1, number: index };
    let command = Command::Change { request, base: Epoch(0), change: Arc::new(change) };
    let log_id = log_id(3, 2, index);
    Entry { log_id, payload: EntryPayload::Normal(command) }
}

fn finalize(index: u64) -> Entry {
    entry(index, Change::FinalizeUpgrade(Requires, ClusterVersion::CURRENT))
}

#[tokio::test]
async fn the_log_keeps_the_released_format_until_the_upgrade_is_finalized() {
    let (file, index) = (File::new(fixture::bytes("e6da92f/metadata/log.redb.gz")), next_index());
    let mut log = file.log();
    let rename = entry(index, Change::SetCluster { name: "bank".to_owned() });
    log.blocking_append([rename]).await.expect("appended");
    assert!(file.released_build_opens());
    log.blocking_append([finalize(index + 1)]).await.expect("appended");
    assert!(!file.released_build_opens());
    assert_eq!(log.try_get_log_entries(index..).await.expect("read").len(), 2);
}

#[tokio::test]
async fn a_crash_at_any_write_of_the_migration_loses_nothing() {
    let (released, index) = (fixture::bytes("e6da92f/metadata/log.redb.gz"), next_index());
    for writes in 0..1_000 {
        let file = File::new(released.clone());
        let mut log = file.log();
        file.0.lock().writes_left = writes;
        let acknowledged = log.blocking_append([finalize(index)]).await.is_ok();

        let after_crash = file.copy();
        let migrated = !after_crash.released_build_opens();
        let mut log = after_crash.log();
        assert_released_content(&mut log).await;
        let appended = log.try_get_log_entries(index..).await.expect("read").len();
        assert_eq!(appended, usize::from(migrated), "after {writes} writes");
        if acknowledged {
            assert!(migrated && writes > 2, "acknowledged after {writes} writes");
            return;
        }
    }
    panic!("the migration does not end");
}

#[test]
fn a_newer_log_is_refused_with_both_versions() {
    let file = File::new(fixture::bytes("e6da92f/metadata/log.redb.gz"));
    file.log().migrate(ClusterVersion(99)).expect("marked");
    let Err(OpenError::Newer(newer)) = LogStore::over(file.database()) else { panic!("opened") };
    assert_eq!((newer.found, newer.supported), (99, ClusterVersion::CURRENT.0));
}
