//! The `shardline proxy` command: runs one proxy.

use super::arguments::ProxyArguments;
use crate::catalog_copy::ownership;
use crate::up::{
    nodes::{self, TaskGroup},
    settings::ClusterSettings,
};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_api::server::Readiness;
use shardline_backend::config::BackendAccount;
use shardline_base::{Shutdown, chain};
use shardline_config::{self as config, seed};
use shardline_meta_client::{ClientConfig, MetaClient};
use shardline_proxy::config::{ClientTls, ProxyConfig};
use std::{env, fs, path::Path, sync::Arc, time::Duration};

/// How long the HTTP port may take to stop.
const STOP_LIMIT: Duration = Duration::from_secs(3);

/// Runs the proxy until it receives a stop signal.
pub(super) fn run(arguments: &ProxyArguments) -> Result<(), Failure> {
    let mut config = proxy_config(arguments)?;
    let own = match &arguments.config {
        Some(path) => Some(config::load(path, |name| env::var(name).ok())?),
        None => None,
    };
    let overrides = own.as_ref().map(seed::shared).unwrap_or_default();
    config.settings = Some(Arc::new(ClusterSettings { overrides }));
    let telemetry = super::telemetry(&arguments.log)?;
    let control = super::runtime("control", 1)?;
    let data = super::runtime("proxy", 1)?;
    let result = control.block_on(async {
        let mut client = ClientConfig::new(arguments.meta.clone());
        client.tls = arguments.tls.files();
        client.lease_file.clone_from(&arguments.lease_file);
        let meta = MetaClient::connect(client, &Shutdown::new()).await.map_err(|error| {
            Failure::new(
                ExitReason::Unavailable,
                format!("cannot connect to the metadata service: {}", chain(&error)),
            )
        })?;
        let copy = TaskGroup::new("catalog copy");
        ownership::wait_and_check(&meta, &config.account()).await?;
        nodes::start_catalog_copy(&copy, &meta, config.account()).await;
        let (proxy, admin, readiness) =
            (TaskGroup::new("proxy"), TaskGroup::new("admin"), Readiness::default());
        let operations = nodes::start_proxy(&proxy, config, meta.clone(), data.handle()).await?;
        let sibling = arguments.backups.as_ref().or(arguments.lease_file.as_ref());
        let saved = shardline_local::saved::SAVED;
        operations.set_saved_data_dir(&sibling.map_or(saved.into(), |it| it.with_file_name(saved)));
        if let Some(folder) = &arguments.backups {
            operations.set_backup_folder(folder.clone());
        }
        if let Some(wanted) = arguments.admin.wanted(arguments.admin_token_file.as_ref()) {
            let operations = Some(operations);
            nodes::start_admin(&admin, &wanted, readiness.clone(), telemetry, operations).await?;
        }
        readiness.set(true);
        crate::terminal::announce(&format!("✓ proxy listening on {}", arguments.listen));
        let result = tokio::select! {
            signal = nodes::stop_signal() => signal.map(|_| ()),
            failure = proxy.failed() => Err(failure),
            failure = copy.failed() => Err(failure),
            failure = admin.failed() => Err(failure),
        };
        readiness.set(false);
        proxy.stop(nodes::PROXY_STOP).await;
        copy.stop(STOP_LIMIT).await;
        meta.stop().await;
        admin.stop(STOP_LIMIT).await;
        result
    });
    data.shutdown_timeout(Duration::from_secs(1));
    result
}

fn proxy_config(arguments: &ProxyArguments) -> Result<ProxyConfig, Failure> {
    let backend = BackendAccount {
        user: arguments.backend_user.clone(),
        password: backend_password(arguments.backend_password_file.as_deref())?,
    };
    let mut config = ProxyConfig::new(arguments.listen, backend);
    if let (Some(certificate), Some(key)) = (&arguments.tls_cert, &arguments.tls_key) {
        config.tls = ClientTls::Files { certificate: certificate.clone(), key: key.clone() };
    }
    config.backend_roots = arguments.backend_tls_ca.as_deref().map(nodes::roots).transpose()?;
    let beside_backups = || Some(arguments.backups.as_ref()?.with_file_name("sql-audit"));
    config.sql_audit_dir = arguments.sql_audit_dir.clone().or_else(beside_backups);
    if let Some(workers) = arguments.workers {
        config.workers = workers.into();
    }
    config.adopts_server_version = arguments.server_version.is_none();
    if let Some(version) = &arguments.server_version {
        config.server_version.clone_from(version);
        config.extended_metadata = version.contains("MariaDB");
    }
    Ok(config)
}

/// Reads the backend account's password; empty without a file.
pub(super) fn backend_password(file: Option<&Path>) -> Result<String, Failure> {
    let password = match file {
        Some(path) => fs::read_to_string(path).map_err(|error| {
            let path = path.display();
            Failure::new(ExitReason::Unavailable, format!("cannot read {path}: {error}"))
        })?,
        None => String::new(),
    };
    Ok(shardline_config::environment::password_in(&password).to_owned())
}
