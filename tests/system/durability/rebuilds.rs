//! Rebuilds end, even if the primary's binary log does not replay or rotates meanwhile.

mod slow {
    use anyhow::{Result, ensure};
    use shardline_tests::{UpCluster, sql, timing::HANG, wait};

    async fn start() -> Result<UpCluster> {
        let cluster =
            UpCluster::start(&["--shards", "1", "--replicas", "1", "--compute", "0"], None).await?;
        let setup = ["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY, v INT)"];
        sql::run(&mut cluster.connect().await?, &setup).await?;
        Ok(cluster)
    }

    /// Logs a change of a row that only the primary has.
    async fn diverge(cluster: &UpCluster) -> Result<()> {
        let writes = [
            "SET sql_log_bin = 0",
            "INSERT INTO d.t VALUES (1, 1)",
            "SET sql_log_bin = 1",
            "UPDATE d.t SET v = 5",
        ];
        sql::run(&mut cluster.connect_shard("s1").await?, &writes).await
    }

    async fn wait_for_journal(cluster: &UpCluster, text: &str) -> Result<()> {
        wait::until(text, HANG, || async {
            let journal = cluster.catalog().await?.supervision.journal.clone();
            ensure!(journal.iter().any(|note| note.text.contains(text)), "{journal:?}");
            Ok(())
        })
        .await
    }

    async fn wait_for_row(cluster: &UpCluster, server: &str, query: &str) -> Result<()> {
        wait::until(query, HANG, || async {
            sql::value(&mut cluster.connect_shard(server).await?, query).await.map(drop)
        })
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn second_rebuild_uses_a_copy() -> Result<()> {
        let cluster = start().await?;
        diverge(&cluster).await?;
        wait_for_journal(&cluster, "was rebuilt from the primary's binary log").await?;
        wait_for_journal(&cluster, "was rebuilt from a copy of the primary").await?;
        sql::run(&mut cluster.connect().await?, &["UPDATE d.t SET v = v + 1"]).await?;
        wait_for_row(&cluster, "s1-r1", "SELECT 1 FROM d.t WHERE v = 6").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn waiting_ddl_in_a_new_binlog_file_does_not_block_the_copy() -> Result<()> {
        let cluster = start().await?;
        diverge(&cluster).await?;
        wait_for_journal(&cluster, "was rebuilt from the primary's binary log").await?;
        // The next rebuild is 10 s away. Until then, the stopped replica acknowledges nothing.
        let mut primary = cluster.connect_shard("s1").await?;
        wait::until("replication fails", HANG, || async {
            let mut replica = cluster.connect_shard("s1-r1").await?;
            ensure!(
                sql::rows(&mut replica, "SHOW REPLICA STATUS")
                    .await?
                    .concat()
                    .contains(&"1032".to_owned())
            );
            sql::run(&mut replica, &["STOP REPLICA"]).await
        })
        .await?;
        // Each statement fills a file. MariaDB then reports its offset with the next file's name.
        sql::run(&mut primary, &["SET GLOBAL max_binlog_size = 4096"]).await?;
        let mut statements = Vec::new();
        for number in 0..4 {
            let padding = "x".repeat(20_000 + number * 100);
            let alter = format!("ALTER TABLE d.t /* {padding} */ COMMENT '{number}'");
            let mut server = cluster.connect_shard("s1").await?;
            statements.push(tokio::spawn(async move { sql::run(&mut server, &[alter]).await }));
        }

        wait_for_journal(&cluster, "was rebuilt from a copy of the primary").await?;
        let ended = futures_util::future::try_join_all(statements).await?;
        ensure!(ended.iter().any(Result::is_err), "no statement waited for the replica");
        let log = std::fs::read_to_string(cluster.dir().join("logs/shardline.log"))?;
        let is_affected = sql::value(&mut cluster.connect_shard("s1").await?, "SELECT VERSION()")
            .await?
            .starts_with("10.11");
        ensure!(!is_affected || log.contains("the binlog position is invalid"), "{log}");
        sql::run(&mut cluster.connect().await?, &["UPDATE d.t SET v = v + 1"]).await?;
        wait_for_row(&cluster, "s1-r1", "SELECT 1 FROM d.t WHERE v = 6").await
    }
}
