//! [`MetaClient`], the entry point to the metadata service. Each process has one.

use crate::{
    CallError, ClientConfig, ClusterStatus, ConnectError, LeaseError, MarkError, ProposeError,
    ProxyLease, ProxyRegistration, ReserveError,
    caller::Caller,
    generation::Generation,
    lease,
    lease_file::LeaseFile,
    rpc::{Request, RequestId, Response},
    watcher::{CatalogGate, Watcher},
};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use shardline_base::{Policy, Shutdown, Tasks};
use shardline_model::{
    catalog::Catalog,
    change::{Change, ChangeResult},
    id::{Epoch, Incarnation, TableId},
    version::{ClusterVersion, Requires},
};
use std::{
    collections::BTreeSet,
    hash::{BuildHasher, RandomState},
    ops::Range,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{runtime::Handle, sync::watch};

/// A process's connection to the metadata service. Dropping it stops its tasks.
pub struct MetaClient {
    shared: Arc<ClientState>,
    tasks: Tasks,
    /// The runtime that called `connect`. All background tasks run on it.
    runtime: Handle,
}

pub(crate) struct ClientState {
    pub(crate) caller: Caller,
    catalog: ArcSwap<Catalog>,
    /// Catalogs that may be in use: the newest, and older ones that are still referenced.
    in_use: Mutex<Vec<(Epoch, Weak<Catalog>)>>,
    /// None until the first catalog arrives.
    epoch: watch::Sender<Option<Epoch>>,
    /// Mirrors `epoch` without the `Option`, for subscribers.
    known_epoch: watch::Sender<Epoch>,
    pub(crate) gate: OnceLock<Arc<dyn CatalogGate>>,
    watch_failure: Mutex<String>,
    client: u64,
    next_request: AtomicU64,
    /// The lease file. `None` if not configured, or if it cannot be opened and locked.
    pub(crate) note: Mutex<Option<LeaseFile>>,
}

impl MetaClient {
    /// Connects and waits up to the call timeout for the first catalog. `shutdown` stops the client
    /// and its leases, so trigger it only after the client's users have drained.
    pub async fn connect(
        config: ClientConfig,
        shutdown: &Shutdown,
    ) -> Result<Arc<Self>, ConnectError> {
        if config.endpoints.is_empty() {
            return Err(ConnectError::NoEndpoint);
        }
        let connector = config.tls.as_ref().map(|files| files.connector()).transpose();
        let connector = connector.map_err(ConnectError::Tls)?;
        let tasks = Tasks::new("meta client", shutdown);
        let note = config.lease_file.as_deref().and_then(|path| {
            let taken = LeaseFile::take(path);
            let tell =
                |error| tracing::warn!(path = %path.display(), %error, "cannot use the lease file");
            taken.map_err(tell).ok()
        });
        let shared = Arc::new(ClientState {
            caller: Caller::new(config, connector, tasks.shutdown().clone()),
            catalog: ArcSwap::from_pointee(Catalog::default()),
            in_use: Mutex::default(),
            epoch: watch::Sender::new(None),
            known_epoch: watch::Sender::new(Epoch::default()),
            gate: OnceLock::new(),
            watch_failure: Mutex::default(),
            client: RandomState::new().hash_one(std::process::id()),
            next_request: AtomicU64::new(1),
            note: Mutex::new(note),
        });
        let watcher = Watcher::new(shared.clone());
        let stop = tasks.shutdown().clone();
        tasks.spawn("catalog watcher", Policy::Essential, watcher.run(stop));
        let first = shared.wait_for(Epoch::default(), shared.caller.deadline());
        match tasks.shutdown().or(first).await {
            Some(true) => Ok(Arc::new(Self { shared, tasks, runtime: Handle::current() })),
            Some(false) => Err(ConnectError::Call(CallError::Unavailable {
                operation: "receive the catalog",
                endpoints: shared.caller.endpoints(),
                waited_ms: shared.caller.config.timing.call_timeout_ms,
                last: shared.watch_failure(),
            })),
            None => {
                Err(ConnectError::Call(CallError::Stopping { operation: "receive the catalog" }))
            }
        }
    }

    /// Passes every later catalog through `gate`. Only the first call has an effect.
    pub fn set_gate(&self, gate: Arc<dyn CatalogGate>) {
        self.shared.gate.get_or_init(|| gate);
    }

    /// Returns the newest catalog received. Takes a few nanoseconds and never blocks.
    #[inline]
    pub fn catalog(&self) -> Arc<Catalog> {
        self.shared.catalog.load_full()
    }

    /// Returns the oldest epoch whose catalog is still referenced in this process. Never newer than
    /// the epoch of [`MetaClient::catalog`].
    pub fn oldest_in_use(&self) -> Epoch {
        self.shared.oldest_in_use()
    }

    /// Subscribes to the epoch of [`MetaClient::catalog`].
    pub fn subscribe(&self) -> watch::Receiver<Epoch> {
        self.shared.known_epoch.subscribe()
    }

    /// Applies a change exactly once, even across leader changes, and waits until
    /// [`MetaClient::catalog`] includes it.
    ///
    /// After [`CallError::Unavailable`] the outcome is unknown; check a later catalog.
    pub async fn propose(&self, change: Change) -> Result<ChangeResult, ProposeError> {
        let deadline = self.shared.caller.deadline();
        let change = Arc::new(change);
        loop {
            let base = self.shared.known_epoch();
            let request = Request::Propose {
                request: self.shared.next_request_id(),
                base,
                change: change.clone(),
            };
            let limit = deadline.saturating_duration_since(Instant::now());
            let operation = "change the catalog";
            let answer = self.shared.caller.call_within(operation, &request, limit).await?;
            match answer.response {
                Response::Applied { epoch, applied } => {
                    self.wait_for_epoch(epoch, deadline).await?;
                    return Ok(applied);
                }
                Response::Rejected(error) => return Err(ProposeError::Rejected(error)),
                // The only attempt was not applied: the local catalog is too stale.
                Response::Forgotten { epoch } if answer.attempts == 1 && epoch > base => {
                    self.wait_for_epoch(epoch, deadline).await?;
                }
                Response::Forgotten { .. } => return Err(ProposeError::OutcomeForgotten),
                other => return Err(self.unexpected(operation, &other).into()),
            }
        }
    }

    /// Raises the cluster version to the newest that this build supports. Idempotent.
    ///
    /// # Errors
    /// [`CallError::Refused`] names each metadata node and proxy that runs an older build.
    pub async fn finalize_upgrade(&self) -> Result<(), ProposeError> {
        if self.catalog().version < ClusterVersion::CURRENT {
            self.propose(Change::FinalizeUpgrade(Requires, ClusterVersion::CURRENT)).await?;
        }
        Ok(())
    }

    /// Reserves `count` consecutive values of a table's sequence, none below `at_least`. Values
    /// start at 1 and are never issued twice, but a range may go unused. A `count` of 0 only
    /// advances the sequence.
    pub async fn reserve(
        &self,
        table: TableId,
        count: u64,
        at_least: Option<u64>,
    ) -> Result<Range<u64>, ReserveError> {
        let operation = "reserve AUTO_INCREMENT values";
        let request = Request::Reserve { table, count, at_least };
        match self.shared.caller.call(operation, &request).await?.response {
            Response::Reserved { first, end } => Ok(first..end),
            Response::ReserveRefused(refusal) => Err(ReserveError::Refused(refusal)),
            other => Err(self.unexpected(operation, &other).into()),
        }
    }

    /// Acquires a lease on a proxy id and renews it in the background until it is dropped.
    pub async fn lease(&self, registration: ProxyRegistration) -> Result<ProxyLease, LeaseError> {
        lease::acquire(&self.shared, &self.tasks, &self.runtime, registration).await
    }

    /// Records that an ended incarnation was fenced on every shard at `at_unix_s` (Unix time in
    /// seconds). Idempotent: the first timestamp is kept.
    pub async fn mark_fenced(
        &self,
        incarnation: Incarnation,
        at_unix_s: u64,
    ) -> Result<(), MarkError> {
        let request = Request::MarkFenced { incarnation, at_unix_s };
        self.mark("mark an incarnation as fenced", &request).await
    }

    /// Records that a fenced incarnation has been fully cleaned up. Idempotent.
    pub async fn mark_swept(&self, incarnation: Incarnation) -> Result<(), MarkError> {
        self.mark("mark an incarnation as swept", &Request::MarkSwept { incarnation }).await
    }

    async fn mark(&self, operation: &'static str, request: &Request) -> Result<(), MarkError> {
        match self.shared.caller.call(operation, request).await?.response {
            Response::Marked => Ok(()),
            Response::MarkRefused(refusal) => Err(MarkError::Refused(refusal)),
            other => Err(self.unexpected(operation, &other).into()),
        }
    }

    /// Returns the service status from the leader, or from any node if there is no leader.
    pub async fn cluster_status(&self) -> Result<ClusterStatus, CallError> {
        let operation = "read the status of the metadata service";
        match self.shared.caller.call(operation, &Request::ClusterStatus).await?.response {
            Response::Status(status) => Ok(self.fetch_leader_status(*status).await),
            other => Err(self.unexpected(operation, &other)),
        }
    }

    /// Queries the leader named in `seen`, which alone reports replication and renewals.
    async fn fetch_leader_status(&self, seen: ClusterStatus) -> ClusterStatus {
        let leader = seen.nodes.iter().find(|node| Some(node.id) == seen.leader);
        self.shared.caller.set_leader(leader.map(|leader| leader.address.clone()));
        self.shared.caller.learn(&seen);
        if leader.is_none_or(|leader| leader.id == seen.answered_by) {
            return seen;
        }
        let limit = Duration::from_millis(self.shared.caller.config.timing.attempt_timeout_ms);
        let operation = "read the status of the metadata service";
        let asked = self.shared.caller.call_within(operation, &Request::ClusterStatus, limit);
        match asked.await.map(|answer| answer.response) {
            Ok(Response::Status(status)) => *status,
            Ok(_) | Err(_) => seen,
        }
    }

    /// Adds a running metadata node as a learner (non-voting member). Idempotent.
    ///
    /// # Errors
    /// Another node has the same id or address, or there is no leader.
    pub async fn add_node(&self, id: u64, address: String) -> Result<(), CallError> {
        self.change_nodes("add a metadata node", &Request::AddNode { id, address }).await
    }

    /// Sets the voting metadata nodes and removes all others. Idempotent.
    ///
    /// # Errors
    /// A new voter has not caught up, the count is not 1, 3 or 5, or there is no leader.
    pub async fn set_voters(&self, ids: BTreeSet<u64>) -> Result<(), CallError> {
        self.change_nodes("change the voting metadata nodes", &Request::SetVoters { ids }).await
    }

    /// Bootstraps a new service with another one's catalog and waits for [`MetaClient::catalog`] to
    /// have it. `ended` lists the incarnations that may have left state on the shards.
    ///
    /// # Errors
    /// The service already has a catalog, `catalog` exceeds one message, or there is no leader.
    pub async fn plant(
        &self,
        catalog: Arc<Catalog>,
        ended: BTreeSet<Incarnation>,
    ) -> Result<(), ProposeError> {
        let (deadline, operation) = (self.shared.caller.deadline(), "bootstrap the catalog");
        let request = Request::Plant { catalog, ended };
        match self.shared.caller.call(operation, &request).await?.response {
            Response::Planted { epoch } => self.wait_for_epoch(epoch, deadline).await,
            Response::Rejected(error) => Err(ProposeError::Rejected(error)),
            other => Err(self.unexpected(operation, &other).into()),
        }
    }

    async fn change_nodes(
        &self,
        operation: &'static str,
        request: &Request,
    ) -> Result<(), CallError> {
        match self.shared.caller.call(operation, request).await?.response {
            Response::NodesChanged => Ok(()),
            other => Err(self.unexpected(operation, &other)),
        }
    }

    /// Stops the background tasks and waits for them. Release leases first; otherwise they remain
    /// until they expire.
    pub async fn stop(&self) {
        self.tasks.stop().await;
    }

    async fn wait_for_epoch(&self, epoch: Epoch, deadline: Instant) -> Result<(), ProposeError> {
        let waited_ms = deadline.saturating_duration_since(Instant::now()).as_millis() as u64;
        if self.shared.wait_for(epoch, deadline).await {
            return Ok(());
        }
        Err(ProposeError::NotYetHere { epoch, waited_ms })
    }

    fn unexpected(&self, operation: &'static str, response: &Response) -> CallError {
        self.shared.unexpected(operation, response)
    }
}

impl ClientState {
    /// Installs a new current catalog, and only then notifies subscribers of its epoch.
    pub(crate) fn publish(&self, catalog: Arc<Catalog>) {
        let epoch = catalog.epoch;
        self.caller.require_generation(Generation::of(epoch.0));
        // Register the catalog before any reader can reference it.
        let mut in_use = self.in_use.lock();
        in_use.retain(|(_, catalog)| catalog.strong_count() > 0);
        in_use.push((epoch, Arc::downgrade(&catalog)));
        drop(in_use);
        self.catalog.store(catalog);
        self.known_epoch.send_replace(epoch);
        self.epoch.send_replace(Some(epoch));
    }

    /// Returns the last error of the catalog stream.
    pub(crate) fn watch_failure(&self) -> String {
        self.watch_failure.lock().clone()
    }

    fn oldest_in_use(&self) -> Epoch {
        let current = self.catalog.load_full();
        let mut in_use = self.in_use.lock();
        in_use.retain(|(_, catalog)| catalog.strong_count() > 0);
        let oldest = in_use.iter().map(|(epoch, _)| *epoch).min();
        oldest.map_or(Epoch::default(), |oldest| oldest.min(current.epoch))
    }

    pub(crate) fn note_watch_failure(&self, failure: String) {
        *self.watch_failure.lock() = failure;
    }

    pub(crate) fn unexpected(&self, operation: &'static str, response: &Response) -> CallError {
        CallError::Refused {
            operation,
            endpoints: self.caller.endpoints(),
            reason: format!("unexpected response: {response:?}"),
        }
    }

    fn known_epoch(&self) -> Epoch {
        *self.known_epoch.borrow()
    }

    fn next_request_id(&self) -> RequestId {
        let number = self.next_request.fetch_add(1, Ordering::Relaxed);
        RequestId { client: self.client, number }
    }

    /// Waits for a catalog of at least `epoch`. Returns false if the deadline passes first.
    pub(crate) async fn wait_for(&self, epoch: Epoch, deadline: Instant) -> bool {
        let mut epochs = self.epoch.subscribe();
        let reached = epochs.wait_for(|known| known.is_some_and(|known| known >= epoch));
        let waiting = tokio::time::timeout_at(deadline.into(), reached).await;
        matches!(waiting, Ok(Ok(_)))
    }
}
