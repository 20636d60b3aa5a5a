//! The connection pool of one shard. [`PoolState`] makes the decisions; this driver opens, lends
//! and reclaims connections, and wakes waiters.

use crate::{
    BackendError, ConnRequest, QueuePriority,
    abort::SocketRegistry,
    connection::BackendConnection,
    logins::SharedLoginProvider,
    overflow::{OverflowPermit, OverflowPermits},
    pinned::PinnedConnection,
    pool_set::{PoolConfig, PoolStatus},
    pool_state::{
        Checkout, ConnectionOrigin, Grant, IdleConnection, PoolState, ReturnAction, Ticket,
    },
    statements::SharedStatementCount,
};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use shardline_model::{
    catalog::{ServerAddress, Shard},
    id::ShardId,
    supervision::Handover,
};
use std::{
    collections::HashMap,
    ops::{Deref, DerefMut},
    sync::{Arc, Weak, atomic::AtomicUsize},
    time::Instant,
};
use tokio::sync::{Notify, mpsc, oneshot};

/// An abandoned query that must be killed.
#[derive(Debug)]
pub(crate) struct AbandonedQuery {
    pub(crate) pool: Arc<ShardPool>,
    pub thread_id: u32,
}

/// What a waiter receives.
#[derive(Debug)]
pub(super) enum WaiterMessage {
    Grant(Grant<Box<BackendConnection>>),
    Down(Arc<str>),
}

/// Whether the shard responds.
#[derive(Clone, Debug)]
pub(super) enum Health {
    Up,
    Down(Arc<str>),
}

#[derive(Debug)]
pub(super) struct PoolInner {
    pub(super) state: PoolState<Box<BackendConnection>>,
    waiting: HashMap<Ticket, oneshot::Sender<WaiterMessage>>,
    pub(super) health: Health,
    pub(super) address: ServerAddress,
    pub(super) replicas: Vec<ServerAddress>,
    /// Set while the primary is being replaced; nothing is sent to it meanwhile.
    pub(super) handover: Option<Handover>,
    /// Incremented whenever the pool abandons a primary.
    pub(super) term: u64,
    /// Connections that the server may still keep open.
    pub(super) broken: Vec<crate::half_open::ServerThread>,
}

impl PoolInner {
    /// Why the shard is unavailable, if it is.
    pub(super) fn unavailable_reason(&self) -> Option<Arc<str>> {
        match (&self.handover, &self.health) {
            (Some(_), _) => Some("its primary is being replaced".into()),
            (None, Health::Down(reason)) => Some(reason.clone()),
            (None, Health::Up) => None,
        }
    }

    pub(super) fn dismiss_waiters(&mut self) -> Vec<Waiter> {
        let tickets = self.state.dismiss_waiters();
        tickets.iter().filter_map(|ticket| self.waiting.remove(ticket)).collect()
    }
}

/// The channel that wakes a waiter.
pub(super) type Waiter = oneshot::Sender<WaiterMessage>;

/// The connection pool of one shard.
#[derive(Debug)]
pub(crate) struct ShardPool {
    shard: ShardId,
    home: ShardId,
    name: Arc<str>,
    pub(super) config: ArcSwap<PoolConfig>,
    core: Mutex<PoolInner>,
    /// Requests an immediate health probe.
    pub(crate) suspicion: Notify,
    /// Signals that a primary is available again.
    pub(super) opened: Notify,
    /// The number of statements that wait for a primary.
    pub(super) patient: AtomicUsize,
    /// The open connections, to be aborted when the primary is replaced.
    pub(super) cuts: Arc<SocketRegistry>,
    /// The total of prepared statements on the pool's connections.
    pub(super) statements: Arc<SharedStatementCount>,
    orphans: mpsc::Sender<AbandonedQuery>,
    pub(super) logins: SharedLoginProvider,
    reserve: OverflowPermits,
}

impl ShardPool {
    /// Creates the pool for `shard`'s primary. For a replica's pool, `home` is the replica's shard;
    /// otherwise it is the shard itself.
    pub(crate) fn new(
        shard: &Shard,
        home: ShardId,
        config: Arc<PoolConfig>,
        orphans: mpsc::Sender<AbandonedQuery>,
        logins: SharedLoginProvider,
        reserve: OverflowPermits,
    ) -> Self {
        let core = PoolInner {
            state: PoolState::new(config.limits, config.workers),
            waiting: HashMap::new(),
            health: Health::Up,
            address: shard.primary.clone(),
            replicas: shard.replicas.clone(),
            handover: None,
            term: 0,
            broken: Vec::new(),
        };
        ShardPool {
            shard: shard.id,
            home,
            name: shard.name.as_str().into(),
            config: ArcSwap::new(config),
            core: Mutex::new(core),
            suspicion: Notify::new(),
            opened: Notify::new(),
            patient: AtomicUsize::new(0),
            cuts: Arc::default(),
            statements: Arc::default(),
            orphans,
            logins,
            reserve,
        }
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.shard
    }

    /// The shard whose data the server holds.
    pub(crate) fn home(&self) -> ShardId {
        self.home
    }

    /// Whether the server is believed to be available.
    pub(crate) fn is_available(&self) -> bool {
        self.core.lock().unavailable_reason().is_none()
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.name
    }

    pub(super) fn core(&self) -> &Mutex<PoolInner> {
        &self.core
    }

    pub(crate) fn status(&self) -> PoolStatus {
        let core = self.core.lock();
        PoolStatus {
            shard: self.shard,
            name: self.name.clone(),
            address: address_text(&core.address).into(),
            down: match &core.health {
                Health::Up => None,
                Health::Down(reason) => Some(reason.clone()),
            },
            idle: core.state.idle(),
            in_use: core.state.lent(),
            waiting: core.state.waiting(),
            connections_max: core.state.limits().connections_max,
        }
    }

    /// Returns an idle connection of this thread, without waiting or allocating.
    pub(crate) fn try_checkout(self: &Arc<Self>, wanted: ConnRequest) -> Option<PooledConnection> {
        let idle = {
            let mut core = self.core.lock();
            if core.handover.is_some() || matches!(core.health, Health::Down(_)) {
                return None;
            }
            core.state.checkout_idle(wanted)?
        };
        self.use_idle(idle).ok()
    }

    /// Makes one attempt to check out a connection. Cancel-safe.
    pub(super) async fn attempt(
        self: &Arc<Self>,
        wanted: ConnRequest,
    ) -> Result<PooledConnection, BackendError> {
        match self.begin_checkout(wanted)? {
            CheckoutStart::Connection(pooled) => Ok(pooled),
            CheckoutStart::Place(place) => place.open(wanted).await,
            CheckoutStart::Waiting(waiting) => self.wait(waiting, wanted).await,
        }
    }

    /// Runs the non-blocking part of a checkout.
    fn begin_checkout(
        self: &Arc<Self>,
        wanted: ConnRequest,
    ) -> Result<CheckoutStart, BackendError> {
        let mut core = self.core.lock();
        if let Some(reason) = core.unavailable_reason() {
            return Err(self.down(reason, &core.address));
        }
        match core.state.checkout(wanted) {
            Checkout::Reuse(idle) => {
                drop(core);
                Ok(self.use_idle(idle).map_or_else(CheckoutStart::Place, CheckoutStart::Connection))
            }
            Checkout::Open => Ok(CheckoutStart::Place(self.place())),
            Checkout::Replace(idle) => {
                drop(core);
                idle.connection.close();
                Ok(CheckoutStart::Place(self.place()))
            }
            Checkout::Wait(ticket) => {
                let (sender, receiver) = oneshot::channel();
                core.waiting.insert(ticket, sender);
                Ok(CheckoutStart::Waiting(QueuedCheckout { pool: self.clone(), ticket, receiver }))
            }
            Checkout::QueueFull => {
                let limits = core.state.limits();
                Err(BackendError::QueueFull {
                    name: self.name.clone(),
                    limit: limits.connections_max,
                    waiters: limits.waiters_max,
                })
            }
        }
    }

    async fn wait(
        self: &Arc<Self>,
        mut waiting: QueuedCheckout,
        wanted: ConnRequest,
    ) -> Result<PooledConnection, BackendError> {
        let started = Instant::now();
        let turn = tokio::time::timeout(self.config().checkout_timeout, &mut waiting.receiver);
        let answer = tokio::select! {
            biased;
            answer = turn => answer,
            Some(pass) = self.reserve.pass(), if wanted.rank == QueuePriority::Holder => {
                drop(waiting);
                let attempt = self.attempt(ConnRequest { rank: QueuePriority::Pass, ..wanted });
                let mut pooled = Box::pin(attempt).await?;
                pooled.pass = Some(Arc::new(pass));
                return Ok(pooled);
            }
        };
        match answer {
            Ok(Ok(WaiterMessage::Grant(Grant::Connection(idle)))) => match self.use_idle(idle) {
                Ok(pooled) => Ok(pooled),
                Err(place) => place.open(wanted).await,
            },
            Ok(Ok(WaiterMessage::Grant(Grant::Open))) => self.place().open(wanted).await,
            Ok(Ok(WaiterMessage::Down(reason))) => {
                let core = self.core.lock();
                Err(self.down(reason, &core.address))
            }
            // A sender is only removed in order to send on it, so this is a timeout.
            Ok(Err(_)) | Err(_) => Err(BackendError::CheckoutTimeout {
                name: self.name.clone(),
                limit: self.config().limits.connections_max,
                waited: started.elapsed(),
            }),
        }
    }

    /// Lends an idle connection whose pool slot is already counted. If the server has closed the
    /// connection, drops it and returns the empty slot instead.
    fn use_idle(
        self: &Arc<Self>,
        idle: IdleConnection<Box<BackendConnection>>,
    ) -> Result<PooledConnection, PoolSlot> {
        let place = self.place();
        if !idle.connection.is_quiet() {
            self.suspicion.notify_one();
            return Err(place);
        }
        Ok(place.filled(idle.connection, idle.origin))
    }

    fn place(self: &Arc<Self>) -> PoolSlot {
        PoolSlot { pool: Some(self.clone()) }
    }

    /// Marks the shard as up.
    pub(crate) fn set_up(&self) {
        let mut core = self.core.lock();
        if matches!(core.health, Health::Down(_)) {
            core.health = Health::Up;
            tracing::info!(shard = %self.name, "shard is reachable again");
            drop(core);
            self.opened.notify_waiters();
        }
    }

    /// Marks the shard as down, fails all waiters and closes idle connections.
    pub(crate) fn set_down(&self, reason: Arc<str>) {
        let (idle, waiters) = {
            let mut core = self.core.lock();
            if matches!(core.health, Health::Up) {
                tracing::warn!(shard = %self.name, %reason, "shard is down");
            }
            core.health = Health::Down(reason.clone());
            let waiters = core.dismiss_waiters();
            (core.state.retire_all(), waiters)
        };
        drop(idle);
        ShardPool::tell(waiters, reason);
    }

    /// Notifies waiters that the shard is unavailable.
    pub(super) fn tell(waiters: Vec<Waiter>, reason: Arc<str>) {
        for waiter in waiters {
            // A cancelled waiter needs no notification.
            let _ = waiter.send(WaiterMessage::Down(reason.clone()));
        }
    }

    /// Closes idle connections now, and the others when they are returned.
    pub(crate) fn retire_connections(&self) {
        let retired = self.core.lock().state.retire_all();
        for connection in retired {
            connection.close();
        }
    }

    /// The server's address, for display and as a key.
    pub(crate) fn address(&self) -> String {
        address_text(&self.core.lock().address)
    }

    /// Shuts the pool down after its shard was removed from the catalog.
    pub(crate) fn retire(&self) {
        self.set_down("the shard was removed from the cluster".into());
    }

    /// Closes connections that exceeded the idle timeout or the maximum lifetime.
    pub(crate) fn expire(&self, now: Instant) {
        let expired = self.core.lock().state.expire(now);
        for connection in expired {
            connection.close();
        }
    }

    pub(super) fn down(&self, reason: Arc<str>, address: &ServerAddress) -> BackendError {
        BackendError::Down {
            name: self.name.clone(),
            address: address_text(address).into(),
            reason,
        }
    }

    /// Carries out the accounting's decision after a connection or slot was returned.
    pub(super) fn settle(self: &Arc<Self>, mut returned: ReturnAction<Box<BackendConnection>>) {
        loop {
            if let Some(connection) = returned.close.take() {
                connection.close();
            }
            let Some((ticket, grant)) = returned.grant.take() else { return };
            let sender = self.core.lock().waiting.remove(&ticket);
            let refused = match sender {
                Some(sender) => sender.send(WaiterMessage::Grant(grant)).err(),
                None => Some(WaiterMessage::Grant(grant)),
            };
            // If the waiter was cancelled after the grant was decided, pass it to the next one.
            let Some(WaiterMessage::Grant(grant)) = refused else { return };
            returned = self.take_back(grant);
        }
    }

    fn take_back(
        &self,
        grant: Grant<Box<BackendConnection>>,
    ) -> ReturnAction<Box<BackendConnection>> {
        let mut core = self.core.lock();
        match grant {
            Grant::Open => core.state.place_freed(),
            Grant::Connection(idle) => {
                let class = idle.connection.class();
                let now = Instant::now();
                core.state.give_back(now, idle.connection, class, idle.origin)
            }
        }
    }
}

/// Formats an address as `host:port`, plus the socket path if there is one.
pub(crate) fn address_text(address: &ServerAddress) -> String {
    match &address.socket {
        Some(socket) => format!("{}:{} ({socket})", address.host, address.port),
        None => format!("{}:{}", address.host, address.port),
    }
}

/// The immediate result of a checkout.
enum CheckoutStart {
    Connection(PooledConnection),
    Place(PoolSlot),
    Waiting(QueuedCheckout),
}

/// A queued checkout; dropping it leaves the queue.
struct QueuedCheckout {
    pool: Arc<ShardPool>,
    ticket: Ticket,
    receiver: oneshot::Receiver<WaiterMessage>,
}

impl Drop for QueuedCheckout {
    fn drop(&mut self) {
        {
            let mut core = self.pool.core.lock();
            if core.state.cancel(self.ticket) {
                core.waiting.remove(&self.ticket);
                return;
            }
        }
        // A grant was made. After `close`, it is either received here or its send fails.
        self.receiver.close();
        if let Ok(WaiterMessage::Grant(grant)) = self.receiver.try_recv() {
            let returned = self.pool.take_back(grant);
            self.pool.settle(returned);
        }
    }
}

/// A counted pool slot without a connection; dropping it frees the slot.
struct PoolSlot {
    pool: Option<Arc<ShardPool>>,
}

impl PoolSlot {
    /// Opens a connection in this slot. Cancel-safe: cancelling frees the slot.
    async fn open(self, wanted: ConnRequest) -> Result<PooledConnection, BackendError> {
        let Some(pool) = self.pool.clone() else {
            return Err(BackendError::UnknownShard { shard: ShardId::default() });
        };
        let generation = pool.core.lock().state.generation();
        match pool.connect_session(wanted.class).await {
            Ok(connection) => {
                let opened_at = Instant::now();
                let origin = ConnectionOrigin { opened_at, generation, worker: wanted.worker };
                Ok(self.filled(Box::new(connection), origin))
            }
            Err(error) => {
                pool.suspicion.notify_one();
                Err(error)
            }
        }
    }

    fn filled(
        mut self,
        connection: Box<BackendConnection>,
        origin: ConnectionOrigin,
    ) -> PooledConnection {
        let pool = self.pool.take();
        PooledConnection { pool, connection: Some(connection), origin, keeper: None, pass: None }
    }
}

impl Drop for PoolSlot {
    fn drop(&mut self) {
        if let Some(pool) = self.pool.take() {
            let returned = pool.core.lock().state.place_freed();
            pool.settle(returned);
        }
    }
}

/// A connection lent to a session. Dropping it returns it to the pool if it is clean, and closes it
/// otherwise; a query that is still running is killed.
#[derive(Debug)]
pub struct PooledConnection {
    pool: Option<Arc<ShardPool>>,
    /// `None` only while being dropped.
    connection: Option<Box<BackendConnection>>,
    origin: ConnectionOrigin,
    /// If set, the connection returns to this keeper instead of the pool.
    pub(super) keeper: Option<PinnedConnection>,
    pass: Option<Arc<OverflowPermit>>,
}

impl PooledConnection {
    /// The overflow permit that opened the connection; valid until the connection is returned.
    pub fn pass(&self) -> Option<Weak<OverflowPermit>> {
        self.pass.as_ref().map(Arc::downgrade)
    }

    /// Whether the pool has opened as many connections as it may.
    pub fn is_pool_full(&self) -> bool {
        self.pool.as_ref().is_none_or(|pool| {
            let state = &pool.core.lock().state;
            state.idle() + state.lent() >= state.limits().connections_max
        })
    }

    /// Closes the connection instead of returning it.
    pub fn discard(mut self) {
        self.poison();
    }

    /// Unpins the connection once it has no temporary tables, so that it returns to the pool.
    pub fn forget_keeper(&mut self) {
        self.keeper = None;
        self.set_scratch(false);
    }

    /// Returns the connection as dropping does, but reuses the caller's clock reading.
    pub fn give_back(mut self, now: Instant) {
        self.release_connection(now);
    }

    fn release_connection(&mut self, now: Instant) {
        if let Some(keeper) = self.keeper.take() {
            let (pool, connection) = (self.pool.take(), self.connection.take());
            let kept = PooledConnection {
                pool,
                connection,
                origin: self.origin,
                keeper: None,
                pass: None,
            };
            return keeper.take_back(kept);
        }
        let (Some(pool), Some(connection)) = (self.pool.take(), self.connection.take()) else {
            return;
        };
        let returned = if connection.is_clean() {
            let class = connection.class();
            pool.core.lock().state.give_back(now, connection, class, self.origin)
        } else {
            pool.remember_broken(connection.server_thread);
            if connection.is_broken() {
                pool.suspicion.notify_one();
            }
            if connection.is_answering() {
                let orphan =
                    AbandonedQuery { pool: pool.clone(), thread_id: connection.thread_id() };
                if pool.orphans.try_send(orphan).is_err() {
                    tracing::warn!(shard = %pool.name, "cannot kill an abandoned query: the kill queue is full");
                }
            }
            connection.close();
            pool.core.lock().state.place_freed()
        };
        pool.settle(returned);
    }
}

impl Deref for PooledConnection {
    type Target = BackendConnection;

    fn deref(&self) -> &BackendConnection {
        match &self.connection {
            Some(connection) => connection,
            None => unreachable!("the connection is only taken by drop"),
        }
    }
}

impl DerefMut for PooledConnection {
    fn deref_mut(&mut self) -> &mut BackendConnection {
        match &mut self.connection {
            Some(connection) => connection,
            None => unreachable!("the connection is only taken by drop"),
        }
    }
}

impl Drop for PooledConnection {
    fn drop(&mut self) {
        if self.connection.is_some() {
            self.release_connection(Instant::now());
        }
    }
}
