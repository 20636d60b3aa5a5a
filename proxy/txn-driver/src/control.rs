//! Control connections: the proxy's own, logged in with the configured account, for work that must
//! run outside a client's transaction. A few idle ones are kept per shard.

use crate::{fault::Fault, lock_waits::LockWaitSamples};
use parking_lot::Mutex;
use shardline_backend::{
    BackendConnection, BackendError, PacketResponse, PoolSet, TextLimits, TextResult,
};
use shardline_base::chain;
use shardline_model::{
    er, id::ShardId, server_collation::WeightSource, session_defaults::UNRESTRICTED,
};
use shardline_txn::sql::{CONTROL_SESSION, Packet};
use shardline_wire::ErrPacket;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum concurrent control connections per shard.
const CONNECTIONS_MAX: usize = 32;
/// Maximum idle control connections per shard.
const IDLE_MAX: usize = 8;
/// Timeout for getting a connection, and for one statement or packet.
pub(crate) const CONTROL_TIMEOUT: Duration = Duration::from_secs(4);
/// Interval between checks that the server is still running a packet.
const PROBE_PERIOD: Duration = Duration::from_secs(2);
/// A connection is lost when this many checks in a row fail.
const PROBES_FAILED_MAX: u32 = 2;
/// Result limits for control queries.
const LIMITS: TextLimits = TextLimits { rows_max: 100_000, bytes_max: 64 << 20 };

/// Why a control statement failed.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// The server returned an error.
    #[error("{0}")]
    Refused(ErrPacket),
    /// No connection was available, so nothing was sent.
    #[error("{0}")]
    Unreachable(String),
    /// The connection was lost or timed out; the statement may have run.
    #[error("{0}")]
    Lost(String),
}

impl ControlError {
    /// The server's error number, if it returned an error.
    pub fn number(&self) -> Option<u16> {
        match self {
            ControlError::Refused(error) => Some(error.code),
            ControlError::Unreachable(_) | ControlError::Lost(_) => None,
        }
    }
}

/// An injected fault counts as a step that may have run.
impl From<Fault> for ControlError {
    fn from(fault: Fault) -> Self {
        ControlError::Lost(fault.to_string())
    }
}

/// Control connections to all shards.
#[derive(Debug)]
pub struct Control {
    pub(super) pools: Arc<PoolSet>,
    shards: Mutex<HashMap<ShardId, Arc<ControlPool>>>,
    /// The most recently observed lock waits.
    pub(super) looks: LockWaitSamples,
}

/// The control connections of one shard.
#[derive(Debug)]
struct ControlPool {
    /// Idle connections, each with its server's address.
    idle: Mutex<Vec<(String, BackendConnection)>>,
    places: Arc<Semaphore>,
}

/// Whether an idle connection may be reused.
#[derive(Clone, Copy)]
enum Freshness {
    /// Reuse an idle connection if there is one.
    Idle,
    /// Always open a new connection.
    New,
}

/// A control connection in use. Dropping it closes it; [`ControlConnection::release`] keeps it.
pub struct ControlConnection {
    connection: BackendConnection,
    address: String,
    lane: Arc<ControlPool>,
    _place: OwnedSemaphorePermit,
}

impl Control {
    /// Opens no connection until one is needed.
    pub fn new(pools: Arc<PoolSet>) -> Self {
        Control { pools, shards: Mutex::default(), looks: LockWaitSamples::default() }
    }

    /// Returns a connection to a shard's primary, in autocommit mode and READ COMMITTED.
    pub async fn connection(&self, shard: ShardId) -> Result<ControlConnection, ControlError> {
        self.opened(shard, Freshness::Idle).await
    }

    /// Always opens a new connection, which reaches the server as a session's next one would.
    pub async fn new_connection(&self, shard: ShardId) -> Result<ControlConnection, ControlError> {
        self.opened(shard, Freshness::New).await
    }

    async fn opened(
        &self,
        shard: ShardId,
        freshness: Freshness,
    ) -> Result<ControlConnection, ControlError> {
        match tokio::time::timeout(CONTROL_TIMEOUT, self.open(shard, freshness)).await {
            Ok(opened) => opened,
            Err(_) => {
                Err(ControlError::Unreachable(format!("timed out connecting to shard {shard}")))
            }
        }
    }

    async fn open(
        &self,
        shard: ShardId,
        freshness: Freshness,
    ) -> Result<ControlConnection, ControlError> {
        let lane = self.lane(shard);
        let place = lane.places.clone().acquire_owned().await;
        let place =
            place.map_err(|_| ControlError::Unreachable("the proxy is shutting down".into()))?;
        let unreachable = |error: BackendError| ControlError::Unreachable(chain(&error));
        let address = self.pools.address(shard).map_err(unreachable)?;
        if let Some(connection) = lane.take(&address, freshness) {
            return Ok(ControlConnection { connection, address, lane, _place: place });
        }
        let mut connection = self.pools.connect_control(shard).await.map_err(unreachable)?;
        for sql in CONTROL_SESSION.into_iter().chain([UNRESTRICTED]) {
            connection.query_ok(sql.as_bytes()).await.map_err(unreachable)?;
        }
        Ok(ControlConnection { connection, address, lane, _place: place })
    }

    pub(crate) fn has_shard(&self, shard: ShardId) -> bool {
        self.pools.address(shard).is_ok()
    }

    fn lane(&self, shard: ShardId) -> Arc<ControlPool> {
        let lane = || {
            let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
            Arc::new(ControlPool { idle: Mutex::default(), places })
        };
        self.shards.lock().entry(shard).or_insert_with(lane).clone()
    }

    /// Runs one statement on a control connection and returns its rows.
    pub async fn query(&self, shard: ShardId, sql: &str) -> Result<TextResult, ControlError> {
        let mut connection = self.connection(shard).await?;
        let rows = connection.query(sql).await;
        connection.release();
        rows
    }

    /// Runs one packet on a control connection.
    pub async fn run(
        &self,
        shard: ShardId,
        packet: &Packet,
    ) -> Result<PacketResponse, ControlError> {
        let mut connection = self.connection(shard).await?;
        let answer = connection.run(packet).await;
        connection.release();
        answer
    }

    /// Kills a connection on the shard. Succeeds if the connection is already gone.
    pub async fn kill(&self, shard: ShardId, thread: u64) -> Result<(), ControlError> {
        match self.query(shard, &shardline_model::sql::kill_connection(thread)).await {
            Ok(_) => Ok(()),
            Err(error) if error.number() == Some(er::NO_SUCH_THREAD) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Completes once a connection's statement has not been seen running for some time.
    pub(crate) async fn statement_lost(&self, shard: ShardId, thread: u32) -> ControlError {
        let mut failed = 0;
        while failed < PROBES_FAILED_MAX {
            tokio::time::sleep(PROBE_PERIOD).await;
            let sql = format!(
                "SELECT 1 FROM information_schema.processlist WHERE id = {thread} AND command = 'Query'"
            );
            let is_running = self.query(shard, &sql).await.is_ok_and(|it| !it.rows.is_empty());
            failed = if is_running { 0 } else { failed + 1 };
        }
        ControlError::Lost("the server neither responds to the statement nor runs it".to_owned())
    }

    /// Runs a statement on a connection to `shard`, for as long as the server works on it.
    pub async fn long_query(
        &self,
        shard: ShardId,
        on: &mut ControlConnection,
        sql: &str,
    ) -> Result<TextResult, ControlError> {
        let lost = Box::pin(self.statement_lost(shard, on.thread_id()));
        tokio::select! {
            biased;
            rows = on.connection.query_rows(sql.as_bytes(), LIMITS) => on.done(Ok(rows)),
            error = lost => {
                on.connection.poison();
                Err(error)
            }
        }
    }
}

impl ControlPool {
    /// Takes an idle connection to `address`, and closes any to the shard's former servers.
    fn take(&self, address: &str, freshness: Freshness) -> Option<BackendConnection> {
        let mut idle = self.idle.lock();
        idle.retain(|(to, connection)| to == address && connection.is_quiet());
        match freshness {
            Freshness::Idle => idle.pop().map(|(_, connection)| connection),
            Freshness::New => None,
        }
    }
}

impl ControlConnection {
    /// Runs one statement and returns its rows, if any.
    pub async fn query(&mut self, sql: &str) -> Result<TextResult, ControlError> {
        let rows = self.connection.query_rows(sql.as_bytes(), LIMITS);
        let rows = tokio::time::timeout(CONTROL_TIMEOUT, rows).await;
        self.done(rows)
    }

    /// Runs one packet.
    pub async fn run(&mut self, packet: &Packet) -> Result<PacketResponse, ControlError> {
        let answer = self.connection.run_packet(packet, LIMITS);
        let answer = tokio::time::timeout(CONTROL_TIMEOUT, answer).await;
        self.done(answer)
    }

    /// Runs one packet for as long as it takes, unless `lost` completes first.
    pub(crate) async fn run_until(
        &mut self,
        packet: &Packet,
        lost: impl Future<Output = ControlError>,
    ) -> Result<PacketResponse, ControlError> {
        tokio::select! {
            biased;
            answer = self.connection.run_packet(packet, LIMITS) => self.done(Ok(answer)),
            error = lost => {
                self.connection.poison();
                Err(error)
            }
        }
    }

    /// Whether a transaction is open, according to the last successful response.
    pub fn in_transaction(&self) -> bool {
        self.connection.in_transaction()
    }

    /// The server's connection id.
    pub fn thread_id(&self) -> u32 {
        self.connection.thread_id()
    }

    /// The server version from the handshake.
    pub fn server_version(&self) -> &str {
        self.connection.server_version()
    }

    fn done<T>(
        &mut self,
        done: Result<Result<T, BackendError>, tokio::time::error::Elapsed>,
    ) -> Result<T, ControlError> {
        match done {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(BackendError::Server { error, .. })) => Err(ControlError::Refused(error)),
            Ok(Err(error)) => Err(ControlError::Lost(chain(&error))),
            Err(_) => {
                self.connection.poison();
                Err(ControlError::Lost(format!("no response within {CONTROL_TIMEOUT:?}")))
            }
        }
    }

    /// Keeps the connection for reuse if it has no open transaction or outstanding response. A
    /// caller that changed its session settings must drop it instead.
    pub fn release(self) {
        let mut idle = self.lane.idle.lock();
        if self.connection.is_clean() && idle.len() < IDLE_MAX {
            idle.push((self.address, self.connection));
        }
    }
}

impl WeightSource for ControlConnection {
    type Error = ControlError;

    async fn row(&mut self, sql: &str) -> Result<Vec<Option<Vec<u8>>>, ControlError> {
        let row = self.query(sql).await?.rows.pop().unwrap_or_default();
        Ok(row.into_iter().map(|value| value.map(Vec::from)).collect())
    }
}
