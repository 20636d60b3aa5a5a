//! Drives guard transitions: reads the catalog and the leases, and proposes the change that
//! [`next`] returns. Any number of proxies may do so concurrently.

use crate::{Distributed, error::TxnError};
use parking_lot::Mutex;
use shardline_meta_client::{
    ClusterStatus, IncarnationState, LeaseStatus, ProposeError, RejectionKind,
};
use shardline_model::{
    change::Change,
    guard::{Guard, GuardState},
    id::{Epoch, Incarnation, ProxyId},
};
use shardline_txn::{
    guard::{GUARD_WAIT_TIMEOUT, GuardObservation, GuardStep, Lagging, LeaseHolder, next},
    rules::Rules,
    sql,
};
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

/// Polling interval.
const PAUSE: Duration = Duration::from_millis(20);

/// A human-readable reason why a guard cannot advance.
type BlockReason = String;

/// The guards that this proxy is raising. Per database, one waiting session does the work and the
/// others observe the result.
#[derive(Debug, Default)]
pub(crate) struct GuardRaises(Mutex<HashMap<String, Arc<GuardRaiseState>>>);

#[derive(Debug, Default)]
struct GuardRaiseState {
    turn: tokio::sync::Mutex<()>,
    hindrance: Mutex<BlockReason>,
}

impl GuardRaises {
    /// Returns a database's entry, which exists only while a session waits for its guard.
    fn lane(&self, database: &str) -> Arc<GuardRaiseState> {
        self.0.lock().entry(database.to_owned()).or_default().clone()
    }

    fn leave(&self, database: &str, lane: Arc<GuardRaiseState>) {
        let mut lanes = self.0.lock();
        drop(lane);
        if lanes.get(database).is_some_and(|lane| Arc::strong_count(lane) == 1) {
            lanes.remove(database);
        }
    }
}

impl Distributed {
    /// Waits until distributed writes are allowed in these databases. Catalogs taken afterwards
    /// allow them only until the guard is lowered again, so the caller must recheck.
    ///
    /// The caller must not hold an older catalog: this proxy does not acknowledge an epoch while an
    /// older one is in use, so the caller would wait for itself. Cancel-safe.
    ///
    /// # Errors
    /// 1213, naming the blocker, at the deadline, which is capped at [`GUARD_WAIT_TIMEOUT`] from now.
    pub async fn raise(&self, databases: &[&str], deadline: Instant) -> Result<(), TxnError> {
        let deadline = deadline.min(Instant::now() + GUARD_WAIT_TIMEOUT);
        for database in databases {
            if self.meta.catalog().guard(database).allows_distributed() {
                continue;
            }
            let lane = self.raising.lane(database);
            let raising = self.raise_one(database, &lane);
            let raised = tokio::time::timeout_at(deadline.into(), raising).await;
            let hindrance = lane.hindrance.lock().clone();
            self.raising.leave(database, lane);
            match raised {
                Ok(true) => {}
                Ok(false) => return Err(TxnError::UnknownDatabase(database.to_string())),
                Err(_) => return Err(TxnError::GuardNotRaised(database.to_string(), hindrance)),
            }
        }
        Ok(())
    }

    /// Advances a guard until it is on. Returns false if the database does not exist.
    async fn raise_one(&self, database: &str, lane: &GuardRaiseState) -> bool {
        let _turn = lane.turn.lock().await;
        loop {
            match self.move_guard(database, true, false).await {
                Ok(GuardStep::Stay) => return true,
                Ok(GuardStep::Change(_) | GuardStep::Count) => {}
                Ok(GuardStep::Wait(_)) => tokio::time::sleep(PAUSE).await,
                Err(GuardBlocked::NoDatabase) => return false,
                Err(GuardBlocked::Hindered(hindrance)) => {
                    *lane.hindrance.lock() = hindrance;
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    /// Reads a guard's state and proposes the next transition, if there is one.
    pub(super) async fn move_guard(
        &self,
        database: &str,
        wanted: bool,
        idle: bool,
    ) -> Result<GuardStep, GuardBlocked> {
        // The guard must be read before the leases; see [`GuardObservation`].
        let guard = self.meta.catalog().guards.get(database).copied();
        let leases = self.leases(guard).await?;
        let mut seen = GuardObservation {
            guard,
            holders: &leases.holders,
            unfenced: leases.unfenced,
            wanted,
            idle,
            left: None,
        };
        let rules = Rules::default();
        let mut step = next(&seen, rules);
        if step == GuardStep::Count {
            seen.left = Some(self.count_left().await?);
            step = next(&seen, rules);
        }
        match step {
            GuardStep::Change(to) => self.change_guard(database, guard, to).await?,
            GuardStep::Wait(lagging) => {
                let since = guard.map(|guard| guard.since).unwrap_or_default();
                return Err(GuardBlocked::Hindered(leases.name(lagging, since)));
            }
            GuardStep::Stay | GuardStep::Count => {}
        }
        Ok(step)
    }

    /// Fetches the leases if the next transition depends on them.
    async fn leases(&self, guard: Option<Guard>) -> Result<Leases, GuardBlocked> {
        let Some(guard) = guard else { return Ok(Leases::default()) };
        match guard.state {
            GuardState::Off | GuardState::On => return Ok(Leases::default()),
            GuardState::Raising | GuardState::Lowering => {}
        }
        let status = self.meta.cluster_status().await;
        let status = status.map_err(|error| GuardBlocked::Hindered(error.to_string()))?;
        // An unconfirmed status may lack a lease that was granted after the guard changed.
        if !status.confirmed || status.epoch < guard.since {
            return Err(GuardBlocked::Hindered(
                "the metadata service has no confirmed leader".into(),
            ));
        }
        Ok(Leases::of(status))
    }

    async fn change_guard(
        &self,
        database: &str,
        from: Option<Guard>,
        to: GuardState,
    ) -> Result<(), GuardBlocked> {
        let mut epochs = self.meta.subscribe();
        let change = Change::SetGuard { database: database.to_owned(), from, to };
        match self.meta.propose(change).await {
            Ok(applied) => {
                tracing::info!(database, %to, epoch = %applied.epoch, "guard state changed");
                Ok(())
            }
            Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => {
                // The guard was changed concurrently; wait for that catalog to arrive.
                let _ = tokio::time::timeout(PAUSE, epochs.changed()).await;
                Ok(())
            }
            Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Unknown => {
                Err(GuardBlocked::NoDatabase)
            }
            Err(error) => Err(GuardBlocked::Hindered(error.to_string())),
        }
    }

    /// Counts the lock rows and prepared branches on all shards.
    async fn count_left(&self) -> Result<u64, GuardBlocked> {
        let mut left = 0_u64;
        for shard in self.meta.catalog().shard_ids() {
            let counted = self.count(shard, &sql::count_left()).await;
            left = left.saturating_add(counted.map_err(|error| {
                GuardBlocked::Hindered(format!(
                    "cannot count the lock rows on shard {shard}: {error}"
                ))
            })?);
        }
        Ok(left)
    }
}

/// Why a guard cannot advance.
#[derive(Debug)]
pub(super) enum GuardBlocked {
    /// The database is not in the catalog.
    NoDatabase,
    /// The transition is blocked for this reason.
    Hindered(BlockReason),
}

/// The parts of the cluster status that the next transition depends on.
#[derive(Default)]
pub(super) struct Leases {
    pub(super) holders: Vec<LeaseHolder>,
    pub(super) unfenced: Option<Incarnation>,
    addresses: HashMap<ProxyId, String>,
}

impl Leases {
    fn of(status: ClusterStatus) -> Self {
        Self::by(status, |lease| lease.acknowledged)
    }

    /// Uses the epoch by which each proxy admits commits, instead of its acknowledged epoch.
    pub(super) fn admitting(status: ClusterStatus) -> Self {
        Self::by(status, |lease| lease.admits_by)
    }

    fn by(status: ClusterStatus, epoch: impl Fn(&LeaseStatus) -> Option<Epoch>) -> Self {
        let ended = status.incarnations.iter().find(|one| one.state == IncarnationState::Ended);
        let unfenced = ended.map(|one| one.incarnation);
        let holders = status
            .leases
            .iter()
            .map(|lease| LeaseHolder { proxy: lease.proxy, acknowledged: epoch(lease) });
        let holders = holders.collect();
        let addresses = status.leases.into_iter();
        let addresses = addresses.map(|lease| (lease.proxy, lease.registration.address));
        Leases { holders, unfenced, addresses: addresses.collect() }
    }

    pub(super) fn name(&self, lagging: Lagging, since: Epoch) -> BlockReason {
        match lagging {
            Lagging::Proxy(proxy) => {
                let address = self.addresses.get(&proxy).map(String::as_str).unwrap_or_default();
                format!(
                    "proxy {proxy} at {address} has not acknowledged catalog version {since} yet"
                )
            }
            Lagging::Incarnation(incarnation) => format!(
                "a proxy that lost its lease (incarnation {incarnation}) is not yet fenced on \
                 every shard"
            ),
        }
    }
}
