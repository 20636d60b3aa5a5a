//! The failover test fixture: the cluster, its servers by role, and the final checks.

use crate::failover::faults::{Fault, Struck, signal};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, Opts};
use rustix::process::Signal;
use shardline_local::leftover;
use shardline_model::catalog::ServerAddress;
use shardline_tests::{
    UpCluster,
    random::Random,
    sql, wait,
    witness::{self, WitnessReport, WitnessShard},
};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

/// Timeout for all servers to become healthy.
const HEALTHY: Duration = Duration::from_secs(240);

/// Translates a statement for the server: MySQL has different replication syntax.
pub(crate) async fn says(connection: &mut Conn, sql: &str) -> Result<String> {
    let version = sql::value(connection, "SELECT VERSION()").await?;
    Ok(if version.contains("MariaDB") { sql.to_owned() } else { sql.replace("SLAVE", "REPLICA") })
}

/// The running cluster.
pub(crate) struct FailoverFixture {
    pub(crate) cluster: UpCluster,
}

/// A server of a shard.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) name: String,
    pub(crate) address: ServerAddress,
}

impl Server {
    fn at(address: &ServerAddress) -> Result<Self> {
        let socket = address.socket.as_deref().context("a local server")?;
        let name = Path::new(socket).file_stem().context("a name")?;
        Ok(Server { name: name.to_string_lossy().into_owned(), address: address.clone() })
    }
}

impl FailoverFixture {
    pub(crate) async fn start(replicas: u32) -> Result<Self> {
        Self::start_with(replicas, &[]).await
    }

    /// Starts the cluster with extra environment variables for its processes.
    pub(crate) async fn start_with(replicas: u32, variables: &[(&str, &str)]) -> Result<Self> {
        let replicas = replicas.to_string();
        let arguments = ["--shards", "2", "--replicas", &replicas];
        let cluster = UpCluster::start_with(&arguments, None, variables).await?;
        let world = Self { cluster };
        witness::create(&mut world.cluster.connect().await?).await?;
        Ok(world)
    }

    /// Returns the client connection options.
    pub(crate) fn options(&self) -> Opts {
        self.cluster.options().into()
    }

    /// All servers of a shard, the primary first.
    pub(crate) async fn servers(&self, shard: &str) -> Result<Vec<Server>> {
        let catalog = self.cluster.catalog().await?;
        let shard = catalog.shard_named(shard).context("the shard")?.clone();
        std::iter::once(&shard.primary).chain(&shard.replicas).map(Server::at).collect()
    }

    pub(crate) async fn primary(&self, shard: &str) -> Result<Server> {
        self.servers(shard).await?.into_iter().next().context("a primary")
    }

    pub(crate) async fn connect(&self, server: &Server) -> Result<Conn> {
        self.cluster.connect_shard(&server.name).await
    }

    pub(crate) fn pid(&self, server: &Server) -> Result<u32> {
        let folder = self.cluster.dir().join("shards").join(&server.name).join("data");
        let folder = folder.canonicalize().unwrap_or(folder);
        leftover::find(&folder).first().copied().with_context(|| format!("no {}", server.name))
    }

    /// Injects a fault into a shard.
    pub(crate) async fn strike(
        &self,
        place: WitnessShard,
        fault: Fault,
        random: &mut Random,
    ) -> Result<Struck> {
        let servers = self.servers(place.shard()).await?;
        let at = if fault.is_of_primary() { 0 } else { 1 + random.below(2) };
        let server = servers.get(at).context("a replica")?;
        let at = Instant::now();
        let (mut stopped, mut full) = (None, None);
        match fault {
            Fault::KillPrimary | Fault::KillReplica => {
                // One that is just being started again counts as killed.
                if let Ok(pid) = self.pid(server) {
                    signal(pid, Signal::KILL).ok();
                }
            }
            Fault::StopPrimary | Fault::StopReplica => {
                if let Ok(pid) = self.pid(server) {
                    signal(pid, Signal::STOP).ok();
                    stopped = Some(pid);
                }
            }
            Fault::FullPrimary => {
                stopped = self.pid(server).ok();
                full = Some(self.fill_disk(server)?);
            }
            Fault::ReadOnlyPrimary => {
                let set = async {
                    let mut connection = self.connect(server).await?;
                    sql::run(&mut connection, &["SET GLOBAL read_only = ON"]).await
                };
                // It may hang behind commits, or the server may be away.
                let _ = tokio::time::timeout(Duration::from_secs(2), set).await;
            }
        }
        Ok(Struck { server: server.name.clone(), at, stopped, full })
    }

    /// Simulates a full disk until the returned file is removed. The server must have been started
    /// with [`crate::failover::full_disk::library`].
    pub(crate) fn fill_disk(&self, server: &Server) -> Result<PathBuf> {
        let full = self.cluster.dir().join("shards").join(&server.name).join("full");
        std::fs::write(&full, "")?;
        Ok(full)
    }

    /// Waits until every primary accepts writes and every replica replicates from it.
    pub(crate) async fn healthy(&self) -> Result<()> {
        let waited = wait::until("all servers do their part", HEALTHY, || async {
            for shard in ["s1", "s2"] {
                let servers = self.servers(shard).await?;
                let (primary, replicas) = servers.split_first().context("a primary")?;
                let mut connection = self.connect(primary).await?;
                let read_only = sql::value(&mut connection, "SELECT @@read_only").await?;
                ensure!(read_only == "0", "{} is read-only", primary.name);
                for replica in replicas {
                    let mut connection = self.connect(replica).await?;
                    let show = says(&mut connection, "SHOW SLAVE STATUS").await?;
                    let status = sql::rows(&mut connection, &show).await?;
                    let status = status.first().context("it replicates nobody")?.join(" ");
                    let port = format!(" {} ", primary.address.port);
                    ensure!(status.contains(&port), "{} follows another", replica.name);
                    let running = status.matches(" Yes").count();
                    ensure!(running >= 2, "{} does not run: {status}", replica.name);
                }
            }
            let catalog = self.cluster.catalog().await?;
            ensure!(catalog.handovers.is_empty(), "a primary is being replaced");
            Ok(())
        });
        match waited.await {
            Ok(()) => Ok(()),
            Err(error) => Err(error.context(self.journal().await?)),
        }
    }

    /// Waits until the servers are healthy and the supervisor has had time to observe it.
    pub(crate) async fn settled(&self) -> Result<()> {
        self.healthy().await?;
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        self.healthy().await
    }

    /// Waits until the journal contains `text`.
    pub(crate) async fn journal_says(&self, text: &str) -> Result<()> {
        wait::until("the journal says it", HEALTHY, || async {
            let journal = self.journal().await?;
            ensure!(journal.contains(text), "{journal}");
            Ok(())
        })
        .await
    }

    /// Runs a switchover and returns how long statements waited, in milliseconds.
    pub(crate) async fn switch_over(&self, shard: &str) -> Result<u64> {
        let output = self.command(&["switchover", shard, "-o", "json"]).await?;
        let done: serde_json::Value = serde_json::from_str(&output).context("its answer")?;
        done["pause_ms"].as_u64().context("the pause")
    }

    /// Runs `shardline shard VERB ...`.
    pub(crate) async fn command(&self, words: &[&str]) -> Result<String> {
        let dir = self.cluster.dir().display().to_string();
        let mut all = vec!["shard"];
        all.extend(words);
        all.extend(["--dir", &dir]);
        let output = shardline_tests::up::run_shardline(&all).await?;
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(output.status.success(), "{words:?}: {errors}");
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Whether a shard's last journal entry refuses failover as a replica had not caught up.
    pub(crate) async fn may_lack_something(&self, place: WitnessShard) -> Result<bool> {
        let catalog = self.cluster.catalog().await?;
        let mut notes = catalog.supervision.journal.iter().rev();
        let last = notes.find(|note| note.shard.to_string() == place.shard());
        Ok(last.is_some_and(|note| note.text.contains("had not caught up")))
    }

    /// Whether a replica of the shard was rebuilt within the last `within`.
    pub(crate) async fn was_made_anew(
        &self,
        place: WitnessShard,
        within: Duration,
    ) -> Result<bool> {
        Ok(self.noted(place, within, "was rebuilt").await? > 0)
    }

    /// Counts the shard's journal entries of the last `within` that contain `what`.
    pub(crate) async fn noted(
        &self,
        place: WitnessShard,
        within: Duration,
        what: &str,
    ) -> Result<usize> {
        let catalog = self.cluster.catalog().await?;
        let since = SystemTime::now().duration_since(UNIX_EPOCH)?.saturating_sub(within).as_secs();
        let notes = catalog.supervision.journal.iter().filter(|note| {
            note.shard.to_string() == place.shard()
                && note.at_unix_s >= since
                && note.text.contains(what)
        });
        Ok(notes.count())
    }

    pub(crate) async fn journal(&self) -> Result<String> {
        let catalog = self.cluster.catalog().await?;
        let notes = catalog.supervision.journal.iter();
        let lines: Vec<String> = notes
            .map(|note| format!("{} {} {}: {}", note.at_unix_s, note.shard, note.kind, note.text))
            .collect();
        Ok(lines.join("\n"))
    }

    /// Checks for lost or unexpected rows, and that the replicas are identical.
    pub(crate) async fn check(&self, seen: &WitnessReport) -> Result<()> {
        witness::check(&self.options(), seen).await?;
        wait::until("replicas have what primaries have", HEALTHY, || self.equal()).await
    }

    /// Checks that all servers of each shard have the same rows.
    pub(crate) async fn equal(&self) -> Result<()> {
        for shard in ["s1", "s2"] {
            let mut sums = BTreeSet::new();
            for server in self.servers(shard).await? {
                let mut connection = self.connect(&server).await?;
                let tables = "CHECKSUM TABLE f.entry, f.account EXTENDED";
                sums.insert(sql::rows(&mut connection, tables).await?);
            }
            ensure!(sums.len() == 1, "the servers of {shard} differ: {sums:?}");
        }
        Ok(())
    }
}
