//! Messages between clients and the metadata service.

use serde::{Deserialize, Serialize};
use shardline_model::{
    catalog::Catalog,
    change::{Change, ChangeError, ChangeResult},
    id::{Epoch, Incarnation, ProxyId, TableId},
    version::{ClusterVersion, Since},
};
use std::{collections::BTreeSet, fmt, sync::Arc};

/// Maximum number of sequence values in one reservation.
pub const RESERVE_COUNT_MAX: u64 = 1 << 32;

/// Proxy ids are `1..=PROXY_ID_MAX`. They take 10 bits of a 32-bit connection id, which leaves 22
/// bits for the proxy's own counter.
pub const PROXY_ID_MAX: u32 = 1_023;

/// Maximum number of live or unswept incarnations; no lease is granted beyond it. This covers one
/// day of a proxy that loses its lease every 10 s.
pub const INCARNATIONS_MAX: usize = 10_000;

/// Maximum length of each string in a [`ProxyRegistration`], in bytes.
pub const REGISTRATION_TEXT_BYTES_MAX: usize = 255;

/// Identifies one change across all its retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// Random id, generated once per client process.
    pub client: u64,
    /// Sequence number of the change within the client.
    pub number: u64,
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.client, self.number)
    }
}

/// Identifies one lease holder. It is random, so it is unique per holder and lets the service
/// recognize a retried grant request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseInstance(pub u128);

/// Describes the proxy that requests a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyRegistration {
    /// The proxy's listen address, for display: `10.0.0.7:3306`.
    pub address: String,
    /// The proxy's software version.
    pub version: String,
}

/// Client load and latency of a proxy. Latencies are 0 if no statement ran.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyLoad {
    /// Number of client sessions.
    pub sessions: u32,
    /// Statements in the last second.
    pub statements: u32,
    /// Failed statements in the last second.
    pub errors: u32,
    /// 99th percentile statement latency in the last second, in microseconds.
    pub p99_us: u32,
    /// Median of `p99_us` over the last few seconds, in microseconds.
    pub usual_p99_us: u32,
}

/// A client request. Every request is safe to retry; at worst a reserved range goes unused.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Request {
    /// Apply a change to the catalog.
    Propose {
        /// Identifies the change across retries.
        request: RequestId,
        /// An epoch that the catalog had reached before the first attempt. It lets the service
        /// distinguish a new request from one that it applied and has since forgotten.
        base: Epoch,
        /// The change to apply.
        change: Arc<Change>,
    },
    /// Reserve values of a table's sequence.
    Reserve {
        /// The table that owns the sequence.
        table: TableId,
        /// Number of values; 0 only advances the sequence.
        count: u64,
        /// Lower bound for the reserved values, if any.
        at_least: Option<u64>,
    },
    /// Grant a proxy id to a new holder.
    GrantLease {
        /// The lease holder.
        instance: LeaseInstance,
        /// The proxy's address and version.
        registration: ProxyRegistration,
    },
    /// Renew the lease on a proxy id.
    RenewLease {
        /// The leased id.
        proxy: ProxyId,
        /// The lease holder.
        instance: LeaseInstance,
        /// The oldest epoch that the proxy may still be using.
        acknowledged: Epoch,
        /// The oldest epoch under which the proxy may still admit commits.
        admits_by: Epoch,
        /// The newest epoch whose schema holds no running statement of the proxy can violate.
        #[serde(default, with = "Since::<4>")]
        schema_acknowledged: Epoch,
        /// The proxy's client load and latency.
        load: ProxyLoad,
    },
    /// Release the lease on a proxy id.
    EndLease {
        /// The leased id.
        proxy: ProxyId,
        /// The lease holder.
        instance: LeaseInstance,
    },
    /// Get the receiving node's view of the service status. Any node responds.
    ClusterStatus,
    /// Record that an ended incarnation is fenced on every shard.
    MarkFenced {
        /// The fenced incarnation.
        incarnation: Incarnation,
        /// Unix time in seconds, by the caller's clock. Used only to determine how long the
        /// incarnation's transaction outcomes are retained.
        at_unix_s: u64,
    },
    /// Record that a fenced incarnation has been fully cleaned up.
    MarkSwept {
        /// The swept incarnation.
        incarnation: Incarnation,
    },
    /// Turn the connection into a stream of [`WatchEvent`]s.
    Watch {
        /// The client's current epoch; `None` requests a snapshot.
        from: Option<Epoch>,
    },
    /// Add a running node as a learner (non-voting member).
    AddNode {
        /// The node id, which must never have been used by another node.
        id: u64,
        /// The `HOST:PORT` at which other nodes and clients reach the node.
        address: String,
    },
    /// Set the voting nodes, which must have caught up. All other nodes are removed.
    SetVoters {
        /// The ids of the 1, 3 or 5 voters.
        ids: BTreeSet<u64>,
    },
    /// Bootstrap with another service's catalog. Only a service with no catalog accepts it.
    Plant {
        /// The catalog to install unchanged.
        catalog: Arc<Catalog>,
        /// Incarnations that may have left state on the shards.
        ended: BTreeSet<Incarnation>,
    },
}

/// The response to any request except [`Request::Watch`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Response {
    /// The change was applied, now or by an earlier attempt.
    Applied {
        /// The epoch that the change created.
        epoch: Epoch,
        /// The ids that the change assigned.
        applied: ChangeResult,
    },
    /// The change is not valid; nothing was changed.
    Rejected(Rejection),
    /// The base epoch is too old for the service to determine whether the request was already
    /// applied. This attempt changed nothing.
    Forgotten {
        /// The current catalog epoch.
        epoch: Epoch,
    },
    /// Sequence values `first..end` are reserved for the caller.
    Reserved {
        /// The first reserved value.
        first: u64,
        /// One past the last reserved value.
        end: u64,
    },
    /// The reservation was refused.
    ReserveRefused(ReserveRefusal),
    /// The lease was granted. A retried request returns the same lease.
    LeaseGranted {
        /// The leased id.
        proxy: ProxyId,
        /// The incarnation assigned to this lease.
        incarnation: Incarnation,
        /// Minimum catalog epoch that the holder may serve with: guards raised before this lease
        /// existed did not wait for its acknowledgement.
        epoch: Epoch,
        /// Lease duration from when the request was sent, in milliseconds.
        ttl_ms: u64,
    },
    /// The lease was renewed for `ttl_ms`, counted from when the request was sent.
    LeaseHeld {
        /// The leased id.
        proxy: ProxyId,
        /// Lease duration, in milliseconds.
        ttl_ms: u64,
    },
    /// The lease has ended.
    LeaseEnded,
    /// The lease was not granted or renewed.
    LeaseRefused(LeaseRefusal),
    /// The incarnation is marked, now or by an earlier attempt.
    Marked,
    /// The incarnation was not marked.
    MarkRefused(MarkRefusal),
    /// The service status.
    Status(Box<ClusterStatus>),
    /// This node is not the leader; send the request there.
    NotLeader {
        /// The leader's address, if known.
        leader: Option<String>,
    },
    /// The outcome is unknown; retry later on any node.
    Unavailable {
        /// Why the request could not be completed.
        reason: String,
    },
    /// The request exceeds a limit or is malformed; retrying will not help.
    Refused {
        /// The reason for the refusal.
        reason: String,
    },
    /// The membership matches the request.
    NodesChanged,
    /// The service has installed the bootstrap catalog.
    Planted {
        /// The epoch of that catalog.
        epoch: Epoch,
    },
}

/// A rejected catalog change: the wire form of a [`ChangeError`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{reason}")]
pub struct Rejection {
    /// The machine-readable category.
    pub kind: RejectionKind,
    /// The full human-readable message.
    pub reason: String,
}

/// The kinds of [`Rejection`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RejectionKind {
    /// An object with that name already exists.
    Exists,
    /// No object with that name exists.
    Unknown,
    /// A required shard or replica is missing, or a shard's state forbids the change.
    Shard,
    /// A limit would be exceeded.
    TooMany,
    /// The change is inconsistent or violates the sharding rules.
    Invalid,
    /// A compare-and-set failed, or a concurrent operation conflicts with the change.
    Moved,
}

impl From<&ChangeError> for Rejection {
    fn from(error: &ChangeError) -> Self {
        let kind = match error {
            ChangeError::Exists { .. } => RejectionKind::Exists,
            ChangeError::Unknown { .. } => RejectionKind::Unknown,
            ChangeError::NoShards
            | ChangeError::ShardInUse { .. }
            | ChangeError::ShardNotOpen { .. }
            | ChangeError::BroadcastReshardActive { .. }
            | ChangeError::NoReplica { .. } => RejectionKind::Shard,
            ChangeError::TooMany { .. } => RejectionKind::TooMany,
            ChangeError::GuardMoved { .. }
            | ChangeError::JobMoved { .. }
            | ChangeError::MoveMoved { .. }
            | ChangeError::SchemaChanges { .. }
            | ChangeError::BarrierMoved { .. }
            | ChangeError::HandoverMoved { .. }
            | ChangeError::PrimaryMoved { .. }
            | ChangeError::ReplicasMoved { .. }
            | ChangeError::RecordMoved { .. }
            | ChangeError::UserMoved { .. }
            | ChangeError::TablesLocked { .. }
            | ChangeError::LockMoved { .. } => RejectionKind::Moved,
            ChangeError::BadName { .. }
            | ChangeError::BadDefinition { .. }
            | ChangeError::KeyType { .. }
            | ChangeError::BadKey { .. }
            | ChangeError::UniqueKey { .. }
            | ChangeError::Colocation { .. }
            | ChangeError::GuardOrder { .. }
            | ChangeError::JobOver { .. }
            | ChangeError::JobHasMoves { .. }
            | ChangeError::MoveOrder { .. }
            | ChangeError::MoveToItself { .. }
            | ChangeError::BadUnits { .. }
            | ChangeError::MovesOverlap { .. }
            | ChangeError::NotOwned { .. }
            | ChangeError::TableMoves { .. }
            | ChangeError::GlobalIndex { .. }
            | ChangeError::Reshard { .. }
            | ChangeError::BadPlacement { .. } => RejectionKind::Invalid,
        };
        Self { kind, reason: error.to_string() }
    }
}

/// Why a sequence reservation was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ReserveRefusal {
    /// The catalog has never had a table with this id.
    #[error("table {table} is not in the catalog")]
    UnknownTable {
        /// The requested table.
        table: TableId,
    },
    /// The request exceeds [`RESERVE_COUNT_MAX`].
    #[error("cannot reserve {count} AUTO_INCREMENT values; the limit is {RESERVE_COUNT_MAX}")]
    TooMany {
        /// The requested number of values.
        count: u64,
    },
    /// The 64-bit sequence is exhausted.
    #[error("the AUTO_INCREMENT sequence of table {table} is exhausted at {next}")]
    Exhausted {
        /// The table that owns the sequence.
        table: TableId,
        /// The next value of the sequence.
        next: u64,
    },
}

/// Why a lease was not granted or renewed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum LeaseRefusal {
    /// The caller does not hold the lease on this id.
    #[error("the lease of proxy {proxy} has ended")]
    NotHeld {
        /// The requested proxy id.
        proxy: ProxyId,
    },
    /// Every proxy id is leased.
    #[error("all {PROXY_ID_MAX} proxy ids are in use")]
    Full,
    /// The registered address or version is too long.
    #[error("the proxy's address or version is longer than {REGISTRATION_TEXT_BYTES_MAX} bytes")]
    RegistrationTooLong,
    /// Too many ended incarnations are waiting to be fenced or swept.
    #[error(
        "{INCARNATIONS_MAX} proxy incarnations are live or awaiting cleanup, which runs one day \
         after an ended incarnation is fenced on every shard; check that all shards are up, and \
         why proxies lose their leases"
    )]
    TooManyIncarnations,
}

/// Why an incarnation cannot be marked as fenced or swept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MarkRefusal {
    /// The incarnation still holds its lease.
    #[error("incarnation {incarnation} still holds its lease")]
    Live {
        /// The requested incarnation.
        incarnation: Incarnation,
    },
    /// The incarnation must be fenced first.
    #[error("incarnation {incarnation} is not fenced yet")]
    NotFenced {
        /// The requested incarnation.
        incarnation: Incarnation,
    },
    /// This incarnation number was never issued.
    #[error("unknown incarnation {incarnation}")]
    Unknown {
        /// The requested incarnation.
        incarnation: Incarnation,
    },
}

/// An event in the catalog stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum WatchEvent {
    /// A chunk of an encoded [`shardline_model::catalog::Catalog`]. When `remaining_bytes` is 0,
    /// the catalog is complete and replaces the client's.
    Snapshot {
        /// The bytes of this chunk.
        part: Vec<u8>,
        /// Number of bytes in the remaining chunks.
        remaining_bytes: u64,
        /// The version in which the catalog is encoded.
        #[serde(default, with = "Since::<2>")]
        version: ClusterVersion,
    },
    /// The change that leads from the previous epoch to `epoch`.
    Change {
        /// The epoch that the change created.
        epoch: Epoch,
        /// The change to apply.
        change: Arc<Change>,
    },
    /// Heartbeat: there are no new changes, and the node is still the leader.
    Alive {
        /// The leader's current epoch.
        epoch: Epoch,
    },
    /// The stream ends: this node is not the leader or cannot prove it.
    Moved {
        /// The leader's address, if known.
        leader: Option<String>,
    },
}

/// A node's role in the Raft cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeRole {
    /// Accepts changes.
    Leader,
    /// Replicates the log and votes.
    Follower,
    /// Replicates the log but does not vote.
    Learner,
}

/// Status of one metadata node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node id.
    pub id: u64,
    /// The node's `HOST:PORT`.
    pub address: String,
    /// The node's Raft role.
    pub role: NodeRole,
    /// Last log index replicated to the node; `None` if the responding node does not know.
    pub matched_index: Option<u64>,
}

/// Status of one proxy lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseStatus {
    /// The proxy id.
    pub proxy: ProxyId,
    /// The incarnation that holds the lease.
    pub incarnation: Incarnation,
    /// The holder's address and version.
    pub registration: ProxyRegistration,
    /// Epoch acknowledged in the last renewal; `None` if the responding node received none.
    pub acknowledged: Option<Epoch>,
    /// Minimum epoch under which the proxy admits new commits; `None` without a renewal.
    pub admits_by: Option<Epoch>,
    /// The newest epoch whose schema holds no running statement can violate, if the proxy knows a
    /// later one than `acknowledged`.
    #[serde(default, with = "Since::<4>")]
    pub schema_acknowledged: Epoch,
    /// Milliseconds since the last renewal; `None` if the responding node received none.
    pub renewed_ms_ago: Option<u64>,
    /// Client load at the last renewal; `None` if the responding node received none.
    pub load: Option<ProxyLoad>,
}

/// Lifecycle state of an incarnation. Swept incarnations are not listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IncarnationState {
    /// Holds the lease on this proxy id.
    Live(ProxyId),
    /// The lease has ended, but shards may still execute statements that it sent.
    Ended,
    /// No shard accepts its statements. Its transaction outcomes can still be queried.
    Fenced {
        /// Unix time of fencing in seconds, by the clock of the process that fenced it.
        at_unix_s: u64,
    },
}

/// Status of one incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncarnationStatus {
    /// The incarnation number.
    pub incarnation: Incarnation,
    /// The lifecycle state.
    pub state: IncarnationState,
}

/// One node's view of the metadata service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// The id of the responding node.
    pub answered_by: u64,
    /// The leader's id, if known.
    pub leader: Option<u64>,
    /// The Raft term.
    pub term: u64,
    /// The members, by id.
    pub nodes: Vec<NodeStatus>,
    /// The last log index on the responding node.
    pub last_log_index: Option<u64>,
    /// The last log index that the responding node has applied.
    pub applied_index: Option<u64>,
    /// The last log index in the responding node's snapshot.
    pub snapshot_index: Option<u64>,
    /// The last log index that the responding node has purged.
    pub purged_index: Option<u64>,
    /// The catalog epoch on the responding node.
    pub epoch: Epoch,
    /// Leases by proxy id.
    pub leases: Vec<LeaseStatus>,
    /// Incarnations that are not swept, by number; at most [`INCARNATIONS_MAX`].
    pub incarnations: Vec<IncarnationStatus>,
    /// Whether a majority confirmed the responding node as leader after the request arrived. If so,
    /// `epoch`, `leases` and `incarnations` are at least as recent as the request.
    pub confirmed: bool,
}
