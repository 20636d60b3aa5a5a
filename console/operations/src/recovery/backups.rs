//! Backups: taken, listed, checked, removed. Each is in a folder on the machine of the process that took it; the
//! catalog knows which there are and where.

use super::{
    Recovery,
    archives::Archived,
    works::{INTERRUPTED, Noted, RUNNING, Running, workers},
};
use crate::control::definitions::{self, NOT_OURS};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_backup::logical::{
    check::check,
    manifest::{DefinitionEntry, Manifest},
    progress::ProgressView,
    sandbox::prove,
    seal::{Identities, Recipients},
    store::Store,
    take::{Wanted, take},
};
use shardline_base::unix_s;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

/// Backups that are remembered.
const BACKUPS_MAX: usize = 500;
/// Names of databases that a record has.
const NAMES_MAX: usize = 200;
/// A backup that can be restored.
pub const COMPLETE: &str = "complete";
/// Something that has ended in vain.
pub const FAILED: &str = "failed";
/// A check without findings.
pub const PASSED: &str = "passed";

/// A backup that is wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BackupRequest {
    /// A folder on the server's machine, or `s3://BUCKET/PREFIX`; the folder of the cluster when not named.
    pub to: Option<String>,
    /// These databases; all when not named.
    pub databases: Vec<String>,
    /// Sessions that read at a time.
    pub workers: Option<u32>,
    /// A moment that is over, in UTC, as `2026-11-21 14:05:00`: it comes out of the archive.
    pub at: Option<String>,
    /// Public keys, as `age1...`, that its rows are encrypted for.
    pub encrypt_for: Vec<String>,
}

/// How thoroughly a backup is checked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct VerifyRequest {
    /// Restore it into a cluster that is started for it, and compare all rows.
    pub restore: bool,
    /// Shards of that cluster; as many as there were when not named.
    pub shards: Option<u32>,
    /// Files that are read at a time.
    pub workers: Option<u32>,
    /// A file with secret keys on the server's machine. Without it only the bytes of an encrypted backup are compared.
    pub identity: Option<String>,
}

/// What a check has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VerificationView {
    /// `running`, `passed`, `failed` or `interrupted`.
    pub state: String,
    /// The life of the proxy whose process does it.
    pub by: String,
    /// When it began.
    pub began_unix_s: u64,
    /// How long it took.
    pub took_ms: Option<u64>,
    /// With a restore: from nothing to a cluster with all rows.
    pub recovery_ms: Option<u64>,
    /// What is wrong.
    pub findings: Vec<String>,
    /// Only bytes were compared: what they say is encrypted, and no key was named.
    pub sealed: bool,
}

/// A backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupView {
    /// Its name.
    pub id: String,
    /// `running`, `complete`, `failed` or `interrupted`.
    pub state: String,
    /// The folder that it is in, or `s3://BUCKET/PREFIX`.
    pub place: String,
    /// Whether its rows are encrypted.
    pub encrypted: bool,
    /// The life of the proxy whose process took it.
    pub by: String,
    /// The schedule that wanted it.
    pub schedule: Option<String>,
    /// When it began.
    pub began_unix_s: u64,
    /// The moment of all its rows.
    pub moment_unix_s: Option<u64>,
    /// Seconds since that moment.
    pub age_s: Option<u64>,
    /// How long it took.
    pub took_ms: Option<u64>,
    /// Its databases.
    pub databases: Vec<String>,
    /// Its tables.
    pub tables: u64,
    /// Its rows.
    pub rows: u64,
    /// The length of its files.
    pub bytes: u64,
    /// Why it failed.
    pub error: Option<String>,
    /// Tables of the shards' servers that the cluster has not registered, and that it therefore lacks.
    pub omitted: Vec<String>,
    /// The last check.
    pub verification: Option<VerificationView>,
    /// How far it, or its check, is.
    pub progress: Option<ProgressView>,
}

impl Noted for BackupView {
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
    }
}

/// A definition as backups have it.
pub(super) fn entry([kind, database, name, create]: [String; 4]) -> DefinitionEntry {
    DefinitionEntry { kind, database, name, create }
}

fn millis(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

fn check_name(id: &str) -> String {
    format!("the check of backup {id}")
}

/// The secret keys in a file of this machine; none when none is named.
pub(super) fn keys(path: Option<&str>) -> Result<Identities, OperationError> {
    path.map_or_else(|| Ok(Identities::default()), |path| Identities::read(Path::new(path)))
}

/// What somebody is told who wants rows without a key.
pub(super) fn sealed() -> OperationError {
    OperationError::precondition("encrypted", "its rows are encrypted").hint(
        "name a file with the secret key, on the server's machine: --identity /mnt/key/backup.key",
    )
}

impl Recovery {
    /// The folder for backups that this process was given.
    fn own_backups(&self) -> Option<PathBuf> {
        self.backup_folder.get().cloned().or_else(|| Some(self.local.get()?.backups()))
    }

    /// A place with backups.
    pub(crate) fn store(&self, place: &str) -> Result<Store, OperationError> {
        Store::at(place, self.own_backups().unwrap_or_else(std::env::temp_dir))
    }

    /// All backups, the newest first.
    pub async fn backups(&self) -> Vec<BackupView> {
        let mut all: Vec<BackupView> = self.noted();
        all.reverse();
        let runs = |backup: &BackupView| {
            let check = backup.verification.as_ref().is_some_and(|check| check.state == RUNNING);
            check || backup.state == RUNNING
        };
        let living = if all.iter().any(runs) { self.living().await } else { None };
        all.into_iter().map(|backup| self.seen(backup, living.as_ref())).collect()
    }

    /// One backup.
    ///
    /// # Errors
    /// There is none of this name.
    pub async fn backup(&self, id: &str) -> Result<BackupView, OperationError> {
        let found = self.backups().await.into_iter().find(|backup| backup.id == id);
        found.ok_or_else(|| {
            OperationError::not_found("backup", id).hint("shardline backup list shows them")
        })
    }

    /// A record with what is known now.
    fn seen(&self, mut backup: BackupView, living: Option<&BTreeSet<String>>) -> BackupView {
        let gone = |by: &String| living.is_some_and(|living| !living.contains(by));
        backup.age_s = backup.moment_unix_s.map(|moment| unix_s().saturating_sub(moment));
        backup.progress = self.progress(&backup.id);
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

    /// Begins a backup; it goes on when the caller goes away.
    ///
    /// # Errors
    /// Another one runs here, no folder is named, or there are too many.
    pub async fn create_backup(
        self: &Arc<Self>,
        request: BackupRequest,
    ) -> Result<BackupView, OperationError> {
        self.begin_backup(request, None).await
    }

    /// The same for a schedule.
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
                return Err(OperationError::usage("this process has no folder for backups")
                    .hint("name one on its machine: --to /backups"));
            }
        };
        let (store, recipients) = (self.store(&place)?, Recipients::parse(&request.encrypt_for)?);
        self.make_room().await?;
        let began_unix_s = unix_s();
        let id = self.fresh_name::<BackupView>(began_unix_s);
        let running = self.begin_work(&id)?;
        let backup = BackupView {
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
        let past = request.at.as_deref().map(|at| self.past_moment(at)).transpose()?;
        let definitions = match past {
            Some(_) => Vec::new(),
            None => self.besides_tables().await?,
        };
        let (meta, databases) = (self.control.meta.clone(), request.databases);
        let moment_unix_s = past.as_ref().map(|past| past.at_ms() / 1_000);
        let wanted = Wanted {
            id,
            store,
            login,
            meta,
            databases,
            workers,
            definitions,
            recipients,
            moment_unix_s,
        };
        self.note_work(&backup).await?;
        self.runtime.spawn(self.clone().take_backup(backup.clone(), wanted, past, running));
        Ok(backup)
    }

    async fn take_backup(
        self: Arc<Self>,
        mut backup: BackupView,
        wanted: Wanted,
        past: Option<Archived>,
        running: Running,
    ) {
        let begun = Instant::now();
        let taken = match past {
            Some(past) => past.take(wanted, &running.control.progress).await,
            None => take(&wanted, &running.control.progress).await,
        };
        match taken {
            Ok(manifest) => {
                backup.holds(&manifest);
                COMPLETE.clone_into(&mut backup.state);
                tracing::info!(id = backup.id, rows = backup.rows, "a backup is complete");
            }
            Err(error) => {
                tracing::error!(id = backup.id, %error, "a backup has failed");
                backup.error = Some(error.message);
                FAILED.clone_into(&mut backup.state);
            }
        }
        backup.took_ms = Some(millis(begun));
        self.note_at_last(&backup).await;
    }

    /// Forgets the oldest attempt that failed when there are many records.
    async fn make_room(&self) -> Result<(), OperationError> {
        let all: Vec<BackupView> = self.noted();
        if all.len() < BACKUPS_MAX {
            return Ok(());
        }
        match all.iter().find(|backup| backup.state == FAILED) {
            Some(old) => self.drop_noted::<BackupView>(&old.id).await,
            None => Err(OperationError::precondition(
                "limit",
                format!("there are {BACKUPS_MAX} backups"),
            )
            .hint("remove old ones: shardline backup delete ID")),
        }
    }

    /// The program of the shards' servers, if this process runs them.
    pub(crate) fn server_program(&self) -> Option<&Path> {
        self.local.get().map(|local| local.program.as_path())
    }

    /// The tables of these databases, or of all, that a server has and the catalog does not. A shard
    /// that cannot be asked, and the tables past the limit, each get an entry that says so.
    async fn unregistered_tables(&self, databases: &[String]) -> Vec<String> {
        let sql = format!(
            "SELECT table_schema, table_name FROM information_schema.tables \
             WHERE table_type <> 'VIEW' AND table_schema NOT IN {NOT_OURS}"
        );
        let (mut found, mut unasked) = (BTreeSet::new(), Vec::new());
        for shard in self.control.catalog().shards.values() {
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

    /// Views and stored programs, as the oldest shard has them.
    async fn besides_tables(&self) -> Result<Vec<DefinitionEntry>, OperationError> {
        let catalog = self.control.catalog();
        let Some(shard) = catalog.shards.values().find(|shard| !catalog.is_joining(shard.id))
        else {
            return Ok(Vec::new());
        };
        let databases: Vec<String> = catalog.databases.keys().cloned().collect();
        let mut server = self.control.server(&shard.name, &shard.primary).await?;
        let all = definitions::besides_tables(&databases, &mut server).await?;
        Ok(all.into_iter().map(entry).collect())
    }

    /// Begins to check a backup; it goes on when the caller goes away.
    ///
    /// # Errors
    /// It is not complete, or something else runs here.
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
        self.note_work(&backup).await?;
        let work = self.clone().check_backup(backup.clone(), request, workers, running);
        self.runtime.spawn(work);
        Ok(backup)
    }

    async fn check_backup(
        self: Arc<Self>,
        mut backup: BackupView,
        request: VerifyRequest,
        workers: usize,
        running: Running,
    ) {
        let begun = Instant::now();
        let mut verification = backup.verification.take().unwrap_or_default();
        let checked = async {
            let mut kept = self.store(&backup.place)?.open(&backup.id).await?;
            kept.identities = keys(request.identity.as_deref())?;
            let kept = Arc::new(kept);
            verification.sealed = !kept.is_readable();
            if request.restore && verification.sealed {
                return Err(sealed());
            }
            let mut findings = check(&kept, workers, &running.control.progress).await?;
            if request.restore && findings.is_empty() {
                let before = u32::try_from(kept.manifest.shards.len()).unwrap_or(1);
                let shards = request.shards.unwrap_or(before.max(1));
                let proof =
                    prove(&kept, shards, self.server_program(), workers, &running.control.progress)
                        .await?;
                verification.recovery_ms = u64::try_from(proof.recovery.as_millis()).ok();
                findings = proof.findings;
            }
            Ok::<_, OperationError>(findings)
        };
        verification.findings = checked.await.unwrap_or_else(|error| vec![error.message]);
        let state = if verification.findings.is_empty() { PASSED } else { FAILED };
        state.clone_into(&mut verification.state);
        verification.took_ms = Some(millis(begun));
        backup.verification = Some(verification);
        self.note_at_last(&backup).await;
    }

    /// A backup that can be restored.
    pub(crate) async fn complete_backup(&self, id: &str) -> Result<BackupView, OperationError> {
        let backup = self.backup(id).await?;
        match backup.state.as_str() {
            COMPLETE => Ok(backup),
            state => {
                let message = format!("backup {id} is {state}");
                Err(OperationError::precondition("not_complete", message))
            }
        }
    }

    /// Removes a backup with its files, or what is left of an attempt.
    ///
    /// # Errors
    /// It runs, or its files are not here.
    pub async fn delete_backup(&self, id: &str) -> Result<BackupView, OperationError> {
        let backup = self.backup(id).await?;
        if backup.state == RUNNING || backup.progress.is_some() {
            let message = format!("backup {id} is in use");
            return Err(OperationError::precondition("busy", message).hint("wait until it is over"));
        }
        let store = self.store(&backup.place)?;
        let removed = store.remove(id).await?;
        let elsewhere = store.folder().is_some_and(|folder| !folder.is_dir());
        if !removed && backup.state == COMPLETE && elsewhere {
            let message = format!("there is no folder {} on this machine", backup.place);
            return Err(OperationError::precondition("elsewhere", message)
                .hint("ask the process on the machine that has it"));
        }
        self.drop_noted::<BackupView>(id).await?;
        Ok(backup)
    }
}
