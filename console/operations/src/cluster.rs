//! Cluster status: the state of shards, servers, proxies and metadata nodes, and overall health.

use crate::{
    Operations, ShardView, control::upgrade::ClusterVersionView, statistics::live::PointView,
};
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, server::number};
use shardline_failover::lost_commits::UNDER_REPAIR;
use shardline_meta_client::{
    IncarnationState,
    pause::paused,
    rpc::{ClusterStatus, NodeRole},
};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    moves::JobPhase,
    repair::lost_commits::Stage,
};
use shardline_monitor::{
    alarms::Alarm,
    inspection::{Language, Level},
};
use std::time::Duration;

/// Timeout for querying a server's status.
const ASK_MAX: Duration = Duration::from_secs(4);
/// A proxy is reported as late after this long without renewing its lease.
const RENEWAL_LATE_MS: u64 = 3_000;

/// Minimum error rate for `errors_high`; at least 50% of statements must also fail.
const ERRORS_PER_S_MIN: f64 = 10.0;

/// Overall health level.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum HealthLevel {
    /// Everything is up.
    #[default]
    Ok,
    /// Something needs attention.
    Warn,
    /// Statements are failing.
    Bad,
}

/// A reason why the cluster is not healthy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HealthReason {
    /// Machine-readable code, such as `shard_down` or `no_leader`.
    pub code: String,
    /// Human-readable description.
    pub text: String,
    /// Path of the console page with details.
    pub link: String,
}

/// Cluster health.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// Overall level: the worst among the reasons.
    pub level: HealthLevel,
    /// One-sentence summary.
    pub sentence: String,
    /// Current problems, most severe first.
    pub reasons: Vec<HealthReason>,
}

/// The number of components that are up, out of the total.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpCount {
    /// Number that are up.
    pub up: u64,
    /// Total number. For shards, compute nodes are not counted.
    pub all: u64,
}

/// Cluster status.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterView {
    /// Cluster name.
    pub name: String,
    /// Shardline version of the responding process.
    pub version: String,
    /// The cluster version, and whether an upgrade waits to be finalized.
    #[serde(default)]
    pub cluster_version: ClusterVersionView,
    /// Catalog version.
    pub epoch: u64,
    /// Last catalog version that affects plans; also sent as the `ETag` header.
    pub plans_epoch: u64,
    /// Cluster health.
    pub health: Health,
    /// Shards whose primary is reachable.
    pub shards: UpCount,
    /// Proxies that hold a lease.
    pub proxies: UpCount,
    /// Metadata nodes that keep up with the leader. Nodes of unknown lag count as up.
    pub meta_nodes: UpCount,
    /// Id of the metadata leader; null if there is none or it is unknown.
    pub leader: Option<u64>,
    /// Number of unfinished jobs.
    pub jobs_running: u64,
    /// The activities that are paused since a recovery.
    #[serde(default)]
    pub paused: Vec<String>,
    /// Number of databases.
    pub databases: u64,
    /// Number of tables and views.
    pub tables: u64,
    /// Uptime of the proxy in the responding process, in seconds.
    pub uptime_s: u64,
    /// That proxy's statement metrics for the last second.
    pub now: Option<PointView>,
}

/// A database server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServerView {
    /// Shard name.
    pub shard: String,
    /// `primary` or `replica`.
    pub role: String,
    /// Server address, as `host:port`.
    pub address: String,
    /// Zone; null if unassigned.
    #[serde(default)]
    pub zone: Option<String>,
    /// Whether the server is reachable.
    pub up: bool,
    /// Why the server is unreachable.
    pub problem: Option<String>,
    /// Server version.
    pub version: Option<String>,
    /// Uptime, in seconds.
    pub uptime_s: Option<u64>,
    /// Number of open connections.
    pub connections: Option<u64>,
    /// The server's `max_connections`.
    pub connections_max: Option<u64>,
    /// Whether the server is read-only.
    pub read_only: Option<bool>,
    /// Replication lag, in milliseconds; null if the server is not replicating or it is unknown.
    pub lag_ms: Option<u64>,
}

/// A proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProxyView {
    /// Proxy id.
    pub id: u32,
    /// Incarnation number, which identifies this run of the proxy.
    pub incarnation: u64,
    /// Listen address.
    pub address: String,
    /// Zone; null if unassigned.
    #[serde(default)]
    pub zone: Option<String>,
    /// Shardline version.
    pub version: String,
    /// Always `live`.
    pub state: String,
    /// Latest catalog version that the proxy has acknowledged.
    pub acknowledged_epoch: Option<u64>,
    /// Time since the last lease renewal, in milliseconds.
    pub renewed_ms_ago: Option<u64>,
    /// Whether the proxy runs in the responding process.
    pub here: bool,
    /// Number of client sessions.
    pub sessions: Option<u64>,
    /// Statements in the last second.
    pub statements_per_s: Option<u64>,
    /// 99th percentile latency of those statements, in microseconds.
    pub p99_us: Option<u64>,
}

/// A metadata node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MetaNodeView {
    /// Node id.
    pub id: u64,
    /// Node address.
    pub address: String,
    /// Zone; null if unassigned.
    #[serde(default)]
    pub zone: Option<String>,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    /// Index of the last Raft log entry that the leader knows this node has.
    pub matched_index: Option<u64>,
    /// Index of the last entry in the Raft log.
    pub last_index: Option<u64>,
}

impl Operations {
    /// Returns the cluster status.
    ///
    /// # Errors
    /// None: unreachable components are reported in the result.
    pub async fn cluster(&self) -> ClusterView {
        let catalog = self.control.catalog();
        let (shards, status) = tokio::join!(
            self.topology.shards_by_catalog(&catalog),
            self.control.meta.cluster_status()
        );
        let status = status.ok();
        let inside = self.statistics.inside.get();
        let running =
            |job: &&std::sync::Arc<shardline_model::moves::Job>| !job.state.phase.is_over();
        let proxies = status.as_ref().map_or(0, |status| status.leases.len() as u64);
        let nodes = status.as_ref().map_or(0, |status| status.nodes.len() as u64);
        let behind = status.as_ref().map_or(0, |status| late_nodes(status).len() as u64);
        let now = inside.and_then(|inside| inside.statistics().last_point());
        // Errors from before the supervisor's last action, such as a failover, are over.
        let acted_unix_s = catalog.supervision.journal.back().map_or(0, |note| note.at_unix_s);
        let current = now.as_ref().filter(|it| it.unix_s.saturating_sub(it.seconds) > acted_unix_s);
        let current = current.map(PointView::from);
        let now = now.map(|point| PointView::from(&point));
        let alarms = self.monitoring.alarms(false, Language::English);
        ClusterView {
            name: catalog.cluster.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_version: ClusterVersionView::of(&catalog),
            epoch: catalog.epoch.0,
            plans_epoch: catalog.planned.0,
            health: health(&catalog, &shards, status.as_ref(), &alarms, current),
            shards: up_count(&shards),
            proxies: UpCount { up: proxies, all: proxies },
            meta_nodes: UpCount { up: nodes - behind, all: nodes },
            leader: status.as_ref().and_then(|status| status.leader),
            jobs_running: catalog.jobs.values().filter(running).count() as u64,
            paused: paused(&catalog),
            databases: catalog.databases.len() as u64,
            tables: catalog.tables().count() as u64,
            uptime_s: inside.map_or(0, |inside| inside.uptime().as_secs()),
            now,
        }
    }

    /// Lists the servers of all shards.
    pub async fn server_views(&self) -> Vec<ServerView> {
        let catalog = self.control.catalog();
        let mut asked = Vec::new();
        for shard in catalog.shards.values() {
            asked.push(self.server_view(&shard.name, "primary", &shard.primary));
            for replica in &shard.replicas {
                asked.push(self.server_view(&shard.name, "replica", replica));
            }
        }
        join_all(asked).await
    }

    async fn server_view(&self, shard: &str, role: &str, address: &ServerAddress) -> ServerView {
        let mut view = ServerView {
            shard: shard.to_owned(),
            role: role.to_owned(),
            address: format!("{}:{}", address.host, address.port),
            zone: self.control.catalog().zone_of(&address.host, address.port).map(str::to_owned),
            ..ServerView::default()
        };
        let asked = tokio::time::timeout(ASK_MAX, self.ask_server(shard, address, &mut view)).await;
        match asked {
            Ok(Ok(())) => view.up = true,
            Ok(Err(error)) => view.problem = Some(error.message),
            Err(_) => view.problem = Some(format!("no response within {} s", ASK_MAX.as_secs())),
        }
        view
    }

    async fn ask_server(
        &self,
        shard: &str,
        address: &ServerAddress,
        view: &mut ServerView,
    ) -> Result<(), OperationError> {
        let mut server = self.control.server(shard, address).await?;
        let row = server.texts("SELECT VERSION(), @@max_connections, @@read_only").await?;
        let mut values = row.into_iter().next().unwrap_or_default().into_iter();
        view.version = values.next();
        view.connections_max = values.next().map(|text| number(&text));
        view.read_only = values.next().map(shardline_wire::variable::is_on);
        let status = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Uptime', 'Threads_connected')";
        for row in server.texts(status).await? {
            match &row[..] {
                [name, value] if name == "Uptime" => view.uptime_s = Some(number(value)),
                [_, value] => view.connections = Some(number(value)),
                _ => {}
            }
        }
        if view.role == "replica" {
            // An account without the privilege for this leaves the lag unknown.
            let state =
                crate::monitoring::facts::replication(&mut server, view.version.as_deref()).await;
            view.lag_ms = state.ok().flatten().and_then(|it| it.lag_s).map(|s| s * 1_000);
        }
        Ok(())
    }

    /// Lists the proxies that hold a lease.
    ///
    /// # Errors
    /// The metadata service is unreachable.
    pub async fn proxies(&self) -> Result<Vec<ProxyView>, OperationError> {
        let status = self.meta_status().await?;
        let here = self.statistics.inside.get().and_then(|inside| inside.proxy());
        let catalog = self.control.catalog();
        let live = status.leases.iter().map(|lease| ProxyView {
            id: lease.proxy.0,
            incarnation: lease.incarnation.0,
            address: lease.registration.address.clone(),
            zone: catalog.zone_at(&lease.registration.address).map(str::to_owned),
            version: lease.registration.version.clone(),
            state: "live".to_owned(),
            acknowledged_epoch: lease.acknowledged.map(|epoch| epoch.0),
            renewed_ms_ago: lease.renewed_ms_ago,
            here: here == Some(lease.proxy),
            sessions: lease.load.map(|load| u64::from(load.sessions)),
            statements_per_s: lease.load.map(|load| u64::from(load.statements)),
            p99_us: lease.load.map(|load| u64::from(load.p99_us)).filter(|us| *us > 0),
        });
        Ok(live.collect())
    }

    /// Lists the metadata nodes.
    ///
    /// # Errors
    /// No metadata node is reachable.
    pub async fn meta_nodes(&self) -> Result<Vec<MetaNodeView>, OperationError> {
        let status = self.meta_status().await?;
        let catalog = self.control.catalog();
        let view = |node: &shardline_meta_client::rpc::NodeStatus| MetaNodeView {
            id: node.id,
            address: node.address.clone(),
            zone: catalog.zone_at(&node.address).map(str::to_owned),
            role: match node.role {
                NodeRole::Leader => "leader",
                NodeRole::Follower => "follower",
                NodeRole::Learner => "learner",
            }
            .to_owned(),
            matched_index: node.matched_index,
            last_index: status.last_log_index,
        };
        Ok(status.nodes.iter().map(view).collect())
    }

    async fn meta_status(&self) -> Result<ClusterStatus, OperationError> {
        self.control
            .meta
            .cluster_status()
            .await
            .map_err(|error| OperationError::unavailable("metadata", shardline_base::chain(&error)))
    }
}

/// Returns the nodes that are more than 1,000 log entries behind.
fn late_nodes(status: &ClusterStatus) -> Vec<u64> {
    const BEHIND_MAX: u64 = 1_000;
    let last = status.last_log_index.unwrap_or(0);
    let late = |index: Option<u64>| index.is_some_and(|index| index + BEHIND_MAX < last);
    let nodes = status.nodes.iter().filter(|node| late(node.matched_index));
    nodes.map(|node| node.id).collect()
}

fn health(
    catalog: &Catalog,
    shards: &[ShardView],
    status: Option<&ClusterStatus>,
    alarms: &[Alarm],
    now: Option<PointView>,
) -> Health {
    let mut all: Vec<(HealthLevel, HealthReason)> = Vec::new();
    let mut add = |level, code: &str, text: String, link: String| {
        all.push((level, HealthReason { code: code.to_owned(), text, link }));
    };
    let repairing = Stage::Rows.pending(catalog).into_keys().map(|id| catalog.shard_name(id));
    let repairing = Vec::from_iter(repairing);
    for shard in shards {
        let link = format!("/shards/{}", shard.name);
        if !shard.up {
            let why = shard.problem.as_deref().unwrap_or("no response");
            let level = if shard.is_compute_node() { HealthLevel::Warn } else { HealthLevel::Bad };
            let is_named = why.starts_with(&format!("shard {} ", shard.name));
            let text =
                if is_named { why.to_owned() } else { format!("shard {}: {why}", shard.name) };
            add(level, "shard_down", text, link);
        } else if repairing.contains(&shard.name) {
            let text = format!("shard {}: {UNDER_REPAIR}", shard.name);
            add(HealthLevel::Bad, "shard_down", text, link);
        } else if shard.state != "serving" && !shard.is_compute_node() {
            let code = format!("shard_{}", shard.state);
            add(HealthLevel::Warn, &code, format!("shard {} is {}", shard.name, shard.state), link);
        }
    }
    match status {
        None => add(
            HealthLevel::Bad,
            "no_leader",
            "the metadata service is unreachable".to_owned(),
            "/meta-nodes".to_owned(),
        ),
        Some(status) => {
            if status.leader.is_none() {
                let text = "the metadata service has no leader".to_owned();
                add(HealthLevel::Bad, "no_leader", text, "/meta-nodes".to_owned());
            }
            for lease in &status.leases {
                if let Some(ms) = lease.renewed_ms_ago.filter(|ms| *ms > RENEWAL_LATE_MS) {
                    let text =
                        format!("proxy {} has not renewed its lease for {ms} ms", lease.proxy);
                    add(HealthLevel::Warn, "proxy_behind", text, "/proxies".to_owned());
                }
            }
            let ended = status.incarnations.iter();
            let ended = ended.filter(|one| one.state == IncarnationState::Ended).count();
            if ended > 0 {
                let text = format!("{ended} stopped proxies are not fenced yet");
                add(HealthLevel::Warn, "incarnations_ended", text, "/proxies".to_owned());
            }
        }
    }
    if let Some(text) = crate::control::pause::describe(&paused(catalog)) {
        add(HealthLevel::Warn, "paused", text, "/cluster".to_owned());
    }
    for (id, job) in &catalog.jobs {
        if job.state.phase == JobPhase::Failed {
            let why = job.state.last_error.as_deref().unwrap_or("see its log");
            let text = format!("job {} failed: {why}", id.0);
            add(HealthLevel::Warn, "job_failed", text, format!("/jobs/{}", id.0));
        }
    }
    if let Some(PointView { errors_per_s, statements_per_s, .. }) = now
        && errors_per_s >= ERRORS_PER_S_MIN.max(statements_per_s / 2.0)
    {
        let text = format!("{errors_per_s:.0} of {statements_per_s:.0} statements/s are failing");
        add(HealthLevel::Bad, "errors_high", text, "/cluster".to_owned());
    }
    for alarm in alarms.iter().filter(|alarm| alarm.level != Level::Low) {
        let text = format!("alarm {}: {}: {}", alarm.id, alarm.title, alarm.subject);
        add(HealthLevel::Warn, "alarm", text, "/alarms".to_owned());
    }
    all.sort_by_key(|(level, _)| std::cmp::Reverse(*level));
    let level = all.iter().map(|(level, _)| *level).max().unwrap_or_default();
    let reasons: Vec<HealthReason> = all.into_iter().map(|(_, reason)| reason).collect();
    let counted_shards = up_count(shards);
    let counts = format!(
        "{} of {} shards, {} and {} are up",
        counted_shards.up,
        counted_shards.all,
        counted(status.map_or(0, |status| status.leases.len()), "proxy", "proxies"),
        counted(status.map_or(0, |status| status.nodes.len()), "metadata node", "metadata nodes"),
    );
    let sentence = match &reasons[..] {
        [] => format!("Healthy: {counts}."),
        [one] => format!("{counts}; {}.", one.text),
        [one, rest @ ..] => format!("{counts}; {} (and {} more).", one.text, rest.len()),
    };
    Health { level, sentence, reasons }
}

/// Counts the shards that are up, excluding compute nodes.
fn up_count(shards: &[ShardView]) -> UpCount {
    let with_rows = || shards.iter().filter(|shard| !shard.is_compute_node());
    UpCount {
        up: with_rows().filter(|shard| shard.up).count() as u64,
        all: with_rows().count() as u64,
    }
}

fn counted(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}
