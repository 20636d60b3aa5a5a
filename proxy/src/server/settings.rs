//! Applies the cluster's limits and settings to a proxy, at startup and whenever they change.
//!
//! As with MySQL's global variables, an open session keeps the defaults that it started with and
//! what its handshake settled. Everything else applies from its next statement.

use super::ProxyError;
use crate::{
    cluster::context::{CurrentSettings, Shared},
    config::{ClientTls, ProxyConfig},
};
use shardline_backend::{PoolConfig, PoolLimits, config::ReadFrom};
use shardline_base::{Shutdown, chain};
use shardline_merge::SharedMergeBudget;
use shardline_model::catalog::Catalog;
use shardline_txn_driver::audit;
use shardline_wire::{capability::Capabilities, server::ServerConfig, tls};
use std::{path::Path, sync::Arc};
use tokio::sync::Semaphore;

/// Maximum number of prepared statements cached per backend connection.
const BACKEND_STATEMENTS_MAX: usize = 512;

/// Derives the settings of a proxy that is starting.
pub(super) fn first(
    startup: &ProxyConfig,
    catalog: &Catalog,
) -> Result<CurrentSettings, ProxyError> {
    let config = startup.with_settings_of(catalog);
    let mut wire = ServerConfig::new(config.server_version.clone()).map_err(ProxyError::Login)?;
    set_tls(&mut wire, &config)?;
    Ok(derive(config, wire, catalog))
}

/// Applies the settings of the newest catalog, if they have changed.
pub(super) fn refresh(shared: &Shared) {
    let Some(source) = &shared.startup.settings else { return };
    let _reconfiguring = shared.reconfiguring.lock();
    let (before, catalog) = (shared.settings(), shared.meta.catalog());
    if source.is_unchanged(&before.records, &catalog.records) {
        return;
    }
    let (mut config, mut wire) = (shared.startup.with_settings_of(&catalog), before.wire.clone());
    config.server_version.clone_from(&before.config.server_version);
    config.adopts_server_version = before.config.adopts_server_version;
    if config.client_authority != before.config.client_authority
        && let Err(error) = set_tls(&mut wire, &config)
    {
        tracing::error!(error = %chain(&error), "cannot apply settings.client_authority; the previous value stays");
        config.client_authority.clone_from(&before.config.client_authority);
    }
    shared.pools.set_limits(&pool_config(&config));
    if config.read_from != ReadFrom::Primary {
        shared.pools.want_readers(&catalog);
    }
    shared.registry.set_sessions_max(config.limits.client_connections_max);
    shared.statistics.set_keeps_traces(config.traces_to.is_some());
    shared.current.store(Arc::new(derive(config, wire, &catalog)));
    tracing::info!(epoch = %catalog.epoch, "applied the cluster's limits and settings");
}

/// Replaces the guessed version for new sessions.
pub(super) fn set_server_version(shared: &Shared, server_version: String) {
    let _reconfiguring = shared.reconfiguring.lock();
    let before = shared.settings();
    shared.governor.set_family(server_version.contains("MariaDB"));
    let capabilities = before.wire.capabilities.difference(Capabilities::BULK_OPERATIONS);
    let wire = ServerConfig {
        server_version: server_version.clone(),
        capabilities,
        ..before.wire.clone()
    };
    let config =
        ProxyConfig { server_version, adopts_server_version: false, ..before.config.clone() };
    let derived = derive(config, wire, &shared.meta.catalog());
    shared.current.store(Arc::new(CurrentSettings { records: before.records.clone(), ..derived }));
}

/// Runs the auditor whenever the settings enable it, until `stop`.
pub(super) async fn run_auditor(shared: Arc<Shared>, stop: Shutdown) {
    while stop.or(wait_for_auditor_setting(&shared, true)).await.is_some() {
        let disabled = stop.child();
        tokio::join!(audit::follow::run(shared.distributed.clone(), disabled.clone()), async {
            stop.or(wait_for_auditor_setting(&shared, false)).await;
            disabled.trigger();
        });
        if stop.is_triggered() {
            return;
        }
    }
}

async fn wait_for_auditor_setting(shared: &Shared, wanted: bool) {
    let mut epochs = shared.meta.subscribe();
    loop {
        refresh(shared);
        if shared.settings().config.auditor == wanted {
            return;
        }
        // The sender lives in `shared.meta`.
        let _ = epochs.changed().await;
    }
}

/// Builds the settings. `wire` supplies the keys, the login cache and TLS.
fn derive(config: ProxyConfig, wire: ServerConfig, catalog: &Catalog) -> CurrentSettings {
    let mut capabilities = match config.local_infile {
        true => wire.capabilities.union(Capabilities::LOCAL_FILES),
        false => wire.capabilities.difference(Capabilities::LOCAL_FILES),
    };
    if config.server_version.contains("MariaDB") {
        capabilities = capabilities.union(Capabilities::BULK_OPERATIONS);
    }
    if config.extended_metadata {
        capabilities = capabilities.union(Capabilities::EXTENDED_METADATA);
    }
    let limits = &config.limits;
    let computing_max = (limits.backend_connections_max / 2).clamp(1, Semaphore::MAX_PERMITS);
    CurrentSettings {
        records: catalog.records.clone(),
        wire: ServerConfig {
            capabilities,
            forwarders: config.forwarders.clone(),
            login_timeout: limits.handshake_timeout,
            max_allowed_packet: limits.packet_bytes_max,
            ..wire
        },
        computing: Arc::new(Semaphore::new(computing_max)),
        merging: SharedMergeBudget::new(limits.merge_bytes_max),
        config,
    }
}

pub(super) fn pool_config(config: &ProxyConfig) -> PoolConfig {
    let limits = &config.limits;
    let usual = PoolConfig::new(config.backend.clone());
    PoolConfig {
        tls: config.backend_roots.as_ref().map(|roots| roots.config.clone()),
        limits: PoolLimits {
            connections_max: limits.backend_connections_max,
            waiters_max: limits.backend_waiters_max,
            ..usual.limits
        },
        checkout_timeout: limits.checkout_timeout,
        unreachable_wait: limits.unreachable_wait,
        connect_timeout: limits.connect_timeout,
        statements_max: BACKEND_STATEMENTS_MAX,
        workers: config.workers,
        ..usual
    }
}

fn set_tls(wire: &mut ServerConfig, config: &ProxyConfig) -> Result<(), ProxyError> {
    let clients = config.client_authority.as_deref().map(str::as_bytes);
    wire.tls = match &config.tls {
        ClientTls::Off => None,
        ClientTls::Files { certificate, key } => {
            let (chain, key) = (read(certificate)?, read(key)?);
            Some(tls::server_config(&chain, &key, clients).map_err(ProxyError::Tls)?)
        }
        ClientTls::SelfSigned => {
            let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
            let made = rcgen::generate_simple_self_signed(names)
                .map_err(|error| ProxyError::Certificate { reason: error.to_string() })?;
            let (chain, key) = (made.cert.pem(), made.signing_key.serialize_pem());
            let made = tls::server_config(chain.as_bytes(), key.as_bytes(), clients);
            Some(made.map_err(ProxyError::Tls)?)
        }
    };
    Ok(())
}

fn read(path: &Path) -> Result<Vec<u8>, ProxyError> {
    std::fs::read(path).map_err(|source| ProxyError::TlsFile { path: path.to_owned(), source })
}
