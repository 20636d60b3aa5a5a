//! Restores: planned, begun, watched. A backup goes into databases that are not there, or have no tables; what has
//! some is replaced only when that is said twice. What an attempt that failed has left is replaced by the next.

use super::{
    Recovery,
    backups::{COMPLETE, FAILED, keys, sealed},
    works::{INTERRUPTED, Noted, RUNNING, Running, workers},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_backup::logical::{
    check::check,
    configuration::{bring, no_configuration},
    progress::{Progress, ProgressView},
    restore::{Target, occupied, restore},
    store,
};
use shardline_base::unix_s;
use shardline_model::catalog::Catalog;
use std::{sync::Arc, time::Instant};

/// Restores that are remembered.
const RESTORES_MAX: usize = 100;

/// A restore that is wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RestoreRequest {
    /// The backup.
    pub backup: String,
    /// The folder that it is in, or `s3://BUCKET/PREFIX`, where this cluster does not know it.
    pub from: Option<String>,
    /// Replace databases that have tables.
    pub overwrite: bool,
    /// With it: this cluster's name, so that it is said twice.
    pub confirm: Option<String>,
    /// Sessions that write at a time.
    pub workers: Option<u32>,
    /// A file with secret keys on the server's machine, for an encrypted backup.
    pub identity: Option<String>,
    /// Bring accounts, users of the console, rules and settings too, those that are not there.
    pub configuration: bool,
}

/// What a restore would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestorePlan {
    /// The backup.
    pub backup: String,
    /// The folder that it is in.
    pub place: String,
    /// The cluster that it is of.
    pub from_cluster: String,
    /// The cluster that it would go to.
    pub cluster: String,
    /// The moment of all its rows.
    pub moment_unix_s: u64,
    /// The shards that there were.
    pub shards_before: Vec<String>,
    /// Those that there are.
    pub shards: Vec<String>,
    /// Databases that it would make.
    pub databases: Vec<String>,
    /// Those of them that have tables: refused but for `overwrite`.
    pub occupied: Vec<String>,
    /// Those of them that a restore has left which did not end: they are made anew.
    pub leftover: Vec<String>,
    /// Its tables.
    pub tables: u64,
    /// Its rows.
    pub rows: u64,
    /// The length of its files.
    pub bytes: u64,
}

/// A restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestoreView {
    /// Its name.
    pub id: String,
    /// The backup.
    pub backup: String,
    /// `running`, `complete`, `failed` or `interrupted`.
    pub state: String,
    /// The life of the proxy whose process does it.
    pub by: String,
    /// When it began.
    pub began_unix_s: u64,
    /// How long it took.
    pub took_ms: Option<u64>,
    /// Databases that it writes; none before it has begun to.
    pub databases: Vec<String>,
    /// Its tables.
    pub tables: u64,
    /// Its rows.
    pub rows: u64,
    /// Why it failed.
    pub error: Option<String>,
    /// What of the backup could not be restored.
    pub notes: Vec<String>,
    /// How far it is.
    pub progress: Option<ProgressView>,
}

impl Noted for RestoreView {
    const KIND: &'static str = "restore";

    fn name(&self) -> &str {
        &self.id
    }
}

impl Recovery {
    /// All restores, the newest first.
    pub async fn restores(&self) -> Vec<RestoreView> {
        let mut all: Vec<RestoreView> = self.noted();
        all.reverse();
        let runs = all.iter().any(|one| one.state == RUNNING);
        let living = if runs { self.living().await } else { None };
        for one in &mut all {
            one.progress = self.progress(&work_name(&one.id));
            let gone = living.as_ref().is_some_and(|living| !living.contains(&one.by));
            if one.state == RUNNING && one.progress.is_none() && gone {
                INTERRUPTED.clone_into(&mut one.state);
            }
        }
        all
    }

    /// One restore.
    ///
    /// # Errors
    /// There is none of this name.
    pub async fn restore(&self, id: &str) -> Result<RestoreView, OperationError> {
        let found = self.restores().await.into_iter().find(|one| one.id == id);
        found.ok_or_else(|| {
            OperationError::not_found("restore", id).hint("shardline restore status shows them")
        })
    }

    async fn source(&self, request: &RestoreRequest) -> Result<store::Kept, OperationError> {
        let place = match &request.from {
            Some(from) => from.clone(),
            None => self.complete_backup(&request.backup).await?.place,
        };
        let plain = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
        if request.backup.is_empty() || !request.backup.chars().all(plain) {
            return Err(OperationError::usage("a backup's name has digits, letters and dashes"));
        }
        let mut kept = self.store(&place)?.open(&request.backup).await?;
        kept.identities = keys(request.identity.as_deref())?;
        Ok(kept)
    }

    /// What a restore would do.
    ///
    /// # Errors
    /// There is no such backup here.
    pub async fn plan_restore(
        &self,
        request: &RestoreRequest,
    ) -> Result<RestorePlan, OperationError> {
        let kept = self.source(request).await?;
        Ok(self.planned_restore(&kept).await)
    }

    async fn planned_restore(&self, kept: &store::Kept) -> RestorePlan {
        let (catalog, manifest): (Catalog, _) = (self.control.catalog(), &kept.manifest);
        let begun = self.restores().await;
        // The newest restore that has written a database says what it is.
        let is_left = |name: &String| {
            let last = begun.iter().find(|one| one.databases.contains(name));
            last.is_some_and(|last| last.state != COMPLETE && last.state != RUNNING)
        };
        let (leftover, occupied) =
            occupied(manifest, &catalog).into_iter().partition(|name| is_left(name));
        RestorePlan {
            backup: manifest.id.clone(),
            place: kept.text(),
            from_cluster: manifest.cluster.clone(),
            cluster: catalog.cluster.clone(),
            moment_unix_s: manifest.moment_unix_s,
            shards_before: manifest.shards.clone(),
            shards: catalog.shards.values().map(|shard| shard.name.clone()).collect(),
            databases: manifest.databases.iter().map(|one| one.name.clone()).collect(),
            occupied,
            leftover,
            tables: manifest.tables.len() as u64,
            rows: manifest.rows(),
            bytes: manifest.bytes(),
        }
    }

    /// Begins a restore; it goes on when the caller goes away.
    ///
    /// # Errors
    /// There is no such backup here, or what is there would be lost and nobody has said so twice.
    pub async fn start_restore(
        self: &Arc<Self>,
        request: RestoreRequest,
    ) -> Result<RestoreView, OperationError> {
        let (workers, login) = (workers(request.workers)?, self.own_login()?);
        let kept = Arc::new(self.source(&request).await?);
        if !kept.is_readable() {
            return Err(sealed());
        }
        if request.configuration && kept.manifest.configuration.is_none() {
            return Err(no_configuration(&kept));
        }
        let plan = self.planned_restore(&kept).await;
        if !plan.occupied.is_empty() {
            check_consent(&request, &plan)?;
        }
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
        let all: Vec<RestoreView> = self.noted();
        if let Some(oldest) = all.first().filter(|_| all.len() >= RESTORES_MAX) {
            self.drop_noted::<RestoreView>(&oldest.id).await?;
        }
        self.note_work(&view).await?;
        let target = Target { login, meta: self.control.meta.clone() };
        let work = Work { plan, kept, target, workers, configuration: request.configuration };
        let work = self.clone().run_restore(view.clone(), work, running);
        self.runtime.spawn(work);
        Ok(view)
    }

    async fn run_restore(self: Arc<Self>, mut view: RestoreView, work: Work, running: Running) {
        let Work { plan, kept, target, workers, configuration } = work;
        let begun = Instant::now();
        let restored = async {
            refuse_damaged(&kept, workers, &running.control.progress).await?;
            // From here on it is this restore's, whatever becomes of it.
            view.databases.clone_from(&plan.databases);
            self.note_work(&view).await?;
            let dropped = [&plan.occupied[..], &plan.leftover].concat();
            let mut notes =
                restore(&kept, &target, &dropped, workers, &running.control.progress).await?;
            if configuration {
                notes.extend(bring(&kept, &target.meta).await?);
            }
            Ok::<_, OperationError>(notes)
        };
        match restored.await {
            Ok(notes) => {
                view.notes = notes;
                COMPLETE.clone_into(&mut view.state);
            }
            Err(error) => {
                tracing::error!(id = view.id, %error, "a restore has failed");
                view.error = Some(error.message);
                FAILED.clone_into(&mut view.state);
            }
        }
        view.took_ms = u64::try_from(begun.elapsed().as_millis()).ok();
        self.note_at_last(&view).await;
    }
}

/// What a restore does.
struct Work {
    plan: RestorePlan,
    kept: Arc<store::Kept>,
    target: Target,
    workers: usize,
    configuration: bool,
}

fn work_name(id: &str) -> String {
    format!("restore {id}")
}

async fn refuse_damaged(
    kept: &Arc<store::Kept>,
    workers: usize,
    progress: &Arc<Progress>,
) -> Result<(), OperationError> {
    match check(kept, workers, progress).await?.first() {
        None => Ok(()),
        Some(finding) => {
            let message = format!("the backup is damaged, and nothing was changed: {finding}");
            Err(OperationError::precondition("damaged", message).hint("take an older one"))
        }
    }
}

fn check_consent(request: &RestoreRequest, plan: &RestorePlan) -> Result<(), OperationError> {
    let names = plan.occupied.join(", ");
    if !request.overwrite {
        let message = format!("there are tables already in {names}");
        return Err(OperationError::precondition("occupied", message).hint(
            "restore into a new cluster: shardline up --dir NEW; or replace them with --overwrite",
        ));
    }
    if request.confirm.as_ref() != Some(&plan.cluster) {
        let message = format!("{names} would be lost: say it twice");
        return Err(OperationError::precondition("not_confirmed", message)
            .hint(format!("confirm with the cluster's name, {}", plan.cluster)));
    }
    Ok(())
}
