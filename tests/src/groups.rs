//! A [`Cluster`] whose shards are replica groups of three servers, which the test itself runs.

use crate::{Cluster, ClusterConfig, Server, cluster::Links, sql, timing::HANG, up, wait};
use anyhow::{Context, Result, ensure};
use std::{
    collections::BTreeSet,
    ffi::OsString,
    path::PathBuf,
    time::{Duration, Instant},
};

/// A cluster with replicas. Shards and a shard's servers are numbered from 0, in their first order.
#[derive(Debug)]
pub struct ReplicatedCluster {
    /// The processes.
    pub cluster: Cluster,
    /// The CLI's arguments for the first proxy's API.
    api: Vec<OsString>,
}

impl ReplicatedCluster {
    /// Starts a cluster, and waits until all replicas follow.
    pub async fn start(config: ClusterConfig) -> Result<Self> {
        let (mut shards, mut replicas) = (Vec::new(), Vec::new());
        for shard in 1..=config.shards as u32 {
            let start = |at| Server::start_in_group(config.tuning.clone(), shard * 10 + at);
            let (primary, first, second) = tokio::try_join!(start(0), start(1), start(2))?;
            shards.push(primary);
            replicas.push(vec![first, second]);
        }
        let config = ClusterConfig { links: Links::Tcp, ..config };
        let mut cluster = Cluster::start_over_groups(shards, replicas, config).await?;
        let api = cluster.serve_api(0).await?;
        let mut started = Self { cluster, api };
        started.wait_redundant().await?;
        Ok(started)
    }

    /// Returns a shard's servers.
    pub fn servers(&mut self, shard: usize) -> Vec<&mut Server> {
        let Cluster { shards, replicas, .. } = &mut self.cluster;
        std::iter::once(&mut shards[shard]).chain(&mut replicas[shard]).collect()
    }

    /// Returns one server of a shard.
    pub fn server(&mut self, shard: usize, at: usize) -> &mut Server {
        self.servers(shard).swap_remove(at)
    }

    /// Returns the number of a shard's current primary.
    pub async fn primary(&mut self, shard: usize) -> Result<usize> {
        let catalog = self.cluster.catalog().await?;
        let port = catalog.shard_named(&format!("s{}", shard + 1)).context("a shard")?.primary.port;
        self.servers(shard).iter().position(|it| it.port() == port).context("the primary")
    }

    /// Runs `shardline` with the words of `command`, and returns its output.
    pub async fn run(&self, command: &str) -> Result<String> {
        let words = command.split_whitespace().map(OsString::from).chain(self.api.clone());
        let output = up::run_shardline(words).await?;
        ensure!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Returns the supervisor's journal after entry `number`, and the number of its last entry.
    pub async fn journal_after(&self, number: u64) -> Result<(String, u64)> {
        let catalog = self.cluster.catalog().await?;
        let notes = catalog.supervision.journal.iter().filter(|note| note.number > number);
        let lines = notes.map(|note| format!("{} {}: {}\n", note.at_unix_s, note.shard, note.text));
        Ok((lines.collect(), catalog.supervision.last_note))
    }

    /// Waits until the journal has `text` after entry `number`.
    pub async fn wait_journal(&self, number: u64, text: &str) -> Result<()> {
        wait::until(text, HANG, || async {
            let (journal, _) = self.journal_after(number).await?;
            ensure!(journal.contains(text), "the journal has:\n{journal}");
            Ok(())
        })
        .await
    }

    /// Returns the directory in which rebuilds save data.
    pub fn saved(&self) -> PathBuf {
        self.cluster.folder.path().join("saved")
    }

    /// Kills the servers of these shards and all proxies at one instant, and restarts the proxies.
    pub async fn cut_power(&mut self, shards: &[usize]) -> Result<()> {
        for shard in shards {
            self.servers(*shard).iter().try_for_each(|server| server.process()?.freeze())?;
        }
        for proxy in &mut self.cluster.proxies {
            proxy.process.kill().await?;
        }
        for shard in shards {
            for server in self.servers(*shard) {
                server.kill().await?;
            }
        }
        for proxy in &mut self.cluster.proxies {
            proxy.restart().await?;
        }
        wait::until("the API responds", HANG, || self.run("shard failover")).await.map(drop)
    }

    /// Starts all servers that have ended, and waits until every shard could fail over.
    pub async fn wait_redundant(&mut self) -> Result<()> {
        let deadline = Instant::now() + HANG;
        while let Err(error) = self.check_redundant().await {
            ensure!(Instant::now() < deadline, "{error:#}\n{}", self.journal_after(0).await?.0);
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Ok(())
    }

    /// Starts all servers that have ended, and checks that every shard could fail over.
    pub async fn check_redundant(&mut self) -> Result<()> {
        for shard in 0..self.cluster.shards.len() {
            for server in self.servers(shard) {
                server.keep_running().await?;
            }
        }
        let catalog = self.cluster.catalog().await?;
        ensure!(catalog.handovers.is_empty(), "a primary is being replaced");
        let records = catalog.records.get("server_history").context("no records")?;
        for (number, shard) in catalog.shards.values().enumerate() {
            let text = &records.get(&shard.id.to_string()).context("no record")?.text;
            let record: serde_json::Value = serde_json::from_str(text)?;
            for server in self.servers(number) {
                let name = format!("127.0.0.1:{}", server.port());
                let known = &record["servers"][&name];
                let mut connection = server.connect().await?;
                let is_ready = if server.port() == shard.primary.port {
                    record["primary"] == name
                        && sql::value(&mut connection, "SELECT @@read_only + 0").await? == "0"
                } else {
                    let status = sql::rows(&mut connection, "SHOW REPLICA STATUS").await?.concat();
                    known["is_trusted"] == true && status.join(" ").contains(" Yes Yes ")
                };
                connection.disconnect().await?;
                ensure!(is_ready && !known["instance"]["identity"].is_null(), "{name} in {text}");
            }
        }
        Ok(())
    }

    /// Waits until the supervisor has probed the first shard's primary several more times.
    pub async fn wait_for_probes(&mut self) -> Result<()> {
        let primary = self.primary(0).await?;
        let options = self.server(0, primary).options();
        let count = async || -> Result<u64> {
            let query = "SHOW GLOBAL STATUS WHERE variable_name IN \
                         ('Com_show_replica_status', 'Com_show_slave_status')";
            let rows = sql::rows(&mut sql::connect(options.clone()).await?, query).await?;
            Ok(rows.first().context("no counter")?[1].parse()?)
        };
        let before = count().await?;
        wait::until("some probes", HANG, || async {
            ensure!(count().await? >= before + 8);
            Ok(())
        })
        .await
    }

    /// Waits until a shard's servers have equal checksums of `tables`, and returns those.
    pub async fn checksums(&mut self, shard: usize, tables: &str) -> Result<Vec<Vec<String>>> {
        let servers = self.servers(shard);
        let checksum = format!("CHECKSUM TABLE {tables} EXTENDED");
        wait::until("the servers are equal", HANG, || async {
            let mut sums = BTreeSet::new();
            for server in &servers {
                sums.insert(sql::rows(&mut server.connect().await?, &checksum).await?);
            }
            ensure!(sums.len() == 1, "{sums:?}");
            sums.pop_first().context("a checksum")
        })
        .await
    }
}
