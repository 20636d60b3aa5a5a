//! The catalog's part of the cluster binlog: its settings, and what a schema change writes to it.

use crate::{
    catalog::Catalog,
    id::{Epoch, ShardId},
    version::ClusterVersion,
};
use serde::{Deserialize, Serialize};

/// The kind and name of the record with the [`BinlogSettings`].
pub const KIND: &str = "binlog";
/// The cluster version from which every proxy reports its schema changes and cutovers.
pub const BINLOG_VERSION: ClusterVersion = ClusterVersion(9);

/// The settings of an enabled cluster binlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinlogSettings {
    /// Identifies this binlog. One that is enabled later has a greater id.
    pub id: u64,
    /// Whether its events are MariaDB's rather than MySQL's.
    pub is_mariadb: bool,
    /// The shard that stores it.
    pub shard: ShardId,
    /// The shard to which it is being moved.
    pub moves_to: Option<ShardId>,
    /// Files are purged this many hours after their last event.
    pub keep_hours: u32,
    /// The oldest files are purged while all are larger than this, in MiB.
    pub max_mib: u64,
}

/// What the cluster binlog gets for a schema change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Logged {
    /// A statement that a plain server accepts.
    Statement {
        /// Its text, in the session's character set.
        sql: Vec<u8>,
        /// The account that ran it, which is the default definer.
        user: String,
    },
    /// An incident event with this message: no statement has the effect of the change.
    Incident(String),
}

/// Begins a statement with which a replica computes other rows than the cluster.
const INEXACT: &[u8] = b"/* shardline: inexact on replicas */ ";

/// Begins the message of an incident that concerns one table. A replica shows only 64 characters.
pub fn incident_prefix(database: &str, table: &str) -> String {
    format!("copy {database}.{table} from the cluster: ")
}

impl Logged {
    /// Returns the incident after which a reader must copy a table again.
    pub fn incident(database: &str, table: &str, reason: &str) -> Self {
        Self::Incident(incident_prefix(database, table) + reason)
    }

    /// Marks a statement with which a replica computes other rows. An incident event follows it.
    pub fn inexact(self) -> Self {
        let Self::Statement { sql, user } = self else { return self };
        Self::Statement { sql: [INEXACT, &sql].concat(), user }
    }

    /// The statement without that mark, if it has one.
    pub fn inexact_statement(&self) -> Option<Self> {
        let Self::Statement { sql, user } = self else { return None };
        Some(Self::Statement { sql: sql.strip_prefix(INEXACT)?.to_vec(), user: user.clone() })
    }
}

impl Catalog {
    /// Whether the cluster binlog is enabled.
    pub fn has_binlog(&self) -> bool {
        self.records.contains_key(KIND)
    }

    /// Returns the settings of the cluster binlog and their version, if it is enabled.
    pub fn binlog(&self) -> Option<(BinlogSettings, Epoch)> {
        let record = self.records.get(KIND)?.get(KIND)?;
        Some((serde_json::from_str(&record.text).ok()?, record.version))
    }
}
