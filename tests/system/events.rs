//! Tests that failures are reported: a panicked task, a new primary, failing statements, and a
//! webhook that rejects a message.

use crate::operations::{ends_with, json};
use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{UpCluster, sql, timing::HANG, wait};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

async fn alarm(cluster: &UpCluster, rule: &str) -> Result<()> {
    let query = format!("SELECT COUNT(*) FROM shardline.alarms WHERE rule_name = '{rule}'");
    wait::until(rule, HANG, || async {
        ensure!(sql::value(&mut cluster.connect().await?, &query).await? != "0");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_and_a_switchover_raise_alarms() -> Result<()> {
    let faults = [("SHARDLINE_FAULTS", "statistics.point=panic@2")];
    let arguments = ["--shards", "1", "--replicas", "1"];
    let mut cluster = UpCluster::start_with(&arguments, None, &faults).await?;
    alarm(&cluster, "task_panicked").await?;
    ends_with(&cluster, 0, &["shard", "switchover", "s1"]).await?;
    alarm(&cluster, "primary_changed").await?;

    // The task that panicked counts these errors.
    let mut client = cluster.connect().await?;
    let failing =
        tokio::spawn(async move { while client.query_drop("SELECT x").await.is_err() {} });
    let unhealthy = wait::until("health is bad", HANG, || async {
        let health = json(&cluster, &["cluster", "show"]).await?["health"].to_string();
        ensure!(health.contains("errors_high"), "{health}");
        Ok(())
    })
    .await;
    failing.abort();
    unhealthy?;

    a_refusal_in_the_body_is_an_error(&cluster).await?;
    cluster.stop().await
}

async fn a_refusal_in_the_body_is_an_error(cluster: &UpCluster) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/robot", listener.local_addr()?);
    let robot = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            while !request.ends_with(b"}") && stream.read_buf(&mut request).await.unwrap_or(0) > 0 {
            }
            let is_signed = String::from_utf8_lossy(&request).contains("&sign=");
            let body = format!(r#"{{"errcode": {}}}"#, if is_signed { 0 } else { 310_000 });
            let answer = format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}");
            stream.write_all(answer.as_bytes()).await.ok();
        }
    });
    for (url, code) in [(url.clone(), 4), (format!("{url}#secret=s"), 0)] {
        let set = ["alarm", "receiver", "set", "chat", "--url", &url, "--form", "dingtalk"];
        ends_with(cluster, 0, &set).await?;
        let said = ends_with(cluster, code, &["alarm", "receiver", "test", "chat"]).await?;
        ensure!(said.contains("310000") == (code != 0), "{said}");
    }
    robot.abort();
    Ok(())
}
