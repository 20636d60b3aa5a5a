//! The failover supervisor: monitors shards that have replicas, keeps each server in the role that
//! the catalog assigns, and replaces a dead primary. [`group`] decides, [`watch`] probes and
//! executes, and [`failover`] and [`switchover`] replace a primary. [`standalone`] verifies the
//! shards without replicas.
//!
//! Every proxy process runs a supervisor. Only that of the live proxy with the smallest id acts, as
//! confirmed by a metadata quorum. Safety does not depend on there being only one: every critical
//! step is either a conditional catalog change or a statement run under a [`claim`].

pub mod gtid;
pub mod lost_commits;
pub mod probe;
pub mod record;

mod accepted_tables;
mod binlog_coverage;
mod binlog_rollover;
mod blocked_copy;
mod candidates;
mod defects;
pub mod group;
mod recent_changes;
mod sequences;
mod skipped;

#[cfg(test)]
mod simulation;

mod acknowledge;
mod applier_settings;
pub mod claim;
mod commands;
mod generation;
mod injected;
mod interventions;
mod log_events;
mod log_gaps;
pub mod member;
mod missing_tables;
mod outage;
mod relay_log;
mod restart_watch;
mod stop_replica;

pub mod data_marks;
mod expiry;
mod failover;
pub mod forced;
mod outdated_binlog;
mod outdated_tables;
pub mod provision;
mod readable;
mod rebuild;
mod restart_check;
mod salvage;
pub mod saved_rows;
pub mod staging_table;
pub mod standalone;
pub mod switchover;
mod waiting_commits;
mod watch;
pub mod witnesses;

pub use switchover::SwitchoverResult;

use claim::{Claim, Premise};
use member::Member;
use outage::Outage;
use parking_lot::Mutex;
use probe::ServerStatus;
use record::GroupRecord;
use shardline_admin::error::OperationError;
use shardline_base::{Policy, Shutdown, Tasks, chain};
use shardline_local::{saved::SavedData, servers::LocalShards};
use shardline_meta_client::{ClusterStatus, MetaClient, ProposeError};
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    change::{Change, ChangeResult},
    id::{Epoch, Incarnation, ShardId},
    supervision::{FailoverPolicy, NOTE_BYTES_MAX, NoteKind},
};
use shardline_mysql::account::Account;
use standalone::VerifiedServer;
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, atomic::AtomicU64},
    time::{Duration, Instant},
};
use watch::ShardWatcher;

/// Interval between checks of leadership and of the shard list.
const LEAD_PAUSE: Duration = Duration::from_millis(500);
/// Number of standby supervisors that observe alongside the leader.
const UNDERSTUDIES: usize = 2;
/// Timeout for configuring the servers' roles at cluster startup.
const SET_UP_MAX: Duration = Duration::from_secs(60);
/// A healthy proxy renews its lease more often than this.
const RENEWED_MS: u64 = 4_000;
/// Catalog record kind for shards in which only other zones acknowledge. Its text is the primary.
const DISTANT: &str = "distant-replicas";
/// Attempts to change a shard's record while other processes change it too.
const RECORD_ATTEMPTS: u32 = 5;
/// Polling interval.
const PAUSE: Duration = Duration::from_millis(5);

/// Why a supervisor operation failed.
#[derive(Debug, thiserror::Error)]
pub enum SupervisorError {
    /// The metadata service is unavailable or returned an error.
    #[error("metadata service: {0}")]
    Metadata(String),
    /// A concurrent change invalidated the operation.
    #[error("{0}")]
    Moved(String),
    /// An operation on a server failed.
    #[error(transparent)]
    Member(#[from] member::MemberError),
    /// The operation is not possible in the current state.
    #[error("{0}")]
    Refused(String),
}

impl From<ProposeError> for SupervisorError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Rejected(why) => SupervisorError::Moved(why.reason),
            error => SupervisorError::Metadata(chain(&error)),
        }
    }
}

/// The role of a process's supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SupervisorRole {
    /// Probes the servers and acts.
    Leader,
    /// Standby: probes only. The leader may fail together with a primary, and a leader of an
    /// earlier release does not record which replicas have every write.
    Standby,
    /// Idle.
    None,
}

impl SupervisorRole {
    fn looks_on(self) -> Self {
        match self {
            SupervisorRole::Leader | SupervisorRole::Standby => SupervisorRole::Standby,
            SupervisorRole::None => SupervisorRole::None,
        }
    }
}

/// Returns the incarnation under which this process serves, if it holds a lease.
type Incarnations = Box<dyn Fn() -> Option<Incarnation> + Send + Sync>;

/// The supervisor of one process.
pub struct Supervisor {
    meta: Arc<MetaClient>,
    account: Account,
    local: OnceLock<Arc<LocalShards>>,
    /// Without a place for what only a replica has, no replica is rebuilt.
    saved: OnceLock<SavedData>,
    /// The number of files of rows that this process has saved.
    saved_files: AtomicU64,
    incarnation: OnceLock<Incarnations>,
    part: Mutex<SupervisorRole>,
    /// The watch tasks, by shard and by whether it is standalone.
    watched: Mutex<BTreeMap<(ShardId, bool), Shutdown>>,
    verified: Mutex<BTreeMap<ShardId, Arc<tokio::sync::Mutex<Option<VerifiedServer>>>>>,
    /// The last comparison of each server with its binary log, and the start time of that process.
    comparisons: Mutex<BTreeMap<String, (u64, outdated_tables::Comparison)>>,
    runtime: tokio::runtime::Handle,
}

impl std::fmt::Debug for Supervisor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Supervisor").field("part", &self.part).finish_non_exhaustive()
    }
}

impl Supervisor {
    /// Creates a supervisor that logs in to the servers as `account`.
    pub fn new(meta: Arc<MetaClient>, account: Account) -> Arc<Self> {
        Arc::new(Supervisor {
            meta,
            account,
            local: OnceLock::new(),
            saved: OnceLock::new(),
            saved_files: AtomicU64::new(0),
            incarnation: OnceLock::new(),
            part: Mutex::new(SupervisorRole::None),
            watched: Mutex::default(),
            verified: Mutex::default(),
            comparisons: Mutex::default(),
            runtime: tokio::runtime::Handle::current(),
        })
    }

    /// Registers the local servers that this process manages.
    pub fn set_local(&self, local: Arc<LocalShards>) {
        // Called once, during process setup.
        let _ = self.local.set(local.clone());
        self.set_saved_data(local.saved_data());
    }

    /// Sets where a rebuild saves the data that only its replica has.
    pub fn set_saved_data(&self, saved: SavedData) {
        let _ = self.saved.set(saved);
    }

    /// Registers the callback that returns this process's incarnation.
    pub fn set_incarnation(
        &self,
        incarnation: impl Fn() -> Option<Incarnation> + Send + Sync + 'static,
    ) {
        let _ = self.incarnation.set(Box::new(incarnation));
    }

    /// Configures every server's role before the cluster is used, without failing over. Returns
    /// when every primary accepts writes or needs a repair, which only a running proxy can make.
    ///
    /// # Errors
    /// A shard's primary does not accept writes in time.
    pub async fn set_up(self: &Arc<Self>) -> Result<(), String> {
        let deadline = Instant::now() + SET_UP_MAX;
        let shards: Vec<Arc<Shard>> = self.catalog().shards.values().cloned().collect();
        let grouped = shards.into_iter().filter(|shard| !shard.replicas.is_empty());
        let all = grouped.map(|shard| async move {
            let mut watch = ShardWatcher::new(self.clone(), shard.id);
            loop {
                watch.tick(Some(FailoverPolicy::Off)).await;
                match watch.serves() {
                    Ok(()) => return Ok(()),
                    Err(reason) if watch.needs_repair() => {
                        tracing::error!(shard = %shard.name, reason, "the shard cannot commit; see `shardline shard journal`");
                        return Ok(());
                    }
                    Err(reason) if Instant::now() >= deadline => {
                        return Err(format!("shard {}: {reason}", shard.name));
                    }
                    Err(_) => tokio::time::sleep(PAUSE * 10).await,
                }
            }
        });
        futures_util::future::try_join_all(all).await.map(|_| ())
    }

    /// Supervises all shards until shutdown.
    pub async fn run(self: Arc<Self>, stop: Shutdown) {
        // After a panic, the tasks of the previous run are gone.
        self.watched.lock().clear();
        let tasks = Tasks::new("supervisor", &stop);
        let mut outage = Outage::default();
        let supervisor = self.clone();
        tasks.spawn_restarting("saved data", move |stop| {
            let work = supervisor.clone().expire_saved_data();
            async move {
                stop.or(work).await;
            }
        });
        loop {
            let asked = Instant::now();
            let status = self.status().await.ok().filter(|status| status.confirmed);
            let part = self.find_part(status.as_ref());
            if let Some(text) =
                outage.step(asked..Instant::now(), status.is_some(), part == SupervisorRole::Leader)
            {
                for shard in self.catalog().shards.values().filter(|one| !one.replicas.is_empty()) {
                    self.note(shard, NoteKind::Refused, &text).await;
                }
            }
            let before = std::mem::replace(&mut *self.part.lock(), part);
            if before != part {
                tracing::info!(?part, "supervisor role changed");
            }
            self.follow_shards(&tasks);
            if part == SupervisorRole::Leader {
                self.drop_unused_records().await;
            }
            if stop.or(tokio::time::sleep(LEAD_PAUSE)).await.is_none() {
                break;
            }
        }
        tasks.stop_within(Duration::from_secs(2)).await;
    }

    /// Keeps one watch task running for each shard.
    fn follow_shards(self: &Arc<Self>, tasks: &Tasks) {
        let catalog = self.catalog();
        let mut watched = self.watched.lock();
        self.verified.lock().retain(|id, _| catalog.shards.contains_key(id));
        watched.retain(|(id, is_standalone), stop| {
            let stays = catalog
                .shards
                .get(id)
                .is_some_and(|shard| shard.replicas.is_empty() == *is_standalone);
            if !stays {
                stop.trigger();
            }
            stays
        });
        for shard in catalog.shards.values() {
            let is_standalone = shard.replicas.is_empty();
            watched.entry((shard.id, is_standalone)).or_insert_with(|| {
                let stop = tasks.shutdown().child();
                let (supervisor, id, own_stop) = (self.clone(), shard.id, stop.clone());
                let start = move || {
                    let (supervisor, stop) = (supervisor.clone(), own_stop.clone());
                    async move {
                        if is_standalone {
                            supervisor.watch_standalone(id, &stop).await;
                        } else {
                            let watcher = ShardWatcher::new(supervisor.clone(), id);
                            tokio::join!(
                                watcher.run(stop.clone()),
                                supervisor.keep_witnesses(id, &stop),
                                supervisor.keep_data_marks(id, &stop)
                            );
                        }
                    }
                };
                let watching =
                    shardline_base::run_restarting("shard supervisor", stop.clone(), start);
                tasks.spawn(format!("supervisor of {}", shard.name), Policy::Isolated, watching);
                stop
            });
        }
    }

    /// Whether this process is the leading supervisor.
    pub fn leads(&self) -> bool {
        self.part() == SupervisorRole::Leader
    }

    fn part(&self) -> SupervisorRole {
        *self.part.lock()
    }

    /// Derives this process's role: the live lease with the smallest proxy id leads. Without a
    /// quorum there is no leader, and a supervisor that was probing continues as a standby.
    fn find_part(&self, confirmed: Option<&ClusterStatus>) -> SupervisorRole {
        let mine = self.incarnation.get().and_then(|incarnation| incarnation());
        let (Some(mine), Some(status)) = (mine, confirmed) else { return self.part().looks_on() };
        let own = status.leases.iter().find(|lease| lease.incarnation == mine);
        let before =
            own.map(|own| status.leases.iter().filter(|one| one.proxy < own.proxy).count());
        match before {
            Some(0) => SupervisorRole::Leader,
            Some(1..=UNDERSTUDIES) => SupervisorRole::Standby,
            Some(_) | None => SupervisorRole::None,
        }
    }

    /// Clones the current catalog. Holding the client's snapshot would keep the proxy from
    /// acknowledging newer epochs.
    fn catalog(&self) -> Catalog {
        Catalog::clone(&self.meta.catalog())
    }

    async fn propose(&self, change: Change) -> Result<ChangeResult, SupervisorError> {
        Ok(self.meta.propose(change).await?)
    }

    /// Changes a shard's record, provided that the shard's servers keep their roles.
    async fn update_record(
        &self,
        shard: &Shard,
        update: impl Fn(&mut GroupRecord),
    ) -> Result<(), SupervisorError> {
        for _ in 0..RECORD_ATTEMPTS {
            let catalog = self.catalog();
            if catalog.shards.get(&shard.id).is_none_or(|now| **now != *shard) {
                break;
            }
            let mut record = GroupRecord::of(&catalog, shard);
            update(&mut record);
            match self.propose(record.change(&catalog, shard.id)).await {
                Err(SupervisorError::Moved(_)) => tokio::time::sleep(PAUSE * 4).await,
                stored => return stored.map(drop),
            }
        }
        Err(SupervisorError::Moved("the shard's servers changed concurrently".to_owned()))
    }

    /// Drops the records of removed shards.
    async fn drop_unused_records(&self) {
        let catalog = self.catalog();
        for kind in data_marks::KINDS.map(data_marks::MarkKind::record_kind).into_iter().chain([
            record::KIND,
            accepted_tables::KIND,
            shardline_backup::archive::failed_replay::KIND,
        ]) {
            for (name, stored) in catalog.records.get(kind).into_iter().flatten() {
                if catalog.shards.values().all(|shard| shard.id.to_string() != *name) {
                    let (kind, name) = (kind.to_owned(), name.clone());
                    // The next round tries again.
                    drop(
                        self.propose(Change::DropRecord { kind, name, from: stored.version }).await,
                    );
                }
            }
        }
    }

    /// Returns the primary's status, if it is still the process that was verified.
    async fn verified_primary(&self, shard: &Shard) -> Result<ServerStatus, SupervisorError> {
        let record = GroupRecord::of(&self.catalog(), shard);
        let status = self.member(&shard.primary).status().await?;
        if record.is_verified(&status) {
            return Ok(status);
        }
        Err(SupervisorError::Moved("the primary has restarted or changed".to_owned()))
    }

    /// Writes an entry to the journal, and always to the log.
    pub async fn note(&self, shard: &Shard, kind: NoteKind, text: &str) {
        tracing::warn!(shard = %shard.name, %kind, "{text}");
        let cut = text.floor_char_boundary(NOTE_BYTES_MAX);
        // Skip repeated attempts, which would push their cause out of the journal.
        let supervision = self.meta.catalog().supervision.clone();
        let notes = supervision.journal.iter().rev().filter(|note| note.shard == shard.id);
        let mut attempts =
            notes.take_while(|note| matches!(note.kind, NoteKind::Decided | NoteKind::Refused));
        if attempts.any(|note| note.text == text[..cut]) {
            return;
        }
        let change = Change::NoteSupervision {
            shard: shard.id,
            at_unix_s: shardline_base::unix_s(),
            kind,
            text: text[..cut].to_owned(),
        };
        if let Err(error) = self.propose(change).await {
            tracing::warn!(shard = %shard.name, %error, "cannot write journal entry");
        }
    }

    /// Waits until every live proxy has adopted the epoch `since`; proxies with expired leases do
    /// not serve. A proxy in a schema change does not report its epoch, and that change may be
    /// waiting for the dead server. So after `patience`, a proxy that renews its lease is assumed
    /// to have the catalog, which arrives over the same channel.
    async fn wait_for_proxies(
        &self,
        since: Epoch,
        limit: Duration,
        patience: Duration,
    ) -> Result<(), SupervisorError> {
        let begun = Instant::now();
        let deadline = begun + limit;
        loop {
            let patient = begun.elapsed() < patience;
            let status = self.status().await?;
            let behind: Vec<String> = status
                .leases
                .iter()
                .filter(|lease| lease.admits_by.is_none_or(|epoch| epoch < since))
                .filter(|lease| patient || lease.renewed_ms_ago.is_none_or(|ms| ms > RENEWED_MS))
                .map(|lease| format!("{} ({})", lease.proxy, lease.registration.address))
                .collect();
            if status.confirmed && status.epoch >= since && behind.is_empty() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let who = behind.join(", ");
                let seconds = limit.as_secs_f32();
                let text =
                    format!("proxies {who} did not adopt the new catalog within {seconds:.1} s");
                return Err(SupervisorError::Refused(text));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn claim(
        &self,
        server: &ServerAddress,
        premise: &Premise,
    ) -> Result<Claim, SupervisorError> {
        Claim::new(self.member(server), premise, &self.meta).await
    }

    async fn status(&self) -> Result<ClusterStatus, SupervisorError> {
        let status = self.meta.cluster_status().await;
        status.map_err(|error| SupervisorError::Metadata(chain(&error)))
    }

    /// The version of the shard's cross-zone record, and whether it names the current primary.
    fn distant(catalog: &Catalog, shard: &Shard) -> Option<(Epoch, bool)> {
        let record = catalog.records.get(DISTANT)?.get(&shard.id.to_string())?;
        Some((record.version, *record.text == *shardline_admin::server::place(&shard.primary)))
    }

    /// Whether the catalog records that no replica in this primary's zone acknowledges.
    fn is_distant(catalog: &Catalog, shard: &Shard) -> bool {
        Self::distant(catalog, shard).is_some_and(|(_, of_this_primary)| of_this_primary)
    }

    /// Sets or clears the record that no replica in the primary's zone acknowledges.
    async fn set_distant(&self, shard: &Shard, on: bool) -> Result<(), SupervisorError> {
        let known = Self::distant(&self.catalog(), shard);
        let (kind, name) = (DISTANT.to_owned(), shard.id.to_string());
        let change = match (on, known) {
            (true, Some((_, true))) | (false, None) => return Ok(()),
            (true, known) => Change::PutRecord {
                kind,
                name,
                from: known.map(|(version, _)| version),
                text: shardline_admin::server::place(&shard.primary),
            },
            (false, Some((from, _))) => Change::DropRecord { kind, name, from },
        };
        self.propose(change).await.map(|_| ())
    }

    /// Clears a former primary's cross-zone record, so it cannot apply if that primary returns.
    async fn forget_distant(&self, shard: &Shard) -> Result<(), SupervisorError> {
        match Self::distant(&self.catalog(), shard) {
            Some((_, false)) => self.set_distant(shard, false).await,
            Some((_, true)) | None => Ok(()),
        }
    }

    fn member(&self, address: &ServerAddress) -> Member {
        Member::new(address.clone(), self.account.clone())
    }
}

impl From<SupervisorError> for OperationError {
    fn from(error: SupervisorError) -> Self {
        let text = error.to_string();
        match error {
            SupervisorError::Metadata(_) => Self::unavailable("metadata", text),
            SupervisorError::Moved(_) => Self::precondition("changed_meanwhile", text)
                .hint("retry; run `shardline shard journal` to see what happened"),
            SupervisorError::Member(_) => Self::unavailable("server", text),
            SupervisorError::Refused(_) => Self::precondition("refused", text),
        }
    }
}
