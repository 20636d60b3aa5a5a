//! The catalog: shards, databases, tables, placements, rules and users. This is the
//! Raft state; a proxy holds an immutable snapshot of it.

use crate::details::TableDetails;
use crate::{
    access::Access,
    barrier::Barrier,
    definer::Definer,
    global_index::GlobalIndex,
    guard::Guard,
    id::{Epoch, GroupId, JobId, MoveId, ShardId, TableId},
    key::KeyType,
    moves::{Job, UnitMove},
    placement::Placement,
    privileges::AccountPrivileges,
    record::Records,
    recycle::RecycleBin,
    reshard::Reshard,
    roles::LoginPolicy,
    schema::SchemaChange,
    supervision::{Handover, Supervision},
    table_lock::{LockHolder, TableLock},
    version::{ClusterVersion, Since},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// One version of the catalog.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Catalog {
    /// The features and formats that the cluster may use.
    #[serde(default, with = "Since::<2>")]
    pub version: ClusterVersion,
    /// The epoch of this version.
    pub epoch: Epoch,
    /// The cluster's name.
    pub cluster: String,
    /// Shards by id.
    pub shards: BTreeMap<ShardId, Arc<Shard>>,
    /// Databases by name (case-sensitive, as on the servers).
    pub databases: BTreeMap<String, Arc<Database>>,
    /// Colocation groups by id.
    pub groups: BTreeMap<GroupId, Arc<ColocationGroup>>,
    /// Rules that apply by table name at CREATE TABLE.
    pub rules: Vec<TableRule>,
    /// MySQL client accounts by name.
    pub users: BTreeMap<String, Arc<User>>,
    /// Guards by database; those that are off have no entry.
    pub guards: BTreeMap<String, Guard>,
    /// Active unit moves by id.
    pub moves: BTreeMap<MoveId, Arc<UnitMove>>,
    /// Active reshards by id.
    #[serde(default)]
    pub reshards: BTreeMap<MoveId, Arc<Reshard>>,
    /// Global indexes, keyed by the id of the index table.
    pub global_indexes: BTreeMap<TableId, Arc<GlobalIndex>>,
    /// Active schema changes by id.
    pub schema_changes: BTreeMap<MoveId, Arc<SchemaChange>>,
    /// Jobs by id, including those that have ended.
    pub jobs: BTreeMap<JobId, Arc<Job>>,
    /// The last ids assigned.
    pub last_ids: LastIds,
    /// The commit barrier, if one is raised.
    pub barrier: Option<Barrier>,
    /// Explicit table locks by session.
    pub table_locks: BTreeMap<LockHolder, Arc<TableLock>>,
    /// Shards that accept no new data, with the reason. Other shards have no entry.
    pub apart: BTreeMap<ShardId, ShardStatus>,
    /// The last epoch that affected query plans. Plans built since then remain valid.
    pub planned: Epoch,
    /// Console users, API tokens and the audit log.
    pub access: Arc<Access>,
    /// Shards whose primary is being replaced. Other shards have no entry.
    pub handovers: BTreeMap<ShardId, Handover>,
    /// The failover policy and the supervisor's journal.
    pub supervision: Arc<Supervision>,
    /// Opaque operational records, such as alarm rules and backup descriptions.
    pub records: Arc<Records>,
    /// Dropped and truncated tables that can be restored.
    #[serde(default, with = "Since::<4>")]
    pub recycle_bin: Arc<RecycleBin>,
    /// The epoch at which a table was replaced by renaming. An older snapshot may lack its rows.
    #[serde(default, with = "Since::<4>")]
    pub rebuilt: BTreeMap<TableId, Epoch>,
    /// The base catalog that this one overlays with a session's temporary tables; keeps it in use.
    #[serde(skip)]
    pub under: Option<Arc<Catalog>>,
}

/// The last id assigned for each kind of object. Ids are never reused.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LastIds {
    /// The last shard id.
    pub shard: u32,
    /// The last table id.
    pub table: u64,
    /// The last colocation group id.
    pub group: u64,
    /// The last job id.
    pub job: u64,
    /// The last id of a move, reshard or schema change.
    pub unit_move: u64,
}

/// A shard and the addresses of its servers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Shard {
    /// The shard id.
    pub id: ShardId,
    /// The unique name used in SQL statements.
    pub name: String,
    /// The server that accepts writes.
    pub primary: ServerAddress,
    /// The replicas of the primary.
    pub replicas: Vec<ServerAddress>,
}

/// The status of a shard that accepts no new data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Apart")]
pub enum ShardStatus {
    /// The shard is being added. It receives the schema, broadcast tables and changes to both, but
    /// serves no queries because its copies may be incomplete.
    Joining,
    /// The shard's data is being moved to other shards.
    Draining,
    /// The shard is a compute node, preferred for materializing rows of cross-shard statements.
    Computing,
}

/// The address of a database server. Proxies prefer the socket if its file exists.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ServerAddress {
    /// Host name or IP address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Unix socket, for servers on the proxy's own machine.
    pub socket: Option<String>,
}

/// A database. Its schema, with every table of every kind, exists on every shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Database {
    /// The database name.
    pub name: String,
    /// The home shard: the default location of the database's single tables.
    pub home: ShardId,
    /// The default collation, as the servers report it.
    pub collation: String,
    /// Tables by name.
    pub tables: BTreeMap<String, Arc<Table>>,
}

/// The parts of a table definition that routing needs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Table {
    /// The table id.
    pub id: TableId,
    /// The database that contains the table.
    pub database: String,
    /// The table name.
    pub name: String,
    /// How the rows are distributed.
    pub kind: TableKind,
    /// Columns in order.
    pub columns: Vec<Column>,
    /// The primary key first (if any), then the other unique keys.
    pub unique_keys: Vec<UniqueKey>,
    /// Index into `columns` of the AUTO_INCREMENT column.
    pub auto_increment: Option<usize>,
    /// A view's SELECT, with qualified names and independent of `sql_mode`; `None` for a base
    /// table. Views store no rows and exist on every shard.
    pub view: Option<String>,
    /// A view's definer. None for a table, and for a view created before cluster version 3, whose
    /// underlying tables need no privileges.
    #[serde(default, with = "Since::<3>")]
    pub definer: Option<Definer>,
    /// Its foreign keys and triggers. None for a view, and until they are read from the servers.
    #[serde(default, with = "Since::<4>")]
    pub details: Option<Arc<TableDetails>>,
}

impl Table {
    /// Whether this is a view.
    pub fn is_view(&self) -> bool {
        self.view.is_some()
    }
}

/// How a table's rows are distributed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TableKind {
    /// Partitioned across shards by a shard key.
    Sharded(Sharding),
    /// A full copy on every shard.
    Broadcast,
    /// All rows on one shard.
    Single {
        /// The shard that stores the table.
        shard: ShardId,
    },
}

/// The shard key and colocation group of a sharded table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sharding {
    /// The colocation group whose placement the table uses.
    pub group: GroupId,
    /// The shard-key columns, in order: indexes into `Table::columns`.
    pub key_columns: Vec<usize>,
}

/// A column definition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Column {
    /// The name as declared; compared case-insensitively.
    pub name: String,
    /// The type as `information_schema.columns.column_type` prints it; lower case except for the
    /// values of an ENUM or SET.
    pub column_type: String,
    /// The collation of a character column.
    pub collation: Option<String>,
    /// Whether NULL can be stored.
    pub nullable: bool,
    /// The default as the server prints it; None when there is none.
    pub default: Option<String>,
    /// True for a generated column (never given a value by INSERT).
    pub generated: bool,
    /// True for an invisible column (absent from `*` and from a column-less INSERT).
    pub invisible: bool,
}

/// A primary or unique key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UniqueKey {
    /// `PRIMARY` or the index name.
    pub name: String,
    /// Column names.
    pub columns: Vec<String>,
}

/// Tables that share one placement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ColocationGroup {
    /// The group id.
    pub id: GroupId,
    /// The types that every member table's key columns must be compatible with.
    pub key_types: Vec<KeyType>,
    /// The mapping from keys to shards.
    pub placement: Placement,
}

/// A `cluster.yaml` rule, applied when a table with a matching name is created.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableRule {
    /// Database name or pattern with `*`.
    pub database: String,
    /// Table name or pattern with `*`.
    pub table: String,
    /// The sharding clause, in the grammar of the SQL clause: `SHARD BY HASH (id)`, `BROADCAST` ...
    pub clause: String,
}

/// A MySQL client account. Stores password verifiers, never passwords.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct User {
    /// The account's key; see [`crate::account::AccountName`].
    pub name: String,
    /// `SHA1(SHA1(password))` for `mysql_native_password`; empty for an empty password.
    pub native_verifier: Vec<u8>,
    /// Salted verifier for the full exchange of `caching_sha2_password`, in the form
    /// `$A$005$...` of MySQL; empty for an empty password.
    pub sha2_verifier: String,
    /// The `client_ed25519` public key, if the account authenticates only with that plugin.
    pub ed25519_key: Option<[u8; 32]>,
    /// The account's privileges and roles.
    pub rights: AccountPrivileges,
    /// Login restrictions.
    pub admission: LoginPolicy,
    /// When the password was set, and whether it has been expired.
    #[serde(default, with = "Since::<10>")]
    pub password_age: crate::account::PasswordAge,
}
