//! Rebuilds a replica that is broken or has diverged, from a verified primary. GTIDs do not prove equal
//! rows, so its old data is saved first. If the primary is known to lack some, nothing is erased unless that succeeds.

use crate::{
    Supervisor,
    blocked_copy::break_deadlocks,
    claim::{Claim, Premise},
    gtid::GtidHistory,
    probe::{ServerProbe, ServerStatus, ShardProbe},
    provision::{MEMORY_TABLE, USER_TABLES, empty, provision, require_clonable},
    readable::{self, Coverage},
    record::GroupRecord,
    salvage,
};
use shardline_admin::{
    dialect::Dialect,
    error::OperationError,
    server::{Server, place},
};
use shardline_backup::{archive::failed_replay, server_dump::check_definitions};
use shardline_local::replicas::NOT_KEPT;
use shardline_local::{
    saved::{KEEP_DAYS, SavedData, spare_bytes},
    servers::LocalShards,
};
use shardline_model::{
    catalog::{ServerAddress, Shard},
    differing_replicas::differs,
    retention_clock::RetentionClock,
    supervision::{FailoverPolicy, NoteKind},
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::task::JoinHandle;

/// Minimum interval between attempts to rebuild a replica.
const REBUILD_PAUSE: Duration = Duration::from_secs(10);

/// Why a replica is rebuilt.
#[derive(PartialEq, Eq)]
pub(super) enum Cause {
    /// It cannot tell what it has received.
    DamagedFiles,
    Other(String),
}

impl Cause {
    fn text(&self) -> &str {
        match self {
            Self::DamagedFiles => "its relay log or replication metadata is damaged",
            Self::Other(text) => text,
        }
    }
}

/// A replica that has been rebuilt, and may still be replaying the binlog.
struct Rebuilt {
    address: ServerAddress,
    /// Where it gets its data from.
    source: &'static str,
}

/// The rebuilds of one shard. Only one runs at a time, so that the other replicas keep their data.
#[derive(Default)]
pub(super) struct Rebuilds {
    /// When each replica was last seen being rebuilt.
    tried: BTreeMap<String, Instant>,
    last: Option<(ServerAddress, JoinHandle<Option<Rebuilt>>)>,
    /// The last rebuilt replica, and the history with which it has caught up.
    catching_up: Option<(Rebuilt, Option<GtidHistory>)>,
}

impl Rebuilds {
    /// Notes the end of a rebuild. Call it before a probe, so that no command is based on a state
    /// from the middle of one.
    pub(super) async fn reap(&mut self) {
        let Some((replica, task)) = self.last.take_if(|(_, task)| task.is_finished()) else {
            return;
        };
        if let Ok(Some(rebuilt)) = task.await {
            self.catching_up = Some((rebuilt, None));
        } else {
            self.catching_up = None;
            // A replica that keeps failing must not starve the others.
            self.tried.insert(place(&replica), Instant::now());
        }
    }

    /// Notes whether the last rebuilt replica has caught up, or has left.
    pub(super) fn observe(&mut self, look: &ShardProbe) {
        let Some((Rebuilt { address, .. }, target)) = &mut self.catching_up else { return };
        let Some(primary) = look.primary.status() else { return };
        let target = target.get_or_insert_with(|| primary.history.clone());
        let replica =
            look.replicas.iter().find(|it| it.address == *address).and_then(ServerProbe::status);
        // After a failover, the target may have commits that no server kept.
        if replica.is_none_or(|it| it.history.contains(target)) || !primary.history.contains(target)
        {
            self.catching_up = None;
        }
    }

    /// Whether the replica is being rebuilt. It gets no other commands meanwhile.
    pub(super) fn is_busy(&self, replica: &ServerAddress) -> bool {
        self.last.as_ref().is_some_and(|(address, _)| address == replica)
    }

    /// Whether no rebuild runs, and enough time has passed since the replica's last one.
    pub(super) fn is_due(&self, replica: &ServerAddress) -> bool {
        self.last.is_none()
            && self.catching_up.as_ref().is_none_or(|(other, _)| other.address == *replica)
            && self.tried.get(&place(replica)).is_none_or(|at| at.elapsed() >= REBUILD_PAUSE)
    }

    /// Starts a rebuild in the background.
    pub(super) fn begin(
        &mut self,
        supervisor: &Arc<Supervisor>,
        shard: &Arc<Shard>,
        saved: &SavedData,
        replica: Claim,
        cause: Cause,
    ) {
        let address = replica.address.clone();
        let is_repeated = self.tried.insert(place(&address), Instant::now()).is_some();
        let rebuild = Rebuild {
            is_repeated,
            supervisor: supervisor.clone(),
            shard: shard.clone(),
            saved: saved.clone(),
            local: supervisor.local.get().filter(|local| local.runs(&address)).cloned(),
            name: place(&address),
            cause,
        };
        self.last = Some((address, tokio::spawn(rebuild.run(replica))));
    }
}

/// The rebuild of one replica.
struct Rebuild {
    supervisor: Arc<Supervisor>,
    shard: Arc<Shard>,
    saved: SavedData,
    /// Present if this process runs the replica's server.
    local: Option<Arc<LocalShards>>,
    name: String,
    cause: Cause,
    /// Whether the replica has been rebuilt before. A replay of the binlog may be what breaks it.
    is_repeated: bool,
}

/// What is kept of a replica.
enum Salvage {
    /// The primary has everything.
    Nothing,
    /// A file was written to this directory.
    File(PathBuf),
    /// The data directory is to be moved into this directory.
    DataDirectory(PathBuf),
}

impl Rebuild {
    /// Rebuilds the replica, and writes the outcome to the journal.
    async fn run(self, replica: Claim) -> Option<Rebuilt> {
        let (name, reason) = (&self.name, self.cause.text());
        let rebuilt = self.rebuild(replica).await;
        let (kind, text) = match &rebuilt {
            Ok(Rebuilt { source, .. }) => {
                (NoteKind::Done, format!("replica {name} was rebuilt from {source}"))
            }
            Err(error) => (
                NoteKind::Refused,
                format!(
                    "replica {name} is unusable: {reason}; cannot rebuild it: {}",
                    error.message
                ),
            ),
        };
        self.supervisor.note(&self.shard, kind, &text).await;
        rebuilt.ok()
    }

    async fn rebuild(&self, mut replica: Claim) -> Result<Rebuilt, OperationError> {
        let Self { supervisor, shard, name, .. } = self;
        // A former primary must take no writes, even if it cannot be rebuilt.
        let status = replica.status().await?;
        if !status.read_only {
            replica.step_down().await?;
        }
        let has_data = !status.is_being_replaced()
            && (!status.history.is_empty() || replica.is_busy(USER_TABLES).await?);
        if has_data
            && self.local.is_none()
            && supervisor.catalog().supervision.policy != FailoverPolicy::Auto
        {
            let text = "that requires the auto policy: shardline shard failover auto";
            return Err(OperationError::precondition("policy", text));
        }
        self.local.iter().try_for_each(|local| local.check_replaceable(&replica.address))?;
        let replays_log = self.local.is_some()
            && !self.is_repeated
            && !shardline_model::replay::is_forbidden(&supervisor.catalog())
            && supervisor.member(&shard.primary).can_seed_from_log().await?;
        if !replays_log && replica.dialect == Dialect::Mysql {
            self.check_clone(&mut replica).await?;
        }
        let mut coverage = Coverage::Complete;
        if has_data {
            // The claim's connection is idle meanwhile.
            replica.execute("SET SESSION wait_timeout = 604800").await?;
            coverage = readable::check(supervisor.member(&shard.primary)).await?;
        }
        // A replay may fail, and then only a dump can rebuild the replica.
        if has_data && replica.dialect == Dialect::Mariadb {
            let catalog = supervisor.catalog();
            tokio::select! {
                checked = check_definitions(&shard.primary, &replica.account, &catalog) => checked?,
                never = break_deadlocks(supervisor.member(&shard.primary)) => match never {},
            }
        }
        let salvage = self.save(&mut replica, coverage).await?;

        let kept = match &salvage {
            Salvage::Nothing => "it has no data that the primary lacks".to_owned(),
            Salvage::File(path) | Salvage::DataDirectory(path) => format!(
                "what only it has is kept for {KEEP_DAYS} days in {} on the supervisor's host",
                path.display()
            ),
        };
        let text = format!("rebuilding replica {name} ({kept}): {}", self.cause.text());
        supervisor.note(shard, NoteKind::Decided, &text).await;
        if status.replication.as_ref().is_some_and(|it| it.apply_failed) {
            supervisor.propose(failed_replay::mark(&supervisor.catalog(), shard.id)).await?;
        }
        // Saving can take hours.
        let premise = Premise::new(shard, None);
        premise.confirm(&supervisor.meta).await?;
        supervisor.verified_primary(shard).await?;

        let address = replica.address.clone();
        if let Some(local) = &self.local {
            let keep_in: Option<&Path> = match &salvage {
                Salvage::DataDirectory(path) => Some(path),
                Salvage::File(_) | Salvage::Nothing => None,
            };
            // No claim protects its files, but once it is down only this process restarts it.
            replica.execute("SHUTDOWN").await?;
            local.rebuild(&address, keep_in).await.inspect_err(|error| {
                // The replica still has its data, which the next attempt saves again.
                if let Some(entry) = keep_in.filter(|_| error.code == NOT_KEPT) {
                    drop(std::fs::remove_dir_all(entry));
                }
            })?;
            replica = supervisor.claim(&address, &premise).await?;
        } else {
            empty(&mut replica).await?;
        }
        supervisor.update_record(shard, |record| record.forget_data(name)).await?;

        let rebuilt = |source| Rebuilt { address, source };
        if replays_log {
            // With a new server id it accepts all events. The next probe decides who acknowledges.
            replica.follow(&shard.primary, false).await?;
            return Ok(rebuilt("the primary's binary log"));
        }
        provision(shard, replica, &supervisor.meta).await?;
        Ok(rebuilt("a copy of the primary"))
    }

    /// Fails if a clone would be no better than the replica, before that is erased.
    async fn check_clone(&self, replica: &mut Claim) -> Result<(), OperationError> {
        let primary = &self.shard.primary;
        let mut source = Server::connect(&place(primary), primary, &replica.account).await?;
        // One that has stopped is rebuilt anyway: commits may be waiting for it.
        if replica.status().await?.is_connected()
            && let Some(table) = source.texts(MEMORY_TABLE).await?.pop()
        {
            let text = format!(
                "every restart empties {}; convert it from MEMORY to InnoDB",
                table.join(".")
            );
            return Err(OperationError::precondition("clone", text));
        }
        require_clonable(&mut source).await
    }

    fn create_entry(&self) -> Result<PathBuf, OperationError> {
        self.saved.create(
            &format!("{}-{}", self.shard.name, self.name),
            RetentionClock::of(&self.supervisor.catalog()),
        )
    }

    /// Whether the replica may have rows that the primary has lost without a trace in its GTIDs. If a
    /// replica disagrees with its own primary, either may be the damaged one.
    async fn may_be_better_copy(
        &self,
        replica: &mut Claim,
        status: &ServerStatus,
        has_extra: bool,
    ) -> Result<bool, OperationError> {
        let has_failed = status.replication.as_ref().is_some_and(|it| it.apply_failed);
        let catalog = self.supervisor.catalog();
        if (status.has_source(&place(&self.shard.primary)) && (has_extra || has_failed))
            || differs(&catalog, &self.shard, &self.name)
        {
            return Ok(true);
        }
        let on_primary = self.supervisor.member(&self.shard.primary).table_names(&catalog).await?;
        Ok(replica.table_names(&catalog).await?.missing_in(&on_primary, &catalog).is_some())
    }

    /// Stops the replica's replication, and saves what the primary may lack.
    async fn save(
        &self,
        replica: &mut Claim,
        coverage: Coverage,
    ) -> Result<Salvage, OperationError> {
        if replica.status().await?.is_being_replaced() {
            // The attempt that marked it had saved its data.
            return Ok(Salvage::Nothing);
        }
        replica.step_down().await?;
        let is_damaged = self.cause == Cause::DamagedFiles;
        if is_damaged && self.local.is_none() {
            let text = "only its relay log may have some commits; copy those files, then run RESET REPLICA ALL on it";
            return Err(OperationError::precondition("relay_log", text));
        }
        let is_drained = !is_damaged && replica.apply_all().await.is_ok();
        let status = replica.status().await?;
        let record = GroupRecord::of(&self.supervisor.catalog(), &self.shard);
        let known = record.server(&self.name);
        let shared =
            known.shared_with(&self.supervisor.verified_primary(&self.shard).await?.history);

        // An apply error suggests changes that were never logged. Moving a directory costs little.
        // Saved transactions must not have the mark of an incomplete copy, which a replay would spread.
        let is_logged = !known.has_lost_data
            && !status.history.is_incomplete()
            && (is_drained || self.local.is_none());
        let has_undo_data =
            self.supervisor.member(&self.shard.primary).may_lack_undo_data().await?;
        let has_extra = !shared.contains(&status.received());
        if is_drained && salvage::databases(replica).await?.is_empty() {
            return Ok(Salvage::Nothing);
        }
        let mut needs_all = !is_logged
            || coverage == Coverage::Partial
            || self.may_be_better_copy(replica, &status, has_extra).await?;

        let directory = self.create_entry()?;
        if has_undo_data && let Err(error) = salvage::save_binlog(replica, &directory).await {
            if self.local.is_some() {
                return Ok(Salvage::DataDirectory(directory));
            }
            return Err(error).inspect_err(|_| drop(std::fs::remove_dir(&directory)));
        }
        if is_logged
            && has_extra
            && let Err(error) = salvage::save_transactions(replica, &shared, &directory).await
        {
            tracing::warn!(replica = self.name, %error, "cannot save the extra transactions");
            needs_all = true;
        }

        match self.save_all(replica, &directory, needs_all).await {
            Err(error) if !needs_all => {
                let text =
                    format!("cannot save all data of replica {}: {}", self.name, error.message);
                self.supervisor.note(&self.shard, NoteKind::Refused, &text).await;
                let is_empty = std::fs::remove_dir(&directory).is_ok();
                Ok(if is_empty { Salvage::Nothing } else { Salvage::File(directory) })
            }
            saved => saved.inspect_err(|_| drop(std::fs::remove_dir_all(&directory))),
        }
    }

    /// Saves all of the replica's data. Unless that is required, it may take half of the free disk space.
    async fn save_all(
        &self,
        replica: &mut Claim,
        directory: &Path,
        is_required: bool,
    ) -> Result<Salvage, OperationError> {
        let Some(local) = &self.local else {
            let bytes_max =
                if is_required { u64::MAX } else { spare_bytes(directory).unwrap_or(0) };
            salvage::save_dump(replica, directory, &self.supervisor.catalog(), bytes_max).await?;
            return Ok(Salvage::File(directory.to_owned()));
        };
        if !is_required && !local.has_room_for_copy(&replica.address).await {
            return Err(OperationError::precondition("disk", salvage::NO_ROOM));
        }
        Ok(Salvage::DataDirectory(directory.to_owned()))
    }
}
