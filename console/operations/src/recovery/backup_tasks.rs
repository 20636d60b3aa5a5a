//! Tracks the backups and restores running in this process, and stores their catalog records.
//! A record marked as running counts as interrupted once its process is gone.

use super::Recovery;
use serde::{Serialize, de::DeserializeOwned};
use shardline_admin::error::OperationError;
use shardline_backup::logical::{
    progress::{Progress, ProgressView},
    session::Login,
};
use shardline_meta_client::job::{RunningJob, Takeover};
use shardline_model::id::Epoch;
use std::{collections::BTreeSet, time::Duration};

/// Default number of parallel sessions.
pub(super) const WORKERS: u32 = 4;
/// The same for a restore, whose sessions wait for the servers most of the time.
pub(super) const RESTORE_WORKERS: u32 = 8;
const WORKERS_MAX: u32 = 32;
/// Maximum attempts to store the final state of a task.
const ATTEMPTS_MAX: u32 = 30;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);

/// The kind of the empty records that ask for a task to be cancelled. They have its name.
const CANCELLATION: &str = "task-cancellation";
const CANCELLATION_POLL: Duration = Duration::from_millis(100);

/// State of a task in progress.
pub(super) const RUNNING: &str = "running";
/// State of a task whose process stopped before it finished.
pub(super) const INTERRUPTED: &str = "interrupted";

/// A type that is stored as catalog records of one kind.
pub(crate) trait TaskRecord: Serialize + DeserializeOwned {
    /// The record kind.
    const KIND: &'static str;

    /// Returns the record name.
    fn name(&self) -> &str;
}

/// Validates the requested number of workers, or returns the default.
pub(super) fn workers(wanted: Option<u32>) -> Result<usize, OperationError> {
    let workers = wanted.unwrap_or(WORKERS);
    match (1..=WORKERS_MAX).contains(&workers) {
        true => Ok(workers as usize),
        false => Err(OperationError::usage(format!("workers must be from 1 to {WORKERS_MAX}"))),
    }
}

/// A backup, verification or restore that runs in this process.
pub(super) type TaskGuard = RunningJob<String, Progress>;

impl Recovery {
    /// The progress of a job that runs in this process.
    pub(crate) fn progress(&self, name: &str) -> Option<ProgressView> {
        self.works.get(&name.to_owned()).map(|job| job.progress.view())
    }

    /// Registers a task. Only one can run in a process at a time.
    pub(crate) fn begin_work(&self, name: &str) -> Result<TaskGuard, OperationError> {
        self.works.start_alone(name.to_owned()).map_err(|other| {
            let message = format!("another task is running in this process: {other}");
            OperationError::precondition("busy", message).hint("retry when it ends")
        })
    }

    /// Asks the process that runs a task to cancel it.
    pub(super) async fn request_cancellation(
        &self,
        name: &str,
        state: &str,
    ) -> Result<(), OperationError> {
        if state != RUNNING {
            let message = format!("cannot cancel {name}: its state is {state}");
            return Err(OperationError::precondition("not_running", message));
        }
        self.control.keep(CANCELLATION, name, self.version_of(CANCELLATION, name), &()).await
    }

    /// Runs a task's work, and passes a cancellation on to it.
    pub(super) async fn cancellable<T>(
        &self,
        task: &TaskGuard,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = Box::pin(work);
        let ended = loop {
            if self.version_of(CANCELLATION, &task.id).is_some() {
                task.control.progress.cancel();
            }
            if let Ok(ended) = tokio::time::timeout(CANCELLATION_POLL, &mut work).await {
                break ended;
            }
        };
        if let Some(from) = self.version_of(CANCELLATION, &task.id) {
            // A record that stays has the name of no later task.
            let _ = self.control.forget(CANCELLATION, &task.id, from).await;
        }
        ended
    }

    /// Returns the credentials with which tasks log in to this process's proxy.
    pub fn own_login(&self) -> Result<Login, OperationError> {
        let login = self.inside.get().and_then(|inside| inside.own_login());
        let login = login.ok_or_else(|| {
            let message = "this process has no proxy, or no password for the shards";
            OperationError::precondition("no_proxy", message).hint("use a process with a proxy")
        })?;
        let (host, port) = (login.address.ip().to_string(), login.address.port());
        Ok(Login { host, port, user: login.user, password: login.password })
    }

    /// Returns the incarnation of this process's proxy, as stored in records.
    pub(crate) fn own_name(&self) -> String {
        let own = self.inside.get().and_then(|inside| inside.incarnation());
        own.map_or_else(String::new, |own| own.to_string())
    }

    /// Returns the live proxy incarnations; `None` if the metadata service is unreachable.
    pub(crate) async fn live_incarnations(&self) -> Option<BTreeSet<String>> {
        let status = self.control.meta.cluster_status().await.ok()?;
        Some(status.owners(Takeover::AfterLease).map(|owner| owner.to_string()).collect())
    }

    /// Returns all records of a kind, sorted by name.
    pub(crate) fn task_records<T: TaskRecord>(&self) -> Vec<T> {
        self.control.read_records(T::KIND).into_iter().map(|kept| kept.value).collect()
    }

    fn version_of(&self, kind: &str, name: &str) -> Option<Epoch> {
        let catalog = self.control.meta.catalog();
        catalog.records.get(kind)?.get(name).map(|record| record.version)
    }

    /// Overwrites a record unconditionally; only one process works on it at a time.
    pub(crate) async fn put_task_record<T: TaskRecord>(
        &self,
        record: &T,
    ) -> Result<(), OperationError> {
        let from = self.version_of(T::KIND, record.name());
        self.control.keep(T::KIND, record.name(), from, record).await
    }

    /// Stores the final state of a task, retrying for one minute.
    pub(crate) async fn put_final_task_record<T: TaskRecord>(&self, record: &T) {
        for attempt in 1..=ATTEMPTS_MAX {
            match self.put_task_record(record).await {
                Ok(()) => return,
                Err(error) if attempt == ATTEMPTS_MAX => {
                    let name = record.name();
                    tracing::error!(name, %error, "cannot store the task's result in the catalog");
                }
                Err(_) => tokio::time::sleep(ATTEMPT_PAUSE).await,
            }
        }
    }

    /// Deletes a record if it exists.
    pub(crate) async fn drop_task_record<T: TaskRecord>(
        &self,
        name: &str,
    ) -> Result<(), OperationError> {
        match self.version_of(T::KIND, name) {
            Some(from) => self.control.forget(T::KIND, name, from).await,
            None => Ok(()),
        }
    }

    /// Generates an unused record name from a start time.
    pub(crate) fn fresh_name<T: TaskRecord>(&self, unix_s: u64) -> String {
        let moment = shardline_admin::time::format_utc(unix_s);
        let digits = moment.replace(['-', ':', 'Z'], "").replace(' ', "-");
        let taken = |name: &String| self.version_of(T::KIND, name).is_some();
        let others = (2_u32..).map(|number| format!("{digits}-{number}"));
        let mut names = std::iter::once(digits.clone()).chain(others);
        names.find(|name| !taken(name)).unwrap_or_default()
    }
}
