//! The archiver: streams binlogs, records recovery points, takes dumps and applies retention.

use super::{
    directory::ArchiveDir,
    dump_scheduler::DumpScheduler,
    follow::Follower,
    inventory,
    mirror::ArchiveMirror,
    points::{PointRecorder, now_ms, until_next_sample},
    retention::purge_before,
};
use crate::logical::worker_pool::WorkerPool;
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use shardline_base::Shutdown;
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    id::ShardId,
    retention_clock::RetentionClock,
};
use shardline_mysql::account::Account;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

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
    /// The newest recovery point that the mirror is known to have, in Unix milliseconds.
    pub copied_ms: Option<u64>,
    /// Since when the mirror may lack data, in Unix milliseconds.
    pub(super) uncopied_since_ms: Option<u64>,
    /// Since when some shard has had no dump that leads to its binlog, in Unix milliseconds.
    pub(super) undumped_since_ms: Option<u64>,
}

impl ArchiverHealth {
    /// The Unix time in milliseconds after which a recorded point may not be recoverable from every copy.
    pub fn protected_until_ms(&self) -> Option<u64> {
        self.uncopied_since_ms.into_iter().chain(self.undumped_since_ms).min()
    }
}

/// Whether the supervisor knows a server of a shard to have the shard's data.
pub type IsSound = fn(&Catalog, &Shard, &ServerAddress) -> bool;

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
    /// Decides which replicas may be dumped.
    pub is_sound: IsSound,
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
        let meta = self.meta.clone();
        let cutoff_ms = move || {
            (RetentionClock::of(&meta.catalog()).earliest(now_ms() / 1_000) * 1_000)
                .saturating_sub(keep_ms)
        };
        let copies = self.copies.take().map(|copies| {
            let (place, health) = (self.place.clone(), self.health.clone());
            tokio::spawn(copies.run(place, cluster, cutoff_ms.clone(), health, stop.clone()))
        });
        let (mut followers, mut points) = (BTreeMap::new(), PointRecorder::default());
        let (mut dumped, mut cleaned) = (BTreeSet::new(), None::<Instant>);
        let mut purge = None;
        let scheduler = self.dumps();
        let followed = scheduler.followers.clone();
        let dumps = tokio::spawn(scheduler.run(stop.clone()));
        while stop.or(tokio::time::sleep(until_next_sample())).await.is_some() {
            self.follow_all(&mut followers, stop);
            followed.lock().clone_from(&followers);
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
                let (place, cutoff_ms) = (self.place.clone(), cutoff_ms());
                purge = Some(tokio::task::spawn_blocking(move || {
                    if let Err(error) = purge_before(&place, cutoff_ms) {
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
            is_sound: self.is_sound,
            followers: Arc::default(),
            health: self.health.clone(),
        }
    }
}
