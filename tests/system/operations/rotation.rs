//! Tests the rotation rules of `cluster.yaml` on a running cluster.

use super::{check, ends_with, json};
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql, wait};
use std::time::Duration;

const RULE: &str = "{every: year, ahead: 1, archive_after: 2, archive_on: s3, drop_after: 6}";

#[tokio::test(flavor = "multi_thread")]
async fn ranges_are_added_archived_and_dropped() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "3"], None).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["CREATE DATABASE d", "USE d"]).await?;
    let rows =
        [-9, -4, 0, 3].map(|at| format!("({at}, UTC_DATE() + INTERVAL {at} YEAR, '2001-01-01')"));
    for (table, key) in [("log", "day"), ("log_by_another_key", "other")] {
        let create = format!(
            "CREATE TABLE {table} (id INT PRIMARY KEY, day DATE NOT NULL, other DATE NOT NULL) \
             SHARD BY RANGE ({key}) (VALUES LESS THAN (MAXVALUE) ON s1)"
        );
        sql::run(&mut client, &[create, format!("INSERT INTO {table} VALUES {}", rows.join(","))])
            .await?;
    }
    // Tables are rotated in name order, so these come before `log`.
    ends_with(&cluster, 0, &["table", "retention", "--free-percent-min", "0"]).await?;
    let backup = json(&cluster, &["backup", "create"]).await?["id"].to_string().replace('"', "");
    for name in ["lo_copy", "dropped"] {
        ends_with(
            &cluster,
            0,
            &["restore", "start", &backup, "--table", "d.log", "--as", name, "--yes"],
        )
        .await?;
    }
    sql::run(&mut client, &["RENAME TABLE lo_copy TO lo_restored", "DROP TABLE dropped"]).await?;
    ends_with(&cluster, 0, &["table", "undrop", "d.dropped", "--as", "lo_back"]).await?;
    sql::run(&mut client, &["RENAME TABLE lo_back TO lo_undropped"]).await?;

    let path = cluster.dir().join("rotation.yaml").display().to_string();
    let file = format!(
        "apiVersion: shardline/v1\ndatabases:\n  d:\n    tables:\n      \
         'lo*': {{shard_by: range(day), ranges: [{{on: s1}}], rotation: {RULE}}}\n"
    );
    tokio::fs::write(&path, file.replace("s3", "s9")).await?;
    let refusal = ends_with(&cluster, 3, &["plan", "-f", &path]).await?;
    ensure!(refusal.contains("shard s9 does not exist"), "{refusal}");
    tokio::fs::write(&path, file).await?;
    let plan = ends_with(&cluster, 0, &["plan", "-f", &path]).await?;
    ensure!(plan.contains("irreversible"), "{plan}");
    ends_with(&cluster, 0, &["apply", "-f", &path, "--yes"]).await?;

    wait::until("the rotation", Duration::from_secs(240), async || {
        for (shard, id) in [("s1", "0"), ("s2", "3"), ("s3", "-4")] {
            let mut server = cluster.connect_shard(shard).await?;
            let ids = sql::rows(&mut server, "SELECT id FROM d.log").await?;
            ensure!(ids == [[id]], "{shard} has {ids:?}");
        }
        Ok(())
    })
    .await?;
    ensure!(check(&cluster, "d", &["log", "log_by_another_key"]).await? == [3, 4]);
    ensure!(check(&cluster, "d", &["lo_restored", "lo_undropped"]).await? == [4, 4]);
    // The global index has lost the deleted row's entry.
    sql::run(&mut client, &["INSERT INTO log VALUES (-9, UTC_DATE(), UTC_DATE())"]).await?;
    let export = ends_with(&cluster, 0, &["export"]).await?;
    ensure!(export.contains(RULE), "{export}");
    ends_with(&cluster, 0, &["diff"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_expire_by_their_stored_generated_key() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let first_kept = "MAKEDATE(YEAR(UTC_DATE()) - 6, 1) + INTERVAL 1 HOUR";
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.log (id INT AUTO_INCREMENT PRIMARY KEY, at TIMESTAMP NULL, day DATE AS (DATE(at)) STORED) \
         SHARD BY RANGE (day) (VALUES LESS THAN (MAXVALUE) ON s1)",
        "SET time_zone = '+13:00'",
        &format!(
            "INSERT INTO d.log (id, at) VALUES (1, {first_kept} - INTERVAL 1 DAY), (2, {first_kept})"
        ),
    ];
    sql::run(&mut client, &setup).await?;
    let path = cluster.dir().join("rotation.yaml").display().to_string();
    let file = "apiVersion: shardline/v1\ndatabases:\n  d:\n    tables:\n      \
        log: {shard_by: range(day), ranges: [{on: s1}], rotation: {every: year, drop_after: 6}}\n";
    tokio::fs::write(&path, file).await?;
    ends_with(&cluster, 0, &["apply", "-f", &path, "--yes"]).await?;

    wait::until("the expired row is deleted", Duration::from_secs(240), async || {
        let expired = "SELECT 1 FROM d.log WHERE id = 1";
        ensure!(sql::rows(&mut cluster.connect().await?, expired).await?.is_empty());
        Ok(())
    })
    .await?;
    ensure!(sql::rows(&mut client, "SELECT id FROM d.log").await? == [["2"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_falls_under_a_wildcard_needs_confirmation() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let path = cluster.dir().join("rotation.yaml").display().to_string();
    let wildcard = "apiVersion: shardline/v1\ndatabases:\n  d:\n    tables:\n      \
        'log*': {shard_by: range(day), ranges: [{on: s1}], rotation: {every: month, drop_after: 3}}\n";
    for own in ["", ", rotation: {every: year, drop_after: 10}"] {
        let file = format!(
            "{wildcard}      log_tax: {{shard_by: range(day), ranges: [{{on: s1}}]{own}}}\n"
        );
        tokio::fs::write(&path, file).await?;
        ends_with(&cluster, 0, &["apply", "-f", &path, "--yes"]).await?;
        let create = "CREATE TABLE IF NOT EXISTS d.log_tax (day DATE PRIMARY KEY)";
        sql::run(&mut cluster.connect().await?, &[create]).await?;

        tokio::fs::write(&path, wildcard).await?;
        let plan = ends_with(&cluster, 0, &["plan", "-f", &path, "--prune"]).await?;
        ensure!(plan.contains("log_tax rotation") && plan.contains("irreversible"), "{plan}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_rows_that_come_under_a_rule_wait_for_apply() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    ends_with(&cluster, 0, &["table", "retention", "--free-percent-min", "0"]).await?;
    let by_day = "SHARD BY RANGE (day) (VALUES LESS THAN (MAXVALUE) ON s1)";
    let create = |name: &str, clause: &str| {
        let rows = "(UTC_DATE()), (UTC_DATE() - INTERVAL 20 YEAR)";
        [
            format!("CREATE TABLE {name} (day DATE PRIMARY KEY) {clause}"),
            format!("INSERT INTO {name} VALUES {rows}"),
        ]
    };
    sql::run(&mut client, &["CREATE DATABASE d", "USE d"]).await?;
    for name in ["other", "log_dropped", "log_long", "kept"] {
        sql::run(&mut client, &create(name, by_day)).await?;
    }
    sql::run(&mut client, &create("log_single", "")).await?;
    sql::run(&mut client, &["DROP TABLE log_dropped"]).await?;

    let path = cluster.dir().join("rotation.yaml").display().to_string();
    let entry = |name: &str, years: u32| {
        let rule = format!("{{every: year, drop_after: {years}}}");
        format!(
            "      '{name}': {{shard_by: range(day), ranges: [{{on: s1}}], rotation: {rule}}}\n"
        )
    };
    let head = "apiVersion: shardline/v1\ndatabases:\n  d:\n    tables:\n";
    let file = format!("{head}{}{}", entry("log_*", 5), entry("log_long", 50));
    tokio::fs::write(&path, &file).await?;
    ends_with(&cluster, 0, &["apply", "-f", &path, "--yes"]).await?;
    tokio::fs::write(&path, file.replace("50", "60")).await?;
    let longer = ends_with(&cluster, 0, &["plan", "-f", &path]).await?;
    ensure!(!longer.contains("irreversible"), "{longer}");

    ends_with(&cluster, 0, &["table", "undrop", "d.log_dropped"]).await?;
    let rename = "RENAME TABLE other TO log_other, log_long TO log_older";
    sql::run(&mut client, &[rename, &format!("ALTER TABLE log_single {by_day}")]).await?;
    cluster.stop().await?;
    tokio::fs::write(&path, file + &entry("kept", 1)).await?;
    cluster.restart(&["--config", &path]).await?;

    // Tables are rotated in name order, so the others have had their turn before this one.
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["USE d"]).await?;
    sql::run(&mut client, &create("staged", by_day)).await?;
    sql::run(&mut client, &["RENAME TABLE staged TO log_staged"]).await?;
    let backup = json(&cluster, &["backup", "create"]).await?["id"].to_string().replace('"', "");
    sql::run(&mut client, &["DROP TABLE log_other"]).await?;
    ends_with(&cluster, 0, &["restore", "start", &backup, "--table", "d.log_other", "--yes"])
        .await?;
    sql::run(&mut client, &create("log_z", "")).await?;
    sql::run(
        &mut client,
        &["SET sql_mode = ''", "INSERT INTO log_z VALUES ('0000-00-00'), ('2001-01-00')"],
    )
    .await?;
    let wait_for = async |tables: &[&str], rows: u64| {
        wait::until("the rotation", Duration::from_secs(240), async || {
            let counts = check(&cluster, "d", tables).await?;
            ensure!(counts.iter().all(|it| *it == rows), "{counts:?}");
            Ok(())
        })
        .await
    };
    wait_for(&["log_z"], 3).await?;
    let waiting = ["kept", "log_dropped", "log_older", "log_other", "log_single", "log_staged"];
    ensure!(check(&cluster, "d", &waiting).await? == [2; 6]);
    wait::until("the alarms", Duration::from_secs(240), async || {
        let alarms = ends_with(&cluster, 0, &["alarm", "list"]).await?;
        ensure!(waiting.iter().all(|it| alarms.contains(&format!("d.{it} "))), "{alarms}");
        Ok(())
    })
    .await?;

    let plan = ends_with(&cluster, 0, &["plan", "-f", &path]).await?;
    ensure!(waiting.iter().all(|it| plan.contains(&format!("{it} rotation"))), "{plan}");
    ensure!(plan.contains("irreversible") && !plan.contains("log_z"), "{plan}");
    ends_with(&cluster, 0, &["apply", "-f", &path, "--yes"]).await?;
    wait_for(&waiting, 1).await?;
    ends_with(&cluster, 0, &["diff", "-f", &path]).await.map(drop)
}
