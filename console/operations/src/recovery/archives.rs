//! The continuous archive for point-in-time recovery: its settings, its status, and backups of past
//! points in time. The process that leads supervision runs the archiver.

use super::Recovery;
use crate::control::records::VersionedRecord;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_accounts::login::PEER_USER;
use shardline_admin::error::OperationError;
use shardline_backup::archive::point_index::RecoveryTarget;
use shardline_backup::{
    archive::{
        archiver::{Archiver, ArchiverHealth, ArchiverOptions},
        directory::ArchiveDir,
        gaps::ArchiveGap,
        mirror::ArchiveMirror,
        record::DumpFormat,
        restore::RecoveryPlan,
    },
    logical::{
        bucket::{Bucket, SCHEME},
        encryption::Recipients,
        manifest::Manifest,
        progress::Progress,
        take::{BackupOptions, take},
    },
    sandbox::Sandbox,
};
use shardline_base::{Shutdown, unix_s};
use shardline_failover::record::GroupRecord;
use shardline_model::{catalog::Catalog, id::ShardId, replay::ARCHIVE};
use shardline_proxy::peer_password;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

/// Interval between checks for changed archive settings.
const LOOK_PAUSE: Duration = Duration::from_secs(2);
/// How long this cluster's own archiver may take to leave a directory.
const STOP_MAX: Duration = Duration::from_secs(10);
const BUCKET_CHECK_MAX: Duration = Duration::from_secs(60);
/// Maximum interval between base backups, in hours (31 days).
const DUMP_EVERY_H_MAX: u32 = 744;
const KEEP_DAYS_MAX: u32 = 366;
/// Timeout for restoring a temporary cluster to a point in time.
const BACK_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Settings of the continuous archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ArchiveSettings {
    /// Archive directory on the archiver's host, ideally on storage that all hosts share. Defaults
    /// to `archive` in the cluster's backup directory.
    pub to: Option<String>,
    /// Interval between full dumps of each shard, in hours (1 to 744).
    pub dump_every_h: u32,
    /// Point-in-time recovery window, in days (1 to 366).
    pub keep_days: u32,
    /// Take physical dumps of servers on the archiver's host. They restore much faster than logical
    /// dumps, but only into the same server version. Remote servers get logical dumps.
    pub files: bool,
    /// Location to which the archive is continuously copied, as `s3://BUCKET/PREFIX`.
    pub copy_to: Option<String>,
    /// Public keys (`age1...`) used to encrypt the copy.
    pub encrypt_for: Vec<String>,
}

impl Default for ArchiveSettings {
    fn default() -> Self {
        Self {
            to: None,
            dump_every_h: 24,
            keep_days: 7,
            files: false,
            copy_to: None,
            encrypt_for: Vec::new(),
        }
    }
}

/// The settings and status of the continuous archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ArchiveView {
    /// Archive settings; null if archiving is disabled.
    pub settings: Option<ArchiveSettings>,
    /// Earliest recoverable time, in Unix seconds.
    pub first_unix_s: Option<u64>,
    /// Latest recoverable time, in Unix seconds.
    pub last_unix_s: Option<u64>,
    /// The periods in between that cannot be recovered to: the latest 20, of at least the last 7 days.
    pub gaps: Vec<ArchiveGap>,
    /// Seconds since the latest recoverable time.
    pub behind_s: Option<u64>,
    /// Time that the S3 copy has reached, in Unix seconds, if this process knows it.
    pub copied_unix_s: Option<u64>,
    /// Size of the archive files visible to this process, in bytes.
    pub bytes: u64,
    /// Newest dump of each shard, by shard name.
    pub dumps: BTreeMap<String, DumpView>,
    /// Current archiving error, if this process knows of one.
    pub trouble: Option<String>,
}

/// A full dump of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DumpView {
    /// Dump format: logical (statements) or physical (files).
    pub form: DumpFormat,
    /// Start time, in Unix seconds.
    pub began_unix_s: u64,
    /// File size, in bytes.
    pub bytes: u64,
}

/// The stored form of the archive settings.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[serde(rename = "Noted")]
pub(crate) struct StoredArchiveSettings {
    settings: ArchiveSettings,
    since_unix_s: u64,
}

impl ArchiveSettings {
    fn check(&self) -> Result<(), OperationError> {
        let within = |value: u32, max: u32| (1..=max).contains(&value);
        match () {
            () if !within(self.dump_every_h, DUMP_EVERY_H_MAX) => Err(OperationError::usage(
                format!("the dump interval must be 1 to {DUMP_EVERY_H_MAX} hours"),
            )),
            () if !within(self.keep_days, KEEP_DAYS_MAX) => {
                Err(OperationError::usage(format!("retention must be 1 to {KEEP_DAYS_MAX} days")))
            }
            () => self.copies().map(|_| ()),
        }
    }

    /// Returns the S3 copy destination, if one is configured.
    fn copies(&self) -> Result<Option<ArchiveMirror>, OperationError> {
        let recipients = Recipients::parse(&self.encrypt_for)?;
        match &self.copy_to {
            None if recipients.is_empty() => Ok(None),
            None => Err(OperationError::usage("encryption requires an S3 copy location")),
            Some(place) if !place.starts_with(SCHEME) => {
                Err(OperationError::usage("the copy location must be s3://BUCKET/PREFIX"))
            }
            Some(place) => Ok(Some(ArchiveMirror { bucket: Bucket::at(place)?, recipients })),
        }
    }
}

/// An archiver task running in this process.
struct ArchiverTask {
    settings: ArchiveSettings,
    stop: Shutdown,
    task: tokio::task::JoinHandle<()>,
}

impl Recovery {
    fn archive_settings(&self) -> Option<VersionedRecord<StoredArchiveSettings>> {
        self.control.read_records(ARCHIVE).pop()
    }

    /// Returns the lag of the archive or of its S3 copy, in seconds; `None` if archiving is disabled.
    pub(crate) async fn archive_behind_s(&self) -> Option<u64> {
        let StoredArchiveSettings { settings, since_unix_s } = self.archive_settings()?.value;
        let place = ArchiveDir::at(&self.archive_folder(&settings).ok()?).ok()?;
        let ends = tokio::task::spawn_blocking(move || place.ends()).await.ok()?;
        let recorded_ms = ends.ok().flatten().map_or(0, |(_, last)| last.at_ms);
        let protected_ms = self.archive_health.lock().protected_until_ms().filter(|_| self.leads());
        let last = recorded_ms.min(protected_ms.unwrap_or(u64::MAX)) / 1_000;
        Some(unix_s().saturating_sub(last.max(since_unix_s)))
    }

    fn archive_folder(&self, settings: &ArchiveSettings) -> Result<PathBuf, OperationError> {
        match (&settings.to, self.backup_folder.get(), self.local.get()) {
            (Some(to), ..) => Ok(Path::new(to).to_owned()),
            (None, Some(own), _) => Ok(own.join(ARCHIVE)),
            (None, None, Some(local)) => Ok(local.backups().join(ARCHIVE)),
            (None, None, None) => {
                Err(OperationError::usage("this process has no default archive directory")
                    .hint("specify a directory on its host: --to /backups/archive"))
            }
        }
    }

    /// Returns the archive's settings and status.
    ///
    /// # Errors
    /// The archive files cannot be read.
    pub async fn archive(&self) -> Result<ArchiveView, OperationError> {
        let Some(settings) = self.archive_settings().map(|kept| kept.value.settings) else {
            return Ok(ArchiveView::default());
        };
        let place = ArchiveDir::at(&self.archive_folder(&settings)?)?;
        let catalog = self.control.catalog();
        let shards = catalog.shards.values().map(|shard| (shard.id, shard.name.clone()));
        let shards: Vec<(ShardId, String)> = shards.collect();
        drop(catalog);
        let index = self.archive_gaps.clone();
        let looked = tokio::task::spawn_blocking(move || {
            let dumps = shards.into_iter().filter_map(|(shard, name)| {
                let base = place.bases(shard).ok()?.pop()?;
                let began_unix_s = place.dump_time_ms(shard, &base) / 1_000;
                Some((name, DumpView { form: base.form, began_unix_s, bytes: base.bytes }))
            });
            let oldest = place.oldest_retained()?;
            let ends = place.ends()?.map(|(first, last)| (oldest.unwrap_or(first), last));
            let mut gaps = index.lock().update(&place)?;
            gaps.retain(|gap| {
                ends.as_ref().is_some_and(|(first, _)| first.at_ms / 1_000 <= gap.after_unix_s)
            });
            Ok::<_, OperationError>((ends, gaps, place.bytes(), dumps.collect()))
        });
        let broken = |error| OperationError::failed("broken", format!("scan failed: {error}"));
        let (ends, gaps, bytes, dumps) = looked.await.map_err(broken)??;
        let seconds = ends.map(|(first, last)| (first.at_ms.div_ceil(1_000), last.at_ms / 1_000));
        // Times are whole seconds, and the first points may all lie within one.
        let (first_unix_s, last_unix_s) = seconds.filter(|(first, last)| first <= last).unzip();
        let health = self.archive_health.lock().clone();
        Ok(ArchiveView {
            settings: Some(settings),
            first_unix_s,
            last_unix_s,
            gaps,
            behind_s: seconds.map(|(_, last)| unix_s().saturating_sub(last)),
            bytes,
            dumps,
            copied_unix_s: health.copied_ms.map(|ms| ms / 1_000),
            trouble: health.trouble.or(health.dumps).or(health.copies),
        })
    }

    /// Enables archiving or changes its settings.
    ///
    /// # Errors
    /// The settings are invalid, or another cluster is using their locations.
    pub async fn set_archive(
        &self,
        settings: ArchiveSettings,
    ) -> Result<ArchiveView, OperationError> {
        settings.check()?;
        self.check_vacant(&settings).await?;
        for shard in self.control.catalog().shards.values() {
            let position = async {
                let mut server = self.control.server(&shard.name, &shard.primary).await?;
                let query =
                    shardline_admin::dialect::Dialect::of_server(&mut server).await?.reached();
                server.rows(query).await
            };
            if position.await.is_ok_and(|rows| rows.is_empty()) {
                let message =
                    format!("an archive needs gtid_mode = ON, which shard {} lacks", shard.name);
                return Err(OperationError::precondition("no_log", message));
            }
        }
        let known = self.archive_settings().map(|kept| kept.version);
        let noted = StoredArchiveSettings { settings, since_unix_s: unix_s() };
        self.control.keep(ARCHIVE, ARCHIVE, known, &noted).await?;
        self.archive().await
    }

    /// Refuses a new location that is in use. A recovered cluster has the name of its original, so the
    /// archive's header does not tell them apart.
    async fn check_vacant(&self, settings: &ArchiveSettings) -> Result<(), OperationError> {
        let occupied = |place: &dyn std::fmt::Display| {
            let message =
                format!("another cluster is archiving to {place}; choose another location");
            Err(OperationError::precondition("occupied", message))
        };
        let current = self.archive_settings().map(|kept| kept.value.settings);

        let place = ArchiveDir::at(&self.archive_folder(settings)?)?;
        let own = current.as_ref().and_then(|it| self.archive_folder(it).ok()?.canonicalize().ok());
        let deadline = Instant::now() + STOP_MAX;
        while own != place.root().canonicalize().ok() && place.is_in_use() {
            if Instant::now() > deadline {
                return occupied(&place.root().display());
            }
            tokio::time::sleep(LOOK_PAUSE / 10).await;
        }

        let own = current.and_then(|it| it.copies().ok()?);
        let copy = settings
            .copies()?
            .filter(|new| own.is_none_or(|it| it.bucket.url() != new.bucket.url()));
        let Some(copy) = copy else { return Ok(()) };
        // The archiver reports a bucket that it cannot reach, and keeps trying.
        match tokio::time::timeout(BUCKET_CHECK_MAX, copy.is_in_use()).await {
            Ok(Ok(true)) => occupied(&copy.bucket.url()),
            Ok(Ok(false) | Err(_)) | Err(_) => Ok(()),
        }
    }

    /// Disables archiving and keeps the existing files.
    ///
    /// # Errors
    /// Archiving is not enabled.
    pub async fn end_archive(&self) -> Result<ArchiveView, OperationError> {
        let view = self.archive().await?;
        match self.archive_settings() {
            Some(kept) => self.control.forget(ARCHIVE, ARCHIVE, kept.version).await.map(|()| view),
            None => Err(OperationError::not_found("archive", "for this cluster")),
        }
    }

    /// Runs the archiver while this process leads supervision, until `stop`.
    pub async fn run_archiver(self: Arc<Self>, stop: Shutdown) {
        let mut keeping = None::<ArchiverTask>;
        while stop.or(tokio::time::sleep(LOOK_PAUSE)).await.is_some() {
            let leads = self.supervisor.get().is_some_and(|supervisor| supervisor.leads());
            let wanted = self.archive_settings().map(|kept| kept.value.settings).filter(|_| leads);
            let same = |one: &ArchiverTask| {
                Some(&one.settings) == wanted.as_ref() && !one.task.is_finished()
            };
            if keeping.as_ref().is_some_and(same) {
                continue;
            }
            if let Some(old) = keeping.take() {
                old.end().await;
            }
            keeping = wanted.and_then(|settings| self.begin_archive(settings, stop.child()));
        }
        if let Some(old) = keeping {
            old.end().await;
        }
    }

    fn begin_archive(&self, settings: ArchiveSettings, stop: Shutdown) -> Option<ArchiverTask> {
        let health = self.archive_health.clone();
        let begun = self.archive_folder(&settings).and_then(|folder| ArchiveDir::at(&folder));
        let (place, copies) = match begun.and_then(|place| Ok((place, settings.copies()?))) {
            Ok(begun) => begun,
            Err(error) => {
                health.lock().trouble = Some(error.message);
                return None;
            }
        };
        let keeper = Archiver {
            place,
            meta: self.control.meta.clone(),
            account: self.control.account.clone(),
            habits: ArchiverOptions {
                dump_every_h: settings.dump_every_h,
                keep_days: settings.keep_days,
                files: settings.files,
            },
            health: health.clone(),
            copies,
            is_sound: GroupRecord::is_sound_replica,
        };
        let until = stop.clone();
        let task = self.runtime.spawn(async move {
            if let Err(error) = keeper.run(until).await {
                tracing::warn!(%error, "archiving failed");
                health.lock().trouble = Some(error.message);
            }
        });
        Some(ArchiverTask { settings, stop, task })
    }

    /// Locates the point in time `at` in the archive.
    pub(crate) async fn find_recovery_point(
        &self,
        at: &str,
    ) -> Result<RecoveryPoint, OperationError> {
        let settings = self.archive_settings().ok_or_else(|| {
            OperationError::precondition("no_archive", "continuous archiving is not enabled")
                .hint("enable it with `shardline backup archive set`; it covers only later changes")
        })?;
        let target = RecoveryTarget::parse(at).ok_or_else(|| {
            OperationError::usage(format!("invalid point in time: {at}"))
                .hint("use UTC, in the format 2026-11-21 14:05:00")
        })?;
        let folder = self.archive_folder(&settings.value.settings)?;
        let place = folder.clone();
        let found = tokio::task::spawn_blocking(move || RecoveryPlan::preview(&place, target));
        let broken = |error| OperationError::failed("broken", format!("scan failed: {error}"));
        let (at_ms, catalog) = found.await.map_err(broken)??;
        Ok(RecoveryPoint {
            folder,
            target: at.to_owned(),
            at_ms,
            catalog,
            server: self.server_program().map(Path::to_owned),
        })
    }
}

impl ArchiverTask {
    async fn end(self) {
        self.stop.trigger();
        if let Err(error) = self.task.await {
            tracing::warn!(%error, "the archiver task ended abnormally");
        }
    }
}

/// A point in time in the archive.
pub(crate) struct RecoveryPoint {
    folder: PathBuf,
    /// The time as it was requested.
    target: String,
    at_ms: u64,
    pub(super) catalog: Catalog,
    server: Option<PathBuf>,
}

impl RecoveryPoint {
    pub(crate) fn at_ms(&self) -> u64 {
        self.at_ms
    }

    /// Backs up this point in time by restoring it into a temporary cluster next to the backup.
    pub(crate) async fn take(
        self,
        wanted: BackupOptions,
        progress: &Arc<Progress>,
    ) -> Result<Manifest, OperationError> {
        progress.begin("restoring all shards to the point in time", 0);
        let dir = wanted.store.room().join(format!(".{}.past", wanted.id));
        let arguments = ["--archive".into(), self.folder.into(), "--at".into(), self.target.into()];
        let sandbox = Sandbox::start(&dir, &arguments, self.server.as_deref(), BACK_MAX).await?;
        let taken = async {
            // Like any backup, it is exempt from the cluster's statement rules and time limits.
            let mut source = sandbox.target().await?;
            source.login.user = PEER_USER.to_owned();
            source.login.password = peer_password(&source.account.password).unwrap_or_default();
            let wanted = BackupOptions { source, ..wanted };
            let taken = take(&wanted, progress).await;
            wanted.source.meta.stop().await;
            taken
        };
        let taken = taken.await;
        let stopped = sandbox.stop().await;
        let manifest = taken?;
        stopped.map(|()| manifest)
    }
}

/// Shared status of the archiver, if it runs in this process.
pub(super) type ArchiveHealth = Arc<Mutex<ArchiverHealth>>;
