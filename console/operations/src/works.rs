//! Backups and restores: which run in this process and how far they are, and what all of them leave in the catalog's
//! records. What a record calls running has ended when the process that ran it is gone.

use crate::Operations;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use shardline_admin::error::OperationError;
use shardline_backup::logical::{
    progress::{Progress, ProgressView},
    session::Login,
};
use shardline_meta_client::IncarnationState;
use shardline_model::id::Epoch;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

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

/// What runs here, by name.
#[derive(Debug, Default)]
pub(super) struct Works {
    running: Mutex<BTreeMap<String, Arc<Progress>>>,
}

/// Something that runs here, until it is dropped.
pub(super) struct Running {
    operations: Arc<Operations>,
    name: String,
    /// How far it is.
    pub(super) progress: Arc<Progress>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.operations.works.running.lock().remove(&self.name);
    }
}

impl Works {
    /// How far something is that runs here.
    pub(super) fn progress(&self, name: &str) -> Option<ProgressView> {
        self.running.lock().get(name).map(|progress| progress.view())
    }
}

/// A kind of records, all of one type.
pub(super) trait Noted: Serialize + DeserializeOwned {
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

impl Operations {
    /// Begins something that runs alone in this process.
    pub(super) fn begin_work(self: &Arc<Self>, name: &str) -> Result<Running, OperationError> {
        let mut running = self.works.running.lock();
        if let Some(other) = running.keys().next() {
            let message = format!("{other} is running here");
            return Err(OperationError::precondition("busy", message).hint("wait until it is over"));
        }
        let progress = Arc::new(Progress::default());
        running.insert(name.to_owned(), progress.clone());
        Ok(Running { operations: self.clone(), name: name.to_owned(), progress })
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
    pub(super) fn own_name(&self) -> String {
        let own = self.inside.get().and_then(|inside| inside.incarnation());
        own.map_or_else(String::new, |own| own.to_string())
    }

    /// The lives of proxies that go on; None when nobody can tell.
    pub(super) async fn living(&self) -> Option<BTreeSet<String>> {
        let status = self.meta.cluster_status().await.ok()?;
        let lives = |state| matches!(state, IncarnationState::Live(_));
        let living = status.incarnations.iter().filter(|one| lives(one.state));
        Some(living.map(|one| one.incarnation.to_string()).collect())
    }

    /// All records of a kind, in the order of their names.
    pub(super) fn noted<T: Noted>(&self) -> Vec<T> {
        self.kept(T::KIND).into_iter().map(|kept| kept.value).collect()
    }

    fn version_of(&self, kind: &str, name: &str) -> Option<Epoch> {
        let catalog = self.meta.catalog();
        catalog.records.get(kind)?.get(name).map(|record| record.version)
    }

    /// Writes a record, whatever it was: one process at a time works on it.
    pub(super) async fn note_work<T: Noted>(&self, record: &T) -> Result<(), OperationError> {
        let from = self.version_of(T::KIND, record.name());
        self.keep(T::KIND, record.name(), from, record).await
    }

    /// The same for what has come to its end: it is tried for a minute.
    pub(super) async fn note_at_last<T: Noted>(&self, record: &T) {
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
    pub(super) async fn drop_noted<T: Noted>(&self, name: &str) -> Result<(), OperationError> {
        match self.version_of(T::KIND, name) {
            Some(from) => self.forget(T::KIND, name, from).await,
            None => Ok(()),
        }
    }

    /// A name for something that begins now, which no record of the kind has.
    pub(super) fn fresh_name<T: Noted>(&self, unix_s: u64) -> String {
        let moment = shardline_admin::time::moment(unix_s);
        let digits = moment.replace(['-', ':', 'Z'], "").replace(' ', "-");
        let taken = |name: &String| self.version_of(T::KIND, name).is_some();
        let others = (2_u32..).map(|number| format!("{digits}-{number}"));
        let mut names = std::iter::once(digits.clone()).chain(others);
        names.find(|name| !taken(name)).unwrap_or_default()
    }
}
