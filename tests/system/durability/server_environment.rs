//! A server keeps its time zones in a copy, and its identity on another port.

use super::restarted_history::wait_until_archived;
use crate::operations::json;
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, sql, timing::HANG, wait};

#[tokio::test(flavor = "multi_thread")]
async fn recoveries_and_replicas_have_the_time_zones() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let zone = [
        "INSERT INTO mysql.time_zone VALUES (1, 'N')",
        "INSERT INTO mysql.time_zone_name VALUES ('East', 1)",
        "INSERT INTO mysql.time_zone_transition_type VALUES (1, 0, 32400, 0, 'E')",
        "SET GLOBAL time_zone = 'East'",
        "CREATE DATABASE own",
        "CREATE EVENT own.daily ON SCHEDULE EVERY 1 DAY DO DO 1",
    ];
    sql::run(&mut cluster.connect_shard("s1").await?, &zone).await?;
    let archive = cluster.dir().join("backups/archive");
    json(&cluster, &["backup", "archive", "set"]).await?;
    wait_until_archived(&archive).await?;
    let writes = [
        "SET time_zone = 'East'",
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, at TIMESTAMP NULL, day DATE AS (DATE(at)) STORED)",
        "INSERT INTO d.t (id, at) VALUES (1, '2020-01-01 01:00')",
    ];
    sql::run(&mut cluster.connect().await?, &writes).await?;
    wait_until_archived(&archive).await?;

    let mut recovered = UpCluster::start(&["--archive", &archive.to_string_lossy()], None).await?;
    let row = sql::rows(&mut recovered.connect().await?, "SELECT at, day FROM d.t").await?;
    ensure!(row == [["2020-01-01 01:00:00", "2020-01-01"]], "{row:?}");
    ensure!(recovered.process().log_text().contains("--default_time_zone=East"));

    json(&recovered, &["shard", "add-replica", "s1", "--local"]).await?;
    let status = "SELECT status FROM information_schema.events";
    ensure!(
        sql::value(&mut recovered.connect_shard("s1-r1").await?, status)
            .await?
            .ends_with("DISABLED")
    );
    let hour = "SELECT HOUR(CONVERT_TZ('2020-01-01', '+00:00', 'East'))";
    ensure!(sql::value(&mut recovered.connect_shard("s1-r1").await?, hour).await? == "9");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_keeps_variables_and_a_large_memory_table() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let globals = "SET GLOBAL max_heap_table_size = 67108864, GLOBAL collation_server = 'utf8mb4_bin', \
                   GLOBAL auto_increment_increment = 10";
    sql::run(&mut cluster.connect_shard("s1").await?, &[globals]).await?;
    let rows = Vec::from_iter((0..6_000).map(|id| format!("({id}, 'x')"))).join(",");
    let writes = [
        "SET max_heap_table_size = 67108864",
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, v VARCHAR(1000)) CHARSET=utf8mb4 ENGINE=MEMORY",
        &format!("INSERT INTO d.t VALUES {rows}"),
    ];
    sql::run(&mut cluster.connect().await?, &writes).await?;
    let archive = cluster.dir().join("backups/archive");
    json(&cluster, &["backup", "archive", "set"]).await?;
    wait_until_archived(&archive).await?;

    let recovered = UpCluster::start(&["--archive", &archive.to_string_lossy()], None).await?;
    let query =
        "SELECT COUNT(*), @@global.collation_server, @@global.auto_increment_increment FROM d.t";
    let found = sql::rows(&mut recovered.connect_shard("s1").await?, query).await?;
    assert_eq!(found, [["6000", "utf8mb4_bin", "10"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_keeps_full_text_settings_and_session_defaults() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    cluster.stop().await?;
    let options = cluster.dir().join(shardline_local::directory::RECOVERED_OPTIONS);
    std::fs::write(options, "--loose-innodb_ft_min_token_size=2")?;
    cluster.restart(&[]).await?;
    let table = |name: &str| {
        [
            format!("CREATE TABLE d.{name} (id INT PRIMARY KEY, v TEXT, FULLTEXT (v))"),
            format!("INSERT INTO d.{name} VALUES (1, 'apple'), (2, 'about'), (4, 'ox')"),
        ]
    };
    let mut client = cluster.connect().await?;
    let words = [
        "CREATE DATABASE d",
        "CREATE TABLE d.words (value VARCHAR(30)) CHARSET=utf8mb4",
        "INSERT INTO d.words VALUES ('apple')",
    ];
    sql::run(&mut client, &words).await?;
    sql::run(&mut client, &table("earlier")).await?;
    let globals = "SET GLOBAL innodb_ft_server_stopword_table = 'd/words', GLOBAL sql_notes = 0";
    sql::run(&mut cluster.connect_shard("s1").await?, &[globals]).await?;
    sql::run(&mut client, &table("dumped")).await?;
    let archive = cluster.dir().join("backups/archive");
    json(&cluster, &["backup", "archive", "set"]).await?;
    wait_until_archived(&archive).await?;
    sql::run(&mut client, &table("replayed")).await?;
    wait_until_archived(&archive).await?;

    let search = |name: &str| {
        format!(
            "(SELECT SUM(id) FROM d.{name} WHERE MATCH (v) AGAINST ('apple about ox' IN BOOLEAN MODE))"
        )
    };
    let query = format!("SELECT {}", ["earlier", "dumped", "replayed"].map(search).join(", "));
    let expected = [["5", "6", "6"]];
    assert_eq!(sql::rows(&mut client, &query).await?, expected);
    let mut recovered = UpCluster::start(&["--archive", &archive.to_string_lossy()], None).await?;
    assert_eq!(sql::rows(&mut recovered.connect().await?, &query).await?, expected);
    assert_eq!(
        sql::value(&mut recovered.connect_shard("s1").await?, "SELECT @@sql_notes").await?,
        "0"
    );
    let log = recovered.process().log_text();
    assert!(
        log.contains("until a restart: sql_notes='OFF'\n") && !log.contains("may differ"),
        "{log}"
    );

    recovered.stop().await?;
    recovered.restart(&[]).await?;
    assert_eq!(sql::rows(&mut recovered.connect().await?, &query).await?, expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_serves_after_its_primary_has_lost_its_port() -> Result<()> {
    let mut cluster =
        UpCluster::start(&["--shards", "1", "--replicas", "2", "--compute", "0"], None).await?;
    sql::run(
        &mut cluster.connect().await?,
        &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"],
    )
    .await?;
    let before = cluster.catalog().await?.shard_named("s1").context("a shard")?.clone();
    cluster.stop().await?;

    let _taken = std::net::TcpListener::bind(("127.0.0.1", before.primary.port))?;
    cluster.restart(&[]).await?;
    wait::until("a write", HANG, async || {
        sql::run(&mut cluster.connect().await?, &["REPLACE INTO d.t VALUES (1)"]).await
    })
    .await?;
    ensure!(cluster.catalog().await?.shards[&before.id].replicas == before.replicas);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_on_another_machine_keeps_the_system_zone_and_definers() -> Result<()> {
    let zone = [("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")];
    let cluster = UpCluster::start_with(&["--shards", "1", "--compute", "0"], None, &zone).await?;
    let existing = [
        "CREATE USER own@localhost",
        "GRANT ALL ON d.* TO own@localhost",
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, at DATETIME)",
        "CREATE TABLE d.days (id INT PRIMARY KEY, at TIMESTAMP NULL, day DATE AS (DATE(at)), KEY (day))",
        "INSERT INTO d.days (id, at) VALUES (1, '2020-03-29 03:00:00')",
        "CREATE DEFINER = own@localhost VIEW d.v AS SELECT id, at FROM d.t",
        "INSERT INTO d.t VALUES (1, '2020-03-29 01:59:59'), (2, '2020-03-29 03:00:00')",
    ];
    sql::run(&mut cluster.connect_shard("s1").await?, &existing).await?;
    let archive = cluster.dir().join("backups/archive");
    json(&cluster, &["backup", "archive", "set"]).await?;
    wait_until_archived(&archive).await?;
    let event =
        "CREATE EVENT d.nightly ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM d.t";
    sql::run(&mut cluster.connect_shard("s1").await?, &[event]).await?;
    let changes = ["CREATE DATABASE IF NOT EXISTS d", "ALTER TABLE d.t MODIFY at TIMESTAMP NULL"];
    sql::run(&mut cluster.connect().await?, &changes).await?;
    wait_until_archived(&archive).await?;

    let arguments = ["--archive", &archive.to_string_lossy()];
    let recovered = UpCluster::start_with(&arguments, None, &[("TZ", "UTC")]).await?;
    json(&recovered, &["shard", "add-replica", "s1", "--local"]).await?;
    json(&recovered, &["shard", "switchover", "s1", "--yes"]).await?;
    let day = "SELECT UNIX_TIMESTAMP(at) FROM d.days";
    ensure!(sql::value(&mut recovered.connect().await?, day).await? == "1585443600");
    let times = "SELECT UNIX_TIMESTAMP(at), HOUR(at) FROM d.v ORDER BY id";
    let rows = sql::rows(&mut recovered.connect().await?, times).await?;
    ensure!(rows == [["1585443599", "1"], ["1585443600", "3"]], "{rows:?}");
    let status = "SELECT status FROM information_schema.events";
    ensure!(
        sql::value(&mut recovered.connect_shard("s1").await?, status).await?.ends_with("DISABLED")
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn archive_follows_a_primary_that_was_seeded_by_a_copy() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    sql::run(
        &mut cluster.connect().await?,
        &["CREATE DATABASE d", "CREATE TABLE d.t (id SERIAL PRIMARY KEY)"],
    )
    .await?;
    let mut primary = cluster.connect_shard("s1").await?;
    let idle_domain =
        ["SET @a = 1 /*M! , gtid_domain_id = 5 */", "CREATE DATABASE IF NOT EXISTS d"];
    sql::run(&mut primary, &idle_domain).await?;
    sql::run(&mut primary, &["FLUSH BINARY LOGS"]).await?;
    wait::until("the first binlog is purged", HANG, async || {
        sql::run(
            &mut cluster.connect_shard("s1").await?,
            &["PURGE BINARY LOGS TO 'binlog.000002'"],
        )
        .await?;
        let files = sql::rows(&mut cluster.connect_shard("s1").await?, "SHOW BINARY LOGS").await?;
        ensure!(files[0][0] == "binlog.000002");
        Ok(())
    })
    .await?;
    let archive = cluster.dir().join("backups/archive");
    json(&cluster, &["backup", "archive", "set"]).await?;
    wait_until_archived(&archive).await?;

    json(&cluster, &["shard", "add-replica", "s1", "--local"]).await?;
    json(&cluster, &["shard", "switchover", "s1", "--yes"]).await?;
    for id in 1..=2 {
        if id == 2 {
            cluster.stop().await?;
            cluster.restart(&[]).await?;
        }
        let write = [format!("REPLACE INTO d.t VALUES ({id})")];
        wait::until("a write", HANG, async || {
            sql::run(&mut cluster.connect().await?, &write).await
        })
        .await?;
        wait_until_archived(&archive).await?;
    }
    ensure!(!archive.join("shard-1/log-3").exists(), "the run was not resumed");
    let mut recovered = UpCluster::start(&["--archive", &archive.to_string_lossy()], None).await?;
    if shardline_tests::server::is_mysql() {
        // Loading a dump does this.
        let own = recovered.dir().join("backups/archive");
        json(&recovered, &["backup", "archive", "set"]).await?;
        let unlogged = "SET GLOBAL gtid_purged = '+3e11fa47-71ca-11e1-9e33-c80aa9429562:1-9'";
        wait_until_archived(&own).await?;
        sql::run(&mut recovered.connect_shard("s1").await?, &[unlogged]).await?;
        wait_until_archived(&own).await?;
        recovered = UpCluster::start(&["--archive", &own.to_string_lossy()], None).await?;
    }
    ensure!(sql::value(&mut recovered.connect().await?, "SELECT COUNT(*) FROM d.t").await? == "2");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_keeps_lower_case_table_names() -> Result<()> {
    // MySQL takes this setting only when it is initialized.
    let mut cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    cluster.stop().await?;
    ensure!(cluster.command("down", &["--purge"]).await?.status.success());
    shardline_local::directory::ClusterDir::open_or_take(&cluster.dir())
        .map_err(|it| anyhow::anyhow!("{it:?}"))?;
    std::fs::write(cluster.dir().join(shardline_local::directory::LOWER_CASE_NAMES), "")?;
    cluster.restart(&["--shards", "1", "--compute", "0"]).await?;

    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["CREATE DATABASE d", "CREATE TABLE d.Camel (id INT PRIMARY KEY)"])
        .await?;
    let archive = cluster.dir().join("backups/archive");
    json(&cluster, &["backup", "archive", "set"]).await?;
    wait_until_archived(&archive).await?;
    sql::run(&mut client, &["INSERT INTO d.Camel VALUES (7)"]).await?;
    let backup = json(&cluster, &["backup", "create"]).await?;
    json(
        &cluster,
        &["restore", "start", backup["id"].as_str().context("an id")?, "--overwrite", "--yes"],
    )
    .await?;
    wait_until_archived(&archive).await?;

    let recovered = UpCluster::start(&["--archive", &archive.to_string_lossy()], None).await?;
    let query = "SELECT id + @@lower_case_table_names FROM d.Camel";
    ensure!(sql::value(&mut recovered.connect().await?, query).await? == "8");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn archive_takes_a_new_dump_after_a_binlog_reset() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let archive = cluster.dir().join("backups/archive");
    json(&cluster, &["backup", "archive", "set"]).await?;
    wait_until_archived(&archive).await?;
    let writes = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (v TEXT)",
        "INSERT INTO d.t VALUES (REPEAT('x', 60000))",
    ];
    sql::run(&mut cluster.connect().await?, &writes).await?;
    wait_until_archived(&archive).await?;

    let reset =
        ["RESET /*M! MASTER */ /*!80200 BINARY LOGS AND GTIDS */", "INSERT INTO d.t VALUES ('y')"];
    sql::run(&mut cluster.connect_shard("s1").await?, &reset).await?;
    wait_until_archived(&archive).await?;
    let recovered = UpCluster::start(&["--archive", &archive.to_string_lossy()], None).await?;
    ensure!(sql::value(&mut recovered.connect().await?, "SELECT COUNT(*) FROM d.t").await? == "2");
    Ok(())
}
