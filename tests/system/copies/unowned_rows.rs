//! Writes to a table whose shards have copies of each other's rows, compared with a single table.

use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use mysql_async::Conn;
use shardline_tests::{UpCluster, sql, timing::HANG, wait};
use std::time::Duration;

/// How the copies come about. Each job waits in a state that has them.
#[derive(Clone, Copy, Debug)]
enum Job {
    Move(&'static str),
    Reshard,
}

/// Table `d.t` with an open job, and `plain.t` on one shard.
struct Pair {
    cluster: UpCluster,
    clients: [Conn; 2],
    job: String,
}

impl Pair {
    async fn start(columns: &str, job: Job) -> Result<Self> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut clients = [cluster.connect().await?, cluster.connect().await?];
        let rows = Vec::from_iter((1..=20).map(|id| format!("({id}, {id}, '2024-01-{id} 01:00')")));
        for (client, (name, clause)) in
            clients.iter_mut().zip([("d", "SHARD BY HASH (k)"), ("plain", "")])
        {
            let setup = [
                format!("CREATE DATABASE {name}"),
                format!("USE {name}"),
                format!(
                    "CREATE TABLE t ({columns}, v INT, n INT DEFAULT 0, at TIMESTAMP NULL) {clause}"
                ),
                "SET time_zone = '+09:00'".to_owned(),
                format!("INSERT INTO t (id, v, at) VALUES {}", rows.join(",")),
            ];
            sql::run(client, &setup).await?;
            if columns.contains("k INT") {
                sql::run(client, &["UPDATE t SET k = id * 3"]).await?;
            }
        }

        match job {
            Job::Move(until) => {
                let start = format!(
                    "rebalance start --table d.t --slots 0-5000 --to s2 --until {until} --yes"
                );
                json(&cluster, &Vec::from_iter(start.split(' '))).await.map(drop)?;
            }
            Job::Reshard => {
                sql::run(&mut clients[0], &["ALTER TABLE t SHARD BY HASH (v) ASYNC"]).await?
            }
        }
        let jobs = sql::rows(&mut clients[0], "SHOW JOBS").await?;
        let job = jobs.first().context("no job")?[0].clone();
        ends_with(&cluster, 0, &["job", "wait", &job]).await?;
        Ok(Self { cluster, clients, job })
    }

    /// Runs a statement for each id, which `#` stands for.
    async fn write_each(&mut self, statement: &str) -> Result<()> {
        let all = Vec::from_iter((1..=20).map(|id| statement.replace('#', &id.to_string())));
        for client in &mut self.clients {
            sql::run(client, &all).await?;
        }
        self.compare(statement).await
    }

    async fn compare(&mut self, after: &str) -> Result<()> {
        let [sharded, plain] = &mut self.clients;
        let query = "SELECT * FROM t ORDER BY id";
        assert_eq!(sql::rows(sharded, query).await?, sql::rows(plain, query).await?, "{after}");
        Ok(())
    }

    async fn end(mut self, job: Job) -> Result<()> {
        if let Job::Move("ready") = job {
            ends_with(&self.cluster, 0, &["rebalance", "cutover", &self.job]).await?;
        }
        ends_with(&self.cluster, 0, &["rebalance", "finish", &self.job, "--yes"]).await?;
        self.compare("the job").await?;
        ends_with(&self.cluster, 0, &["inspect", "data", "check"]).await.map(drop)
    }
}

async fn upserts(id: &str, job: Job) -> Result<()> {
    let mut pair = Pair::start(&format!("id {id} PRIMARY KEY, k INT"), job).await?;
    for key in 1..=4 {
        let values = format!("INTO t (id, k, v) VALUES (#, {key}, {key})");
        pair.write_each(&format!("INSERT {values} ON DUPLICATE KEY UPDATE n = n + 1")).await?;
        pair.write_each(&format!("INSERT IGNORE {values}")).await?;
    }
    pair.write_each("REPLACE INTO t (id, k, v) VALUES (#, # + 1, # + 1)").await?;
    pair.end(job).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upsert_changes_the_row_and_not_its_copy() -> Result<()> {
    upserts("INT", Job::Reshard).await
}

/// Reads from one snapshot while a job is cancelled. The transaction runs `meanwhile` after the purge.
async fn read_across_purge(meanwhile: &str, is_polled: bool) -> Result<()> {
    let mut pair = Pair::start("id INT PRIMARY KEY, k INT", Job::Move("ready")).await?;
    let (cluster, client) = (&pair.cluster, &mut pair.clients[0]);
    let count = "SELECT COUNT(*) FROM d.t";
    // This keeps InnoDB's cached list of transactions from before the snapshot.
    let mut monitor = cluster.connect_shard("s2").await?;
    let list = "SELECT COUNT(*) FROM information_schema.innodb_trx";
    sql::run(&mut monitor, &[list]).await?;
    let monitor = tokio::spawn(async move {
        while is_polled && sql::run(&mut monitor, &[list]).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    sql::run(client, &["CREATE TABLE log (id INT PRIMARY KEY) SINGLE ON s2", "BEGIN"]).await?;
    assert_eq!(sql::value(client, count).await?, "20");
    let owned = sql::value(&mut cluster.connect_shard("s1").await?, count).await?.parse::<u32>()?;

    ends_with(cluster, 0, &["rebalance", "cancel", &pair.job, "--no-wait", "--yes"]).await?;
    wait::until("the copies are purged", HANG, async || {
        let left = sql::value(&mut cluster.connect_shard("s2").await?, count).await?;
        ensure!(left.parse::<u32>()? + owned == 20);
        Ok(())
    })
    .await?;
    for turn in 0..40 {
        if turn == 10 {
            sql::run(client, &[meanwhile]).await?;
        }
        assert_eq!(sql::value(client, count).await?, "20");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    sql::run(client, &["COMMIT"]).await?;
    wait::until("the job ends", HANG, async || {
        ensure!(cluster.catalog().await?.moves.is_empty());
        Ok(())
    })
    .await?;
    monitor.abort();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_from_before_the_purge_has_each_row_once() -> Result<()> {
    // The first write changes the transaction's id.
    read_across_purge("INSERT INTO log VALUES (1)", false).await
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stale_list_of_transactions_neither_ends_nor_blocks_a_job() -> Result<()> {
        read_across_purge("DO 1", true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_upserts_return_their_rows_during_a_move() -> Result<()> {
        let job = Job::Move("ready");
        let mut pair = Pair::start("id INT AUTO_INCREMENT PRIMARY KEY, k INT", job).await?;
        for id in 1..=20 {
            for statement in [
                "REPLACE INTO t (id, k, v) VALUES (#, # * 3, 0) RETURNING id, v",
                "INSERT INTO t (id, k) VALUES (#, 1) ON DUPLICATE KEY UPDATE n = n + 1 RETURNING k, n",
                "REPLACE INTO t (id, k, v) VALUES (# + 100, #, 1) RETURNING id, k",
            ] {
                let statement = statement.replace('#', &id.to_string());
                let [sharded, plain] = &mut pair.clients;
                let expected = sql::rows(plain, &statement).await?;
                assert_eq!(sql::rows(sharded, &statement).await?, expected, "{statement}");
            }
        }
        pair.end(job).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn upserts_during_moves_change_the_rows() -> Result<()> {
        upserts("INT", Job::Move("ready")).await?;
        upserts("INT", Job::Move("moved")).await?;
        upserts("INT AUTO_INCREMENT", Job::Reshard).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_row_overwrites_its_copy_beside_a_unique_key_with_its_primary_key() -> Result<()> {
        let columns = "id INT PRIMARY KEY, k INT, UNIQUE (k, v, id)";
        let mut pair = Pair::start(columns, Job::Reshard).await?;
        for key in 1..=4 {
            pair.write_each(&format!("UPDATE t SET v = {key}, n = n + 1 WHERE id = #")).await?;
        }
        pair.end(Job::Reshard).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn ignore_does_not_skip_a_row_for_the_copy_of_a_deleted_one() -> Result<()> {
        let mut pair = Pair::start("id INT PRIMARY KEY, k INT", Job::Reshard).await?;
        let client = &mut pair.clients[0];
        sql::run(client, &["CREATE TRIGGER n BEFORE INSERT ON t FOR EACH ROW SET NEW.n = 1"])
            .await?;
        for (id, key) in (1..=20).flat_map(|id| [(id, 1), (id, 4)]) {
            sql::run(client, &["BEGIN", &format!("DELETE FROM t WHERE id = {id}")]).await?;
            let insert = format!("INSERT IGNORE INTO t (id, v) VALUES ({id}, {key})");
            let is_accepted = sql::run(client, &[insert]).await.is_ok();
            let rows = sql::rows(client, &format!("SELECT 1 FROM t WHERE id = {id}")).await?;
            assert_eq!(rows.len(), usize::from(is_accepted), "row {id}");
            sql::run(client, &["ROLLBACK"]).await?;
        }
        pair.write_each("INSERT IGNORE INTO t (id, v) VALUES (#, 1)").await?;
        pair.end(Job::Reshard).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_delete_from_another_zone_finds_the_rows_of_a_generated_key() -> Result<()> {
        for job in [Job::Move("ready"), Job::Move("moved")] {
            let mut pair =
                Pair::start("id INT PRIMARY KEY, k DATE AS (DATE(at)) STORED", job).await?;
            pair.write_each("SET time_zone = '+00:00'").await?;
            pair.write_each("DELETE FROM t WHERE id = # AND id % 2").await?;
            pair.write_each("DELETE FROM t WHERE v > # + 10 ORDER BY id LIMIT 1").await?;
            pair.end(job).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_computes_a_column_again_in_a_row_that_overwrites_its_copy() -> Result<()> {
        let columns = "id INT PRIMARY KEY, k INT, day DATE AS (DATE(at)) STORED";
        let mut pair = Pair::start(columns, Job::Reshard).await?;
        for zone in ["+09:00", "-08:00", "+09:00"] {
            pair.write_each(&format!("SET time_zone = '{zone}'")).await?;
            pair.write_each("UPDATE t SET v = v + 1 WHERE id = #").await?;
        }
        pair.end(Job::Reshard).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_global_index_keeps_a_former_generated_key_current() -> Result<()> {
        let columns = "id INT PRIMARY KEY, k DATE AS (DATE(at)) STORED";
        let mut pair = Pair::start(columns, Job::Reshard).await?;
        pair.write_each("SET time_zone = '+00:00'").await?;
        assert_eq!(sql::error_of(&mut pair.clients[0], "UPDATE t SET v = v + 1").await?, 1235);
        pair.end(Job::Reshard).await
    }
}
