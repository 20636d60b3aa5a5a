//! Creates, lists, verifies and deletes backups. A backup's files are in a directory on the host
//! that took it, or in S3; the catalog records each backup and its location.

use super::{
    Recovery,
    archives::RecoveryPoint,
    backup_tasks::{INTERRUPTED, RUNNING, TaskGuard, TaskRecord, workers},
};
use crate::control::schema_copy::NOT_OURS;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_backup::logical::{
    check::check,
    encryption::{Identities, Recipients},
    losses::{losses, unfinished_databases},
    manifest::Manifest,
    progress::ProgressView,
    session::Login,
    store::Store,
    take::{BackupOptions, take},
    target::Target,
};
use shardline_backup::sandbox::test_restore;
use shardline_base::unix_s;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

/// Maximum number of backup records.
const BACKUPS_MAX: usize = 500;
/// Maximum number of database or table names listed in a record.
const NAMES_MAX: usize = 200;
/// Maximum size of the notes in a record.
const NOTES_BYTES_MAX: usize = 32 << 10;
/// State of a backup or restore that succeeded.
pub const COMPLETE: &str = "complete";
/// State of a backup, restore or verification that failed.
pub const FAILED: &str = "failed";
/// State of a verification that found no problems.
pub const PASSED: &str = "passed";

/// A request to create a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BackupRequest {
    /// Directory on the API host, or `s3://BUCKET/PREFIX`. Defaults to the backup directory.
    pub to: Option<String>,
    /// Databases to back up. Defaults to all.
    pub databases: Vec<String>,
    /// Number of parallel reader sessions, from 1 to 32. Defaults to 4.
    pub workers: Option<u32>,
    /// Past point in time to back up from the archive, in UTC, as `2026-11-21 14:05:00`.
    pub at: Option<String>,
    /// Public keys (`age1...`) used to encrypt the row data.
    pub encrypt_for: Vec<String>,
}

/// Options for verifying a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct VerifyRequest {
    /// Also restore the backup into a temporary cluster and compare all rows.
    pub restore: bool,
    /// Number of shards in the temporary cluster. Defaults to the number in the backup.
    pub shards: Option<u32>,
    /// Number of files read in parallel, from 1 to 32. Defaults to 4.
    pub workers: Option<u32>,
    /// Private key file on the API host. Without it, an encrypted backup's rows are not read.
    pub identity: Option<String>,
}

/// The result of verifying a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VerificationView {
    /// `running`, `passed`, `failed` or `interrupted`.
    pub state: String,
    /// Proxy incarnation that runs the verification.
    pub by: String,
    /// Start time, in Unix seconds.
    pub began_unix_s: u64,
    /// Duration, in milliseconds.
    pub took_ms: Option<u64>,
    /// For a test restore, the time to a fully loaded new cluster, in milliseconds.
    pub recovery_ms: Option<u64>,
    /// Problems found.
    pub findings: Vec<String>,
    /// Whether only the ciphertext was verified, because no private key was given.
    pub sealed: bool,
}

/// A backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupView {
    /// Backup id.
    pub id: String,
    /// `running`, `complete`, `failed` or `interrupted`.
    pub state: String,
    /// Location: a directory or `s3://BUCKET/PREFIX`.
    pub place: String,
    /// Whether the row data is encrypted.
    pub encrypted: bool,
    /// Proxy incarnation that took the backup.
    pub by: String,
    /// Schedule that created the backup; null for a manual backup.
    pub schedule: Option<String>,
    /// Start time, in Unix seconds.
    pub began_unix_s: u64,
    /// Point in time of the consistent snapshot, in Unix seconds.
    pub moment_unix_s: Option<u64>,
    /// Age of the snapshot, in seconds.
    pub age_s: Option<u64>,
    /// Duration, in milliseconds.
    pub took_ms: Option<u64>,
    /// Databases in the backup (the first 200).
    pub databases: Vec<String>,
    /// Number of tables.
    pub tables: u64,
    /// Number of rows.
    pub rows: u64,
    /// Total file size, in bytes.
    pub bytes: u64,
    /// Error message, if the backup failed.
    pub error: Option<String>,
    /// What the backup lacks: tables that are not in the catalog, and `table (part)` for a part.
    pub omitted: Vec<String>,
    /// Most recent verification.
    pub verification: Option<VerificationView>,
    /// Progress of the running backup or verification.
    pub progress: Option<ProgressView>,
}

impl TaskRecord for BackupView {
    const KIND: &'static str = "backup";

    fn name(&self) -> &str {
        &self.id
    }
}

impl BackupView {
    fn holds(&mut self, manifest: &Manifest) {
        let names = manifest.databases.iter().map(|database| database.name.clone());
        self.databases = names.take(NAMES_MAX).collect();
        self.moment_unix_s = Some(manifest.moment_unix_s);
        self.tables = manifest.tables.len() as u64;
        (self.rows, self.bytes) = (manifest.rows(), manifest.bytes());
        self.omitted.extend(bounded(losses(manifest)));
    }
}

/// Shortens a list to what a catalog record can hold, and logs the rest.
pub(super) fn bounded(mut notes: Vec<String>) -> Vec<String> {
    let mut bytes = 0;
    let fits = |note: &&String| {
        bytes += note.len();
        bytes <= NOTES_BYTES_MAX
    };
    let rest = notes.split_off(notes.iter().take_while(fits).count());
    rest.iter().for_each(|note| tracing::warn!("{note}"));
    notes.extend(
        (!rest.is_empty()).then(|| format!("(and {} more in the proxy's log)", rest.len())),
    );
    notes
}

fn millis(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

fn check_name(id: &str) -> String {
    format!("verification of backup {id}")
}

/// Reads private keys from a local file; returns no keys if `path` is `None`.
pub(super) fn keys(path: Option<&str>) -> Result<Identities, OperationError> {
    path.map_or_else(|| Ok(Identities::default()), |path| Identities::read(Path::new(path)))
}

/// The error for reading an encrypted backup without a key.
pub(super) fn encrypted_error() -> OperationError {
    OperationError::precondition("encrypted", "the backup is encrypted")
        .hint("specify the private key file on the API host: --identity /mnt/key/backup.key")
}

impl Recovery {
    /// Returns this process's default backup directory.
    fn own_backups(&self) -> Option<PathBuf> {
        self.backup_folder.get().cloned().or_else(|| Some(self.local.get()?.backups()))
    }

    /// Opens a backup location.
    pub(crate) fn store(&self, place: &str) -> Result<Store, OperationError> {
        Store::at(place, self.own_backups().unwrap_or_else(std::env::temp_dir))
    }

    /// Lists backups, newest first.
    pub async fn backups(&self) -> Vec<BackupView> {
        let mut all: Vec<BackupView> = self.task_records();
        all.reverse();
        let runs = |backup: &BackupView| {
            let check = backup.verification.as_ref().is_some_and(|check| check.state == RUNNING);
            check || backup.state == RUNNING
        };
        let living = if all.iter().any(runs) { self.live_incarnations().await } else { None };
        all.into_iter().map(|backup| self.with_live_state(backup, living.as_ref())).collect()
    }

    /// Returns a backup.
    ///
    /// # Errors
    /// The backup does not exist.
    pub async fn backup(&self, id: &str) -> Result<BackupView, OperationError> {
        let found = self.backups().await.into_iter().find(|backup| backup.id == id);
        found.ok_or_else(|| {
            OperationError::not_found("backup", id).hint("run `shardline backup list`")
        })
    }

    /// Adds the current age, progress and interrupted state to a stored record.
    fn with_live_state(
        &self,
        mut backup: BackupView,
        living: Option<&BTreeSet<String>>,
    ) -> BackupView {
        let gone = |by: &String| living.is_some_and(|living| !living.contains(by));
        backup.age_s = backup.moment_unix_s.map(|moment| unix_s().saturating_sub(moment));
        backup.progress = self.progress(&backup.id);
        // A cluster directory takes its backups along when it is moved or copied.
        if let Some(own) = self.own_backups().filter(|own| own.join(&backup.id).is_dir())
            && Path::new(&backup.place).file_name() == own.file_name()
            && Path::new(&backup.place).is_absolute()
        {
            backup.place = own.display().to_string();
        }
        if backup.state == RUNNING && backup.progress.is_none() && gone(&backup.by) {
            INTERRUPTED.clone_into(&mut backup.state);
        }
        if let Some(check) = backup.verification.as_mut().filter(|check| check.state == RUNNING) {
            backup.progress = self.progress(&check_name(&backup.id));
            if backup.progress.is_none() && gone(&check.by) {
                INTERRUPTED.clone_into(&mut check.state);
            }
        }
        backup
    }

    /// Starts a backup in the background.
    ///
    /// # Errors
    /// Another backup task is running here, no location is set, or there are too many backups.
    pub async fn create_backup(
        self: &Arc<Self>,
        request: BackupRequest,
    ) -> Result<BackupView, OperationError> {
        self.begin_backup(request, None).await
    }

    /// Starts a backup, optionally on behalf of a schedule.
    pub(crate) async fn begin_backup(
        self: &Arc<Self>,
        request: BackupRequest,
        schedule: Option<String>,
    ) -> Result<BackupView, OperationError> {
        let (workers, login) = (workers(request.workers)?, self.own_login()?);
        let place = match (&request.to, self.own_backups()) {
            (Some(to), _) => to.clone(),
            (None, Some(own)) => own.display().to_string(),
            (None, None) => {
                return Err(OperationError::usage("this process has no default backup directory")
                    .hint("specify a directory on its host: --to /backups"));
            }
        };
        let (store, recipients) = (self.store(&place)?, Recipients::parse(&request.encrypt_for)?);
        self.make_room().await?;
        let began_unix_s = unix_s();
        let id = self.fresh_name::<BackupView>(began_unix_s);
        let running = self.begin_work(&id)?;
        let mut backup = BackupView {
            id: id.clone(),
            state: RUNNING.to_owned(),
            place: store.text(),
            encrypted: !recipients.is_empty(),
            by: self.own_name(),
            schedule,
            began_unix_s,
            databases: request.databases.iter().take(NAMES_MAX).cloned().collect(),
            omitted: self.unregistered_tables(&request.databases).await,
            ..BackupView::default()
        };
        let past = match &request.at {
            Some(at) => Some(self.find_recovery_point(at).await?),
            None => None,
        };
        let catalog = past.as_ref().map_or_else(|| self.control.catalog(), |it| it.catalog.clone());
        backup.omitted.extend(bounded(unfinished_databases(&catalog, &request.databases)));
        let (source, databases) = (self.target(login), request.databases);
        let moment_unix_s = past.as_ref().map(|past| past.at_ms() / 1_000);
        let wanted =
            BackupOptions { id, store, source, databases, workers, recipients, moment_unix_s };
        self.put_task_record(&backup).await?;
        self.runtime.spawn(self.clone().take_backup(backup.clone(), wanted, past, running));
        Ok(backup)
    }

    /// Cancels a running backup, which then fails and leaves no files.
    ///
    /// # Errors
    /// The backup does not exist, or has ended.
    pub async fn cancel_backup(&self, id: &str) -> Result<BackupView, OperationError> {
        let backup = self.backup(id).await?;
        self.request_cancellation(id, &backup.state).await.map(|()| backup)
    }

    async fn take_backup(
        self: Arc<Self>,
        mut backup: BackupView,
        wanted: BackupOptions,
        past: Option<RecoveryPoint>,
        running: TaskGuard,
    ) {
        let begun = Instant::now();
        let taken = async {
            match past {
                Some(past) => past.take(wanted, &running.control.progress).await,
                None => {
                    let manifest = take(&wanted, &running.control.progress).await?;
                    backup.omitted.extend(Box::pin(self.differing_copies(&manifest)).await);
                    Ok(manifest)
                }
            }
        };
        match self.cancellable(&running, taken).await {
            Ok(manifest) => {
                backup.holds(&manifest);
                COMPLETE.clone_into(&mut backup.state);
                tracing::info!(id = backup.id, rows = backup.rows, "backup completed");
            }
            Err(error) => {
                tracing::error!(id = backup.id, %error, "backup failed");
                backup.error = Some(error.message);
                FAILED.clone_into(&mut backup.state);
            }
        }
        backup.took_ms = Some(millis(begun));
        self.put_final_task_record(&backup).await;
    }

    /// Names the broadcast tables of which a backup has one of several different copies.
    async fn differing_copies(&self, manifest: &Manifest) -> Vec<String> {
        let databases = Vec::from_iter(manifest.databases.iter().map(|it| it.name.clone()));
        let differing = self.control.compare_broadcast_copies(&databases).await.into_iter();
        let part =
            "its copies differ, and the backup has only one; run `shardline inspect data check`";
        bounded(differing.map(|it| format!("{}.{} ({part})", it.database, it.name)).collect())
    }

    /// At the record limit, drops the record of the oldest failed backup.
    async fn make_room(&self) -> Result<(), OperationError> {
        let all: Vec<BackupView> = self.task_records();
        if all.len() < BACKUPS_MAX {
            return Ok(());
        }
        match all.iter().find(|backup| backup.state == FAILED) {
            Some(old) => self.drop_task_record::<BackupView>(&old.id).await,
            None => Err(OperationError::precondition(
                "limit",
                format!("the limit of {BACKUPS_MAX} backups is reached"),
            )
            .hint("delete old backups: shardline backup delete ID")),
        }
    }

    /// Returns the database server binary, if this process runs the shards' servers.
    pub(crate) fn server_program(&self) -> Option<&Path> {
        self.local.get().map(|local| local.program.as_path())
    }

    /// Lists tables of `databases` (all if empty) that are on a server but not in the catalog.
    /// Unreachable shards and tables beyond the limit get placeholder entries.
    async fn unregistered_tables(&self, databases: &[String]) -> Vec<String> {
        let sql = format!(
            "SELECT table_schema, table_name FROM information_schema.tables \
             WHERE table_type <> 'VIEW' AND table_schema NOT IN {NOT_OURS} UNION ALL \
             SELECT routine_schema, CONCAT(routine_name, ' (package)') COLLATE utf8mb3_bin \
             FROM information_schema.routines WHERE routine_type = 'PACKAGE'"
        );
        let (mut found, mut unasked) = (BTreeSet::new(), Vec::new());
        let mut shards = self.control.catalog().shards.clone();
        shards.retain(|id, _| !self.control.catalog().is_compute_node(*id));
        for shard in shards.values() {
            let asked =
                async { self.control.server(&shard.name, &shard.primary).await?.texts(&sql).await };
            let Ok(rows) = asked.await else {
                unasked.push(format!("(unknown: shard {} did not list its tables)", shard.name));
                continue;
            };
            let catalog = self.control.catalog();
            for [database, table] in
                rows.into_iter().filter_map(|row| <[String; 2]>::try_from(row).ok())
            {
                let is_wanted = databases.is_empty() || databases.contains(&database);
                if is_wanted && catalog.table(&database, &table).is_none() {
                    found.insert(format!("{database}.{table}"));
                }
            }
        }
        let more = found.len().saturating_sub(NAMES_MAX);
        let more = (more > 0).then(|| format!("(and {more} more tables)"));
        found.into_iter().take(NAMES_MAX).chain(more).chain(unasked).collect()
    }

    /// This cluster, through the proxy of `login`.
    pub(super) fn target(&self, login: Login) -> Target {
        Target { login, meta: self.control.meta.clone(), account: self.control.account.clone() }
    }

    /// Starts verifying a backup in the background.
    ///
    /// # Errors
    /// The backup is not complete, or another backup task is running in this process.
    pub async fn verify_backup(
        self: &Arc<Self>,
        id: &str,
        request: VerifyRequest,
    ) -> Result<BackupView, OperationError> {
        let workers = workers(request.workers)?;
        let mut backup = self.complete_backup(id).await?;
        let running = self.begin_work(&check_name(id))?;
        backup.verification = Some(VerificationView {
            state: RUNNING.to_owned(),
            by: self.own_name(),
            began_unix_s: unix_s(),
            ..VerificationView::default()
        });
        (backup.age_s, backup.progress) = (None, None);
        self.put_task_record(&backup).await?;
        let work = self.clone().check_backup(backup.clone(), request, workers, running);
        self.runtime.spawn(work);
        Ok(backup)
    }

    async fn check_backup(
        self: Arc<Self>,
        mut backup: BackupView,
        request: VerifyRequest,
        workers: usize,
        running: TaskGuard,
    ) {
        let begun = Instant::now();
        let mut verification = backup.verification.take().unwrap_or_default();
        let checked = async {
            let mut kept = self.store(&backup.place)?.open(&backup.id).await?;
            kept.identities = keys(request.identity.as_deref())?;
            let kept = Arc::new(kept);
            verification.sealed = !kept.is_readable();
            if request.restore && verification.sealed {
                return Err(encrypted_error());
            }
            let mut findings = check(&kept, workers, &running.control.progress).await?;
            if request.restore && findings.is_empty() {
                let before = u32::try_from(kept.manifest.shards.len()).unwrap_or(1);
                let shards = request.shards.unwrap_or(before.max(1));
                let catalog = self.control.catalog();
                let first = catalog.shards.values().find(|it| !catalog.is_joining(it.id));
                let proof = test_restore(
                    &kept,
                    shards,
                    self.server_program(),
                    first.map(|it| (&it.primary, &self.control.account)),
                    workers,
                    &running.control.progress,
                )
                .await?;
                verification.recovery_ms = u64::try_from(proof.recovery.as_millis()).ok();
                findings = bounded(proof.findings);
            }
            Ok::<_, OperationError>(findings)
        };
        verification.findings = checked.await.unwrap_or_else(|error| vec![error.message]);
        let state = if verification.findings.is_empty() { PASSED } else { FAILED };
        state.clone_into(&mut verification.state);
        verification.took_ms = Some(millis(begun));
        backup.verification = Some(verification);
        self.put_final_task_record(&backup).await;
    }

    /// Returns the backup if it is complete.
    pub(crate) async fn complete_backup(&self, id: &str) -> Result<BackupView, OperationError> {
        let backup = self.backup(id).await?;
        match backup.state.as_str() {
            COMPLETE => Ok(backup),
            state => {
                let message = format!("backup {id} is not complete (state: {state})");
                Err(OperationError::precondition("not_complete", message))
            }
        }
    }

    /// Deletes a backup and its files, including those of a failed attempt.
    ///
    /// # Errors
    /// The backup is in use, or its files are on another host.
    pub async fn delete_backup(&self, id: &str) -> Result<BackupView, OperationError> {
        let backup = self.backup(id).await?;
        let is_read = self.restores().await.iter().any(|it| it.state == RUNNING && it.backup == id);
        if backup.state == RUNNING || backup.progress.is_some() || is_read {
            let message = format!("backup {id} is in use");
            return Err(OperationError::precondition("busy", message).hint("retry when it is idle"));
        }
        let store = self.store(&backup.place)?;
        // A backup fails if another cluster's has its id. Those files are not its own.
        let is_foreign = backup.state == FAILED && store.open(id).await.is_ok();
        let removed = !is_foreign && store.remove(id).await?;
        let elsewhere = store.folder().is_some_and(|folder| !folder.is_dir());
        if !removed && backup.state == COMPLETE && elsewhere {
            let message = format!("directory {} does not exist on this host", backup.place);
            return Err(OperationError::precondition("elsewhere", message)
                .hint("send the request to the API on the host that stores the backup"));
        }
        self.drop_task_record::<BackupView>(id).await?;
        Ok(backup)
    }
}
