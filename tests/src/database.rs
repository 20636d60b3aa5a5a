//! Gives each SQL-level test its own database on a shared cluster.
//!
//! A test may use it if it stops no process, changes no global setting, reads no server-wide
//! counter and runs no statement that takes many seconds. Every other test starts its own
//! [`Cluster`].

use crate::{Cluster, ClusterConfig, sql, timing::HANG};
use anyhow::{Result, ensure};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};
use std::sync::{
    Arc, Weak,
    atomic::{AtomicU32, Ordering},
};
use std::time::Instant;
use tokio::sync::Mutex;

/// The cluster runs as long as one test holds it. Tests run in the order of their names, so those
/// of one module overlap and keep it running.
static SHARED: Mutex<Weak<Cluster>> = Mutex::const_new(Weak::new());
static NEXT: AtomicU32 = AtomicU32::new(1);

/// An empty database on a cluster with three shards and two proxies that allows LOAD DATA LOCAL.
#[derive(Debug)]
pub struct Database {
    /// The shared cluster.
    pub cluster: Arc<Cluster>,
    /// A name that no other test has; it needs no quoting.
    pub name: String,
}

impl Database {
    /// Creates a database and runs `setup` in it.
    pub async fn create(setup: &[&str]) -> Result<Self> {
        let name = format!("test{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let database = Self { cluster: shared_cluster().await?, name };
        let mut client = database.cluster.connect(0).await?;
        let name = &database.name;
        sql::run(&mut client, &[format!("CREATE DATABASE {name}"), format!("USE {name}")]).await?;
        prepare_for_distributed_writes(&mut client).await?;
        sql::run(&mut client, setup).await?;
        client.disconnect().await?;
        Ok(database)
    }

    /// Returns the options of a connection to a proxy (0 or 1) with this default database.
    pub fn options(&self, proxy: usize) -> OptsBuilder {
        self.cluster.options(proxy).db_name(Some(&self.name))
    }

    /// Connects to a proxy (0 or 1) with this default database.
    pub async fn connect(&self, proxy: usize) -> Result<Conn> {
        sql::connect(self.options(proxy)).await
    }

    /// Connects directly to a shard (0 to 2) with this default database.
    pub async fn connect_shard(&self, shard: usize) -> Result<Conn> {
        sql::connect(self.cluster.shards[shard].options().db_name(Some(&self.name))).await
    }
}

/// The first cross-shard write in a database waits for every running statement of the cluster, and
/// fails after 2 s. Another test's statement may take longer, so this write is made here and retried.
async fn prepare_for_distributed_writes(client: &mut Conn) -> Result<()> {
    sql::run(client, &["CREATE TABLE first_write (id INT PRIMARY KEY) BROADCAST"]).await?;
    let started = Instant::now();
    while let Err(error) = client.query_drop("INSERT INTO first_write VALUES (1)").await {
        ensure!(sql::error_number(&error) == Some(1213) && started.elapsed() < HANG, "{error}");
    }
    sql::run(client, &["DROP TABLE first_write"]).await
}

async fn shared_cluster() -> Result<Arc<Cluster>> {
    let mut shared = SHARED.lock().await;
    if let Some(cluster) = shared.upgrade() {
        return Ok(cluster);
    }
    let yaml = "settings: {local_infile: true}\n".to_owned();
    let config = ClusterConfig { meta: 1, yaml, ..ClusterConfig::default() };
    let cluster = Arc::new(Cluster::start(config).await?);
    *shared = Arc::downgrade(&cluster);
    Ok(cluster)
}
