//! Measures proxy CPU time per point select by number of shards, tables and statement shapes. Each
//! size has its own proxy on the same servers, so the sizes can be measured interleaved.

use super::{RunLength, client::Client, cluster::ProxyCluster, median};
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use shardline_local::settings::ServerTuning;
use shardline_tests::{Server, folder::Folder};
use std::fs;

/// Clients of the proxy: enough to keep it busy, few enough for a small machine.
const CLIENTS: usize = 16;
/// Number of clients that create the tables.
const CREATORS: usize = 4;
/// Warm-up before each measurement, in seconds, to open connections and cache plans.
const WARM_UP_S: u64 = 2;
/// Sizes of the table and plan series. Creating 10,000 tables is too slow, so that size is measured
/// only for the router.
const TABLES: [usize; 3] = [10, 100, 1_000];
const PLANS: [usize; 4] = [10, 100, 1_000, 10_000];
/// Sizes of the shard series.
const SHARDS: [usize; 4] = [1, 4, 16, 64];
/// Number of shards in the table and plan series.
const FEW_SHARDS: usize = 2;

const SCRIPT: &str = include_str!("point.lua");

/// Cost per query as one dimension grows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct CostSeries {
    /// The dimension: `shards`, `tables` or `plans`.
    pub(super) dimension: String,
    /// By size, ascending.
    pub(super) costs: Vec<Cost>,
}

/// Cost per query at one size.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Cost {
    /// The number of shards, tables or plans.
    pub(super) size: usize,
    /// Median cost per query, in microseconds.
    pub(super) cost_us: f64,
    /// Cost per query in each repetition, in microseconds.
    pub(super) repetitions: Vec<f64>,
    /// Median queries per second; `None` if no servers were involved.
    pub(super) per_second: Option<f64>,
}

impl CostSeries {
    /// Returns `cost` relative to the cost at the smallest size.
    pub(super) fn of_smallest(&self, cost: &Cost) -> f64 {
        self.costs.first().map_or(f64::NAN, |first| cost.cost_us / first.cost_us)
    }
}

struct Bench {
    size: usize,
    front: ProxyCluster,
    client: Client,
}

/// Measures the cost by number of shards.
pub(super) async fn against_shards(effort: RunLength) -> Result<CostSeries> {
    let (folder, script) = script()?;
    let servers = servers(SHARDS[SHARDS.len() - 1]).await?;
    let mut benches = Vec::new();
    for size in SHARDS {
        let front = ProxyCluster::start(&format!("of{size}"), &servers[..size], "").await?;
        benches.push(bench(size, front, &script, (1, 1_000, 1)).await?);
    }
    let series = measure("shards", &benches, effort).await;
    drop((benches, servers, folder));
    series
}

/// Measures the cost by number of tables, all of which are queried.
pub(super) async fn against_tables(effort: RunLength) -> Result<CostSeries> {
    let (folder, script) = script()?;
    let servers = servers(FEW_SHARDS).await?;
    let mut benches = Vec::new();
    for size in TABLES {
        let front = ProxyCluster::start(&format!("t{size}"), &servers, "").await?;
        benches.push(bench(size, front, &script, (size, 4, 1)).await?);
    }
    let series = measure("tables", &benches, effort).await;
    drop((benches, servers, folder));
    series
}

/// Measures the cost by number of distinct statement shapes.
pub(super) async fn against_plans(effort: RunLength) -> Result<CostSeries> {
    let (folder, script) = script()?;
    let servers = servers(FEW_SHARDS).await?;
    let mut benches = Vec::new();
    for size in PLANS {
        let front = ProxyCluster::start(&format!("p{size}"), &servers, "").await?;
        benches.push(bench(size, front, &script, (1, 1_000, size)).await?);
    }
    let series = measure("plans", &benches, effort).await;
    drop((benches, servers, folder));
    series
}

fn script() -> Result<(Folder, String)> {
    let folder = Folder::new()?;
    let path = folder.path().join("point.lua");
    fs::write(&path, SCRIPT).context("writing point.lua")?;
    Ok((folder, path.display().to_string()))
}

/// Starts servers small enough for 64 to fit on one machine. Commits are not durable, because the
/// measured workload is read-only.
async fn servers(count: usize) -> Result<Vec<Server>> {
    let mut servers = Vec::new();
    for number in 1..=count {
        let options = [
            "--sync-binlog=0",
            "--innodb-flush-log-at-trx-commit=0",
            "--innodb-file-per-table=OFF",
            "--table-open-cache=12000",
            "--table-definition-cache=12000",
            "--open-files-limit=16384",
            "--key-buffer-size=64K",
            "--aria-pagecache-buffer-size=1M",
        ];
        let tuning = ServerTuning {
            buffer_pool_mib: if count > FEW_SHARDS { 8 } else { 1_024 },
            options: options.map(str::to_owned).to_vec(),
            ..ServerTuning::default()
        };
        servers.push(Server::start_with(tuning, number as u32).await?);
    }
    Ok(servers)
}

/// Creates `tables` tables of `rows` rows, and a client that uses `shapes` statement shapes.
async fn bench(
    size: usize,
    front: ProxyCluster,
    script: &str,
    (tables, rows, shapes): (usize, usize, usize),
) -> Result<Bench> {
    let client = Client {
        port: front.port(),
        database: front.create_database("points").await?,
        script: script.to_owned(),
        options: vec![
            format!("--tables={tables}"),
            format!("--table_size={rows}"),
            format!("--shapes={shapes}"),
        ],
    };
    client.prepare(CREATORS.min(tables)).await?;
    Ok(Bench { size, front, client })
}

async fn measure(dimension: &str, benches: &[Bench], effort: RunLength) -> Result<CostSeries> {
    let mut samples = vec![Vec::new(); benches.len()];
    for _ in 0..effort.repetitions {
        for (bench, samples) in benches.iter().zip(&mut samples) {
            bench.client.run(CLIENTS, WARM_UP_S).await?;
            let before = bench.front.proxy_cpu_us()?;
            let work = bench.client.run(CLIENTS, effort.seconds).await?;
            let cpu = bench.front.proxy_cpu_us()? - before;
            let cost_us = cpu as f64 / work.queries as f64;
            let rate = work.queries as f64 / effort.seconds as f64;
            eprintln!("{} {dimension}: {cost_us:.2} us, {rate:.0} queries/s", bench.size);
            samples.push((cost_us, rate));
        }
    }
    let costs = benches.iter().zip(&samples).map(|(bench, samples)| {
        let (costs, rates): (Vec<f64>, Vec<f64>) = samples.iter().copied().unzip();
        Cost {
            size: bench.size,
            cost_us: median(&costs),
            repetitions: costs,
            per_second: Some(median(&rates)),
        }
    });
    Ok(CostSeries { dimension: dimension.to_owned(), costs: costs.collect() })
}
