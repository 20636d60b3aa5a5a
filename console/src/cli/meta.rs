//! The `shardline meta` command: runs one metadata node.

use super::arguments::MetaArguments;
use crate::up::nodes::{self, TaskGroup};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_api::server::Readiness;
use shardline_base::{BackoffConfig, Shutdown, chain};
use shardline_config::{self as config, Seed, bootstrap as sow, seed};
use shardline_meta_client::{ClientConfig, MetaClient};
use shardline_operations::control::upgrade;
use std::{collections::BTreeMap, env, time::Duration};

/// How long the node may take to stop.
const STOP_LIMIT: Duration = Duration::from_secs(8);
/// Backoff between attempts to reach a metadata service that has no leader yet.
const BOOTSTRAP_BACKOFF: BackoffConfig = BackoffConfig { first_ms: 100, longest_ms: 2_000 };

/// Runs the node until it receives a stop signal.
pub(super) fn run(arguments: &MetaArguments) -> Result<(), Failure> {
    let members = match arguments.peers.is_empty() {
        true => [(arguments.node_id, arguments.listen.to_string())].into(),
        false => members(&arguments.peers)?,
    };
    let seed = match &arguments.bootstrap {
        Some(path) => {
            let file = config::load(path, |name| env::var(name).ok())?;
            let seed = seed::from_file(&file).map_err(|message| {
                Failure::new(ExitReason::Usage, format!("{}: {message}", path.display()))
            })?;
            Some(seed)
        }
        None => None,
    };
    let telemetry = super::telemetry(&arguments.log)?;
    super::runtime("control", 2)?.block_on(async {
        let parts = TaskGroup::new("metadata node");
        let readiness = Readiness::default();
        if let Some(wanted) = arguments.admin.wanted(None) {
            nodes::start_admin(&parts, &wanted, readiness.clone(), telemetry, None).await?;
        }
        let config = shardline_meta::Config {
            node_id: arguments.node_id,
            listen: arguments.listen,
            data_dir: arguments.data_dir.clone(),
            members: members.clone(),
            tls: arguments.tls.files(),
            timing: shardline_meta::Timing::with_heartbeat(arguments.heartbeat_ms),
        };
        nodes::start_meta(&parts, config).await?;
        readiness.set(true);
        if let Some(seed) = seed {
            let mut client = ClientConfig::new(members.into_values());
            client.tls = arguments.tls.files();
            let stop = parts.shutdown().clone();
            parts.run("first catalog", bootstrap(client, seed, stop));
        }
        crate::terminal::announce(&format!(
            "✓ metadata node {} listening on {}",
            arguments.node_id, arguments.listen
        ));
        let result = tokio::select! {
            signal = nodes::stop_signal() => signal.map(|_| ()),
            failure = parts.failed() => Err(failure),
        };
        parts.stop(STOP_LIMIT).await;
        result
    })
}

/// Parses `N=HOST:PORT` entries into a map from node id to address.
pub(super) fn members(peers: &[String]) -> Result<BTreeMap<u64, String>, Failure> {
    let parse = |peer: &String| {
        let (id, address) = peer.split_once('=')?;
        Some((id.trim().parse().ok()?, address.trim().to_owned()))
    };
    let mut members = BTreeMap::new();
    for peer in peers {
        let (id, address) = parse(peer).ok_or_else(|| {
            Failure::new(
                ExitReason::Usage,
                format!("invalid metadata node {peer:?}; use N=HOST:PORT"),
            )
        })?;
        if members.insert(id, address).is_some() {
            return Err(Failure::new(
                ExitReason::Usage,
                format!("metadata node id {id} is listed twice"),
            ));
        }
    }
    Ok(members)
}

/// The reason why bootstrapping the catalog failed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct BootstrapError(String);

/// Bootstraps the catalog once the service has a leader. A cluster that already has shards is left
/// unchanged.
async fn bootstrap(
    client: ClientConfig,
    seed: Seed,
    shutdown: Shutdown,
) -> Result<(), BootstrapError> {
    let mut pauses = BOOTSTRAP_BACKOFF.build();
    let sown = loop {
        match MetaClient::connect(client.clone(), &shutdown).await {
            Ok(client) if client.catalog().shards.is_empty() => {
                upgrade::finalize_new_cluster(&client).await;
                break sow::apply_seed(&client, &seed).await.map_err(|failure| failure.message);
            }
            Ok(_) => break Ok(()),
            Err(error) => {
                tracing::info!(error = %chain(&error), "waiting for the metadata service")
            }
        }
        if shutdown.or(tokio::time::sleep(pauses.next_delay())).await.is_none() {
            return Ok(());
        }
    };
    sown.map_err(BootstrapError)?;
    tracing::info!("catalog bootstrap complete");
    // An essential task must not return before shutdown, even when its work is done.
    shutdown.triggered().await;
    Ok(())
}
