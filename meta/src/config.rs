//! Configuration of a metadata node, and its validation.

use shardline_meta_client::TlsFiles;
use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf};

/// Configuration of one metadata node.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's id, a key of `members`.
    pub node_id: u64,
    /// Listen address for both nodes and clients. A non-loopback address requires `tls`.
    pub listen: SocketAddr,
    /// Directory for the log and snapshot; created if missing. Must not be shared.
    pub data_dir: PathBuf,
    /// The 1, 3 or 5 known members by id, each with the `HOST:PORT` that nodes and clients use.
    pub members: BTreeMap<u64, String>,
    /// Mutual TLS files, for the listener and for connections to other nodes.
    pub tls: Option<TlsFiles>,
    /// Raft, lease and snapshot settings.
    pub timing: Timing,
}

/// Raft, lease and snapshot settings. Must be the same on all nodes of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Lower bound of the randomized election timeout, in milliseconds.
    pub election_timeout_min_ms: u64,
    /// Upper bound of the randomized election timeout, in milliseconds.
    pub election_timeout_max_ms: u64,
    /// Interval between leader heartbeats, in milliseconds.
    pub heartbeat_interval_ms: u64,
    /// Lease duration without a renewal, in milliseconds. This is also how long proxies keep
    /// serving while the whole service is down.
    pub lease_ttl_ms: u64,
    /// Number of log entries between snapshots.
    pub snapshot_entries: u64,
    /// Number of log entries retained before the snapshot, for slightly lagging followers.
    pub kept_entries: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            election_timeout_min_ms: 300,
            election_timeout_max_ms: 600,
            heartbeat_interval_ms: 100,
            lease_ttl_ms: 6_000,
            snapshot_entries: 5_000,
            kept_entries: 1_000,
        }
    }
}

/// Why a [`Config`] is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The number of members is not 1, 3 or 5.
    #[error("a metadata service must have 1, 3 or 5 members, not {count}")]
    Members {
        /// The configured number of members.
        count: usize,
    },
    /// The node is not a member.
    #[error("node {node_id} is not in the member list")]
    NotAMember {
        /// This node's id.
        node_id: u64,
    },
    /// A non-loopback listener without TLS would let anyone on the network rewrite the catalog.
    #[error(
        "refusing to listen on {listen} without TLS: use a loopback address or configure certificates"
    )]
    Open {
        /// The configured listen address.
        listen: SocketAddr,
    },
    /// The timing settings are inconsistent.
    #[error("{reason}")]
    Timing {
        /// The violated constraint.
        reason: &'static str,
    },
}

impl Config {
    /// Validates the settings without disk or network access.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let count = self.members.len();
        if ![1, 3, 5].contains(&count) {
            return Err(ConfigError::Members { count });
        }
        if !self.members.contains_key(&self.node_id) {
            return Err(ConfigError::NotAMember { node_id: self.node_id });
        }
        if !self.listen.ip().is_loopback() && self.tls.is_none() {
            return Err(ConfigError::Open { listen: self.listen });
        }
        self.timing.check().map_err(|reason| ConfigError::Timing { reason })
    }

    /// Whether this node has the lowest id, and therefore initializes a new cluster.
    pub(crate) fn is_lowest(&self) -> bool {
        self.members.keys().next() == Some(&self.node_id)
    }
}

impl Timing {
    /// Returns the defaults with election timeouts scaled to a heartbeat interval. A follower must
    /// respond within one interval, so it must exceed a round trip plus a disk write.
    pub fn with_heartbeat(heartbeat_interval_ms: u64) -> Self {
        Self {
            heartbeat_interval_ms,
            election_timeout_min_ms: 3 * heartbeat_interval_ms,
            election_timeout_max_ms: 6 * heartbeat_interval_ms,
            ..Self::default()
        }
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.heartbeat_interval_ms == 0
            || self.election_timeout_min_ms < 2 * self.heartbeat_interval_ms
        {
            return Err("the election timeout must be at least two heartbeat intervals");
        }
        if self.election_timeout_max_ms <= self.election_timeout_min_ms {
            return Err("the maximum election timeout must be greater than the minimum");
        }
        if self.lease_ttl_ms < self.election_timeout_max_ms {
            return Err("the lease duration must be at least the maximum election timeout");
        }
        if self.snapshot_entries == 0 {
            return Err("the snapshot interval must be at least 1 log entry");
        }
        Ok(())
    }

    /// Converts these settings to an openraft configuration.
    pub(crate) fn raft(&self) -> openraft::Config {
        openraft::Config {
            cluster_name: "shardline".to_owned(),
            election_timeout_min: self.election_timeout_min_ms,
            election_timeout_max: self.election_timeout_max_ms,
            heartbeat_interval: self.heartbeat_interval_ms,
            install_snapshot_timeout: 10_000,
            max_payload_entries: 256,
            replication_lag_threshold: self.snapshot_entries.saturating_add(self.kept_entries),
            snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(self.snapshot_entries),
            // A wiped node may come back under its id: its log then starts over.
            allow_log_reversion: Some(true),
            max_in_snapshot_log_to_keep: self.kept_entries,
            ..openraft::Config::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(listen: &str, members: u64) -> Config {
        Config {
            node_id: 1,
            listen: listen.parse().unwrap(),
            data_dir: PathBuf::new(),
            members: (1..=members).map(|id| (id, format!("127.0.0.1:{id}"))).collect(),
            tls: None,
            timing: Timing::default(),
        }
    }

    #[test]
    fn what_is_unsafe_or_impossible_is_refused() {
        assert_eq!(config("127.0.0.1:1", 3).check(), Ok(()));
        assert_eq!(config("[::1]:1", 1).check(), Ok(()));
        assert!(matches!(config("0.0.0.0:1", 1).check(), Err(ConfigError::Open { .. })));
        assert_eq!(config("127.0.0.1:1", 2).check(), Err(ConfigError::Members { count: 2 }));
        let stranger = Config { node_id: 9, ..config("127.0.0.1:1", 3) };
        assert_eq!(stranger.check(), Err(ConfigError::NotAMember { node_id: 9 }));
        let mut hasty = config("127.0.0.1:1", 1);
        hasty.timing.heartbeat_interval_ms = 200;
        assert!(matches!(hasty.check(), Err(ConfigError::Timing { .. })));
    }
}
