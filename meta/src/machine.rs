//! The state machine under Raft: applies committed entries to [`State`], feeds the hub,
//! and keeps one snapshot on disk. Applying writes nothing: after a restart the state is
//! the snapshot plus the log.

use crate::{
    command::{Command, CommandResult, MetaRaft},
    snapshot_file::{self, SnapshotFileError},
    state::State,
    watch_feed::WatchFeed,
};
use openraft::{
    AnyError, Entry, EntryPayload, LogId, OptionalSend, RaftSnapshotBuilder, Snapshot,
    SnapshotMeta, StorageError, StorageIOError, StoredMembership, storage::RaftStateMachine,
};
use parking_lot::Mutex;
use shardline_meta_client::codec::{self, CodecError, Encoded};
use shardline_model::version::ClusterVersion;
use std::{
    io::Cursor,
    path::{Path, PathBuf},
    sync::Arc,
};

type Meta = SnapshotMeta<u64, openraft::BasicNode>;
type Result<T, E = StorageError<u64>> = std::result::Result<T, E>;

/// Precedes the body's version in a snapshot's id, the only part of Raft's snapshot messages that
/// is ours. The first release treats ids as opaque, and writes none with this mark.
const VERSION_MARK: &str = "-v";

/// Returns the version in which the body of a snapshot is encoded.
fn body_version(meta: &Meta) -> ClusterVersion {
    let marked = meta.snapshot_id.rsplit_once(VERSION_MARK);
    marked.and_then(|(_, version)| version.parse().ok()).map(ClusterVersion).unwrap_or_default()
}

/// Why the stored state cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum MachineError {
    /// The snapshot file cannot be read.
    #[error(transparent)]
    File(#[from] SnapshotFileError),
    /// The snapshot file is intact, but its content cannot be decoded.
    #[error("the snapshot in {} has an unrecognized format", folder.display())]
    Content {
        /// The data directory.
        folder: PathBuf,
        /// The underlying error.
        #[source]
        source: CodecError,
    },
}

/// The state machine. Clones share their state; Raft applies through one of them.
#[derive(Clone)]
pub(crate) struct Machine {
    shared: Arc<MachineState>,
}

struct MachineState {
    folder: PathBuf,
    at: Mutex<AppliedState>,
    hub: WatchFeed,
    /// Held while the snapshot file is read or written.
    file: tokio::sync::Mutex<()>,
}

/// The state and its position in the log.
#[derive(Clone, Default)]
pub(crate) struct AppliedState {
    pub(crate) state: State,
    pub(crate) applied: Option<LogId<u64>>,
    pub(crate) membership: StoredMembership<u64, openraft::BasicNode>,
}

impl Machine {
    /// Loads the snapshot in `folder`, or starts empty if there is none.
    pub(crate) fn open(folder: &Path) -> Result<Self, MachineError> {
        let at = match snapshot_file::read(folder)? {
            None => AppliedState::default(),
            Some(snapshot_file::SnapshotParts { version, meta, body }) => {
                let content = |source| MachineError::Content { folder: folder.to_owned(), source };
                let meta: Meta = codec::decode(version, &meta).map_err(content)?;
                let state = codec::decode(version, &body).map_err(content)?;
                AppliedState { state, applied: meta.last_log_id, membership: meta.last_membership }
            }
        };
        Ok(Self::at(folder, at))
    }

    /// Creates a machine in this state, which keeps its snapshot in `folder`.
    pub(crate) fn at(folder: &Path, at: AppliedState) -> Self {
        let hub = WatchFeed::new(at.state.catalog.clone());
        let shared = MachineState {
            folder: folder.to_owned(),
            at: Mutex::new(at),
            hub,
            file: tokio::sync::Mutex::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    pub(crate) fn hub(&self) -> &WatchFeed {
        &self.shared.hub
    }

    /// Calls `look` on the applied state. Keep it short: it blocks applying entries.
    pub(crate) fn with_state<T>(&self, look: impl FnOnce(&State) -> T) -> T {
        look(&self.shared.at.lock().state)
    }

    #[expect(clippy::result_large_err, reason = "the error is openraft's, and ends the node")]
    fn apply_entry(&self, entry: Entry<MetaRaft>) -> Result<CommandResult> {
        let id = entry.log_id;
        let failed = |error: AnyError| StorageError::from(StorageIOError::apply(id, error));
        let mut at = self.shared.at.lock();
        at.applied = Some(id);
        let command = match entry.payload {
            EntryPayload::Blank => return Ok(CommandResult::Nothing),
            EntryPayload::Membership(membership) => {
                at.membership = StoredMembership::new(Some(id), membership);
                return Ok(CommandResult::Nothing);
            }
            EntryPayload::Normal(command) => command,
        };
        let before = at.state.epoch();
        let outcome = at
            .state
            .apply(id.leader_id.term, &command)
            .map_err(|error| failed(AnyError::new(&error)))?;
        match &command {
            Command::Change { change, .. } if at.state.epoch() != before => {
                let pushed = self.shared.hub.push(at.state.catalog.clone(), change);
                pushed.map_err(|error| failed(AnyError::new(&error)))?;
            }
            Command::Plant { .. } => self.shared.hub.reset(at.state.catalog.clone()),
            _ => {}
        }
        Ok(outcome)
    }

    async fn save(&self, meta: &Meta, body: Arc<Vec<u8>>) -> Result<()> {
        let failed = |error: AnyError| {
            StorageError::from(StorageIOError::write_snapshot(Some(meta.signature()), error))
        };
        let encoded = codec::encode(meta).map_err(|error| failed(AnyError::new(&error)))?;
        let version = body_version(meta);
        let folder = self.shared.folder.clone();
        let write = move || snapshot_file::write(&folder, version, &encoded.bytes, &body);
        match tokio::task::spawn_blocking(write).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(failed(AnyError::new(&error))),
            Err(error) => Err(failed(AnyError::new(&error))),
        }
    }
}

impl RaftSnapshotBuilder<MetaRaft> for Machine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<MetaRaft>> {
        let at = self.shared.at.lock().clone();
        let index = at.applied.map_or(0, |applied| applied.index);
        let term = at.applied.map_or(0, |applied| applied.leader_id.term);
        let failed =
            |error: AnyError| StorageError::from(StorageIOError::write_snapshot(None, error));
        let encode = move || codec::encode(&at.state);
        let Encoded { version, bytes } = match tokio::task::spawn_blocking(encode).await {
            Ok(Ok(encoded)) => encoded,
            Ok(Err(error)) => return Err(failed(AnyError::new(&error))),
            Err(error) => return Err(failed(AnyError::new(&error))),
        };
        let meta = Meta {
            last_log_id: at.applied,
            last_membership: at.membership,
            snapshot_id: format!("{term}-{index}{VERSION_MARK}{version}"),
        };
        let body = Arc::new(bytes);
        let file = self.shared.file.lock().await;
        self.save(&meta, body.clone()).await?;
        drop(file);
        let body = Arc::unwrap_or_clone(body);
        Ok(Snapshot { meta, snapshot: Box::new(Cursor::new(body)) })
    }
}

impl RaftStateMachine<MetaRaft> for Machine {
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId<u64>>, StoredMembership<u64, openraft::BasicNode>)> {
        let at = self.shared.at.lock();
        Ok((at.applied, at.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<CommandResult>>
    where
        I: IntoIterator<Item = Entry<MetaRaft>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut outcomes = Vec::new();
        for entry in entries {
            outcomes.push(self.apply_entry(entry)?);
        }
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>> {
        Ok(Box::new(Cursor::new(Vec::new())))
    }

    async fn install_snapshot(
        &mut self,
        meta: &Meta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<()> {
        let body = Arc::new(snapshot.into_inner());
        let state = codec::decode::<State>(body_version(meta), &body).map_err(|error| {
            StorageError::from(StorageIOError::read_snapshot(
                Some(meta.signature()),
                AnyError::new(&error),
            ))
        })?;
        let file = self.shared.file.lock().await;
        self.save(meta, body).await?;
        drop(file);
        let mut at = self.shared.at.lock();
        self.shared.hub.reset(state.catalog.clone());
        *at = AppliedState {
            state,
            applied: meta.last_log_id,
            membership: meta.last_membership.clone(),
        };
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<MetaRaft>>> {
        let failed =
            |error: AnyError| StorageError::from(StorageIOError::read_snapshot(None, error));
        let file = self.shared.file.lock().await;
        let folder = self.shared.folder.clone();
        let read = tokio::task::spawn_blocking(move || snapshot_file::read(&folder)).await;
        drop(file);
        let stored = read
            .map_err(|error| failed(AnyError::new(&error)))?
            .map_err(|error| failed(AnyError::new(&error)))?;
        let Some(snapshot_file::SnapshotParts { version, meta, body }) = stored else {
            return Ok(None);
        };
        let meta = codec::decode(version, &meta).map_err(|error| failed(AnyError::new(&error)))?;
        Ok(Some(Snapshot { meta, snapshot: Box::new(Cursor::new(body)) }))
    }
}
