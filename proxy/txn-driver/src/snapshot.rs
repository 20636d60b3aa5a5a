//! Snapshots of several shards that show each distributed transaction whole or not at all.
//!
//! While no distributed commit runs, snapshots that are opened at different times are consistent.
//! A transaction therefore opens only those that it needs, under a [`CommitHold`], and the others
//! are *reserved* for it when a commit is about to start. Without announcements, all are opened at
//! once and [`validated`].

pub mod validated;

use crate::{
    Distributed,
    announce::{Announcements, CommitHold},
    fault,
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use shardline_backend::{
    BackendError, ConnRequest, PoolSet, PooledConnection, QueuePriority, StatementBatch,
    state::SessionState,
};
use shardline_model::id::{Epoch, ShardId};
use shardline_txn::{lock_key::LockCheck, sql};
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::timeout;

/// How long opening a transaction's snapshots may delay a commit.
pub const HOLD_LIMIT: Duration = Duration::from_secs(2);
/// How long a reservation waits for a pooled connection before it opens one over the limit: the
/// holders of the others may be the commits that wait for it.
const POOL_WAIT: Duration = Duration::from_millis(20);
/// How long an unused snapshot may take to end, before its connection is closed.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(30);

/// How a session starts its transaction, with a snapshot, on a shard.
pub struct SnapshotStart {
    /// The connections to the shards.
    pub pools: Arc<PoolSet>,
    /// The session's requirements for a connection.
    pub wanted: ConnRequest,
    /// The session's state.
    pub state: SessionState,
    /// The statements, the last of which is START TRANSACTION WITH CONSISTENT SNAPSHOT.
    pub statements: Vec<Vec<u8>>,
}

impl SnapshotStart {
    /// Starts the transaction. It replaces one that an earlier call started on the connection.
    pub async fn run(&self, connection: &mut PooledConnection) -> Result<(), BackendError> {
        if fault::point("read.before_snapshot", connection.shard()).await.is_err() {
            return Err(connection.unexpected("injected fault"));
        }
        let mut batch = StatementBatch::default();
        if connection.in_transaction() {
            batch.push(sql::ROLLBACK.as_bytes());
        }
        connection.restore_in(&mut batch, &self.state)?;
        self.statements.iter().for_each(|sql| batch.push(sql));
        connection.run_batch(batch).await
    }

    /// Returns a connection to a shard that the transaction may never need; `None` if it is down.
    pub async fn spare_connection(
        &self,
        announcements: &Announcements,
        shard: ShardId,
    ) -> Option<PooledConnection> {
        if !announcements.is_responsive(shard) {
            return None;
        }
        if let Some(idle) = self.pools.try_checkout(shard, self.wanted) {
            return Some(idle);
        }
        let checkout = |rank| self.pools.checkout(shard, ConnRequest { rank, ..self.wanted });
        let over_limit = async {
            tokio::time::sleep(POOL_WAIT).await;
            timeout(HOLD_LIMIT, checkout(QueuePriority::Pass)).await.ok()?.ok()
        };
        let connection = tokio::select! {
            biased;
            Ok(connection) = checkout(QueuePriority::Holder) => Some(connection),
            connection = over_limit => connection,
        };
        if connection.is_none() {
            announcements.note_unresponsive(shard);
        }
        connection
    }
}

/// The state of one shard's snapshot.
#[derive(Default)]
enum Slot {
    #[default]
    Unopened,
    Reserved(PooledConnection),
    /// The session has the connection.
    InUse,
    /// It was not opened in time, so the transaction cannot read the shard.
    Missed,
}

struct Snapshots {
    start: SnapshotStart,
    hold: Option<CommitHold>,
    slots: Mutex<BTreeMap<ShardId, Arc<tokio::sync::Mutex<Slot>>>>,
    /// The shards whose slot is in use. A reservation may have its lock at any time.
    readable: Mutex<BTreeSet<ShardId>>,
    /// A catalog epoch from before the first reservation.
    reserved_at: OnceLock<Epoch>,
}

/// A transaction's snapshots. Dropping it releases the hold and the unused connections.
pub struct TxnSnapshot(Arc<Snapshots>);

impl fmt::Debug for TxnSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TxnSnapshot").finish_non_exhaustive()
    }
}

/// Whether the session's own connection to a shard has a consistent snapshot.
pub type OpenedShards = Vec<(ShardId, bool)>;

impl TxnSnapshot {
    fn new(start: SnapshotStart, hold: Option<CommitHold>, opened: &OpenedShards) -> Self {
        let slot =
            |is_usable| Arc::new((if is_usable { Slot::InUse } else { Slot::Missed }).into());
        let slots = opened.iter().map(|(shard, is_usable)| (*shard, slot(*is_usable))).collect();
        let (slots, reserved_at) = (Mutex::new(slots), OnceLock::new());
        let readable = Mutex::new(opened.iter().filter(|it| it.1).map(|it| it.0).collect());
        TxnSnapshot(Arc::new(Snapshots { start, hold, slots, readable, reserved_at }))
    }

    /// Wraps snapshots that were `opened` under `hold`. Those of `others` follow on demand.
    pub fn on_demand(
        distributed: &Arc<Distributed>,
        (start, hold): (SnapshotStart, CommitHold),
        opened: &OpenedShards,
        others: Vec<ShardId>,
    ) -> Self {
        if others.is_empty() {
            hold.release();
            return Self::new(start, Some(hold), opened);
        }
        let snapshot = Self::new(start, Some(hold), opened);
        tokio::spawn(snapshot.0.clone().reserve_when_wanted(distributed.clone(), others));
        snapshot
    }

    /// Wraps validated snapshots, none of which is older than catalog epoch `epoch`.
    pub fn complete(
        start: SnapshotStart,
        opened: &OpenedShards,
        reserved: Vec<PooledConnection>,
        epoch: Epoch,
    ) -> Self {
        let snapshot = Self::new(start, None, opened);
        snapshot.0.reserved_at.get_or_init(|| epoch);
        for connection in reserved {
            match snapshot.0.slots.lock().entry(connection.shard()) {
                Entry::Occupied(_) => roll_back_in_background(connection),
                Entry::Vacant(slot) => _ = slot.insert(Arc::new(Slot::Reserved(connection).into())),
            }
        }
        snapshot
    }

    /// Takes the connection that is reserved on a shard, if there is one.
    pub async fn take_reserved(&self, shard: ShardId) -> Option<PooledConnection> {
        let reserved = self.0.slot(shard).lock().await.take_reserved()?;
        self.0.readable.lock().insert(shard);
        Some(reserved)
    }

    /// The kind of connection that accepts the session's state at the transaction's start.
    pub fn wanted(&self) -> ConnRequest {
        self.0.start.wanted
    }

    /// Starts the transaction on a connection, or replaces that by one reserved meanwhile.
    pub fn open_on<'c>(
        &self,
        connection: &'c mut PooledConnection,
    ) -> impl Future<Output = Result<(), BackendError>> + use<'c> {
        let (snapshots, slot) = (self.0.clone(), self.0.slot(connection.shard()));
        async move {
            let mut slot = slot.lock().await;
            match slot.take_reserved() {
                Some(reserved) => *connection = reserved,
                None if snapshots.open(connection).await? => *slot = Slot::InUse,
                None => *slot = Slot::Missed,
            }
            if matches!(*slot, Slot::InUse) {
                snapshots.readable.lock().insert(connection.shard());
            } else {
                snapshots.readable.lock().remove(&connection.shard());
            }
            Ok(())
        }
    }

    /// Whether the session's connection to a shard shows these rows consistently.
    pub fn can_read(&self, shard: ShardId, rows: &LockCheck) -> bool {
        self.0.readable.lock().contains(&shard)
            && !self.0.hold.as_ref().is_some_and(|hold| hold.has_overdue(rows))
    }

    /// Whether snapshots may have been reserved before a catalog epoch.
    pub fn predates(&self, epoch: Epoch) -> bool {
        self.0.reserved_at.get().is_some_and(|reserved| *reserved < epoch)
    }
}

impl Drop for TxnSnapshot {
    fn drop(&mut self) {
        self.0.hold.iter().for_each(CommitHold::release);
    }
}

impl Slot {
    fn take_reserved(&mut self) -> Option<PooledConnection> {
        match std::mem::replace(self, Slot::InUse) {
            Slot::Reserved(connection) => Some(connection),
            other => {
                *self = other;
                None
            }
        }
    }
}

impl Snapshots {
    fn slot(&self, shard: ShardId) -> Arc<tokio::sync::Mutex<Slot>> {
        self.slots.lock().entry(shard).or_default().clone()
    }

    /// Opens a snapshot, and returns whether no commit has run since the first one.
    async fn open(&self, connection: &mut PooledConnection) -> Result<bool, BackendError> {
        let hold = self.hold.as_ref().filter(|hold| hold.covers([connection.shard()]));
        self.start.run(connection).await?;
        Ok(hold.is_some_and(|hold| hold.delay().is_some()))
    }

    async fn reserve_when_wanted(
        self: Arc<Self>,
        distributed: Arc<Distributed>,
        all: Vec<ShardId>,
    ) {
        let Some(hold) = &self.hold else { return };
        hold.until_wanted().await;
        if hold.delay().is_some() {
            self.reserved_at.get_or_init(|| distributed.meta.catalog().epoch);
            let announcements = distributed.announcements();
            let responsive = all.into_iter().filter(|shard| announcements.is_responsive(*shard));
            join_all(responsive.map(|shard| self.reserve(&announcements, shard))).await;
        }
        hold.release();
    }

    async fn reserve(&self, announcements: &Announcements, shard: ShardId) {
        let slot = self.slot(shard);
        let reserve = async {
            let mut slot = slot.lock().await;
            // An idle connection may have been closed by its server.
            for _ in 0..2 {
                let Slot::Unopened = *slot else { return };
                let connection = self.start.spare_connection(announcements, shard).await;
                let Some(mut connection) = connection else { return };
                match self.open(&mut connection).await {
                    Ok(true) => *slot = Slot::Reserved(connection),
                    Ok(false) => return roll_back_in_background(connection),
                    Err(error) => tracing::debug!(%shard, %error, "cannot reserve a snapshot"),
                }
            }
        };
        if timeout(HOLD_LIMIT, reserve).await.is_err() {
            announcements.note_unresponsive(shard);
        }
    }
}

impl Drop for Snapshots {
    fn drop(&mut self) {
        let slots = self.slots.get_mut().values();
        slots
            .filter_map(|it| it.try_lock().ok()?.take_reserved())
            .for_each(roll_back_in_background);
    }
}

/// Ends a transaction that has neither written nor locked rows, without waiting for the shard.
pub fn roll_back_in_background(mut connection: PooledConnection) {
    // After a failure the connection is still in the transaction, so the pool closes it.
    let end = async move {
        drop(timeout(ROLLBACK_TIMEOUT, connection.query_ok(sql::ROLLBACK.as_bytes())).await);
    };
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        runtime.spawn(end);
    }
}
