//! Settings shared by all benchmark servers. The tables fit in memory and commits do not wait for
//! the disk, so the benchmarks are CPU-bound.

use anyhow::Result;
use shardline_local::settings::ServerTuning;
use shardline_tests::{Cluster, ClusterConfig, cluster::Links};

/// InnoDB buffer pool size per server; it holds all tables of two targets.
const CACHE_MIB: u32 = 1_024;
/// Connection limit per server: enough for the highest client count plus the pools.
const CONNECTIONS_MAX: u32 = 2_000;
/// Session limit of a proxy.
const SESSIONS_MAX: u32 = 12_000;

/// The settings of every server.
pub fn tuning() -> ServerTuning {
    let options = [
        "--innodb-flush-log-at-trx-commit=2",
        "--sync-binlog=0",
        "--innodb-log-file-size=512M",
        // Enough for 512 clients running read/write transactions on four tables.
        "--max-prepared-stmt-count=1000000",
        "--table-open-cache=8000",
        "--thread-cache-size=1000",
        "--back-log=2000",
    ];
    ServerTuning {
        buffer_pool_mib: CACHE_MIB,
        connections_max: CONNECTIONS_MAX,
        options: options.map(str::to_owned).to_vec(),
    }
}

/// Starts a cluster of tuned servers with one metadata node and one proxy.
///
/// # Errors
/// A process does not start.
pub async fn cluster(shards: usize, sockets: bool) -> Result<Cluster> {
    let yaml = format!("limits: {{sessions_max: {SESSIONS_MAX}}}\n");
    let links = if sockets { Links::Sockets } else { Links::Tcp };
    let config = ClusterConfig { shards, meta: 1, proxies: 1, yaml, tuning: tuning(), links };
    Cluster::start(config).await
}
