//! Reads the directory of a stopped node, and replaces it with the start of a new generation. The
//! caller decides which catalog that generation gets.

use crate::{
    bootstrap,
    log_store::{self, LogStore, OpenError},
    machine::{self, Machine, MachineError},
    raft_types::{StoredMembership, Vote, log_id},
    retirement,
    snapshot_file::{self, SnapshotFileError},
    state::State,
};
use futures_util::future::BoxFuture;
use openraft::{
    BasicNode, Membership, RaftLogReader, RaftSnapshotBuilder,
    storage::{RaftLogStorage, RaftStateMachine},
};
use shardline_base::{chain, unix_s};
use shardline_meta_client::generation::Generation;
use shardline_model::{
    catalog::Catalog,
    id::{Incarnation, TableId},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    os::unix::fs::{MetadataExt, chown},
    path::{Path, PathBuf},
    sync::Arc,
};

const FILES: [&str; 2] = [snapshot_file::FILE, log_store::FILE];

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Why a node's directory cannot be recovered.
#[derive(Debug, thiserror::Error)]
#[error("cannot recover the metadata in {}: {reason}", folder.display())]
pub struct RecoveryError {
    folder: PathBuf,
    reason: String,
}

/// What a metadata service stores, apart from its leases.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    /// The catalog.
    pub catalog: Catalog,
    /// The next AUTO_INCREMENT value of each table.
    pub sequences: BTreeMap<TableId, u64>,
    /// The incarnations that may have left state on the shards.
    pub incarnations: BTreeSet<Incarnation>,
}

/// The content of a node's directory.
#[derive(Debug)]
pub struct Survivor {
    /// The catalog after the entries that the node knew to be committed.
    pub committed: Catalog,
    /// The state after all its entries. A later leader may have replaced the last ones.
    pub latest: Metadata,
}

/// The directory of a stopped node. While this exists, no node can start on its log.
pub struct NodeDirectory {
    folder: PathBuf,
    _log: Option<LogStore>,
    /// Its content, or why it has none.
    pub survivor: Result<Survivor, String>,
}

impl NodeDirectory {
    /// Reads a directory, which may be missing, empty or damaged.
    ///
    /// # Errors
    /// A node is running in it, or a later release wrote it.
    pub fn open(folder: PathBuf) -> BoxFuture<'static, Result<Self, RecoveryError>> {
        Box::pin(async move {
            let refused = |reason: String| RecoveryError { folder: folder.clone(), reason };
            let path = folder.join(log_store::FILE);
            let exists = path.try_exists().map_err(|error| refused(error.to_string()))?;
            let log = match exists.then(|| LogStore::open(&path)) {
                None => Err("it has no Raft log".to_owned()),
                Some(Ok(log)) => Ok(log),
                Some(Err(OpenError::Storage(redb::Error::DatabaseAlreadyOpen))) => {
                    return Err(refused("its node is running; stop it first".into()));
                }
                Some(Err(OpenError::Newer(newer))) => return Err(refused(newer.to_string())),
                Some(Err(OpenError::Storage(error))) => Err(chain(&error)),
            };
            let survivor = match (log.clone(), Machine::open(&folder)) {
                (_, Err(MachineError::File(SnapshotFileError::Newer(newer)))) => {
                    return Err(refused(newer.to_string()));
                }
                (Ok(log), Ok(machine)) => replay(log, machine).await.map_err(|it| chain(&*it)),
                (Err(reason), _) => Err(reason),
                (_, Err(error)) => Err(chain(&error)),
            };
            Ok(Self { folder, _log: log.ok(), survivor })
        })
    }

    /// Returns its path.
    pub fn path(&self) -> &Path {
        &self.folder
    }

    /// Makes it a node of a new service with these voters, in the generation of the catalog's epoch.
    /// The old files stay in a subdirectory `before-recovery-TIME`.
    ///
    /// # Errors
    /// A file cannot be written. The node then either is unchanged or refuses to start.
    pub fn replace<'a>(
        &'a self,
        metadata: &'a Metadata,
        members: &'a BTreeMap<u64, String>,
    ) -> BoxFuture<'a, Result<(), RecoveryError>> {
        Box::pin(async move {
            let replaced = replace(&self.folder, metadata, members).await;
            replaced.map_err(|error| RecoveryError {
                folder: self.folder.clone(),
                reason: chain(&*error),
            })
        })
    }
}

async fn replay(mut log: LogStore, mut machine: Machine) -> Result<Survivor, Cause> {
    let first = machine.applied_state().await?.0.map_or(0, |applied| applied.index + 1);
    let mut entries = log.try_get_log_entries(first..).await?;
    if entries.first().is_some_and(|entry| entry.log_id.index != first) {
        return Err("its Raft log does not continue its snapshot".into());
    }
    let last_committed = log.read_committed().await?;
    let rest = entries.split_off(entries.partition_point(|it| Some(it.log_id) <= last_committed));
    machine.replay(entries)?;
    let committed = machine.with_state(|state| Catalog::clone(&state.catalog));
    machine.replay(rest)?;
    let latest = machine.with_state(|state| Metadata {
        catalog: Catalog::clone(&state.catalog),
        sequences: state.sequences.clone(),
        incarnations: state.incarnations.all().map(|(incarnation, _)| incarnation).collect(),
    });
    Ok(Survivor { committed, latest })
}

async fn replace(
    folder: &Path,
    metadata: &Metadata,
    members: &BTreeMap<u64, String>,
) -> Result<(), Cause> {
    // The node's own user must be able to open what root recovers.
    let absolute = std::path::absolute(folder)?;
    let owner =
        absolute.ancestors().find_map(|it| it.metadata().ok()).ok_or("no parent directory")?;
    let draft = folder.join("recovering");
    if draft.exists() {
        fs::remove_dir_all(&draft)?;
    }
    fs::create_dir_all(&draft)?;
    write_node(&draft, metadata, members).await?;
    if draft.metadata()?.uid() == 0 {
        for path in FILES.iter().map(|name| draft.join(name)).chain([absolute]) {
            chown(path, Some(owner.uid()), Some(owner.gid()))?;
        }
    }
    let mut names = (unix_s()..u64::MAX).map(|time| folder.join(format!("before-recovery-{time}")));
    let kept = names.find(|path| !path.exists()).ok_or("no name is free for the old files")?;
    for name in FILES.iter().filter(|name| folder.join(name).exists()) {
        fs::create_dir_all(&kept)?;
        fs::hard_link(folder.join(name), kept.join(name))?;
        File::open(&kept)?.sync_all()?;
    }
    retirement::mark(folder)?;
    for name in FILES {
        fs::rename(draft.join(name), folder.join(name))?;
        File::open(folder)?.sync_all()?;
    }
    fs::remove_dir(draft)?;
    for marker in [bootstrap::MARKER, retirement::MARKER].map(|name| folder.join(name)) {
        if marker.exists() {
            fs::remove_file(marker)?;
        }
    }
    Ok(File::open(folder)?.sync_all()?)
}

/// Writes a snapshot, and an empty log that continues it.
async fn write_node(
    folder: &Path,
    metadata: &Metadata,
    members: &BTreeMap<u64, String>,
) -> Result<(), Cause> {
    let first = Generation::of(metadata.catalog.epoch.0).first();
    let position = log_id(first, 0, first);
    let nodes: BTreeMap<_, _> =
        members.iter().map(|(id, address)| (*id, BasicNode::new(address))).collect();
    let voters = Membership::new(vec![members.keys().copied().collect()], nodes)?;
    let mut state = State::default();
    state.plant(&Arc::new(metadata.catalog.clone()), &metadata.incarnations);
    state.sequences.clone_from(&metadata.sequences);
    let membership = StoredMembership::new(Some(position), voters);
    let at = machine::AppliedState { state, applied: Some(position), membership };
    Machine::at(folder, at).build_snapshot().await?;
    let mut log = LogStore::open(&folder.join(log_store::FILE))?;
    log.migrate(metadata.catalog.version)?;
    log.purge(position).await?;
    Ok(log.save_vote(&Vote::new(first + 1, 0)).await?)
}
