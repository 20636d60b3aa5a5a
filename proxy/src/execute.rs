//! Plan execution: forwards one shard's response unchanged, merges rows from several shards or
//! materializes them on a compute node, and runs writes on each shard they affect.

mod aside;
pub(crate) mod block;
pub(crate) mod checked;
pub(crate) mod client;
pub(crate) mod committed;
pub(crate) mod compute;
pub(crate) mod consistency;
pub(crate) mod load;
mod lock_order;
pub(crate) mod outgoing;
pub(crate) mod profile;
pub(crate) mod read_back;
pub(crate) mod relay;
mod result_limits;
mod row_choice;
pub(crate) mod scatter;
pub(crate) mod settings;
pub(crate) mod single;
pub(crate) mod snapshots;
pub(crate) mod source_triggers;
mod staged_write;
pub(crate) mod statement;
pub(crate) mod statement_context;
mod strict;
mod tracking;
pub(crate) mod transaction;
pub(crate) mod write;

use crate::cluster::context::Shared;
use client::Client;
use settings::Settings;
use shardline_backend::{
    ConnClass, ConnRequest,
    state::{Names, SessionState},
};
use shardline_model::catalog::Catalog;
use shardline_registry::{Registration, worker::WorkerSlot};
use shardline_results::{checksum::ResultChecksum, diagnostics::Diagnostics};
use shardline_router::{lexer::SqlMode, template::SessionValues};
use shardline_stats::StatementObservation;
use shardline_txn::xid::Xid;
use shardline_wire::{capability::Capabilities, session_track::SessionChange};
use std::sync::Arc;
use transaction::{
    Transaction, branches, multi_shard::MultiShardTxn, named_lock, write_set::WriteSet,
};

/// The position of a result among the results of one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// The command has one result.
    Only,
    /// More results follow.
    MoreFollow,
    /// The last of several results.
    Last,
}

/// What rules, hints and the SQL audit have left to do at the end of the running statement.
#[derive(Default)]
pub(crate) struct PolicyState {
    /// Whether any of them has looked at the statement.
    pub(crate) is_engaged: bool,
    /// The audited statements, each with whether it ran on behalf of another.
    pub(crate) audited: Vec<(Arc<shardline_audit::AuditedStatement>, bool)>,
    /// The `shardline_read_from` that a hint has replaced.
    pub(crate) read_from: Option<shardline_backend::config::ReadFrom>,
}

/// Runs plans for one session. It owns the session's variables, backend connections and output,
/// and cannot plan a statement.
pub(crate) struct Executor {
    pub(crate) shared: Arc<Shared>,
    /// The worker thread that serves the session.
    pub(crate) worker_slot: WorkerSlot,
    pub(crate) registration: Registration,
    /// The session state that is applied to backend connections.
    pub(crate) state: SessionState,
    /// The parsing options from `sql_mode`.
    pub(crate) mode: SqlMode,
    /// The `shardline_*` session variables.
    pub(crate) settings: Settings,
    /// The values of LAST_INSERT_ID(), FOUND_ROWS(), ROW_COUNT() and other session functions.
    pub(crate) values: SessionValues,
    /// Whether the proxy, not the client, has set `timestamp` for the running statement.
    pub(crate) has_pinned_timestamp: bool,
    pub(crate) transaction: Transaction,
    pub(crate) branches: branches::Branches,
    /// The write set of the open transaction.
    pub(crate) written: WriteSet,
    /// The tracking state of a multi-shard transaction.
    pub(crate) multi_shard: MultiShardTxn,
    /// The minimum freshness required of replicas.
    pub(crate) seen: transaction::freshness::ReplicaFreshness,
    /// The id of the session's last distributed commit.
    pub(crate) last_xid: Option<Xid>,
    /// The catalog snapshot of a cross-shard read, held until every shard starts to respond.
    pub(crate) in_use: Option<Arc<Catalog>>,
    /// The digest of the last statement that may have opened a snapshot without reading from it.
    snapshot_opener: u64,
    /// The last read's response was discarded, and it should run again.
    pub(crate) must_reread: bool,
    pub(crate) temporary: transaction::temporary::TemporaryTables,
    pub(crate) named_locks: named_lock::NamedLocks,
    pub(crate) sources: transaction::import_sources::SourceConnections,
    pub(crate) client: Client,
    pub(crate) diagnostics: Diagnostics,
    /// The session's statement rules and limits.
    pub(crate) governed: shardline_governor::Governed,
    pub(crate) policy: PolicyState,
    /// The running statement, for statistics.
    pub(crate) observed: StatementObservation,
    /// The checksum of the running statement's result, during a self-check.
    pub(crate) result_checksum: Option<Box<ResultChecksum>>,
    /// The running statement's steps, during EXPLAIN ANALYZE SHARDING.
    pub(crate) profile: Option<Box<profile::Profile>>,
    no_wait: lock_order::NoWait,
    /// The user variables that the stored functions of the last such statement name.
    pub(crate) function_variables: String,
    /// What the triggers of the running statement may do, if it is a write to an import's source.
    pub(crate) source_triggers: Option<Arc<shardline_passthrough::triggers::TriggerEffects>>,
    /// Changes of session state that the next OK packet reports.
    pub(crate) tracked: Vec<SessionChange>,
}

impl Executor {
    /// The state of a session that is logging in.
    pub(crate) fn new(
        shared: Arc<Shared>,
        client: Client,
        registration: Registration,
        worker_slot: WorkerSlot,
    ) -> Self {
        let config = &shared.settings().config;
        Self {
            state: SessionState::new(Names::utf8mb4(), None),
            mode: SqlMode::of_server(&shared.settings().config.server_version),
            settings: Settings::new(config),
            values: SessionValues {
                connection_id: registration.id.into(),
                read_consistency: config.read_consistency.name(),
                read_from: config.read_from.name(),
                socket: shared.socket.clone(),
                port: shared.port,
                ..SessionValues::default()
            },
            has_pinned_timestamp: false,
            transaction: Transaction::default(),
            branches: branches::Branches::default(),
            written: WriteSet::default(),
            multi_shard: MultiShardTxn::default(),
            seen: transaction::freshness::ReplicaFreshness::default(),
            last_xid: None,
            in_use: None,
            snapshot_opener: 0,
            must_reread: false,
            temporary: transaction::temporary::TemporaryTables::default(),
            named_locks: named_lock::NamedLocks::default(),
            sources: Default::default(),
            diagnostics: Diagnostics::default(),
            observed: StatementObservation::default(),
            governed: Default::default(),
            policy: PolicyState::default(),
            result_checksum: None,
            profile: None,
            no_wait: lock_order::NoWait::Forbidden,
            function_variables: String::new(),
            source_triggers: None,
            tracked: Vec::new(),
            shared,
            client,
            registration,
            worker_slot,
        }
    }

    /// Returns the session's requirements for a backend connection.
    pub(crate) fn wanted(&self) -> ConnRequest {
        ConnRequest { worker: self.worker_slot.worker(), ..self.class().into() }
    }

    fn class(&self) -> ConnClass {
        let has = |flag| self.client.capabilities.contains(flag);
        ConnClass {
            deprecate_eof: has(Capabilities::DEPRECATE_EOF),
            found_rows: has(Capabilities::FOUND_ROWS),
            session_track: has(Capabilities::SESSION_TRACK),
            extended_metadata: has(Capabilities::EXTENDED_METADATA),
            database: self.state.database().is_some(),
            kept_tables: false,
        }
    }

    /// Returns the current catalog snapshot. Each statement takes one.
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.shared.meta.catalog()
    }
}
