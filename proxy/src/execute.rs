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
mod row_choice;
mod running;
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
use running::RunningStatement;
use settings::Settings;
use shardline_backend::{ConnClass, ConnRequest, state::SessionState, variables::Variables};
use shardline_model::catalog::Catalog;
use shardline_registry::{Registration, worker::WorkerSlot};
use shardline_results::diagnostics::Diagnostics;
use shardline_router::{lexer::SqlMode, template::SessionValues};
use shardline_stats::StatementObservation;
use shardline_wire::capability::Capabilities;
use std::sync::Arc;
use transaction::{Transaction, connections::Connections, temporary::TemporaryTables};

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

/// Runs plans for one session. It owns the session's variables, backend connections and output,
/// and cannot plan a statement.
pub(crate) struct Executor {
    pub(crate) shared: Arc<Shared>,
    pub(crate) registration: Registration,
    pub(crate) variables: Variables,
    /// The `shardline_*` session variables.
    pub(crate) settings: Settings,
    /// The session's statement rules and limits.
    pub(crate) governed: shardline_governor::Governed,
    pub(crate) transaction: Transaction,
    pub(crate) connections: Connections,
    pub(crate) client: Client,
    pub(crate) diagnostics: Diagnostics,
    pub(crate) running: RunningStatement,
    /// The running statement, for statistics.
    pub(crate) observed: StatementObservation,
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
        let values = SessionValues {
            connection_id: registration.id.into(),
            read_consistency: config.read_consistency.name(),
            read_from: config.read_from.name(),
            socket: shared.socket.clone(),
            port: shared.port,
            ..SessionValues::default()
        };
        Self {
            variables: Variables::new(SqlMode::of_server(&config.server_version), values),
            settings: Settings::new(config),
            governed: Default::default(),
            transaction: Transaction::default(),
            connections: Connections::new(worker_slot),
            diagnostics: Diagnostics::default(),
            running: RunningStatement::default(),
            observed: StatementObservation::default(),
            shared,
            client,
            registration,
        }
    }

    /// The parsing options.
    pub(crate) fn mode(&self) -> SqlMode {
        self.variables.mode()
    }

    /// The session state that is applied to backend connections.
    pub(crate) fn state(&self) -> &SessionState {
        self.variables.state()
    }

    pub(crate) fn state_mut(&mut self) -> &mut SessionState {
        self.variables.state_mut()
    }

    /// The values of session functions.
    pub(crate) fn values(&self) -> &SessionValues {
        self.variables.values()
    }

    pub(crate) fn values_mut(&mut self) -> &mut SessionValues {
        self.variables.values_mut()
    }

    pub(crate) fn temporary(&self) -> &TemporaryTables {
        self.connections.temporary()
    }

    /// Returns the session's requirements for a backend connection.
    pub(crate) fn wanted(&self) -> ConnRequest {
        ConnRequest { worker: self.connections.worker().worker(), ..self.class().into() }
    }

    fn class(&self) -> ConnClass {
        let has = |flag| self.client.capabilities().contains(flag);
        ConnClass {
            deprecate_eof: has(Capabilities::DEPRECATE_EOF),
            found_rows: has(Capabilities::FOUND_ROWS),
            session_track: has(Capabilities::SESSION_TRACK),
            extended_metadata: has(Capabilities::EXTENDED_METADATA),
            database: self.state().database().is_some(),
            kept_tables: false,
        }
    }

    /// Returns the current catalog snapshot. Each statement takes one.
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.shared.meta.catalog()
    }
}
