//! A plain replica of the cluster binlog, which must show the bank's total at every moment while
//! accounts move between shards.

use super::ledger::{BALANCE, SHARDS, TRIOS};
use anyhow::{Context, Result, ensure};
use mysql_async::Conn;
use shardline_base::Shutdown;
use shardline_tests::{
    Cluster,
    replica::{self, Replica},
    sql, wait,
};
use std::time::Duration;
use tokio::task::JoinHandle;

const TOTAL: &str = "SELECT CONCAT(SUM(balance + saved), ' in ', COUNT(*)) FROM bank.account";
const MOVE: &str = "CALL shardline.rebalance_start('table=bank.account', 'slots=0-4999', 'to=s3', 'until=finished')";

pub(super) struct Follower {
    replica: Replica,
    stop: Shutdown,
    reader: JoinHandle<Result<u64>>,
}

impl Follower {
    /// Enables the binlog under load, loads a dump, and starts the rebalance.
    pub(super) async fn start(cluster: &Cluster) -> Result<Self> {
        let mut admin = cluster.connect(0).await?;
        sql::run(&mut admin, &replica::ACCOUNT).await?;
        sql::run(&mut admin, &["CALL shardline.cdc_enable()"]).await?;
        let replica = Replica::from_dump(cluster.proxies[1].port(), &["bank"], true).await?;
        sql::run(&mut admin, &[MOVE]).await?;
        let stop = Shutdown::new();
        let reader = tokio::spawn(read_totals(replica.server.connect().await?, stop.clone()));
        Ok(Self { replica, stop, reader })
    }

    /// Waits until the rebalance has finished, so that each row is on one shard.
    pub(super) async fn wait_for_rebalance(cluster: &Cluster) -> Result<()> {
        wait::until("the rebalance has finished", Duration::from_secs(120), || async {
            let jobs = "SELECT IFNULL(MAX(CONCAT(phase, ' ', IFNULL(last_error, ''))), 'finished') \
                 FROM shardline.jobs WHERE phase <> 'finished' AND kind <> 'schema'";
            let state = sql::value(&mut cluster.connect(0).await?, jobs).await?;
            ensure!(state.starts_with("finished"), "{state}");
            Ok(())
        })
        .await
    }

    /// Checks the totals so far, and that the replica ends with the cluster's rows.
    pub(super) async fn check(self, cluster: &Cluster) -> Result<()> {
        let compared = self.replica.compare(&mut cluster.connect(0).await?, "bank").await;
        self.stop.trigger();
        println!("{} totals on the replica", self.reader.await.context("the reader panicked")??);
        compared
    }
}

async fn read_totals(mut replica: Conn, stop: Shutdown) -> Result<u64> {
    let accounts = (TRIOS * SHARDS) as i64;
    let (expected, mut reads) = (format!("{} in {accounts}", accounts * BALANCE), 0);
    while stop.or(tokio::time::sleep(Duration::from_millis(2))).await.is_some() {
        let total = sql::value(&mut replica, TOTAL).await?;
        ensure!(total == expected, "the replica has {total} instead of {expected}");
        reads += 1;
    }
    Ok(reads)
}
