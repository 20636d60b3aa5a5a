//! Maps the limits and settings of `cluster.yaml` to a proxy's configuration.

use shardline_admin::records::{DEFAULTS, SETTINGS};
use shardline_backend::config::ReadFrom;
use shardline_config::{NetworkSpec, ReadLevel, ReadSource, SettingsSpec, SharedSettings};
use shardline_model::{catalog::Catalog, record::Records};
use shardline_proxy::config::{ProxyConfig, ReadConsistency, SettingsSource};
use std::time::Duration;

/// The cluster's defaults, then its limits and settings, then those of one proxy.
#[derive(Debug, Default)]
pub struct ClusterSettings {
    /// The values from the proxy's own `--config` file.
    pub overrides: SharedSettings,
}

impl SettingsSource for ClusterSettings {
    fn is_unchanged(&self, before: &Records, now: &Records) -> bool {
        [DEFAULTS, SETTINGS].iter().all(|kind| before.get(*kind) == now.get(*kind))
    }

    fn apply(&self, config: &mut ProxyConfig, catalog: &Catalog) {
        config.read_consistency =
            SharedSettings::default_read_level(catalog).map(consistency).unwrap_or_default();
        apply(config, &SharedSettings::of(catalog).with(&self.overrides));
    }
}

/// Overrides the proxy's configuration with the limits and settings that are set in `shared`.
fn apply(config: &mut ProxyConfig, shared: &SharedSettings) {
    apply_limits(&mut config.limits, &shared.limits);
    let SettingsSpec {
        read_consistency,
        read_from,
        auditor,
        local_infile,
        proxy_protocol_from,
        client_authority,
        traces_to,
    } = &shared.settings;
    config.traces_to = traces_to.as_ref().map(|collector| collector.url().to_owned());
    config.client_authority = client_authority.clone().or(config.client_authority.take());
    if let Some(networks) = proxy_protocol_from {
        config.forwarders = networks.iter().map(NetworkSpec::network).collect();
    }
    config.local_infile = local_infile.unwrap_or(config.local_infile);
    config.auditor = auditor.unwrap_or(config.auditor);
    if let Some(source) = read_from {
        config.read_from = match source {
            ReadSource::Primary => ReadFrom::Primary,
            ReadSource::Replica => ReadFrom::Replica,
            ReadSource::Nearest => ReadFrom::Nearest,
        };
    }
    if let Some(level) = read_consistency {
        (config.read_consistency, config.read_consistency_is_default) =
            (consistency(*level), false);
    }
}

fn consistency(level: ReadLevel) -> ReadConsistency {
    match level {
        ReadLevel::Local => ReadConsistency::Local,
        ReadLevel::Committed => ReadConsistency::Committed,
        ReadLevel::Atomic => ReadConsistency::Atomic,
        ReadLevel::Strict => ReadConsistency::Strict,
    }
}

fn apply_limits(limits: &mut shardline_proxy::config::Limits, wanted: &shardline_config::Limits) {
    let set = |target: &mut usize, wanted: Option<usize>| *target = wanted.unwrap_or(*target);
    set(&mut limits.client_connections_max, wanted.sessions_max);
    set(&mut limits.backend_connections_max, wanted.shard_connections_max);
    set(&mut limits.backend_waiters_max, wanted.shard_waiters_max);
    set(&mut limits.held_statements_max, wanted.held_statements_max);
    set(&mut limits.packet_bytes_max, wanted.packet_bytes_max);
    set(&mut limits.compute_rows_max, wanted.compute_rows_max);
    set(&mut limits.merge_bytes_max, wanted.merge_bytes_max);
    set(&mut limits.compute_bytes_max, wanted.compute_bytes_max);
    if let Some(timeout_ms) = wanted.compute_timeout_ms {
        limits.compute_timeout = Duration::from_millis(timeout_ms);
    }
    if let Some(wait_ms) = wanted.unreachable_wait_ms {
        limits.unreachable_wait = Duration::from_millis(wait_ms);
    }
    if let Some(wait_ms) = wanted.checkout_timeout_ms {
        limits.checkout_timeout = Duration::from_millis(wait_ms);
    }
}
