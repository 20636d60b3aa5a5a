//! A snapshot of cluster state: the plain data that checks and alarm rules evaluate. Values that
//! could not be collected are absent, and no check treats absence as either good or bad.

use std::collections::BTreeMap;

/// All collected facts about a cluster.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// Collection time, in Unix seconds.
    pub now_unix_s: u64,
    /// Whether this is a demo cluster: sample data on one machine, reachable on loopback only.
    pub is_demo: bool,
    /// All shards.
    pub shards: Vec<ShardFacts>,
    /// All database servers, grouped by shard with the primary first.
    pub servers: Vec<ServerFacts>,
    /// The tables in the catalog.
    pub tables: Vec<TableFacts>,
    /// Unfinished jobs.
    pub jobs: Vec<JobFacts>,
    /// Metadata nodes; empty if the metadata service did not respond.
    pub nodes: Vec<NodeFacts>,
    /// Proxies that hold a lease.
    pub proxies: Vec<ProxyFacts>,
    /// Number of stopped proxies whose writes the shards may still accept.
    pub unfenced: u64,
    /// The last result mismatch that a query self-check found.
    pub difference: Option<shardline_meta_client::mismatch::SelfCheckMismatch>,
    /// What the last data check left inconsistent or unchecked, as object and description.
    pub inconsistent_data: Vec<(String, String)>,
    /// The last incident event of the cluster binlog.
    pub binlog_incident: Option<shardline_meta_client::binlog_incident::BinlogIncident>,
    /// The last panic of a task.
    pub panic: Option<shardline_meta_client::panic::ReportedPanic>,
    /// Unfinished distributed transactions.
    pub transactions: Vec<TransactionFacts>,
    /// Statement statistics.
    pub statements: StatementFacts,
    /// Certificates of this process and of servers.
    pub certificates: Vec<CertificateFacts>,
    /// Names of the client accounts that have no password.
    pub open_accounts: Vec<String>,
    /// Backup schedule names, each with the seconds by which its backup is overdue.
    pub overdue_backups: Vec<(String, u64)>,
    /// New findings of the last scheduled inspection, as subject and description.
    pub found_anew: Vec<(String, String)>,
    /// Seconds of recent history that cannot be restored; `None` if archiving is off or unknown.
    pub archive_behind_s: Option<u64>,
    /// Seconds of changes that the cluster binlog lacks; `None` if it is disabled or unreadable.
    pub binlog_behind_s: Option<u64>,
    /// Age of the newest complete backup. `Some(None)`: no backup exists. `None`: unknown.
    pub backup_age_s: Option<Option<u64>>,
    /// Whether reads are `local` only because the cluster predates the `atomic` default.
    pub has_old_read_default: bool,
    /// The first audit log line that fails verification.
    pub audit_broken_at: Option<u64>,
    /// The failover policy.
    pub failover: String,
    /// Why the SQL audit cannot be written, by proxy.
    pub audit_problems: Vec<(String, String)>,
    /// The tables in the recycle bin, each with the Unix second at which it got there.
    pub dropped_tables: Vec<(String, u64)>,
    /// The tables whose expired rows are kept until an operator confirms their rotation rule.
    pub unconfirmed_rotations: Vec<String>,
    /// Restarts and changes of primary since the previous check for alarms.
    pub events: crate::signal::Events,
}

/// Facts about a shard.
#[derive(Clone, Debug, Default)]
pub struct ShardFacts {
    /// Shard name.
    pub name: String,
    /// `serving`, `joining`, `draining` or `computing`.
    pub state: String,
    /// Number of replicas.
    pub replicas: usize,
    /// Describes the failover or switchover in progress, if any.
    pub handover: Option<String>,
}

/// Facts about a database server.
#[derive(Clone, Debug, Default)]
pub struct ServerFacts {
    /// Name of the server's shard.
    pub shard: String,
    /// Whether it is the shard's primary.
    pub primary: bool,
    /// Address, as `host:port`.
    pub place: String,
    /// The server's zone, if it has one.
    pub zone: Option<String>,
    /// Why the server is unreachable; `None` if it responds.
    pub problem: Option<String>,
    /// Global variables, by lowercase name.
    pub variables: BTreeMap<String, String>,
    /// Global status variables, by lowercase name.
    pub status: BTreeMap<String, String>,
    /// Milliseconds by which its clock is ahead of ours, beyond what network latency explains.
    pub clock_ahead_ms: Option<i64>,
    /// The disk that holds the data directory.
    pub disk: Option<DiskFacts>,
    /// Forecast days until the disk is full; `None` if unknown or years away.
    pub disk_days_left: Option<u64>,
    /// Replication status; `None` if replication is not configured.
    pub replication: Option<ReplicationFacts>,
    /// Age of the oldest open transaction, in seconds.
    pub oldest_transaction_s: Option<u64>,
    /// Age of the oldest row lock wait, in seconds.
    pub oldest_lock_wait_s: Option<u64>,
    /// The server's accounts.
    pub accounts: Vec<AccountFacts>,
    /// The server's tables, excluding system tables.
    pub tables: Vec<ServerTable>,
    /// Whether `tables` is complete: it was collected and did not exceed the limit.
    pub tables_whole: bool,
    /// The indexes of `tables`.
    pub indexes: Vec<ServerIndex>,
    /// Indexes used since startup, as database, table and index; `None` if usage is not tracked.
    pub used_indexes: Option<Vec<[String; 3]>>,
    /// The cluster's databases that its binlog filter omits.
    pub unlogged_databases: Vec<String>,
}

/// Capacity of a disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskFacts {
    /// Free bytes.
    pub free: u64,
    /// Total bytes.
    pub size: u64,
}

/// Replication status of a replica.
#[derive(Clone, Debug, Default)]
pub struct ReplicationFacts {
    /// Whether both the I/O thread and the SQL thread are running.
    pub runs: bool,
    /// Replication lag, in seconds.
    pub lag_s: Option<u64>,
    /// The last replication error.
    pub error: String,
}

/// An account on a database server.
#[derive(Clone, Debug, Default)]
pub struct AccountFacts {
    /// User name.
    pub user: String,
    /// Host pattern.
    pub host: String,
    /// Whether login requires a password or another form of authentication.
    pub guarded: bool,
    /// Whether the account has the SUPER privilege.
    pub has_super: bool,
}

/// A table on a server.
#[derive(Clone, Debug, Default)]
pub struct ServerTable {
    /// Database name.
    pub database: String,
    /// Table name.
    pub name: String,
    /// Storage engine.
    pub engine: String,
    /// Number of rows, as estimated by the server.
    pub rows: u64,
    /// Bytes of data and indexes.
    pub bytes: u64,
    /// The server's own next AUTO_INCREMENT value.
    pub next_number: Option<u64>,
    /// Checksum of the column definitions.
    pub columns: String,
    /// Checksum of the column collations, as [`collation_sum`] computes it.
    pub collations: u64,
}

/// Sums the CRC-32 of `position|collation` over the columns that have a collation.
pub fn collation_sum(columns: &[shardline_model::catalog::Column]) -> u64 {
    let collations = (1..).zip(columns).filter_map(|(at, one)| Some((at, one.collation.as_ref()?)));
    collations.map(|(at, name)| u64::from(crc32fast::hash(format!("{at}|{name}").as_bytes()))).sum()
}

/// An index on a server.
#[derive(Clone, Debug, Default)]
pub struct ServerIndex {
    /// Database name.
    pub database: String,
    /// Table name.
    pub table: String,
    /// Index name.
    pub name: String,
    /// Whether the index is unique.
    pub unique: bool,
    /// Index type, such as `BTREE`.
    pub kind: String,
    /// Column names, each followed by its prefix length if it has one.
    pub columns: Vec<String>,
}

/// A table in the catalog.
#[derive(Clone, Debug, Default)]
pub struct TableFacts {
    /// Database name.
    pub database: String,
    /// Table name.
    pub name: String,
    /// Whether the table is sharded.
    pub sharded: bool,
    /// Whether it is a view.
    pub view: bool,
    /// The columns of its shard key.
    pub shard_key: Vec<String>,
    /// Names of the shards that store the table.
    pub shards: Vec<String>,
    /// The AUTO_INCREMENT column, if any.
    pub numbered: Option<AutoIncrementColumn>,
    /// The [`collation_sum`] of its columns.
    pub collations: u64,
    /// Whether it is a view without a recorded definer.
    pub lacks_definer: bool,
    /// Whether it has a primary key.
    pub primary_key: bool,
    /// Whether a data move, a schema change, or adding or removing a shard is in progress.
    pub moving: bool,
}

/// An AUTO_INCREMENT column.
#[derive(Clone, Debug, Default)]
pub struct AutoIncrementColumn {
    /// Column name.
    pub name: String,
    /// Column type, in lowercase.
    pub column_type: String,
}

/// Facts about a job.
#[derive(Clone, Debug, Default)]
pub struct JobFacts {
    /// Job id.
    pub id: u64,
    /// Summary of what the job does.
    pub summary: String,
    /// Current phase.
    pub phase: String,
    /// Seconds since the job was created.
    pub age_s: u64,
    /// The last error; empty if there is none.
    pub error: String,
}

/// Facts about a metadata node.
#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    /// Node id.
    pub id: u64,
    /// Network address.
    pub address: String,
    /// The node's zone, if it has one.
    pub zone: Option<String>,
    /// Number of Raft log entries that the node lags by, according to the leader.
    pub behind: Option<u64>,
}

/// Facts about a proxy.
#[derive(Clone, Debug, Default)]
pub struct ProxyFacts {
    /// Proxy id.
    pub id: String,
    /// Listen address.
    pub address: String,
    /// Shardline version.
    pub version: String,
    /// Milliseconds since the last lease renewal.
    pub renewed_ms_ago: Option<u64>,
}

/// Facts about a distributed transaction.
#[derive(Clone, Debug, Default)]
pub struct TransactionFacts {
    /// Transaction id.
    pub xid: String,
    /// `open`, `preparing`, `undecided`, `stuck` or `violation`.
    pub state: String,
    /// Age, in seconds.
    pub age_s: u64,
    /// What the transaction is waiting for.
    pub waits_for: String,
}

/// Statement statistics, as recorded by this process's proxy.
#[derive(Clone, Debug, Default)]
pub struct StatementFacts {
    /// The most expensive digests.
    pub digests: Vec<DigestFacts>,
    /// Number of statements in the last minute.
    pub minute: u64,
    /// Number of failed statements in the last minute.
    pub minute_errors: u64,
    /// Number of slow statements in the last minute.
    pub minute_slow: u64,
    /// The p99 latency that 3 seconds of the last minute have reached, in milliseconds.
    pub minute_p99_ms: u64,
    /// The running queries and writes, as digest id and seconds so far.
    pub running: Vec<(String, u64)>,
}

/// Statistics of one digest: statements that differ only in their literals.
#[derive(Clone, Debug, Default)]
pub struct DigestFacts {
    /// Digest id.
    pub id: String,
    /// Number of executions.
    pub calls: u64,
    /// Number of failed executions.
    pub errors: u64,
    /// p99 latency, in milliseconds.
    pub p99_ms: u64,
    /// Number of cross-shard executions.
    pub several_shards: u64,
}

/// Facts about a TLS certificate.
#[derive(Clone, Debug, Default)]
pub struct CertificateFacts {
    /// Identifies the certificate in findings.
    pub name: String,
    /// Expiry time, in Unix seconds; `None` if it cannot be read.
    pub until_unix_s: Option<u64>,
}

impl ServerFacts {
    /// The display name: shard name and address.
    pub fn name(&self) -> String {
        format!("{} {}", self.shard, self.place)
    }

    /// The value of a global variable.
    pub fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    /// The value of a numeric global variable.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.variable(name)?.parse().ok()
    }

    /// The value of a numeric status variable.
    pub fn counter(&self, name: &str) -> Option<u64> {
        self.status.get(name)?.parse().ok()
    }

    /// The value of a boolean global variable.
    pub fn is_on(&self, name: &str) -> Option<bool> {
        self.variable(name).map(|value| value.eq_ignore_ascii_case("on") || value == "1")
    }
}

impl Facts {
    /// The primaries of replica groups that have more semisynchronous replicas than their shards.
    pub fn primaries_with_outsiders(&self) -> impl Iterator<Item = &ServerFacts> {
        self.reachable_servers().filter(|server| {
            let members =
                self.servers.iter().filter(|it| it.shard == server.shard && !it.primary).count();
            let names = ["rpl_semi_sync_master_clients", "rpl_semi_sync_source_clients"];
            let connected =
                names.iter().find_map(|name| server.status.get(*name)?.parse::<usize>().ok());
            server.primary && members > 0 && connected > Some(members)
        })
    }

    /// The reachable servers.
    pub fn reachable_servers(&self) -> impl Iterator<Item = &ServerFacts> {
        self.servers.iter().filter(|server| server.problem.is_none())
    }

    /// The reachable primaries.
    pub fn primaries(&self) -> impl Iterator<Item = &ServerFacts> {
        self.reachable_servers().filter(|server| server.primary)
    }

    /// Looks up a table in the catalog.
    pub fn table(&self, database: &str, name: &str) -> Option<&TableFacts> {
        self.tables.iter().find(|table| table.database == database && table.name == name)
    }
}
