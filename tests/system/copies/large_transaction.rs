//! Copies follow a transaction that is larger than their buffers, and partly rolled back.

use crate::{
    durability::exact_moves::{newest_job, steer},
    operations::ends_with,
};
use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_tests::{
    UpCluster,
    import::{ImportCommand, Source},
    server::is_mysql,
    sql,
    timing::HANG,
    wait,
};

const CREATE: &str = "CREATE TABLE d.t (id INT PRIMARY KEY, n INT, pad CHAR(64) UNIQUE)";
const SUM: &str = "SELECT COUNT(*), SUM(CRC32(CONCAT_WS(',', id, n, pad))) FROM d.t";

/// Replaces all rows in one transaction, and returns their checksum.
async fn rewrite(server: &mut Conn) -> Result<Vec<Vec<String>>> {
    let script = [
        "CREATE DATABASE IF NOT EXISTS other",
        "CREATE TABLE IF NOT EXISTS other.plain (id INT) ENGINE=MyISAM",
        "USE d",
        "BEGIN",
        "DELETE FROM d.t",
        "INSERT INTO d.t WITH RECURSIVE s (i) AS (SELECT 0 UNION SELECT i + 1 FROM s WHERE i < 149) \
         SELECT a.i * 150 + b.i, 0, SHA2(UUID(), 256) FROM s a, s b",
        "SAVEPOINT outermost",
        "UPDATE d.t SET n = -1",
        "SAVEPOINT innermost",
        "DELETE FROM d.t",
        // This makes the server log the rows that it rolls back. MySQL forbids it with GTIDs.
        if is_mysql() { "DO 0" } else { "INSERT INTO other.plain VALUES (1)" },
        "ROLLBACK TO innermost",
        "ROLLBACK TO outermost",
        "UPDATE d.t SET n = id WHERE id % 3 = 0",
        "COMMIT",
    ];
    sql::run(server, &script).await?;
    sql::rows(server, SUM).await
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn move_and_alter_apply_a_transaction_in_parts() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        sql::run(
            &mut client,
            &[
                "CREATE DATABASE d",
                &format!("{CREATE} SINGLE ON s1"),
                "ALTER TABLE d.t SINGLE ON s2 ASYNC",
            ],
        )
        .await?;
        let (job, _) = newest_job(&cluster, "watching").await?;
        let expected = rewrite(&mut cluster.connect_shard("s2").await?).await?;
        wait::until("the old shard has the rows", HANG, async || {
            ensure!(sql::rows(&mut cluster.connect_shard("s1").await?, SUM).await? == expected);
            Ok(())
        })
        .await?;
        steer(&cluster, "finish", &job).await?;
        newest_job(&cluster, "finished").await?;

        let job = crate::online_alter::start(
            &mut client,
            "ALTER TABLE d.t MODIFY n BIGINT ASYNC UNTIL READY",
        )
        .await?;
        crate::online_alter::reach(&mut client, &job, "ready").await?;
        let expected = rewrite(&mut cluster.connect_shard("s2").await?).await?;
        ends_with(&cluster, 0, &["rebalance", "cutover", &job]).await?;
        ensure!(sql::rows(&mut client, SUM).await? == expected);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn import_applies_a_transaction_in_parts() -> Result<()> {
        let source = Source::start("d").await?;
        source.run(&["CREATE DATABASE IF NOT EXISTS d", CREATE]).await?;
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let start = format!("start {} --follow-only --yes", source.arguments("d"));
        ImportCommand::of(&cluster).ends_with(0, &start).await?;
        let expected = rewrite(&mut source.server.connect().await?).await?;
        wait::until("the cluster has the rows", HANG, async || {
            ensure!(sql::rows(&mut cluster.connect().await?, SUM).await? == expected);
            Ok(())
        })
        .await
    }
}
