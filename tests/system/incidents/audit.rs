//! The SQL audit: what it records, where it writes, and what happens when it cannot.

use super::{SOON, fails, items, log_in, run, shop};
use crate::operations::ends_with;
use anyhow::{Context, Result, ensure};
use shardline_tests::{sql, wait};
use std::fs;
use tokio::net::UdpSocket;

#[tokio::test(flavor = "multi_thread")]
async fn chosen_statements_are_recorded_in_a_hash_chain() -> Result<()> {
    let (mut cluster, mut root, mut app) = shop().await?;
    let syslog = UdpSocket::bind("127.0.0.1:0").await?;
    let filter = r#"statements=[{"accounts":["app"],"tables":["shop.orders"],"classes":["write"]},{"classes":["dcl"]}]"#;
    run(
        &cluster,
        &format!(
            "policy set sql_audit logins=true values=true {filter} syslog=udp://{}",
            syslog.local_addr()?
        ),
    )
    .await?;
    ensure!(log_in(&cluster, "app", "wrong").await.is_err());
    sql::run(
        &mut app,
        &["SELECT total FROM orders WHERE id = 1", "UPDATE orders SET total = 77 WHERE id < 4"],
    )
    .await?;
    fails(&mut app, "DELETE FROM orders", 1142, "").await?;
    sql::run(
        &mut root,
        &["UPDATE orders SET total = 5", "CREATE USER li IDENTIFIED BY 'hush-hush'"],
    )
    .await?;
    wait::until("the last entry is written", SOON, || async {
        ensure!(items(&cluster, "sql-audit list --event dcl").await?.len() == 1);
        Ok(())
    })
    .await?;
    let mut datagram = vec![0; 4_096];
    let length = tokio::time::timeout(SOON, syslog.recv(&mut datagram)).await??;
    ensure!(String::from_utf8_lossy(&datagram[..length]).contains(r#""hash":"#));

    cluster.stop().await?;
    cluster.restart(&[]).await?;
    log_in(&cluster, "app", "p").await?;
    let entries = wait::until("the login is written", SOON, || async {
        let entries = items(&cluster, "sql-audit list --account app").await?;
        ensure!(entries.first().is_some_and(|it| it["event"] == "login"), "{entries:?}");
        Ok(entries)
    })
    .await?;
    let [_, denied, update, failed_login] = &entries[..] else { anyhow::bail!("{entries:?}") };
    ensure!(denied["error"] == 1142 && failed_login["event"] == "failed_login", "{entries:?}");
    ensure!(update["rows"] == 3 && update["tables"][0] == "shop.orders", "{update}");
    ensure!(update["host"].to_string().contains("127.0.0.1"), "{update}");
    ensure!(update["sql_with_values"].to_string().contains("77"), "{update}");
    run(&cluster, "sql-audit verify").await?;

    let mut files = Vec::from_iter(
        fs::read_dir(cluster.dir().join("sql-audit"))?.flatten().map(|it| it.path()),
    );
    files.retain(|path| path.extension().is_some_and(|it| it == "jsonl"));
    let first = files.iter().min().context("a file")?;
    let text = fs::read_to_string(first)?;
    ensure!(!text.contains("hush-hush"), "{text}");
    fs::write(first, text.replace("total = 77", "total = 78"))?;
    ends_with(&cluster, 2, &["sql-audit", "verify"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_audit_that_cannot_be_written_raises_an_alarm_and_follows_its_policy() -> Result<()> {
    let (cluster, mut root, mut app) = shop().await?;
    let directory = cluster.dir().join("sql-audit");
    fs::write(&directory, "a file in the directory's place")?;
    run(&cluster, r#"policy set sql_audit statements=[{"accounts":["app"]}]"#).await?;
    wait::until("the alarm opens", SOON, || async {
        sql::run(&mut log_in(&cluster, "app", "p").await?, &["SELECT 1"]).await?;
        ensure!(
            items(&cluster, "alarm list").await?.iter().any(|it| it["rule"] == "sql_audit_failing")
        );
        Ok(())
    })
    .await?;
    run(&cluster, "policy set sql_audit on_failure=refuse").await?;
    fails(&mut app, "UPDATE orders SET total = 2", 9122, "audit").await?;
    ensure!(sql::value(&mut root, "SELECT MAX(total) FROM orders").await? == "1");
    fs::remove_file(&directory)?;
    wait::until("statements run again", SOON, || async {
        sql::run(&mut log_in(&cluster, "app", "p").await?, &["SELECT 1"]).await
    })
    .await
}
