//! Plans, starts and monitors restores. A database with tables is replaced only with `overwrite`
//! and a confirmation. Databases left by a failed restore are replaced without either, unless they
//! have been written to.

use super::{
    Recovery,
    backup_tasks::{INTERRUPTED, RESTORE_WORKERS, RUNNING, TaskGuard, TaskRecord, workers},
    backups::{COMPLETE, FAILED, bounded, encrypted_error, keys},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_backup::logical::{
    check::check,
    configuration::{bring, no_configuration},
    definitions::missing_definers,
    leftover::Leftover,
    progress::{Progress, ProgressView},
    read_only::restore_read_only,
    replace::{DISPLACED_PREFIX, check_not_following, check_replaceable},
    restore::{has_programs, nonempty_databases, restore},
    selection::{check_free_names, select},
    server_settings::ChangedObjects,
    store,
    target::Target,
};
use shardline_base::unix_s;
use shardline_model::catalog::Catalog;
use std::{collections::BTreeMap, sync::Arc, time::Instant};

/// Maximum number of restore records.
const RESTORES_MAX: usize = 100;

/// A request to restore a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RestoreRequest {
    /// Backup id.
    pub backup: String,
    /// Directory or `s3://BUCKET/PREFIX` of a backup that is not in this cluster's catalog.
    pub from: Option<String>,
    /// Replace databases that have tables or stored programs.
    pub overwrite: bool,
    /// This cluster's name, required to confirm `overwrite`.
    pub confirm: Option<String>,
    /// Number of parallel writer sessions, from 1 to 32. Defaults to 4.
    pub workers: Option<u32>,
    /// Private key file on the API host, for an encrypted backup.
    pub identity: Option<String>,
    /// Also restore any missing SQL accounts, console users, rules and settings.
    pub configuration: bool,
    /// In a plan, also make all checks of a start, except for `confirm`. A start refuses this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Restore only these tables (`database.table`) and their triggers. They must not exist.
    pub tables: Vec<String>,
    /// Another name for the one table in `tables`. It then has no foreign keys or triggers.
    pub rename: Option<String>,
    /// Restore definitions even if the servers' default collations or built-in functions change what they compute.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// A preview of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestorePlan {
    /// Backup id.
    pub backup: String,
    /// Location of the backup.
    pub place: String,
    /// Name of the cluster that was backed up.
    pub from_cluster: String,
    /// Name of the target cluster.
    pub cluster: String,
    /// Point in time of the backup's snapshot, in Unix seconds.
    pub moment_unix_s: u64,
    /// Shards of the cluster that was backed up.
    pub shards_before: Vec<String>,
    /// Shards of the target cluster.
    pub shards: Vec<String>,
    /// Databases to restore; none if only some tables are.
    pub databases: Vec<String>,
    /// Databases that have tables; replacing them requires `overwrite`. With that, also those
    /// that have only stored programs.
    pub occupied: Vec<String>,
    /// Databases left by an incomplete restore; they are re-created.
    pub leftover: Vec<String>,
    /// Number of tables.
    pub tables: u64,
    /// Number of rows.
    pub rows: u64,
    /// Total file size, in bytes.
    pub bytes: u64,
}

/// A restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestoreView {
    /// Restore id.
    pub id: String,
    /// Backup id.
    pub backup: String,
    /// `running`, `complete`, `failed` or `interrupted`.
    pub state: String,
    /// Proxy incarnation that runs the restore.
    pub by: String,
    /// Start time, in Unix seconds.
    pub began_unix_s: u64,
    /// Duration, in milliseconds.
    pub took_ms: Option<u64>,
    /// Databases being restored; empty until writing starts. Overwritten ones are added at the end.
    pub databases: Vec<String>,
    /// Number of tables in the backup.
    pub tables: u64,
    /// Number of rows in the backup.
    pub rows: u64,
    /// Error message, if the restore failed.
    pub error: Option<String>,
    /// Parts of the backup that could not be restored.
    pub notes: Vec<String>,
    /// Progress of the running restore.
    pub progress: Option<ProgressView>,
}

impl TaskRecord for RestoreView {
    const KIND: &'static str = "restore";

    fn name(&self) -> &str {
        &self.id
    }
}

impl Recovery {
    /// Whether a restore that was running in `catalog` is still running, or has ended by itself.
    pub(crate) async fn is_restoring(&self, catalog: &Catalog) -> bool {
        let was_running = |id: &str| {
            let record = catalog.records.get(RestoreView::KIND).and_then(|all| all.get(id));
            let view = record.and_then(|it| serde_json::from_str::<RestoreView>(&it.text).ok());
            view.is_some_and(|it| it.state == RUNNING)
        };
        self.restores().await.iter().any(|it| it.state != INTERRUPTED && was_running(&it.id))
    }

    /// Lists restores, newest first.
    pub async fn restores(&self) -> Vec<RestoreView> {
        let mut all: Vec<RestoreView> = self.task_records();
        all.reverse();
        let runs = all.iter().any(|one| one.state == RUNNING);
        let living = if runs { self.live_incarnations().await } else { None };
        for one in &mut all {
            one.progress = self.progress(&work_name(&one.id));
            let gone = living.as_ref().is_some_and(|living| !living.contains(&one.by));
            if one.state == RUNNING && one.progress.is_none() && gone {
                INTERRUPTED.clone_into(&mut one.state);
            }
        }
        all
    }

    /// Returns a restore.
    ///
    /// # Errors
    /// The restore does not exist.
    pub async fn restore(&self, id: &str) -> Result<RestoreView, OperationError> {
        let found = self.restores().await.into_iter().find(|one| one.id == id);
        found.ok_or_else(|| {
            OperationError::not_found("restore", id).hint("run `shardline restore status`")
        })
    }

    /// Cancels a running restore, unless it has begun to replace tables.
    ///
    /// # Errors
    /// The restore does not exist, or has ended.
    pub async fn cancel_restore(&self, id: &str) -> Result<RestoreView, OperationError> {
        let restore = self.restore(id).await?;
        self.request_cancellation(&work_name(id), &restore.state).await.map(|()| restore)
    }

    async fn source(
        &self,
        request: &RestoreRequest,
    ) -> Result<store::StoredBackup, OperationError> {
        let place = match &request.from {
            Some(from) => from.clone(),
            None => self.complete_backup(&request.backup).await?.place,
        };
        let plain = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
        if request.backup.is_empty() || !request.backup.chars().all(plain) {
            return Err(OperationError::usage("a backup id must be letters, digits and dashes"));
        }
        let mut kept = self.store(&place)?.open(&request.backup).await?;
        kept.identities = keys(request.identity.as_deref())?;
        let catalog = self.control.catalog();
        select(&mut kept.manifest, &request.tables, request.rename.as_deref(), &catalog)?;
        let mut selected = kept.manifest.tables.iter().filter(|_| !request.tables.is_empty());
        selected.clone().try_for_each(|it| check_not_following(&catalog, &it.database))?;
        if let Some(table) = selected.find(|it| catalog.table(&it.database, &it.name).is_some()) {
            let message = format!("table {} exists", table.full_name());
            return Err(OperationError::precondition("exists", message)
                .hint("restore it under another name with --as NAME, or drop it first"));
        }
        if !request.tables.is_empty() {
            check_free_names(&kept.manifest, &catalog)?;
        }
        Ok(kept)
    }

    /// Opens the backup from which a database was last loaded, if it is still there.
    async fn source_of_leftover(
        &self,
        database: &String,
        request: &RestoreRequest,
    ) -> Option<store::StoredBackup> {
        let last = self
            .task_records::<RestoreView>()
            .into_iter()
            .rfind(|it| it.databases.contains(database))?;
        self.source(&RestoreRequest { backup: last.backup, ..request.clone() }).await.ok()
    }

    /// Describes each database in which a restore has exchanged the tables, and not finished.
    pub(crate) async fn half_restored_databases(&self) -> BTreeMap<String, String> {
        let restores = self.restores().await;
        let problem = |database: &String| {
            // The complete restore of another database changes nothing.
            let last =
                restores.iter().find(|it| it.state != COMPLETE || it.databases.contains(database));
            let restore = match last {
                Some(last) if last.state == COMPLETE || last.state == RUNNING => return None,
                Some(last) => format!("restore {}", last.id),
                // A cluster from a point-in-time recovery has no record of the original's restores.
                None => "a restore".to_owned(),
            };
            let problem = format!(
                "{restore} did not finish, so constraints and triggers may be missing; run it again"
            );
            Some((format!("database {database}"), problem))
        };
        let catalog = self.control.catalog();
        let displaced = catalog.tables().filter(|it| it.name.starts_with(DISPLACED_PREFIX));
        displaced.filter_map(|it| problem(&it.database)).collect()
    }

    /// Previews a restore without changing anything.
    ///
    /// # Errors
    /// The backup is not found.
    pub async fn plan_restore(
        &self,
        request: &RestoreRequest,
    ) -> Result<RestorePlan, OperationError> {
        let kept = Arc::new(self.source(request).await?);
        let plan = self.build_restore_plan(&kept, request).await?;
        if request.dry_run {
            self.check_restore(&kept, request, &plan)?;
            changed_objects(&kept, &self.target(self.own_login()?), request, &Arc::default())
                .await?;
        }
        Ok(plan)
    }

    fn check_restore(
        &self,
        kept: &store::StoredBackup,
        request: &RestoreRequest,
        plan: &RestorePlan,
    ) -> Result<(), OperationError> {
        workers(request.workers)?;
        if !kept.is_readable() {
            return Err(encrypted_error());
        }
        if request.configuration && kept.manifest.configuration.is_none() {
            return Err(no_configuration(kept));
        }
        if !plan.occupied.is_empty() {
            check_consent(request, plan)?;
        }
        check_replaceable(&self.control.catalog(), &plan.databases)
    }

    async fn build_restore_plan(
        &self,
        kept: &store::StoredBackup,
        request: &RestoreRequest,
    ) -> Result<RestorePlan, OperationError> {
        let (catalog, manifest): (Catalog, _) = (self.control.catalog(), &kept.manifest);
        let begun = self.restores().await;
        // The newest restore that wrote to a database decides whether it is a leftover.
        let is_left = |name: &String| {
            let last = begun.iter().find(|one| one.databases.contains(name));
            last.is_some_and(|last| last.state != COMPLETE && last.state != RUNNING)
        };
        // Single tables join their databases, which the restore neither replaces nor owns.
        let is_whole = request.tables.is_empty();
        let mut replaced = nonempty_databases(manifest, &catalog);
        for name in manifest.databases.iter().map(|it| &it.name) {
            let may_replace =
                is_whole && (request.overwrite || is_left(name)) && !replaced.contains(name);
            if may_replace && has_programs(&catalog, &self.control.account, name).await? {
                replaced.push(name.clone());
            }
        }
        let (leftover, occupied) =
            replaced.into_iter().filter(|_| is_whole).partition(|name| is_left(name));
        Ok(RestorePlan {
            backup: manifest.id.clone(),
            place: kept.text(),
            from_cluster: manifest.cluster.clone(),
            cluster: catalog.cluster.clone(),
            moment_unix_s: manifest.moment_unix_s,
            shards_before: manifest.shards.clone(),
            shards: catalog.shards.values().map(|shard| shard.name.clone()).collect(),
            databases: manifest
                .databases
                .iter()
                .filter(|_| is_whole)
                .map(|one| one.name.clone())
                .collect(),
            occupied,
            leftover,
            tables: manifest.tables.len() as u64,
            rows: manifest.rows(),
            bytes: manifest.bytes(),
        })
    }

    /// Starts a restore in the background.
    ///
    /// # Errors
    /// The backup is not found, or existing tables would be lost without confirmation.
    pub async fn start_restore(
        self: &Arc<Self>,
        request: RestoreRequest,
    ) -> Result<RestoreView, OperationError> {
        let (workers, login) =
            (workers(request.workers.or(Some(RESTORE_WORKERS)))?, self.own_login()?);
        if request.dry_run {
            return Err(OperationError::usage("send a dry run to /restores:plan"));
        }
        let kept = Arc::new(self.source(&request).await?);
        let plan = self.build_restore_plan(&kept, &request).await?;
        self.check_restore(&kept, &request, &plan)?;
        let began_unix_s = unix_s();
        let id = self.fresh_name::<RestoreView>(began_unix_s);
        let running = self.begin_work(&work_name(&id))?;
        let view = RestoreView {
            id,
            backup: plan.backup.clone(),
            state: RUNNING.to_owned(),
            by: self.own_name(),
            began_unix_s,
            tables: plan.tables,
            rows: plan.rows,
            ..RestoreView::default()
        };
        for table in kept.manifest.tables.iter().filter(|_| request.rename.is_some()) {
            self.control.note_restored_table(&table.database, &table.name).await?;
        }
        let all: Vec<RestoreView> = self.task_records();
        if let Some(oldest) = all.first().filter(|_| all.len() >= RESTORES_MAX) {
            self.drop_task_record::<RestoreView>(&oldest.id).await?;
        }
        self.put_task_record(&view).await?;
        let target = self.target(login);
        let work = RestoreTask { plan, kept, target, workers, request };
        let work = self.clone().run_restore(view.clone(), work, running);
        self.runtime.spawn(work);
        Ok(view)
    }

    async fn run_restore(
        self: Arc<Self>,
        mut view: RestoreView,
        work: RestoreTask,
        running: TaskGuard,
    ) {
        let RestoreTask { plan, kept, target, workers, request } = work;
        let begun = Instant::now();
        let restored = async {
            let mut notes =
                changed_objects(&kept, &target, &request, &running.control.progress).await?;
            refuse_damaged(&kept, workers, &running.control.progress).await?;
            let mut unused = Vec::new();
            for name in plan.leftover.iter().filter(|_| !request.overwrite) {
                let source = self.source_of_leftover(name, &request).await;
                let backup = source.map_or_else(|| kept.clone(), Arc::new);
                let leftover = Leftover { database: name.clone(), backup };
                leftover.check_unused(&target, &running.control.progress).await?;
                unused.push(leftover);
            }
            // From here on the databases belong to this restore, even if it fails. The occupied
            // ones keep their data until it is complete.
            view.databases.clone_from(&plan.databases);
            view.databases.retain(|name| !plan.occupied.contains(name));
            self.put_task_record(&view).await?;
            let replaced = [&plan.occupied[..], &plan.leftover].concat();
            let restored =
                restore(&kept, &target, (&replaced, &unused), workers, &running.control.progress)
                    .await?;
            notes.extend(restored.notes);
            Box::pin(self.control.record_all_counters()).await;
            self.control.update_restored_tables(&self.control.catalog()).await;
            if request.configuration {
                notes.extend(bring(&kept, &target.meta).await?);
            }
            restored.events.enable(&target).await?;
            notes.extend(restore_read_only(&kept.manifest, &target, &plan.databases).await?);
            notes.extend(missing_definers(&kept.manifest, &self.control.catalog()));
            Ok::<_, OperationError>(bounded(notes))
        };
        match self.cancellable(&running, restored).await {
            Ok(notes) => {
                (view.notes, view.databases) = (notes, plan.databases);
                COMPLETE.clone_into(&mut view.state);
            }
            Err(error) => {
                tracing::error!(id = view.id, %error, "restore failed");
                view.error = Some(error.message);
                FAILED.clone_into(&mut view.state);
            }
        }
        view.took_ms = u64::try_from(begun.elapsed().as_millis()).ok();
        self.put_final_task_record(&view).await;
    }
}

/// The inputs of a restore task.
struct RestoreTask {
    plan: RestorePlan,
    kept: Arc<store::StoredBackup>,
    target: Target,
    workers: usize,
    request: RestoreRequest,
}

fn work_name(id: &str) -> String {
    format!("restore {id}")
}

/// Names the objects that would compute something else, or fails for them.
async fn changed_objects(
    kept: &Arc<store::StoredBackup>,
    target: &Target,
    request: &RestoreRequest,
    progress: &Arc<Progress>,
) -> Result<Vec<String>, OperationError> {
    let changes = ChangedObjects::find(kept, target, progress).await?;
    if !request.force {
        changes.refuse_avoidable()?;
    }
    Ok(changes.into_notes())
}

async fn refuse_damaged(
    kept: &Arc<store::StoredBackup>,
    workers: usize,
    progress: &Arc<Progress>,
) -> Result<(), OperationError> {
    let recipients = &kept.manifest.recipients;
    match check(kept, workers, progress).await?.first() {
        None => Ok(()),
        Some(_) if !recipients.is_empty() && !kept.identities.match_any(recipients) => {
            let message = format!(
                "the backup is encrypted for another key; nothing was changed; use the private key of {}",
                recipients.join(" or ")
            );
            Err(OperationError::precondition("damaged", message))
        }
        Some(finding) => {
            let message = format!("the backup is damaged; nothing was changed: {finding}");
            Err(OperationError::precondition("damaged", message).hint("use an older backup"))
        }
    }
}

fn check_consent(request: &RestoreRequest, plan: &RestorePlan) -> Result<(), OperationError> {
    let names = plan.occupied.join(", ");
    if !request.overwrite {
        let message = format!("tables already exist in {names}");
        return Err(OperationError::precondition("occupied", message).hint(
            "restore into a new cluster (shardline up --dir NEW), or replace them with --overwrite",
        ));
    }
    if !request.dry_run && request.confirm.as_ref() != Some(&plan.cluster) {
        let message = format!("confirmation required: the data in {names} would be lost");
        return Err(OperationError::precondition("not_confirmed", message)
            .hint(format!("confirm with the cluster name: {}", plan.cluster)));
    }
    Ok(())
}
