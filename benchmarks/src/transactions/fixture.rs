//! Fixture: servers with the same accounts in two databases. The guard is raised for one database
//! and never for the other.

use crate::peers::usage::{used_together_us, used_us};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, sql};
use std::fmt::Write;

/// Number of shards; a transfer uses accounts on up to two of them.
const SHARDS: usize = 3;
/// Total number of accounts.
const ACCOUNTS: u32 = 30_000;
/// Rows per INSERT.
const INSERT_ROWS: u32 = 1_000;

/// The database for transfers and for single writes with the guard on.
pub(super) const GUARDED: &str = "guarded";
/// The database for single writes with the guard off.
pub(super) const PLAIN: &str = "plain";

/// CPU time, in microseconds.
#[derive(Clone, Copy)]
pub(super) struct CpuUsage {
    pub(super) proxy_us: u64,
    pub(super) servers_us: u64,
}

impl CpuUsage {
    pub(super) fn since(self, before: CpuUsage) -> CpuUsage {
        CpuUsage {
            proxy_us: self.proxy_us.saturating_sub(before.proxy_us),
            servers_us: self.servers_us.saturating_sub(before.servers_us),
        }
    }
}

pub(super) struct TransactionFixture {
    cluster: Cluster,
    /// The account ids on each shard.
    pub(super) accounts: Vec<Vec<u32>>,
}

impl TransactionFixture {
    pub(super) async fn start() -> Result<Self> {
        let config = ClusterConfig { shards: SHARDS, meta: 1, proxies: 1, ..Default::default() };
        let cluster = Cluster::start(config).await?;
        let mut client = cluster.connect(0).await?;
        for database in [GUARDED, PLAIN] {
            let create = format!(
                "CREATE TABLE {database}.account (id INT NOT NULL PRIMARY KEY, \
                 balance BIGINT NOT NULL, writes BIGINT NOT NULL) SHARD BY HASH (id)"
            );
            sql::run(&mut client, &[&format!("CREATE DATABASE {database}"), &create]).await?;
        }
        for first in (0..ACCOUNTS).step_by(INSERT_ROWS as usize) {
            let mut insert = format!("INSERT INTO {GUARDED}.account VALUES ");
            for id in first..first + INSERT_ROWS {
                let comma = if id > first { "," } else { "" };
                write!(insert, "{comma}({id},0,0)").context("building an INSERT")?;
            }
            client.query_drop(insert).await?;
        }
        client.disconnect().await?;
        let mut accounts = Vec::new();
        for shard in &cluster.shards {
            let mut direct = shard.connect().await?;
            // Through the proxy this would be a cross-shard write, which raises the guard.
            let copy = format!("INSERT INTO {PLAIN}.account SELECT * FROM {GUARDED}.account");
            direct.query_drop(copy).await?;
            let ids: Vec<u32> = direct.query(format!("SELECT id FROM {PLAIN}.account")).await?;
            ensure!(ids.len() > 1_000, "a shard has only {} accounts", ids.len());
            accounts.push(ids);
            direct.disconnect().await?;
        }
        Ok(Self { cluster, accounts })
    }

    /// Opens a session through the proxy.
    pub(super) async fn session(&self) -> Result<Conn> {
        self.cluster.connect(0).await
    }

    /// Opens a direct session to each shard.
    pub(super) async fn direct(&self) -> Result<Vec<Conn>> {
        let mut all = Vec::new();
        for shard in &self.cluster.shards {
            all.push(shard.connect().await?);
        }
        Ok(all)
    }

    /// Returns the cumulative CPU time of the proxy and the servers.
    pub(super) fn used(&self) -> Result<CpuUsage> {
        let proxy = self.cluster.proxies.first().context("the cluster has no proxy")?;
        let servers = self.cluster.shards.iter().map(|shard| shard.process()?.pid());
        let servers: Result<Vec<u32>> = servers.collect();
        Ok(CpuUsage {
            proxy_us: used_us(proxy.process.pid()?)?,
            servers_us: used_together_us(&servers?)?,
        })
    }

    /// Checks that the transfers preserved the total balance.
    pub(super) async fn check(&self) -> Result<()> {
        let mut client = self.session().await?;
        let sum = format!("SELECT SUM(balance) FROM {GUARDED}.account");
        let sum = sql::value(&mut client, &sum).await?;
        ensure!(sum == "0", "the total balance is {sum}, expected 0");
        Ok(())
    }
}
