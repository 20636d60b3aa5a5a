//! Tests inspections: drift is detected, and running the suggested fix clears the finding.

use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use serde_json::Value;
use shardline_tests::{UpCluster, sql, wait};
use std::time::Duration;

/// Timeout for a scheduled inspection; the scheduler runs every 15 s.
const MADE: Duration = Duration::from_secs(120);
/// Findings expected on every small single-machine cluster.
const EXPECTED: [&str; 6] = [
    "no_replica",
    "nodes_too_few",
    "one_proxy",
    "client_account_open",
    "no_primary_key",
    "backup_old",
];
/// Findings that depend on the server version or the machine's disk.
const ALLOWED: [&str; 3] = ["snapshot_isolation_off", "disk_full", "disk_filling"];

fn checks(report: &Value) -> Result<Vec<&str>> {
    let findings = report["findings"].as_array().context("findings")?;
    Ok(findings.iter().filter_map(|one| one["check"].as_str()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_drifts_is_found_and_mended_by_the_printed_fix() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    for sql in [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.orders (id BIGINT NOT NULL PRIMARY KEY, day DATE, KEY (day)) SHARD BY HASH (id)",
        "CREATE TABLE shop.notes (a INT NOT NULL, b INT)",
    ] {
        client.query_drop(sql).await?;
    }
    let first = json(&cluster, &["inspect", "run"]).await?;
    let found = checks(&first)?;
    ensure!(first["checks"].as_u64() >= Some(40) && first["servers"] == 2, "{first}");
    for check in EXPECTED {
        ensure!(found.contains(&check), "{check} is not found: {first}");
    }
    let others = found.iter().filter(|one| !EXPECTED.contains(one) && !ALLOWED.contains(one));
    ensure!(others.count() == 0, "{first}");

    let mut server = cluster.connect_shard("s2").await?;
    server.query_drop("SET GLOBAL sql_mode = 'ANSI', GLOBAL sync_binlog = 0").await?;
    let only = "sql_mode_differs,binlog_not_durable";
    ends_with(&cluster, 2, &["inspect", "run", "--only", only, "--fail-on", "high"]).await?;
    let page = ends_with(&cluster, 0, &["inspect", "show", "--format", "html", "--lang", "zh"]);
    let page = page.await?;
    ensure!(page.contains("巡检报告") && page.contains("SET GLOBAL sync_binlog = 1"), "{page}");
    let report = json(&cluster, &["inspect", "show"]).await?;
    let findings = report["findings"].as_array().context("findings")?;
    ensure!(findings.len() == 2, "{report}");
    for finding in findings {
        ensure!(finding["subject"].as_str().is_some_and(|one| one.starts_with("s2 ")), "{finding}");
        ensure!(finding["fix"]["place"] == "server", "{finding}");
        server.query_drop(finding["fix"]["text"].as_str().context("a fix")?).await?;
    }
    ends_with(&cluster, 0, &["inspect", "run", "--only", only, "--fail-on", "low"]).await?;
    let difference = json(&cluster, &["inspect", "diff"]).await?;
    ensure!(difference["gone"].as_array().is_some_and(|gone| gone.len() == 2), "{difference}");
    ensure!(difference["appeared"] == serde_json::json!([]), "{difference}");

    let all = json(&cluster, &["inspect", "list"]).await?;
    ensure!(all["items"].as_array().is_some_and(|all| all.len() == 3), "{all}");
    ends_with(&cluster, 1, &["inspect", "show", "99"]).await?;
    ends_with(&cluster, 3, &["inspect", "run", "--only", "nothing"]).await?;
    cluster.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_inspects_itself_and_tells_where_its_load_is() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    ends_with(&cluster, 3, &["inspect", "schedule", "set", "--every-h", "0"]).await?;
    let next = json(&cluster, &["inspect", "schedule", "set", "--every-h", "6"]).await?;
    ensure!(next["schedule"]["at_minute"] == 180 && next["next_unix_s"].is_u64(), "{next}");

    let mut client = cluster.connect().await?;
    let table = "CREATE TABLE d.t (k INT PRIMARY KEY, v INT) SHARD BY HASH (k)";
    sql::run(&mut client, &["CREATE DATABASE d", table, "INSERT INTO d.t VALUES (7, 0)"]).await?;
    sql::run(&mut client, &["SELECT v FROM d.t WHERE k = 7"; 20]).await?;
    sql::run(&mut client, &["SELECT COUNT(*) FROM d.t", "CREATE TABLE d.single (a INT)"]).await?;
    let heat = json(&cluster, &["table", "heat", "d.t"]).await?;
    let load = |rates: &Value| {
        let rates = rates.as_array().into_iter().flatten();
        rates.filter_map(Value::as_f64).sum::<f64>()
    };
    let parts = heat["parts"].as_array().context("parts")?;
    let hot: Vec<&Value> = parts.iter().filter(|part| load(&part["per_s"]) > 0.0).collect();
    ensure!(parts.len() == 32 && hot.len() == 1, "{heat}");
    ensure!(load(&heat["everywhere"]) > 0.0 && heat["tables"][0] == "d.t", "{heat}");
    let shown = ends_with(&cluster, 0, &["table", "heat", "d.t", "--minutes", "10"]).await?;
    ensure!(shown.contains("slots 0 to 511") && shown.contains('█'), "{shown}");
    ends_with(&cluster, 3, &["table", "heat", "d.t", "--minutes", "1000"]).await?;

    let disks = json(&cluster, &["cluster", "capacity"]).await?;
    let disk = &disks["items"][1];
    ensure!(disk["free"].as_u64() <= disk["size"].as_u64() && disk["size"].is_u64(), "{disks}");
    ensure!(disk["days_left"].is_null(), "nobody knows yet: {disks}");

    wait::until("the cluster inspects itself", MADE, || async {
        let all = json(&cluster, &["inspect", "list"]).await?;
        ensure!(all["items"][0]["checks"].as_u64() >= Some(40), "{all}");
        Ok(())
    })
    .await?;
    let gone = json(&cluster, &["inspect", "schedule", "remove"]).await?;
    ensure!(gone["schedule"].is_null(), "{gone}");
    Ok(())
}
