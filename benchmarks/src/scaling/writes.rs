//! Measures write throughput through one proxy on 1, 2, 3 and 6 shards, each of which has a fixed
//! write capacity.

use super::{RunLength, client::Client, cluster::ProxyCluster, median};
use crate::peers::slowdisk::{Capacity, SlowDisk};
use anyhow::Result;
use mysql_async::{Conn, prelude::Queryable};
use serde::{Deserialize, Serialize};
use shardline_local::settings::ServerTuning;
use shardline_tests::{Server, folder::Folder};

/// The numbers of shards that are compared.
pub(super) const SHARDS: [usize; 4] = [1, 2, 3, 6];
/// Initial seconds of a run that are discarded, because connections are still opening.
const WARM_UP_S: usize = 1;

/// How the servers are throttled and loaded.
#[derive(Clone, Debug)]
pub(super) struct ThrottleMethod {
    name: &'static str,
    capacity: Capacity,
    /// Size of the proxy's connection pool per shard.
    shard_connections: usize,
    /// High enough that no shard idles: keys are random, so the number of clients on one shard
    /// fluctuates by tens.
    clients_per_shard: usize,
    /// Whether to hold a snapshot open, which blocks InnoDB purge and the redo it writes.
    holds_purge: bool,
}

/// Writes per second by number of shards.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct WriteScaling {
    /// Description of how the servers were throttled.
    pub(super) method: String,
    /// Duration of each measurement, in seconds.
    pub(super) seconds: u64,
    /// All workloads at all numbers of shards.
    pub(super) rates: Vec<Rate>,
}

/// One workload at one number of shards.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Rate {
    /// Workload name.
    pub(super) workload: String,
    /// Number of shards.
    pub(super) shards: usize,
    /// Number of concurrent clients.
    pub(super) clients: usize,
    /// Median writes per second.
    pub(super) per_second: f64,
    /// Writes per second of each repetition.
    pub(super) repetitions: Vec<f64>,
    /// Median proxy CPU time per write, in microseconds.
    pub(super) proxy_cpu_us: f64,
}

impl WriteScaling {
    /// Returns `rate` relative to the same workload on one shard.
    pub(super) fn of_one_shard(&self, rate: &Rate) -> f64 {
        let one = |other: &&Rate| other.shards == 1 && other.workload == rate.workload;
        self.rates.iter().find(one).map_or(f64::NAN, |one| rate.per_second / one.per_second)
    }
}

#[derive(Clone, Copy, Debug)]
struct Workload {
    name: &'static str,
    /// Suffix of the workload's database name.
    purpose: &'static str,
    script: &'static str,
    options: &'static [&'static str],
}

const WORKLOADS: [Workload; 3] = [
    Workload {
        name: "insert",
        purpose: "insert",
        script: "oltp_insert",
        options: &["--table-size=0", "--auto-inc=on"],
    },
    Workload {
        name: "update, indexed column",
        purpose: "update",
        script: "oltp_update_index",
        options: &["--table-size=10000", "--auto-inc=off"],
    },
    Workload {
        name: "update, other column",
        purpose: "update",
        script: "oltp_update_non_index",
        options: &["--table-size=10000", "--auto-inc=off"],
    },
];

impl Workload {
    fn client(&self, front: &ProxyCluster) -> Client {
        Client {
            port: front.port(),
            database: front.database(self.purpose),
            script: self.script.to_owned(),
            options: self.options.iter().map(|&option| option.to_owned()).collect(),
        }
    }
}

impl ThrottleMethod {
    /// The main method: 5 ms added to each sync, and 8 connections per shard.
    pub(super) fn latency() -> Self {
        Self {
            name: "each sync of a redo log takes 5 ms more; 8 connections to each shard",
            capacity: Capacity::LatencyUs(5_000),
            shard_connections: 8,
            clients_per_shard: 128,
            holds_purge: false,
        }
    }

    /// The cross-check: 320,000 bytes of redo per second, with the usual pool size.
    pub(super) fn bandwidth() -> Self {
        Self {
            name: "redo logs take 320,000 bytes per second; 64 connections to each shard",
            capacity: Capacity::BytesPerSecond(320_000),
            shard_connections: 64,
            clients_per_shard: 128,
            holds_purge: true,
        }
    }

    /// Measures all workloads at these shard counts, interleaved.
    pub(super) async fn measure(
        &self,
        shards: &[usize],
        effort: RunLength,
    ) -> Result<WriteScaling> {
        let folder = Folder::new()?;
        let servers = self.servers(&folder, shards).await?;
        let mut fronts = Vec::new();
        for &count in shards {
            fronts.push(self.front(&servers[..count]).await?);
        }
        let _snapshots = self.snapshots(&servers).await?;
        let mut samples: Vec<Vec<Vec<(f64, f64)>>> =
            vec![vec![Vec::new(); shards.len()]; WORKLOADS.len()];
        for _ in 0..effort.repetitions {
            for (workload, samples) in WORKLOADS.iter().zip(&mut samples) {
                for (front, samples) in fronts.iter().zip(samples) {
                    samples.push(self.sample(workload, front, effort.seconds).await?);
                }
            }
        }
        let mut growth = WriteScaling {
            method: self.name.to_owned(),
            seconds: effort.seconds,
            rates: Vec::new(),
        };
        for (workload, samples) in WORKLOADS.iter().zip(&samples) {
            for (&shards, samples) in shards.iter().zip(samples) {
                growth.rates.push(self.rate(workload, shards, samples));
            }
        }
        Ok(growth)
    }

    async fn servers(&self, folder: &Folder, shards: &[usize]) -> Result<Vec<Server>> {
        let disk = SlowDisk::compile(folder.path()).await?;
        let mut servers = Vec::new();
        for number in 1..=shards.iter().max().copied().unwrap_or(1) {
            // Commits wait only for the throttled redo log.
            let options = vec!["--sync-binlog=0".to_owned()];
            let tuning = ServerTuning { options, ..ServerTuning::default() };
            let environment = disk.environment(self.capacity);
            servers.push(Server::start_in(tuning, number as u32, environment).await?);
        }
        Ok(servers)
    }

    async fn front(&self, servers: &[Server]) -> Result<ProxyCluster> {
        let limits = format!("limits: {{shard_connections_max: {}}}\n", self.shard_connections);
        let front = ProxyCluster::start(&format!("of{}", servers.len()), servers, &limits).await?;
        for workload in &WORKLOADS[..2] {
            front.create_database(workload.purpose).await?;
            workload.client(&front).prepare(1).await?;
        }
        Ok(front)
    }

    /// Opens a snapshot on each server if `holds_purge` is set.
    async fn snapshots(&self, servers: &[Server]) -> Result<Vec<Conn>> {
        let mut snapshots = Vec::new();
        for server in servers.iter().filter(|_| self.holds_purge) {
            let mut connection = server.connect().await?;
            connection.query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
            snapshots.push(connection);
        }
        Ok(snapshots)
    }

    /// Returns writes per second and proxy CPU microseconds per write.
    async fn sample(
        &self,
        workload: &Workload,
        front: &ProxyCluster,
        seconds: u64,
    ) -> Result<(f64, f64)> {
        let clients = self.clients_per_shard * front.shards();
        let before = front.proxy_cpu_us()?;
        let work = workload.client(front).run(clients, seconds + WARM_UP_S as u64).await?;
        let cpu = front.proxy_cpu_us()? - before;
        let rate = work.rate_after(WARM_UP_S)?;
        let cpu_us = cpu as f64 / work.queries as f64;
        eprintln!(
            "{} on {} shards: {rate:.0} writes/s, {cpu_us:.1} us of proxy CPU per write",
            workload.name,
            front.shards()
        );
        Ok((rate, cpu_us))
    }

    fn rate(&self, workload: &Workload, shards: usize, samples: &[(f64, f64)]) -> Rate {
        let (rates, cpu): (Vec<f64>, Vec<f64>) = samples.iter().copied().unzip();
        Rate {
            workload: workload.name.to_owned(),
            shards,
            clients: self.clients_per_shard * shards,
            per_second: median(&rates),
            repetitions: rates,
            proxy_cpu_us: median(&cpu),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_against_one_shard_of_the_same_workload() {
        let method = ThrottleMethod::latency();
        let rates = vec![
            method.rate(&WORKLOADS[0], 1, &[(700.0, 20.0), (720.0, 20.0), (900.0, 20.0)]),
            method.rate(&WORKLOADS[1], 1, &[(100.0, 20.0)]),
            method.rate(&WORKLOADS[0], 2, &[(1440.0, 20.0)]),
        ];
        let growth = WriteScaling { rates, ..WriteScaling::default() };
        assert_eq!(growth.of_one_shard(&growth.rates[2]), 2.0);
        assert_eq!(growth.of_one_shard(&growth.rates[1]), 1.0);
    }
}
