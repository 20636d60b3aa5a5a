//! What schema changes need of the proxy that runs them, and of the client's session.

use crate::{job::SchemaChanges, shard::built_in_functions::BuiltInFunctions};
use arc_swap::ArcSwapOption;
use futures_util::future::BoxFuture;
use shardline_backend::{PoolSet, TextResult, state::SessionState};
use shardline_cdc::ClusterBinlog;
use shardline_error::failure::Failure;
use shardline_meta_client::{MetaClient, ProxyLease, memo::Memo};
use shardline_model::{catalog::Catalog, definer::Definer, id::ShardId};
use shardline_mysql::account::Account;
use shardline_registry::{Registration, Registry};
use shardline_results::diagnostics::Diagnostics;
use shardline_router::{
    definer::Clauses,
    lexer::SqlMode,
    plan::{LockedTable, TableName},
};
use shardline_txn_driver::Distributed;
use shardline_wire::OkPacket;
use std::sync::Arc;

/// Registers the stored programs that a database has on the shards, and returns a message for each problem.
pub type RegisterPrograms = Box<dyn Fn(String) -> BoxFuture<'static, Vec<String>> + Send + Sync>;

/// A proxy's access to its cluster, and the schema changes that it drives.
pub struct Cluster {
    pub(crate) meta: Arc<MetaClient>,
    pub(crate) lease: Arc<ArcSwapOption<ProxyLease>>,
    pub(crate) pools: Arc<PoolSet>,
    pub(crate) distributed: Arc<Distributed>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) binlog: ClusterBinlog,
    pub(crate) account: Account,
    pub(crate) register_programs: RegisterPrograms,
    /// The changes that this proxy drives.
    pub schema_changes: SchemaChanges,
    pub(crate) built_in_functions: BuiltInFunctions,
    /// The tables that have no triggers that the catalog lacks.
    pub(crate) without_triggers: Memo<TableName, ()>,
}

impl Cluster {
    /// Its jobs run on the current runtime. `account` is the configured one on the servers.
    pub fn new(
        lease: Arc<ArcSwapOption<ProxyLease>>,
        pools: Arc<PoolSet>,
        distributed: Arc<Distributed>,
        registry: Arc<Registry>,
        binlog: ClusterBinlog,
        account: Account,
        register_programs: RegisterPrograms,
    ) -> Self {
        Self {
            meta: binlog.meta.clone(),
            lease,
            pools,
            distributed,
            registry,
            binlog,
            account,
            register_programs,
            schema_changes: SchemaChanges::new(),
            built_in_functions: BuiltInFunctions::default(),
            without_triggers: Memo::default(),
        }
    }
}

/// A session's variables and its connections to the shards.
#[expect(async_fn_in_trait, reason = "it is never used as a trait object")]
pub trait DdlExecutor {
    /// Its cluster.
    fn cluster(&self) -> &Arc<Cluster>;

    /// Its id, activity and kill switch.
    fn registration(&self) -> &Registration;

    /// Its parsing options.
    fn mode(&self) -> SqlMode;

    /// The variables that its connections get.
    fn state(&self) -> &SessionState;

    /// The same, for a change.
    fn state_mut(&mut self) -> &mut SessionState;

    /// The warnings of its statement.
    fn diagnostics(&mut self) -> &mut Diagnostics;

    /// Adds a note, unless `sql_notes` is off.
    fn push_note(&mut self, number: u16, text: impl Into<Vec<u8>>);

    /// Runs a statement on one shard, and keeps its warnings.
    async fn on_shard(&mut self, shard: ShardId, sql: &[u8]) -> Result<OkPacket, Failure>;

    /// Runs a query on one shard, in UTF-8 and without the session's limits.
    async fn query_shard(&mut self, shard: ShardId, sql: &str) -> Result<TextResult, Failure>;

    /// Awaits an event, unless the statement is killed or the client disconnects.
    async fn await_interruptibly<T>(&mut self, wait: impl Future<Output = T>)
    -> Result<T, Failure>;

    /// Like [`Self::await_interruptibly`], but KILL QUERY does not end the wait.
    async fn await_while_connected<T>(
        &mut self,
        wait: impl Future<Output = T>,
    ) -> Result<T, Failure>;

    /// Waits until no commit barrier is up. None is acknowledged while the guard is held.
    async fn begin_schema_change<'c>(
        &mut self,
        cluster: &'c Cluster,
    ) -> Result<(tokio::sync::RwLockReadGuard<'c, ()>, Arc<Catalog>), Failure>;

    /// Returns a shard's name.
    fn shard_name(&self, shard: ShardId) -> String {
        self.catalog().shard_name(shard)
    }

    /// Returns the current catalog snapshot.
    fn catalog(&self) -> Arc<Catalog> {
        self.cluster().meta.catalog()
    }
}

/// A client's session, which also has an account and can run any statement.
#[expect(async_fn_in_trait, reason = "it is never used as a trait object")]
pub trait DdlSession {
    /// Its variables and connections.
    type Executor: DdlExecutor;

    /// Its executor.
    fn exec(&self) -> &Self::Executor;

    /// The same, for running statements.
    fn exec_mut(&mut self) -> &mut Self::Executor;

    /// The account whose privileges apply.
    fn current_user(&self) -> &str;

    /// Whether it is one of the cluster's own, such as a restore's.
    fn is_internal(&self) -> bool;

    /// The definer of a new view or routine with these clauses.
    fn definer_of(&self, clauses: Clauses) -> Option<Definer>;

    /// Whether the client has locked tables.
    fn has_table_lock(&self) -> bool;

    /// Locks tables in the whole cluster.
    async fn lock_tables(&mut self, tables: &[LockedTable]) -> Result<(), Failure>;

    /// Releases them.
    async fn unlock_tables(&mut self) -> Result<(), Failure>;

    /// Runs a query on the whole cluster, without a privilege check, and ends its transaction.
    async fn query(&mut self, sql: &str) -> Result<TextResult, Failure>;

    /// Releases the AUTO_INCREMENT values of the tables that no longer exist.
    fn forget_sequences(&self);
}
