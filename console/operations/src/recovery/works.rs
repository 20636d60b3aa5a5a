//! Backups and restores: which run in this process and how far they are, and what all of them leave in the catalog's
//! records. What a record calls running has ended when the process that ran it is gone.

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

/// Sessions that read or write when nobody says how many.
pub(super) const WORKERS: u32 = 4;
/// The most that may be asked for.
const WORKERS_MAX: u32 = 32;
/// What has come to its end is noted within so many attempts.
const ATTEMPTS_MAX: u32 = 30;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);

/// A state of something that goes on.
pub(super) const RUNNING: &str = "running";
/// Its process is gone.
pub(super) const INTERRUPTED: &str = "interrupted";

/// A kind of records, all of one type.
pub(crate) trait Noted: Serialize + DeserializeOwned {
    /// The kind.
    const KIND: &'static str;

    /// The record's name.
    fn name(&self) -> &str;
}

/// The number of sessions that a request asks for.
pub(super) fn workers(wanted: Option<u32>) -> Result<usize, OperationError> {
    let workers = wanted.unwrap_or(WORKERS);
    match (1..=WORKERS_MAX).contains(&workers) {
        true => Ok(workers as usize),
        false => Err(OperationError::usage(format!("workers are 1 to {WORKERS_MAX}"))),
    }
}

/// A backup, verification or restore that runs in this process.
pub(super) type Running = RunningJob<String, Progress>;

impl Recovery {
    /// The progress of a job that runs in this process.
    pub(crate) fn progress(&self, name: &str) -> Option<ProgressView> {
        self.works.get(&name.to_owned()).map(|job| job.progress.view())
    }

    /// Begins something that runs alone in this process.
    pub(crate) fn begin_work(&self, name: &str) -> Result<Running, OperationError> {
        self.works.start_alone(name.to_owned()).map_err(|other| {
            let message = format!("{other} is running here");
            OperationError::precondition("busy", message).hint("wait until it is over")
        })
    }

    /// How work here logs in to the proxy of this process.
    pub fn own_login(&self) -> Result<Login, OperationError> {
        let login = self.inside.get().and_then(|inside| inside.own_login());
        let login = login.ok_or_else(|| {
            let message = "this process has no proxy, or no password on the shards";
            OperationError::precondition("no_proxy", message).hint("ask one that runs a proxy")
        })?;
        let (host, port) = (login.address.ip().to_string(), login.address.port());
        Ok(Login { host, port, user: login.user, password: login.password })
    }

    /// This life of the proxy here, as records name it.
    pub(crate) fn own_name(&self) -> String {
        let own = self.inside.get().and_then(|inside| inside.incarnation());
        own.map_or_else(String::new, |own| own.to_string())
    }

    /// The lives of proxies that go on; None when nobody can tell.
    pub(crate) async fn living(&self) -> Option<BTreeSet<String>> {
        let status = self.control.meta.cluster_status().await.ok()?;
        Some(status.owners(Takeover::AfterLease).map(|owner| owner.to_string()).collect())
    }

    /// All records of a kind, in the order of their names.
    pub(crate) fn noted<T: Noted>(&self) -> Vec<T> {
        self.control.kept(T::KIND).into_iter().map(|kept| kept.value).collect()
    }

    fn version_of(&self, kind: &str, name: &str) -> Option<Epoch> {
        let catalog = self.control.meta.catalog();
        catalog.records.get(kind)?.get(name).map(|record| record.version)
    }

    /// Writes a record, whatever it was: one process at a time works on it.
    pub(crate) async fn note_work<T: Noted>(&self, record: &T) -> Result<(), OperationError> {
        let from = self.version_of(T::KIND, record.name());
        self.control.keep(T::KIND, record.name(), from, record).await
    }

    /// The same for what has come to its end: it is tried for a minute.
    pub(crate) async fn note_at_last<T: Noted>(&self, record: &T) {
        for attempt in 1..=ATTEMPTS_MAX {
            match self.note_work(record).await {
                Ok(()) => return,
                Err(error) if attempt == ATTEMPTS_MAX => {
                    let name = record.name();
                    tracing::error!(name, %error, "what has ended is not noted in the catalog");
                }
                Err(_) => tokio::time::sleep(ATTEMPT_PAUSE).await,
            }
        }
    }

    /// Drops a record, if it is there.
    pub(crate) async fn drop_noted<T: Noted>(&self, name: &str) -> Result<(), OperationError> {
        match self.version_of(T::KIND, name) {
            Some(from) => self.control.forget(T::KIND, name, from).await,
            None => Ok(()),
        }
    }

    /// A name for something that begins now, which no record of the kind has.
    pub(crate) fn fresh_name<T: Noted>(&self, unix_s: u64) -> String {
        let moment = shardline_admin::time::moment(unix_s);
        let digits = moment.replace(['-', ':', 'Z'], "").replace(' ', "-");
        let taken = |name: &String| self.version_of(T::KIND, name).is_some();
        let others = (2_u32..).map(|number| format!("{digits}-{number}"));
        let mut names = std::iter::once(digits.clone()).chain(others);
        names.find(|name| !taken(name)).unwrap_or_default()
    }
}
