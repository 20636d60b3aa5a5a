//! A server's global defaults neither undo a commit nor shorten a copy.

use super::restarted_history::wait_until_archived;
use crate::operations::{ends_with, json};
use anyhow::{Result, ensure};
use shardline_tests::{Cluster, ClusterConfig, UpCluster, server, sql, timing::HANG, wait};

#[tokio::test(flavor = "multi_thread")]
async fn commits_and_copies_ignore_them() -> Result<()> {
    let script = tempfile::NamedTempFile::new()?;
    let globals = "autocommit = 0, completion_type = 1, sql_select_limit = 5, sql_safe_updates = 1, \
                   sql_quote_show_create = 0";
    std::fs::write(&script, format!("SET GLOBAL {globals};\n"))?;
    let yaml = format!(
        "apiVersion: shardline/v1\nlocal: {{options: ['--init-file={}']}}\n",
        script.path().display()
    );
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], Some(&yaml)).await?;
    let mut client = cluster.connect().await?;
    let rows = Vec::from_iter((1..=40).map(|id| format!("({id}, {id})"))).join(", ");
    let writes = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, v INT NOT NULL) SINGLE ON s1",
        "SET autocommit = 0",
        "SELECT * FROM d.t",
        "SET autocommit = 1",
        &format!("INSERT INTO d.t VALUES {rows}"),
    ];
    sql::run(&mut client, &writes).await?;
    ensure!(
        sql::value(&mut cluster.connect_shard("s1").await?, "SELECT COUNT(*) FROM d.t").await?
            == "40"
    );

    sql::run(
        &mut client,
        &["ALTER TABLE d.t SHARD BY HASH (id)", "CREATE UNIQUE INDEX v ON d.t (v)"],
    )
    .await?;
    let backup = json(&cluster, &["backup", "create"]).await?;
    let id = backup["id"].as_str().unwrap_or_default();
    json(&cluster, &["restore", "start", id, "--overwrite", "--yes"]).await?;
    ensure!(
        sql::value(&mut client, "SELECT COUNT(*) FROM d.t a JOIN d.t b ON a.v = b.id").await?
            == "40"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_are_read_in_the_global_sql_mode() -> Result<()> {
    let yaml =
        "apiVersion: shardline/v1\nlocal: {options: ['--sql-mode=ANSI,NO_BACKSLASH_ESCAPES']}\n";
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], Some(yaml)).await?;
    let mut client = cluster.connect().await?;
    let schema = [
        "CREATE DATABASE d",
        r#"CREATE TABLE d."t" (k VARBINARY(9) PRIMARY KEY, secret INT) SHARD BY HASH (k)"#,
        "CREATE USER u IDENTIFIED BY 'secret'",
        "GRANT SELECT (k) ON d.t TO u",
    ];
    sql::run(&mut client, &schema).await?;
    for digit in 0..10 {
        sql::run(&mut client, &[format!(r"INSERT INTO d.t VALUES ('\n{digit}', 7)")]).await?;
        client.reset().await?;
        let query = format!("SELECT secret || 1 FROM d.t WHERE k = x'5c6e3{digit}'");
        ensure!(sql::value(&mut client, &query).await? == "71");
    }
    let mut user = sql::connect(cluster.options().user(Some("u")).pass(Some("secret"))).await?;
    ensure!(sql::error_of(&mut user, r#"SELECT "secret" FROM d.t"#).await? == 1143);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_branch_from_before_row_logging_is_not_prepared() -> Result<()> {
    let yaml = "apiVersion: shardline/v1\nlocal: {options: ['--binlog-format=MIXED', '--loose-gtid-mode=OFF']}\n";
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], Some(yaml)).await?;
    let mut client = cluster.connect().await?;
    sql::run(
        &mut client,
        &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY) SHARD BY HASH (id)"],
    )
    .await?;
    let rows = Vec::from_iter((1..=20).map(|id| format!("INSERT INTO d.t VALUES ({id})")));
    sql::run(&mut client, &rows).await?;
    sql::run(&mut client, &["BEGIN", "DELETE FROM d.t WHERE id BETWEEN 1 AND 20"]).await?;
    for shard in ["s1", "s2"] {
        sql::run(&mut cluster.connect_shard(shard).await?, &["SET GLOBAL binlog_format = ROW"])
            .await?;
    }
    ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213);
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM d.t").await? == "20");
    sql::run(&mut client, &["DELETE FROM d.t"]).await?;

    if server::is_mysql() {
        ensure!(ends_with(&cluster, 5, &["backup", "archive", "set"]).await?.contains("gtid_mode"));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unlogged_tables_do_not_move_and_are_dumped_again() -> Result<()> {
    let yaml = "apiVersion: shardline/v1\nlocal: {options: ['--binlog-ignore-db=d', '--binlog-checksum=NONE']}\n";
    let mut cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], Some(yaml)).await?;
    json(&cluster, &["backup", "archive", "set"]).await?;
    for _ in 0..2 {
        sql::run(
            &mut cluster.connect_shard("s1").await?,
            &["FLUSH BINARY LOGS", "DROP DATABASE IF EXISTS e"],
        )
        .await?;
        wait_until_archived(&cluster.dir().join("backups/archive")).await?;
    }

    let mut client = cluster.connect().await?;
    sql::run(
        &mut client,
        &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY) SINGLE ON s1"],
    )
    .await?;
    let refused = sql::run(&mut client, &["ALTER TABLE d.t SINGLE ON s2"]).await;
    ensure!(format!("{refused:?}").contains("does not log"), "{refused:?}");

    sql::run(&mut client, &["INSERT INTO d.t VALUES (7)"]).await?;
    let archive = cluster.dir().join("backups/archive");
    wait::until("the gap is recorded", HANG, async || {
        ensure!(
            ["shard-1", "shard-2"].iter().all(|it| archive.join(it).join("log-2.json").exists())
        );
        Ok(())
    })
    .await?;
    cluster.stop().await?;
    let plain = tempfile::NamedTempFile::new()?;
    std::fs::write(&plain, "apiVersion: shardline/v1\nlocal: {options: []}\n")?;
    cluster.restart(&["--config", &plain.path().to_string_lossy()]).await?;
    wait_until_archived(&archive).await?;
    let recovered = UpCluster::start(&["--archive", &archive.to_string_lossy()], None).await?;
    ensure!(sql::value(&mut recovered.connect().await?, "SELECT id FROM d.t").await? == "7");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unlogged_databases_keep_a_server_from_being_primary() -> Result<()> {
    let mut group = super::lost_primary::start(&[]).await?;
    for server in [1, 2] {
        group.server(0, server).kill().await?;
        group.server(0, server).restart_with("--binlog-ignore-db=d").await?;
        let options = group.server(0, server).options();
        wait::until("it replicates", HANG, async || {
            let status =
                sql::rows(&mut sql::connect(options.clone()).await?, "SHOW REPLICA STATUS").await?;
            ensure!(status.first().is_some_and(|row| row[10] == "Yes"));
            Ok(())
        })
        .await?;
    }
    group.server(0, 0).kill().await?;
    group.wait_journal(0, "does not log all updates").await?;
    group.server(0, 0).restart_with("--binlog-ignore-db=d").await?;
    group.wait_journal(0, "stays read-only").await?;
    ensure!(group.primary(0).await? == 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unlogged_databases_cannot_be_created() -> Result<()> {
    let mut config =
        shardline_tests::ClusterConfig { shards: 1, meta: 1, proxies: 1, ..Default::default() };
    config.tuning.options.push("--binlog-ignore-db=scratch".into());
    let group = shardline_tests::groups::ReplicatedCluster::start(config).await?;
    let mut client = group.cluster.connect(0).await?;
    sql::run(&mut client, &["CREATE DATABASE logged"]).await?;
    let refused = sql::run(&mut client, &["CREATE DATABASE scratch"]).await;
    ensure!(format!("{refused:?}").contains("does not log database scratch"), "{refused:?}");
    ensure!(sql::rows(&mut client, "SHOW DATABASES LIKE 'scratch'").await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unlogged_columns_are_logged_by_replicas() -> Result<()> {
    let mut group = super::lost_primary::start(&[]).await?;
    group.server(0, 1).restart_with("--binlog-row-image=MINIMAL").await?;
    let options = group.server(0, 1).options();
    wait::until("full row images", HANG, async || {
        let mut replica = sql::connect(options.clone()).await?;
        ensure!(sql::value(&mut replica, "SELECT @@binlog_row_image").await? == "FULL");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn unlogged_sources_stop_open_jobs() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let jobs = [
        "CREATE DATABASE d",
        "CREATE TABLE d.altered (id INT PRIMARY KEY, v INT) SINGLE ON s1",
        "CREATE TABLE d.moved (id INT PRIMARY KEY) SHARD BY HASH (id)",
        "ALTER TABLE d.altered MODIFY v BIGINT ASYNC UNTIL READY",
    ];
    sql::run(&mut cluster.connect().await?, &jobs).await?;
    let start = "rebalance start --table d.moved --slots 0-99 --to s2 --until ready --yes";
    ends_with(&cluster, 0, &Vec::from_iter(start.split(' '))).await?;
    cluster.stop().await?;

    let filtered = tempfile::NamedTempFile::new()?;
    std::fs::write(
        &filtered,
        "apiVersion: shardline/v1\nlocal: {options: ['--binlog-ignore-db=d']}\n",
    )?;
    cluster.restart(&["--config", &filtered.path().to_string_lossy()]).await?;
    wait::until("both jobs fail", HANG, async || {
        let jobs =
            sql::rows(&mut cluster.connect().await?, "SELECT last_error FROM shardline.jobs")
                .await?;
        ensure!(jobs.iter().filter(|it| it[0].contains("does not log")).count() == 2, "{jobs:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_from_an_outage_gets_the_dialect_and_the_sql_mode() -> Result<()> {
    let mut config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    config.tuning.options.push("--sql-mode=NO_BACKSLASH_ESCAPES".to_owned());
    let mut cluster = Cluster::start(config).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, path TEXT) SHARD BY HASH (id)",
        "INSERT INTO d.t (id) VALUES (1), (2), (3), (4)",
    ];
    sql::run(&mut cluster.connect(0).await?, &setup).await?;
    for shard in &mut cluster.shards {
        shard.kill().await?;
    }
    cluster.proxies[0].process.kill().await?;
    cluster.proxies[0].restart().await?;

    let options = shardline_tests::up::client_options(cluster.proxies[0].port());
    let options = options.max_allowed_packet(Some(1 << 20)).wait_timeout(Some(600));
    let mut client = wait::until("a login", HANG, || sql::connect(options.clone())).await?;
    ensure!(sql::rows(&mut client, "SHOW SHARDS").await?.len() == 2);
    for shard in &mut cluster.shards {
        shard.restart().await?;
    }
    wait::until("the shards serve", HANG, async || {
        sql::run(&mut cluster.connect(0).await?, &["UPDATE d.t SET path = ''"]).await
    })
    .await?;

    sql::run(&mut client, &[r"UPDATE d.t SET path = 'C:\new'"]).await?;
    ensure!(sql::value(&mut client, "SELECT DISTINCT path FROM d.t").await? == r"C:\new");
    Ok(())
}
