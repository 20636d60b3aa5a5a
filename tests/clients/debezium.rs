//! Debezium's embedded engine takes a snapshot through the proxy, and follows the cluster binlog.

use super::built;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardline_tests::{UpCluster, folder::Folder, server, sql};
use std::{process::Stdio, time::Duration};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStdout, Command},
};

const EVENT_MAX: Duration = Duration::from_secs(180);

struct Engine {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Engine {
    fn start(cluster: &UpCluster, state: &Folder) -> Result<Self> {
        let connector = match server::is_mysql() {
            true => "io.debezium.connector.mysql.MySqlConnector",
            false => "io.debezium.connector.mariadb.MariaDbConnector",
        };
        let classes = format!("{0}:{0}/jars/*", built("debezium").display());
        let mut command = Command::new("java");
        command.args([
            "-Dstdout.encoding=UTF-8",
            "-cp",
            &classes,
            "Follow",
            connector,
            &cluster.sql_port().to_string(),
        ]);
        let command = command.arg(state.path()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().context("running java (see `make test-clients`)")?;
        let lines = BufReader::new(process.stdout.take().context("its output")?).lines();
        Ok(Self { process, lines })
    }

    /// Returns the next events, each as `[operation, table, row]`, sorted.
    async fn events(&mut self, count: usize) -> Result<Value> {
        let mut events = Vec::new();
        while events.len() < count {
            let line = tokio::time::timeout(EVENT_MAX, self.lines.next_line()).await??;
            let event: Value = serde_json::from_str(&line.context("the engine has ended")?)?;
            let row = if event["op"] == "d" { &event["before"] } else { &event["after"] };
            events.push(json!([event["op"], event["source"]["table"], row]));
        }
        events.sort_by_key(Value::to_string);
        Ok(events.into())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn debezium_takes_a_snapshot_and_follows_the_binlog() -> Result<()> {
    let (cluster, state) = (UpCluster::start(&["--shards", "3"], None).await?, Folder::new()?);
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE USER debezium IDENTIFIED BY 'follow'",
        "GRANT SELECT, RELOAD, SHOW DATABASES, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO debezium",
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(9), UNIQUE (v)) SHARD BY HASH (id)",
        "CREATE TABLE keyless (k INT) SHARD BY HASH (k)",
        "CREATE TABLE done (id INT PRIMARY KEY) BROADCAST",
        "INSERT INTO t VALUES (1, 'a'), (2, 'b')",
        "CALL shardline.cdc_enable()",
    ];
    sql::run(&mut client, &setup).await?;
    let mut engine = Engine::start(&cluster, &state)?;
    let found = engine.events(2).await?;
    ensure!(
        found == json!([["r", "t", {"id": 1, "v": "a"}], ["r", "t", {"id": 2, "v": "b"}]]),
        "{found}"
    );

    let changes = [
        "UPDATE t SET v = 'ü' WHERE id = 1",
        "ALTER TABLE keyless ADD more INT",
        "INSERT INTO keyless VALUES (5, 6)",
        "INSERT INTO done VALUES (1)",
    ];
    sql::run(&mut client, &changes).await?;
    let expected = json!([["c", "done", {"id": 1}], ["c", "keyless", {"k": 5, "more": 6}], ["u", "t", {"id": 1, "v": "ü"}]]);
    let found = engine.events(3).await?;
    ensure!(found == expected && engine.process.wait().await?.success(), "{found}");

    // It resumes from its stored offset.
    sql::run(&mut client, &["DELETE FROM t WHERE id = 2", "DELETE FROM done"]).await?;
    let found = Engine::start(&cluster, &state)?.events(2).await?;
    ensure!(found == json!([["d", "done", {"id": 1}], ["d", "t", {"id": 2, "v": "b"}]]), "{found}");
    Ok(())
}
