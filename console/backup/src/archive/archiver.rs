//! The archiver: streams binlogs, records recovery points, takes dumps and applies retention.

use super::{
    clone::uncloned_table,
    directory::ArchiveDir,
    dump::{DumpSource, dump},
    follow::{Follower, position},
    inventory,
    mirror::ArchiveMirror,
    points::{PointRecorder, now_ms},
    record::{BaseDump, DumpFormat},
    replay_check::reaches_head,
    retention::purge_before,
    tools::Toolset,
    unresolved::wait_for_resolution,
};
use crate::{logical::worker_pool::WorkerPool, server_dump::DumpPosition};
use parking_lot::Mutex;
use shardline_admin::{dialect::Dialect, error::OperationError, server::Server};
use shardline_base::Shutdown;
use shardline_binlog::{Position, gtid::executed::ExecutedGtids};
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    id::ShardId,
};
use shardline_mysql::account::Account;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

/// Interval between recovery points.
const LOOK_PAUSE: Duration = Duration::from_secs(1);
/// Delay before a failed dump is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
const CLEAN_PAUSE: Duration = Duration::from_secs(3_600);
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// Archive settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchiverOptions {
    /// Interval between dumps of a shard, in hours.
    pub dump_every_h: u32,
    /// Retention period for point-in-time recovery, in days.
    pub keep_days: u32,
    /// Whether servers on this host get physical dumps instead of logical ones.
    pub files: bool,
}

/// Health of the archiver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiverHealth {
    /// Why recovery points are not being recorded, if they are not.
    pub trouble: Option<String>,
    /// The error of the last dump, if it failed.
    pub dumps: Option<String>,
    /// The error of the last upload to the mirror, if it failed.
    pub copies: Option<String>,
    /// Start of the last successful upload round, in Unix milliseconds.
    pub copied_ms: Option<u64>,
}

/// The archiver.
pub struct Archiver {
    /// The archive directory.
    pub place: ArchiveDir,
    /// Client of the metadata service.
    pub meta: Arc<MetaClient>,
    /// The account used to log in to the shards.
    pub account: Account,
    /// Archive settings.
    pub habits: ArchiverOptions,
    /// Health, shared with observers.
    pub health: Arc<Mutex<ArchiverHealth>>,
    /// The mirror in object storage, if any.
    pub copies: Option<ArchiveMirror>,
}

impl Archiver {
    /// Runs the archiver until shutdown.
    ///
    /// # Errors
    /// Another process holds the archive, the directory is unusable, or it has lost a file. The
    /// next run continues from what is left.
    pub async fn run(self, stop: Shutdown) -> Result<(), OperationError> {
        let cluster = self.meta.catalog().cluster.clone();
        let lock = self.place.take(&cluster)?;
        let crew = WorkerPool::start("archive", 2)?;
        let kept = crew.run(async move {
            let lost = inventory::watch(self.place.clone(), inventory::list(&self.place));
            tokio::select! {
                () = self.keep(&stop) => Ok(()),
                Ok(error) = tokio::spawn(lost) => Err(error),
            }
        });
        let kept = kept.await;
        drop(lock);
        kept
    }

    async fn keep(mut self, stop: &Shutdown) {
        let cluster = self.meta.catalog().cluster.clone();
        *self.health.lock() = ArchiverHealth::default();
        let keep_ms = u64::from(self.habits.keep_days) * DAY_MS;
        let copies = self.copies.take().map(|copies| {
            let (place, health) = (self.place.clone(), self.health.clone());
            tokio::spawn(copies.run(place, cluster, keep_ms, health, stop.clone()))
        });
        let (mut followers, mut points) = (BTreeMap::new(), PointRecorder::default());
        let (mut dumped, mut cleaned) = (BTreeSet::new(), None::<Instant>);
        let mut purge = None;
        let dumps = tokio::spawn(self.dumps().run(stop.clone()));
        while stop.or(tokio::time::sleep(LOOK_PAUSE)).await.is_some() {
            self.follow_all(&mut followers, stop);
            let looked = match self.is_dumped(&mut dumped) {
                true => points.look(&self.place, &self.meta, &self.account, &followers).await,
                false => Ok(()),
            };
            let trouble = followers.values().find_map(|one| one.copied.lock().trouble.clone());
            self.health.lock().trouble = trouble.or(looked.err().map(|error| error.message));
            if cleaned.is_none_or(|cleaned| cleaned.elapsed() >= CLEAN_PAUSE)
                && purge.as_ref().is_none_or(tokio::task::JoinHandle::is_finished)
            {
                cleaned = Some(Instant::now());
                let place = self.place.clone();
                purge = Some(tokio::task::spawn_blocking(move || {
                    if let Err(error) = purge_before(&place, now_ms().saturating_sub(keep_ms)) {
                        tracing::warn!(%error, "keeping expired archive files");
                    }
                }));
            }
        }
        dumps.abort();
        copies.iter().for_each(tokio::task::JoinHandle::abort);
    }

    /// Whether every shard has a dump. Until then, no point in time can be restored.
    fn is_dumped(&self, known: &mut BTreeSet<ShardId>) -> bool {
        let shards: Vec<ShardId> = self.meta.catalog().shards.keys().copied().collect();
        shards.into_iter().all(|shard| {
            let has_one = || self.place.bases(shard).is_ok_and(|bases| !bases.is_empty());
            known.contains(&shard) || (has_one() && known.insert(shard))
        })
    }

    /// Starts a follower for each new shard and forgets those of removed shards.
    fn follow_all(&self, followers: &mut BTreeMap<ShardId, Arc<Follower>>, stop: &Shutdown) {
        let catalog = self.meta.catalog();
        followers.retain(|shard, _| catalog.shards.contains_key(shard));
        for shard in catalog
            .shards
            .keys()
            .filter(|shard| !followers.contains_key(shard))
            .copied()
            .collect::<Vec<_>>()
        {
            let follower = Arc::new(Follower {
                place: self.place.clone(),
                shard,
                meta: self.meta.clone(),
                account: self.account.clone(),
                copied: Mutex::default(),
            });
            followers.insert(shard, follower.clone());
            let stop = stop.clone();
            tokio::spawn(async move { follower.run(&stop).await });
        }
    }

    fn dumps(&self) -> DumpScheduler {
        DumpScheduler {
            place: self.place.clone(),
            meta: self.meta.clone(),
            account: self.account.clone(),
            every_ms: u64::from(self.habits.dump_every_h) * HOUR_MS,
            files: self.habits.files,
            checked: BTreeMap::new(),
            health: self.health.clone(),
        }
    }
}

/// Takes dumps, one shard at a time.
struct DumpScheduler {
    place: ArchiveDir,
    meta: Arc<MetaClient>,
    account: Account,
    every_ms: u64,
    files: bool,
    /// The run of each shard to which a dump is known to lead.
    checked: BTreeMap<ShardId, u32>,
    health: Arc<Mutex<ArchiverHealth>>,
}

impl DumpScheduler {
    async fn run(mut self, stop: Shutdown) {
        while stop.or(tokio::time::sleep(LOOK_PAUSE)).await.is_some() {
            let shards: Vec<ShardId> = self.meta.catalog().shards.keys().copied().collect();
            for shard in shards {
                let kept = self.keep_up(shard).await;
                self.health.lock().dumps = kept.as_ref().err().map(|error| error.message.clone());
                if let Err(error) = kept {
                    tracing::warn!(%shard, %error, "cannot dump shard into the archive");
                    if stop.or(tokio::time::sleep(RETRY_PAUSE)).await.is_none() {
                        return;
                    }
                }
            }
        }
    }

    async fn is_replicating(
        &self,
        shard: &str,
        replica: &ServerAddress,
    ) -> Result<bool, OperationError> {
        let mut server = Server::connect(shard, replica, &self.account).await?;
        let columns = server.named("SHOW REPLICA STATUS").await?.into_iter().flatten();
        let threads = columns.filter(|(name, _)| name.ends_with("_running"));
        Ok(threads.filter(|(_, state)| state.as_deref() == Some("Yes")).count() == 2)
    }

    /// Dumps a shard when a dump is due, or at once if no dump connects to the current run.
    async fn keep_up(&mut self, shard: ShardId) -> Result<(), OperationError> {
        let (runs, bases) = (self.place.runs(shard)?, self.place.bases(shard)?);
        let Some(run) = runs.last() else { return Ok(()) };
        let connects = self.checked.get(&shard) == Some(&run.number)
            || tokio::task::block_in_place(|| reaches_head(&self.place, shard, run));
        let newest = bases.last().filter(|_| connects);
        let began_ms = now_ms();
        if newest.is_some_and(|base| began_ms.saturating_sub(base.began_ms) < self.every_ms) {
            self.checked.insert(shard, run.number);
            return Ok(());
        }
        let catalog = self.meta.catalog();
        let Some(about) = catalog.shards.get(&shard).cloned() else { return Ok(()) };
        drop(catalog);
        Server::connect_primary(&about, &self.account).await?;
        // Prefer a replica: it has spare capacity and the same GTIDs. One that does not replicate
        // may have diverged, or be half rebuilt.
        let mut replicas = Vec::new();
        for replica in &about.replicas {
            if self.is_replicating(&about.name, replica).await.unwrap_or(false) {
                replicas.push(replica);
            }
        }
        let servers = || replicas.iter().copied().chain([&about.primary]);
        let is_here = |address: &&ServerAddress| {
            address.socket.as_ref().is_some_and(|socket| Path::new(socket).exists())
        };
        let here = servers().find(is_here).filter(|_| self.files);
        let address = here.or(servers().next()).unwrap_or(&about.primary).clone();
        let mut server = Server::connect(&about.name, &address, &self.account).await?;
        let kit = Toolset::of(&mut server).await?;
        let is_physical = here.is_some()
            && (kit.dialect == Dialect::Mariadb || uncloned_table(&mut server).await?.is_none());
        let form = if is_physical { DumpFormat::Files } else { DumpFormat::Statements };
        let catalog = Catalog::clone(&self.meta.catalog());
        let (place, account) = (self.place.clone(), self.account.clone());
        let dumped = tokio::task::spawn_blocking(move || {
            let source =
                DumpSource { kit: &kit, address: &address, account: &account, catalog: &catalog };
            dump(&place, shard, began_ms, form, &source)
        });
        let broken = |error| OperationError::failed("broken", format!("dump task failed: {error}"));
        let (base, stood) = dumped.await.map_err(broken)??;
        let has = match stood {
            DumpPosition::At(Position { file, offset }) => ExecutedGtids::Mariadb(
                position(&mut server, &file, offset).await?.unwrap_or_default(),
            ),
            DumpPosition::Had(has) => has,
        };
        if !has.has(&run.start) {
            drop(std::fs::remove_file(self.place.dump(shard, began_ms, form)));
            let message = "the dumped replica is behind the start of the archived binlog";
            return Err(OperationError::precondition("behind", message));
        }
        if newest.is_none() && !wait_for_resolution(&mut server).await {
            tracing::warn!(%shard, "the dump has an in-doubt transaction, which is stuck in a recovery to a time before its end");
        }
        tracing::info!(%shard, ?form, bytes = base.bytes, %has, "dumped shard into the archive");
        self.place.add_base(shard, &BaseDump { run: run.number, has, ..base })?;
        self.checked.insert(shard, run.number);
        Ok(())
    }
}
