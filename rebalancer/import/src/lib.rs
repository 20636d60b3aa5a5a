//! Imports databases from a running server, and switches between it and the cluster.
//!
//! One side, the *origin*, takes the writes. The other, the *target*, gets a copy of its tables and
//! then follows its binlog. Both are reached by SQL, the cluster through this process's proxy, so a
//! cutover only swaps the roles. See `docs/internals/import.md`. Modules are in reading order.

pub mod error;
pub mod job;
mod sequences;
mod server;
mod tracker;
mod typed_json;

mod row_text;
mod shape;

mod accounts;
mod built_in_functions;
mod definers;
mod dialect;
mod objects;
mod other_databases;
mod tables;
mod zones;

mod writer;

mod copy;
mod follow;
mod link;
mod source_history;
mod verify;

mod driver;
mod switch;
mod upkeep;

pub mod check;
pub mod rehearsal;

use futures_util::future::BoxFuture;
use shardline_base::Shutdown;
use shardline_meta_client::{MetaClient, job::JobSet};
use shardline_model::{catalog::Catalog, id::Incarnation};
use shardline_mysql::account::{Account, Endpoint};
use shardline_passthrough::sampler::Sampled;
use std::{sync::Arc, time::Duration};

pub use accounts::ImportedAccount;
pub use error::ImportError;
pub use follow::cascades::CascadeRecord;
pub use follow::unlogged_definitions::DefinitionChecksums;
pub use switch::suspended_events::SuspendedEvents;

/// How often an idle process looks for imports.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A difference within the cluster, which reading a table through a proxy does not show.
#[derive(Clone, Debug)]
pub struct Inconsistency {
    /// The object's database.
    pub database: String,
    /// The object's name, or `*` for the database itself.
    pub name: String,
    /// `database`, `table`, `trigger`, `function`, `procedure` or `view`.
    pub kind: String,
    /// What differs.
    pub problem: String,
}

/// What an import needs from the process that runs it.
pub trait Host: Send + Sync + 'static {
    /// The peer login of its proxy; `None` without a backend password.
    fn own_proxy(&self) -> Option<Endpoint>;
    /// The proxy's id and incarnation, while it has a lease.
    fn lease(&self) -> Option<(u32, Incarnation)>;
    /// Takes the samples of the statements that have passed through.
    fn take_samples(&self) -> Sampled;
    /// Counts the shards that a statement would reach; `None` if it cannot be planned.
    fn shards_reached(&self, database: Option<&str>, sql: &str) -> Option<usize>;
    /// Returns the tables of these databases whose definitions differ between shards.
    fn compare_shards(
        &self,
        databases: Vec<String>,
    ) -> BoxFuture<'_, Result<Vec<Inconsistency>, String>>;
    /// Returns those whose broadcast copies or global indexes are wrong. They may be written meanwhile.
    fn compare_copies(
        &self,
        databases: Vec<String>,
    ) -> BoxFuture<'static, Result<Vec<Inconsistency>, String>>;
    /// Enables or disables the cluster binlog.
    fn set_binlog(&self, is_enabled: bool) -> BoxFuture<'_, Result<(), String>>;
}

/// Runs the imports of one process.
pub struct Importer {
    meta: Arc<MetaClient>,
    /// The backend account.
    account: Account,
    host: Box<dyn Host>,
    running: JobSet<u32>,
}

impl Importer {
    /// Creates the importer of a process whose backend account is `account`.
    pub fn new(meta: Arc<MetaClient>, account: Account, host: Box<dyn Host>) -> Arc<Self> {
        Arc::new(Self { meta, account, host, running: JobSet::default() })
    }

    /// Clones the catalog: holding the shared snapshot would delay every cutover.
    fn catalog(&self) -> Catalog {
        Catalog::clone(&self.meta.catalog())
    }

    /// Drives the imports that no other process does, and rehearses statements, until `stop`.
    pub async fn run(self: Arc<Self>, stop: Shutdown) {
        while !self.meta.catalog().records.contains_key(job::JOBS) {
            if stop.or(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
                return;
            }
        }
        // On its own thread, a copy cannot delay this process's lease renewals.
        let ran = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let meta = self.meta.clone();
            let jobs = shardline_meta_client::job::resume_orphans(self.clone(), meta, stop.clone());
            runtime.block_on(async { tokio::join!(jobs, stop.or(rehearsal::run(&self))) });
            Ok::<_, std::io::Error>(())
        });
        match ran.await.map_err(tokio::task::JoinError::try_into_panic) {
            Ok(Err(error)) => tracing::error!(%error, "cannot start the importer"),
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Ok(Ok(())) | Err(Err(_)) => {}
        }
    }
}
