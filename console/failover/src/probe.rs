//! Results of probing the servers of a shard. Plain data; [`crate::member`] runs the queries.

use crate::{
    gtid::{GtidHistory, GtidOrigin},
    record::GroupRecord,
};
use serde::{Deserialize, Serialize};
use shardline_admin::server::place;
use shardline_binlog::Position;
use shardline_model::catalog::ServerAddress;

/// One probe of all servers of a shard.
#[derive(Clone, Debug)]
pub struct ShardProbe {
    /// The primary, according to the catalog.
    pub primary: ServerProbe,
    /// The replicas, according to the catalog.
    pub replicas: Vec<ServerProbe>,
    /// Whether the catalog records that no replica in this primary's zone acknowledges.
    pub distant: bool,
    /// The catalog's record of the servers, read before they were probed.
    pub record: GroupRecord,
}

/// The probe of one server.
#[derive(Clone, Debug)]
pub struct ServerProbe {
    /// The server's address.
    pub address: ServerAddress,
    /// The probe's outcome.
    pub answer: ProbeOutcome,
    /// Whether this is a replica in the primary's zone, in a shard with replicas elsewhere.
    pub near: bool,
}

/// The outcome of probing a server.
#[derive(Clone, Debug)]
pub enum ProbeOutcome {
    /// The server returned its status.
    Status(Box<ServerStatus>),
    /// The connection was refused or broke.
    Gone(String),
    /// The server did not respond in time.
    Silent(String),
    /// The server responded, but rejected the account or returned an unexpected result.
    Strange(String),
    /// The status query failed because the server's disk is full.
    Full(String),
}

/// Identifies one run of a server on one data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerInstance {
    /// The data directory's UUID; `None` on a MariaDB server that has not been given one yet.
    pub identity: Option<String>,
    /// When the server started, by its own clock.
    pub started_unix_s: u64,
    /// The latest start time that the supervisor has written into the data directory, which
    /// reveals a disk image from an earlier run. 0 in a MySQL replica group. A standalone server
    /// gets a later stamp with each recorded position.
    pub stamp_unix_s: u64,
}

/// The status of a reachable server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerStatus {
    /// The id under which the server writes its own transactions.
    pub writer: GtidOrigin,
    /// The server process and its data directory.
    pub instance: ServerInstance,
    /// Whether the relay log survives a power failure and the restart after it.
    pub durable_relay_log: bool,
    /// Whether a commit is waiting for a replica's acknowledgement.
    pub has_waiting_commit: bool,
    /// Whether `read_only` is on.
    pub read_only: bool,
    /// Whether writes are waiting for disk space.
    pub disk_full: bool,
    /// Whether commits are set to wait indefinitely for a replica before they become visible.
    pub waits_for_replica: bool,
    /// Whether `rpl_semi_sync_master_enabled` is on.
    pub semi_sync: bool,
    /// How often semisynchronous replication was turned off, or has timed out.
    pub semi_sync_stops: u64,
    /// Number of connected semi-synchronous replicas.
    pub acknowledging: u32,
    /// Whether the server acknowledges events as a replica.
    pub acknowledges: bool,
    /// The transactions in the server's binlog.
    pub history: GtidHistory,
    /// Replication status; `None` if replication is not configured.
    pub replication: Option<Replication>,
    /// `None` on MySQL, which skips a transaction only by logging its GTID.
    pub trace: Option<ApplierTrace>,
    /// The number of statements so far that can discard the relay log.
    pub restarts: u64,
    /// Whether one of them has run since the supervisor's last probe, and was not its own.
    pub was_restarted_by_hand: bool,
    /// What a supervisor's earlier probes of this replica have shown.
    pub skips: Skips,
}

/// What a probe shows of the statements that control replication, and of the binary log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplierTrace {
    /// The number of `RESET` statements.
    pub(crate) resets: u64,
    /// The end of the binary log. It is read after the GTIDs.
    pub(crate) end: Position,
}

/// Whether a replica has skipped transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Skips {
    /// None is known.
    #[default]
    None,
    /// Its binary log lacks some, and the primary has not confirmed that they are empty.
    Suspected,
    /// It lacks changes that its position includes.
    Found,
}

/// Replication status of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replication {
    /// The replication source, as `host:port`.
    pub source: String,
    /// Whether the I/O thread is connected to the source.
    pub connected: bool,
    /// Whether the I/O thread is running, connected or not.
    pub receiving: bool,
    /// Whether the SQL thread is running.
    pub applying: bool,
    /// Whether MariaDB's SQL thread is at the end of what was received.
    pub is_idle: bool,
    /// Whether replication uses GTID positioning, as required.
    pub by_gtid: bool,
    /// The GTIDs received from the source.
    pub received: GtidHistory,
    /// The last error of the SQL thread or the I/O thread.
    pub error: Option<String>,
    /// Whether the error is permanent: an apply error, or the source lacks required binlogs.
    pub broken: bool,
    /// Whether the SQL thread has stopped at an error.
    pub apply_failed: bool,
    /// Whether its tables or its binlog may lack changes, because of a filter or `log_slave_updates`.
    pub is_filtered: bool,
    /// Whether `MASTER_DELAY` is set.
    pub is_delayed: bool,
}

impl ServerProbe {
    /// The server's status, if it returned one.
    pub fn status(&self) -> Option<&ServerStatus> {
        match &self.answer {
            ProbeOutcome::Status(status) => Some(status),
            _ => None,
        }
    }

    /// The server's status, if it returned one and its disk is not full.
    pub fn working(&self) -> Option<&ServerStatus> {
        self.status().filter(|status| !status.disk_full)
    }

    /// The address, as `host:port`.
    pub fn place(&self) -> String {
        place(&self.address)
    }

    /// Why the probe failed, if it did.
    pub fn trouble(&self) -> Option<&str> {
        match &self.answer {
            ProbeOutcome::Status(_) => None,
            ProbeOutcome::Gone(reason)
            | ProbeOutcome::Silent(reason)
            | ProbeOutcome::Strange(reason)
            | ProbeOutcome::Full(reason) => Some(reason),
        }
    }
}

impl ServerStatus {
    /// Whether a rebuild has begun to replace its data. That removes its source first, so a server
    /// that has one may only have replicated the mark.
    pub(crate) fn is_being_replaced(&self) -> bool {
        self.history.is_incomplete() && self.replication.is_none()
    }

    /// Whether a replica's SQL thread is past these transactions. Its history may lack the last
    /// ones, because MariaDB's replicas do not log a transaction that has only savepoints.
    pub(crate) fn has_passed(&self, transactions: &GtidHistory) -> bool {
        let is_idle = self.replication.as_ref().is_some_and(|one| one.applying && one.is_idle);
        self.history.contains(transactions) || (is_idle && self.received().contains(transactions))
    }

    /// Whether the server replicates from `source` by GTID, with both threads running.
    pub fn follows(&self, source: &str) -> bool {
        self.applies(source) && self.replication.as_ref().is_some_and(|one| one.receiving)
    }

    /// Whether the server's SQL thread is applying events from `source` by GTID.
    pub fn applies(&self, source: &str) -> bool {
        let found = self.replication.as_ref();
        found.is_some_and(|one| one.source == source && one.applying && one.by_gtid)
    }

    /// Whether the server's process, `read_only` and replication role match those in `other`.
    pub fn has_same_role(&self, other: &ServerStatus) -> bool {
        let part = |status: &ServerStatus| {
            let replication = status.replication.as_ref();
            let replication =
                replication.map(|one| (one.source.clone(), one.receiving, one.applying));
            (status.writer, status.instance.started_unix_s, status.read_only, replication)
        };
        part(self) == part(other)
    }

    /// All transactions that the server has, whether applied or only received.
    pub fn received(&self) -> GtidHistory {
        let received = self.replication.as_ref().map(|one| one.received.clone());
        self.history.clone().with(&received.unwrap_or_default())
    }

    /// Whether the relay log may hold transactions that [`Self::received`] does not list, as after
    /// a restart. A plain `START SLAVE` would discard them.
    pub fn has_unread_relay_log(&self) -> bool {
        let is_read = |one: &Replication| one.receiving || (one.applying && one.by_gtid);
        !self.replication.as_ref().is_none_or(is_read)
    }

    /// Whether the server is configured as a replica of `source`, running or not.
    pub fn has_source(&self, source: &str) -> bool {
        self.replication.as_ref().is_some_and(|one| one.source == source)
    }

    /// Whether the data directory lacks an identity, or the stamp of this run.
    pub fn needs_identity(&self) -> bool {
        matches!(self.writer, GtidOrigin::Number(_))
            && self.instance.stamp_unix_s < self.instance.started_unix_s
    }

    /// Whether the I/O thread is connected to its source.
    pub fn is_connected(&self) -> bool {
        self.replication.as_ref().is_some_and(|one| one.connected)
    }

    /// Whether the server is a replica with a replication filter.
    pub(crate) fn is_filtered(&self) -> bool {
        self.replication.as_ref().is_some_and(|one| one.is_filtered)
    }

    /// Whether `MASTER_DELAY` keeps it from applying what it has received.
    pub(crate) fn is_delaying(&self) -> bool {
        self.replication.as_ref().is_some_and(|one| one.is_delayed) && !self.has_applied_all()
    }

    /// Whether every received transaction has been applied.
    pub fn has_applied_all(&self) -> bool {
        self.replication.as_ref().is_none_or(|one| self.history.contains(&one.received))
    }
}
