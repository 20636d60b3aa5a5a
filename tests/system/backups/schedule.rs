//! Tests that a new schedule takes and verifies its first backup immediately.

use crate::operations::{ends_with, json};
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql, wait};
use std::time::Duration;

/// Timeout for the scheduler's 15 s interval, the backup and its verification.
const TAKEN: Duration = Duration::from_secs(240);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schedule_takes_and_checks_its_first_backup_at_once() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1"], None).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
    ends_with(&cluster, 3, &["backup", "schedule", "set", "x", "--at", "25:00"]).await?;
    ends_with(&cluster, 3, &["backup", "schedule", "set", "x", "--keep", "0"]).await?;
    let made = json(&cluster, &["backup", "schedule", "set", "nightly", "--keep", "2"]).await?;
    ensure!(made["schedule"]["keep"] == 2, "{made}");
    let taken = wait::until("the first backup is taken and checked", TAKEN, || async {
        let all = json(&cluster, &["backup", "list"]).await?;
        let newest = &all["items"][0];
        ensure!(newest["verification"]["state"] == "passed", "{all}");
        Ok(newest.clone())
    })
    .await?;
    ensure!(taken["schedule"] == "nightly" && taken["state"] == "complete", "{taken}");
    let schedules = json(&cluster, &["backup", "schedule", "list"]).await?;
    ensure!(schedules["items"][0]["last"] == taken["id"], "{schedules}");
    ensure!(schedules["items"][0]["overdue_s"].is_null(), "{schedules}");
    ends_with(&cluster, 0, &["backup", "schedule", "remove", "nightly"]).await?;
    let left = json(&cluster, &["backup", "schedule", "list"]).await?;
    ensure!(left["items"].as_array().is_some_and(Vec::is_empty), "{left}");
    Ok(())
}
