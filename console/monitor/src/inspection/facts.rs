//! What is known of a cluster at one moment: plain data that checks and rules of alarms look at. What nobody
//! could tell is absent, and no check takes absence for something good or bad.

use std::collections::BTreeMap;

/// All that is known.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// When, in seconds since 1970.
    pub now_unix_s: u64,
    /// Shards.
    pub shards: Vec<ShardFacts>,
    /// Their servers, those of a shard together, the primary first.
    pub servers: Vec<ServerFacts>,
    /// Tables by the catalog.
    pub tables: Vec<TableFacts>,
    /// Jobs that are not over.
    pub jobs: Vec<JobFacts>,
    /// Metadata nodes; none when nobody answered.
    pub nodes: Vec<NodeFacts>,
    /// Proxies that hold a lease.
    pub proxies: Vec<ProxyFacts>,
    /// Proxies that have ended and that shards may still take something from.
    pub unfenced: u64,
    /// The last read that has checked itself and found other rows.
    pub difference: Option<shardline_meta_client::difference::Difference>,
    /// The last panic of a task.
    pub panic: Option<shardline_meta_client::panic::ReportedPanic>,
    /// Transactions over several shards that are not done with.
    pub transactions: Vec<TransactionFacts>,
    /// What statements cost.
    pub statements: StatementFacts,
    /// Certificates of this process and of servers.
    pub certificates: Vec<CertificateFacts>,
    /// Accounts of MySQL clients that need no password.
    pub open_accounts: Vec<String>,
    /// Schedules of backups, each with the seconds for which one has been missing.
    pub overdue_backups: Vec<(String, u64)>,
    /// What the last scheduled inspection has found anew: where, and what.
    pub found_anew: Vec<(String, String)>,
    /// Seconds that could not be brought back now; None where there is to be no archive, or nobody could tell.
    pub archive_behind_s: Option<u64>,
    /// Seconds since the newest complete backup; None where there is none. Outer None: nobody could tell.
    pub backup_age_s: Option<Option<u64>>,
    /// The first line of the audit log that is not as it was written.
    pub audit_broken_at: Option<u64>,
    /// What is done by itself when a primary is dead.
    pub failover: String,
    /// Restarts and changes of primary since the previous check for alarms.
    pub events: crate::alarms::events::Events,
}

/// A shard.
#[derive(Clone, Debug, Default)]
pub struct ShardFacts {
    /// Its name.
    pub name: String,
    /// `serving`, `joining`, `draining` or `computing`.
    pub state: String,
    /// How many replicas it has.
    pub replicas: usize,
    /// Its primary is being replaced.
    pub handover: Option<String>,
}

/// A server.
#[derive(Clone, Debug, Default)]
pub struct ServerFacts {
    /// Its shard.
    pub shard: String,
    /// Whether it is the shard's primary.
    pub primary: bool,
    /// `host:port`.
    pub place: String,
    /// Its zone.
    pub zone: Option<String>,
    /// Why it does not answer.
    pub problem: Option<String>,
    /// Its global variables, in lower case.
    pub variables: BTreeMap<String, String>,
    /// Its global status, in lower case.
    pub status: BTreeMap<String, String>,
    /// How far its clock is ahead of ours, in milliseconds, beyond what the way there may have taken.
    pub clock_ahead_ms: Option<i64>,
    /// The disk that its data is on.
    pub disk: Option<DiskFacts>,
    /// For how many days that lasts; None when nobody can tell, or for years.
    pub disk_days_left: Option<u64>,
    /// Its replication, if it has any.
    pub replication: Option<ReplicationFacts>,
    /// How long its oldest transaction has been open.
    pub oldest_transaction_s: Option<u64>,
    /// Its accounts.
    pub accounts: Vec<AccountFacts>,
    /// Its tables, without those of the server itself.
    pub tables: Vec<ServerTable>,
    /// Whether these are all: it was asked, and has no more than are read.
    pub tables_whole: bool,
    /// The indexes of these.
    pub indexes: Vec<ServerIndex>,
    /// Indexes that were used since it started; None when it does not count.
    pub used_indexes: Option<Vec<[String; 3]>>,
}

/// A disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskFacts {
    /// Free bytes.
    pub free: u64,
    /// All bytes.
    pub size: u64,
}

/// A replica's view of its primary.
#[derive(Clone, Debug, Default)]
pub struct ReplicationFacts {
    /// Whether it receives and applies.
    pub runs: bool,
    /// How far it is behind.
    pub lag_s: Option<u64>,
    /// Its last error.
    pub error: String,
}

/// An account of a server.
#[derive(Clone, Debug, Default)]
pub struct AccountFacts {
    /// Its name.
    pub user: String,
    /// Where it may come from.
    pub host: String,
    /// Whether it gets in with a password or by a proof of another kind.
    pub guarded: bool,
    /// Whether it may do everything.
    pub mighty: bool,
}

/// A table on a server.
#[derive(Clone, Debug, Default)]
pub struct ServerTable {
    /// Its database.
    pub database: String,
    /// Its name.
    pub name: String,
    /// Its engine.
    pub engine: String,
    /// Rows, by the server's estimate.
    pub rows: u64,
    /// Bytes of data and indexes.
    pub bytes: u64,
    /// The next number that the server itself would give out.
    pub next_number: Option<u64>,
    /// A sum over its columns, which is the same where these are.
    pub columns: String,
    /// A sum over its columns' collations, as [`collation_sum`] computes it.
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
    /// Its table's database.
    pub database: String,
    /// Its table.
    pub table: String,
    /// Its name.
    pub name: String,
    /// Whether values are unique.
    pub unique: bool,
    /// `BTREE` ...
    pub kind: String,
    /// Its columns, with the length of a part behind them.
    pub columns: Vec<String>,
}

/// A table by the catalog.
#[derive(Clone, Debug, Default)]
pub struct TableFacts {
    /// Its database.
    pub database: String,
    /// Its name.
    pub name: String,
    /// Whether its rows are spread by a key.
    pub sharded: bool,
    /// Whether it is a view.
    pub view: bool,
    /// The columns of its shard key.
    pub shard_key: Vec<String>,
    /// The shards that have it.
    pub shards: Vec<String>,
    /// The type of the column that numbers are given out for.
    pub numbered: Option<NumberedColumn>,
    /// The [`collation_sum`] of its columns.
    pub collations: u64,
    /// Whether it is a view without a recorded definer.
    pub lacks_definer: bool,
    /// Whether it has a primary key.
    pub primary_key: bool,
    /// Whether rows or its definition are on their way.
    pub moving: bool,
}

/// An AUTO_INCREMENT column.
#[derive(Clone, Debug, Default)]
pub struct NumberedColumn {
    /// Its name.
    pub name: String,
    /// Its type, in lower case.
    pub column_type: String,
}

/// A job.
#[derive(Clone, Debug, Default)]
pub struct JobFacts {
    /// Its number.
    pub id: u64,
    /// What it does.
    pub summary: String,
    /// How far it is.
    pub phase: String,
    /// How long ago it was made.
    pub age_s: u64,
    /// What went wrong last.
    pub error: String,
}

/// A metadata node.
#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    /// Its id.
    pub id: u64,
    /// Its address.
    pub address: String,
    /// Its zone.
    pub zone: Option<String>,
    /// Entries of the log that it lacks, as far as the leader knows.
    pub behind: Option<u64>,
}

/// A proxy.
#[derive(Clone, Debug, Default)]
pub struct ProxyFacts {
    /// Its id.
    pub id: String,
    /// Where it listens.
    pub address: String,
    /// Its version.
    pub version: String,
    /// Since its lease was renewed.
    pub renewed_ms_ago: Option<u64>,
}

/// A transaction over several shards.
#[derive(Clone, Debug, Default)]
pub struct TransactionFacts {
    /// Its name.
    pub xid: String,
    /// `open`, `preparing`, `undecided`, `stuck` or `violation`.
    pub state: String,
    /// How old it is.
    pub age_s: u64,
    /// What it waits for.
    pub waits_for: String,
}

/// What statements cost, as the proxy of this process saw it.
#[derive(Clone, Debug, Default)]
pub struct StatementFacts {
    /// The dearest digests.
    pub digests: Vec<DigestFacts>,
    /// Statements of the last minute.
    pub minute: u64,
    /// Those that failed.
    pub minute_errors: u64,
    /// Those that were slow.
    pub minute_slow: u64,
    /// Of a hundred statements of the last minute all but one took no longer, in the worst of its seconds.
    pub minute_p99_ms: u64,
}

/// Statements that differ in values alone.
#[derive(Clone, Debug, Default)]
pub struct DigestFacts {
    /// Its name.
    pub id: String,
    /// How often it ran.
    pub calls: u64,
    /// How often it failed.
    pub errors: u64,
    /// Of a hundred calls all but one took no longer.
    pub p99_ms: u64,
    /// Calls on more than one shard.
    pub several_shards: u64,
}

/// A certificate.
#[derive(Clone, Debug, Default)]
pub struct CertificateFacts {
    /// Whose it is.
    pub name: String,
    /// When it ends, in seconds since 1970; None when that cannot be read.
    pub until_unix_s: Option<u64>,
}

impl ServerFacts {
    /// Its shard and place.
    pub fn name(&self) -> String {
        format!("{} {}", self.shard, self.place)
    }

    /// A variable's value.
    pub fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    /// The same as a number.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.variable(name)?.parse().ok()
    }

    /// A counter of its status.
    pub fn counter(&self, name: &str) -> Option<u64> {
        self.status.get(name)?.parse().ok()
    }

    /// Whether a switch is on.
    pub fn is_on(&self, name: &str) -> Option<bool> {
        self.variable(name).map(|value| value.eq_ignore_ascii_case("on") || value == "1")
    }
}

impl Facts {
    /// Servers that answer.
    pub fn answering(&self) -> impl Iterator<Item = &ServerFacts> {
        self.servers.iter().filter(|server| server.problem.is_none())
    }

    /// Primaries that answer.
    pub fn primaries(&self) -> impl Iterator<Item = &ServerFacts> {
        self.answering().filter(|server| server.primary)
    }

    /// A table by the catalog.
    pub fn table(&self, database: &str, name: &str) -> Option<&TableFacts> {
        self.tables.iter().find(|table| table.database == database && table.name == name)
    }
}
