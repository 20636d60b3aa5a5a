//! A stored program cannot administer a shard's server.

use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql};

#[tokio::test(flavor = "multi_thread")]
async fn functions_and_triggers_reach_neither_threads_nor_binlogs() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let (mut client, mut server) = (cluster.connect().await?, cluster.connect_shard("s1").await?);
    sql::run(&mut client, &["CREATE DATABASE d", "USE d", "CREATE TABLE t (id INT PRIMARY KEY)"])
        .await?;
    sql::run(&mut server, &["FLUSH BINARY LOGS"]).await?;
    let thread = sql::value(&mut server, "SELECT CONNECTION_ID()").await?;

    for body in [
        &format!("KILL {thread}"),
        &format!("KILL ({thread})"),
        "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY",
        "SHUTDOWN",
        "SET STATEMENT server_id = 3 FOR DO 1",
        "BEGIN DECLARE global INT; SET GLOBAL sync_binlog = 0; END",
    ] {
        let programs = [
            &format!("CREATE FUNCTION f() RETURNS INT BEGIN {body}; RETURN 1; END"),
            &format!("CREATE TRIGGER g AFTER INSERT ON t FOR EACH ROW {body}"),
        ];
        for (create, call) in programs.into_iter().zip(["SELECT f()", "INSERT INTO t VALUES (1)"]) {
            let error = format!("{:?}", sql::run(&mut client, &[create, call]).await);
            ensure!(
                ["ERROR 1094", "ERROR 1235"].iter().any(|it| error.contains(it)),
                "{create}: {error}"
            );
        }
        sql::run(&mut client, &["DROP FUNCTION IF EXISTS f", "DROP TRIGGER IF EXISTS g"]).await?;
        ensure!(sql::rows(&mut server, "SHOW BINARY LOGS").await?.len() > 1);
    }
    Ok(())
}
