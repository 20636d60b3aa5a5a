//! The state machine under Raft: applies committed entries to [`State`], feeds the hub,
//! and keeps one snapshot on disk. Applying writes nothing: after a restart the state is
//! the snapshot plus the log.

use crate::{
    command::{Command, CommandResult},
    raft_messages::SnapshotHeader,
    raft_types::{Entry, LogId, MetaRaft, Snapshot, SnapshotMeta, StoredMembership},
    snapshot_file::{self, SnapshotFileError},
    state::State,
    watch_feed::WatchFeed,
};
use futures_util::{Stream, TryStreamExt};
use openraft::{
    EntryPayload, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use parking_lot::Mutex;
use shardline_meta_client::codec::{self, CodecError, Encoded};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::task::spawn_blocking;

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
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

impl Machine {
    /// Loads the snapshot in `folder`, or starts empty if there is none.
    pub(crate) fn open(folder: &Path) -> Result<Self, MachineError> {
        let at = match snapshot_file::read(folder)? {
            None => AppliedState::default(),
            Some(snapshot_file::SnapshotParts { version, meta, body }) => {
                let content = |source| MachineError::Content { folder: folder.to_owned(), source };
                let meta =
                    codec::decode::<SnapshotHeader>(version, &meta).map_err(content)?.into_meta();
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

    /// Applies entries that no client waits for.
    pub(crate) fn replay(&self, entries: impl IntoIterator<Item = Entry>) -> io::Result<()> {
        entries.into_iter().try_for_each(|entry| self.apply_entry(entry).map(drop))
    }

    fn apply_entry(&self, entry: Entry) -> io::Result<CommandResult> {
        let id = entry.log_id;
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
        let outcome = at.state.apply(id.leader_id.term, &command).map_err(io::Error::other)?;
        match &command {
            Command::Change { change, .. } if at.state.epoch() != before => {
                let pushed = self.shared.hub.push(at.state.catalog.clone(), change);
                pushed.map_err(io::Error::other)?;
            }
            Command::Plant { .. } => self.shared.hub.reset(at.state.catalog.clone()),
            _ => {}
        }
        Ok(outcome)
    }

    /// Replaces the snapshot file, and gives the snapshot back.
    async fn save(&self, snapshot: Snapshot) -> io::Result<Snapshot> {
        let version = snapshot.snapshot.version;
        let header = SnapshotHeader::new(snapshot.meta.clone(), version);
        let header = codec::encode(&header).map_err(io::Error::other)?;
        let folder = self.shared.folder.clone();
        let _file = self.shared.file.lock().await;
        let write = move || {
            snapshot_file::write(&folder, version, &header.bytes, &snapshot.snapshot.bytes)
                .map(|()| snapshot)
        };
        spawn_blocking(write).await?.map_err(io::Error::other)
    }
}

impl RaftSnapshotBuilder<MetaRaft> for Machine {
    type SnapshotData = Encoded;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let AppliedState { state, applied, membership } = self.shared.at.lock().clone();
        let body = spawn_blocking(move || codec::encode(&state)).await?;
        let meta = SnapshotMeta { last_log_id: applied, last_membership: membership };
        self.save(Snapshot { meta, snapshot: body.map_err(io::Error::other)? }).await
    }
}

impl RaftStateMachine<MetaRaft> for Machine {
    type SnapshotData = Encoded;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let at = self.shared.at.lock();
        Ok((at.applied, at.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<MetaRaft>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let result = self.apply_entry(entry)?;
            if let Some(responder) = responder {
                responder.send(result);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, body: Encoded) -> io::Result<()> {
        let state: State = codec::decode(body.version, &body.bytes).map_err(io::Error::other)?;
        let meta = self.save(Snapshot { meta: meta.clone(), snapshot: body }).await?.meta;
        let mut at = self.shared.at.lock();
        self.shared.hub.reset(state.catalog.clone());
        *at = AppliedState { state, applied: meta.last_log_id, membership: meta.last_membership };
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let file = self.shared.file.lock().await;
        let folder = self.shared.folder.clone();
        let read = spawn_blocking(move || snapshot_file::read(&folder)).await?;
        drop(file);
        let Some(snapshot_file::SnapshotParts { version, meta, body }) =
            read.map_err(io::Error::other)?
        else {
            return Ok(None);
        };
        let header: SnapshotHeader = codec::decode(version, &meta).map_err(io::Error::other)?;
        Ok(Some(Snapshot { meta: header.into_meta(), snapshot: Encoded { version, bytes: body } }))
    }
}
