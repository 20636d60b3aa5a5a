//! A cluster that is recovered to a point in time does not run the events that followed it.

use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, sql, timing::HANG, wait};

async fn until_count(cluster: &UpCluster, table: &str, count: &str) -> Result<()> {
    wait::until(&format!("{table} has {count} rows"), HANG, || async {
        let query = format!("SELECT COUNT(*) FROM {table}");
        ensure!(sql::value(&mut cluster.connect().await?, &query).await? == count);
        Ok(())
    })
    .await
}

/// Waits until the archive reaches past a Unix time, and returns how far it reaches.
async fn archived_after(cluster: &UpCluster, unix_s: u64) -> Result<u64> {
    wait::until("the archive advances", HANG, || async {
        let archive = json(cluster, &["backup", "archive", "show"]).await?;
        archive["last_unix_s"].as_u64().filter(|last| *last > unix_s).context(archive)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overdue_event_runs_neither_in_a_recovery_nor_when_it_is_resumed() -> Result<()> {
    // The original is paused too, so that its event is overdue at the recovery point.
    let original = UpCluster::start(&["--shards", "1", "--paused"], None).await?;
    let mut client = original.connect().await?;
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY) SHARD BY HASH (id)",
        "INSERT INTO d.t VALUES (1), (2), (3)",
        "CREATE TABLE d.ticks (id INT PRIMARY KEY)",
        "CREATE EVENT d.nightly ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 SECOND DO DELETE FROM d.t",
        "CREATE EVENT d.tick ON SCHEDULE EVERY 1 SECOND DO REPLACE INTO d.ticks VALUES (1)",
    ];
    sql::run(&mut client, &statements).await?;
    json(&original, &["rule", "set", "r", "--account", "sandbox", "--action", "block"]).await?;
    json(&original, &["backup", "archive", "set"]).await?;
    let at = archived_after(&original, shardline_base::unix_s()).await? + 1;
    archived_after(&original, at).await?;
    let at =
        sql::value(&mut client, &format!("SELECT '1970-01-01 00:00:00' + INTERVAL {at} SECOND"))
            .await?;

    let backup = json(&original, &["backup", "create", "--at", &at]).await?;
    ensure!(backup["rows"] == 3, "{backup}");
    ends_with(
        &original,
        0,
        &["backup", "verify", backup["id"].as_str().context("an id")?, "--restore"],
    )
    .await?;

    let archive = original.dir().join("backups/archive").display().to_string();
    let mut recovered = UpCluster::start(&["--archive", &archive, "--at", &at], None).await?;
    let shown = json(&recovered, &["cluster", "show"]).await?;
    ensure!(shown["paused"][0] == "events" && shown["health"]["level"] == "warn", "{shown}");
    ensure!(recovered.process().log_text().contains("shardline cluster resume"));
    ensure!(
        ends_with(&recovered, 3, &["cluster", "resume", "events", "evnets"])
            .await?
            .contains("recycle-bin")
    );
    until_count(&recovered, "d.ticks", "0").await?;
    json(&recovered, &["cluster", "resume", "events"]).await?;
    ensure!(json(&recovered, &["status"]).await?["paused"][0] == "rotation");
    until_count(&recovered, "d.ticks", "1").await?;
    let (nightly, _) = recovered.catalog().await?.event("d", "nightly").context("the event")?;
    ensure!(nightly.last_executed.is_none(), "{nightly:?}");
    until_count(&recovered, "d.t", "3").await
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_has_the_programs_users_and_policies_of_its_time() -> Result<()> {
    let original = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let run = async |command: &str| json(&original, &Vec::from_iter(command.split(' '))).await;
    let mut client = original.connect().await?;
    let before = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY) SHARD BY HASH (id)",
        "INSERT INTO d.t VALUES (1), (2), (3), (4), (5), (6), (7), (8)",
        "CREATE EVENT d.dropped ON SCHEDULE AT '2036-01-01' DO DELETE FROM d.t",
    ];
    sql::run(&mut client, &before).await?;
    let password = original.dir().join("leaver-password");
    std::fs::write(&password, "Abcdef123456!xyz")?;
    run(&format!("user add leaver --role dba --password-file {}", password.display())).await?;
    run("backup archive set").await?;
    archived_after(&original, shardline_base::unix_s()).await?;

    let after = [
        "DROP EVENT d.dropped",
        "CREATE EVENT d.added ON SCHEDULE AT '2036-01-01' DO DO 1",
        "CREATE FUNCTION d.total() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM d.t)",
        "SET GLOBAL event_scheduler = OFF",
    ];
    sql::run(&mut client, &after).await?;
    run("rule set one --account app --action refuse_scatter").await?;
    run("policy set passwords failed_logins_max=3").await?;
    run("user remove leaver --yes").await?;
    let at = archived_after(&original, shardline_base::unix_s() + 1).await?;
    let at =
        sql::value(&mut client, &format!("SELECT '1970-01-01 00:00:00' + INTERVAL {at} SECOND"))
            .await?;

    let archive = original.dir().join("backups/archive").display().to_string();
    let recovered = UpCluster::start(&["--archive", &archive, "--at", &at], None).await?;
    ensure!(sql::value(&mut recovered.connect().await?, "SELECT d.total()").await? == "8");
    let catalog = recovered.catalog().await?;
    ensure!(catalog.events().iter().map(|it| &it.0.name).eq(["added"]) && !catalog.runs_events());
    ensure!(!catalog.access.users.contains_key("leaver"));
    ensure!(catalog.records.contains_key(shardline_policy::RULES));
    ensure!(json(&recovered, &["policy", "show"]).await? == run("policy show").await?);
    Ok(())
}
