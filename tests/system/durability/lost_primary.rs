//! A primary that returns with a blank or outdated disk, or never: the replicas' data survives.

use anyhow::{Context, Result, ensure};
use mysql_async::Conn;
use shardline_base::Shutdown;
use shardline_failover::Supervisor;
use shardline_meta_client::{ClientConfig, MetaClient};
use shardline_model::id::ShardId;
use shardline_mysql::account::Account;
use shardline_tests::{
    ClusterConfig, UpCluster, groups::ReplicatedCluster, server::is_mysql, sql, timing::HANG, up,
    wait,
};
use std::{fs, io::Write};

pub(super) async fn start(options: &[&str]) -> Result<ReplicatedCluster> {
    let mut config = ClusterConfig { shards: 1, meta: 1, proxies: 1, ..ClusterConfig::default() };
    config.tuning.options.extend(options.iter().map(|option| (*option).to_owned()));
    let group = ReplicatedCluster::start(config).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (name VARCHAR(20) PRIMARY KEY)",
        "CREATE TRIGGER d.lowered BEFORE INSERT ON d.t FOR EACH ROW SET NEW.name = LOWER(NEW.name)",
        // A view of a dropped table must stop neither saving nor copying.
        "CREATE TABLE d.old (id INT)",
        "CREATE VIEW d.stale AS SELECT id FROM d.old",
        "DROP TABLE d.old",
    ];
    sql::run(&mut group.cluster.connect(0).await?, &setup).await?;
    Ok(group)
}

pub(super) async fn write(group: &ReplicatedCluster, name: &str) -> Result<()> {
    let replace = [format!("REPLACE INTO d.t VALUES ('{name}')")];
    wait::until("a write", HANG, || async {
        sql::run(&mut group.cluster.connect(0).await?, &replace).await
    })
    .await
}

/// Waits until all servers have rejoined with equal checksums, and compares the rows.
pub(super) async fn expect_rows(group: &mut ReplicatedCluster, expected: &str) -> Result<()> {
    group.wait_redundant().await?;
    group.checksums(0, "d.t").await?;
    let query = "SELECT GROUP_CONCAT(name ORDER BY name) FROM d.t";
    let rows = sql::value(&mut group.cluster.connect(0).await?, query).await?;
    ensure!(rows == expected, "{rows}\n{}", group.journal_after(0).await?.0);
    let query =
        "SELECT action_statement FROM information_schema.triggers WHERE trigger_schema = 'd'";
    for server in 0..3 {
        let body = sql::value(&mut group.server(0, server).connect().await?, query).await?;
        ensure!(body.contains("LOWER(NEW.name)"), "server {server}: {body}");
    }
    Ok(())
}

/// Writes rows that the replicas acknowledge, but cannot apply while the connections are open.
async fn write_to_relay_logs(group: &mut ReplicatedCluster, names: &[&str]) -> Result<Vec<Conn>> {
    write(group, "a").await?;
    group.checksums(0, "d.t").await?;
    let mut locks = Vec::new();
    for replica in [1, 2] {
        let mut connection = group.server(0, replica).connect().await?;
        sql::run(&mut connection, &["LOCK TABLES d.t READ"]).await?;
        locks.push(connection);
    }
    for name in names {
        write(group, name).await?;
    }
    Ok(locks)
}

/// Runs the commands of the manual's runbook, and returns their output.
pub(super) async fn run_runbook(group: &ReplicatedCluster) -> Result<String> {
    let manual =
        fs::read_to_string(shardline_tests::checkout().join("docs/operations/failover.md"))?;
    let section = manual.split("## The primary never returns").nth(1).context("the runbook")?;
    let mut output = String::new();
    for line in section.split("```").nth(1).context("its commands")?.lines().skip(1) {
        let command = line.split('#').next().and_then(|line| line.strip_prefix("shardline "));
        output += &group.run(command.context("a command")?).await?;
    }
    Ok(output)
}

#[tokio::test(flavor = "multi_thread")]
async fn runbook_recovers_relay_logs_after_a_power_cut() -> Result<()> {
    let mut group = start(&[]).await?;
    let _locks = write_to_relay_logs(&mut group, &["b", "c"]).await?;
    group.cut_power(&[0]).await?;
    for replica in [1, 2] {
        let data = group.server(0, replica).folder().join("data");
        let index = fs::read_to_string(data.join("relay.index"))?;
        let last = data.join(index.lines().last().context("a relay log")?);
        // The header of a query event of 200 bytes, without its body.
        let torn = [1, 0, 0, 0, 2, 10, 0, 0, 0, 200, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        fs::OpenOptions::new().append(true).open(last)?.write_all(&torn)?;
        group.server(0, replica).restart().await?;
    }
    group.wait_journal(0, "switchover --force").await?;
    for (command, reason) in [("s1", "use --force"), ("s1 --force", "May be lost")] {
        let refused = group.run(&format!("shard switchover {command}")).await.err();
        ensure!(format!("{refused:?}").contains(reason), "{refused:?}");
    }
    ensure!(group.primary(0).await? == 0);

    let output = run_runbook(&group).await?;
    ensure!(output.contains("May be lost") && output.contains("✓ switched"), "{output}");
    write(&group, "d").await?;
    expect_rows(&mut group, "a,b,c,d").await
}

#[tokio::test(flavor = "multi_thread")]
async fn blank_primary_is_fenced_after_a_power_cut() -> Result<()> {
    let mut group = start(&[]).await?;
    write(&group, "a").await?;
    let archive = group.saved().with_file_name("archive");
    group.run(&format!("backup archive set --to {}", archive.display())).await?;
    group.cut_power(&[0]).await?;
    group.server(0, 0).blank_disk().await?;
    for server in group.servers(0) {
        server.restart().await?;
    }
    group.wait_journal(0, "has lost data and is fenced").await?;
    group.wait_journal(0, "had not caught up").await?;
    let shown = group.run("shard show s1").await?;
    ensure!(shown.contains("is fenced"), "{shown}");
    wait::until("the archive refuses the primary", HANG, || async {
        let shown = group.run("backup archive show").await?;
        ensure!(shown.contains("read-only or fenced"), "{shown}");
        Ok(())
    })
    .await?;
    let remove = format!("shard remove-replica s1 {} --yes", group.server(0, 1).port());
    ensure!(group.run(&remove).await.is_err(), "a replica with the only data was removed");

    run_runbook(&group).await?;
    expect_rows(&mut group, "a").await
}

/// Only the relay logs show that the disk is outdated, and being synced, they prove the failover.
#[tokio::test(flavor = "multi_thread")]
async fn outdated_primary_is_replaced_if_relay_logs_are_synced() -> Result<()> {
    let mut group = start(&["--sync-relay-log=1"]).await?;
    let _locks = write_to_relay_logs(&mut group, &[]).await?;
    group.server(0, 0).take_image()?;
    write(&group, "b").await?;
    group.cut_power(&[0]).await?;
    group.server(0, 0).restore_image().await?;
    expect_rows(&mut group, "a,b").await?;
    group.wait_journal(0, "has lost data and is fenced").await
}

#[tokio::test(flavor = "multi_thread")]
async fn rebuild_saves_the_commits_that_a_forced_switchover_lost() -> Result<()> {
    let mut group = start(&[]).await?;
    write(&group, "shared").await?;
    group.checksums(0, "d.t").await?;
    group.server(0, 2).kill().await?;
    write(&group, "stranded").await?;
    group.server(0, 1).kill().await?;
    group.server(0, 0).kill().await?;
    group.server(0, 2).restart().await?;
    let output = run_runbook(&group).await?;
    let absent = format!("only 127.0.0.1:{} acknowledged", group.server(0, 1).port());
    ensure!(output.contains(&absent), "{output}");

    expect_rows(&mut group, "shared").await?;
    let saved: Vec<_> = fs::read_dir(group.saved())?.collect::<Result<_, _>>()?;
    ensure!(saved.len() == 2, "{saved:?}");
    for entry in saved {
        let text = fs::read(entry.path().join("transactions.sql"))?;
        let text = String::from_utf8_lossy(&text);
        ensure!(text.contains("'stranded'") && !text.contains("'shared'"), "{text}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn up_keeps_the_directory_of_a_primary_that_lost_its_binlog() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "1", "--replicas", "1"], None).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY)",
        "INSERT INTO d.t VALUES (1)",
    ];
    sql::run(&mut cluster.connect().await?, &setup).await?;
    cluster.process().freeze()?;
    let reset = if is_mysql() { "RESET BINARY LOGS AND GTIDS" } else { "RESET MASTER" };
    sql::run(&mut cluster.connect_shard("s1-r1").await?, &["STOP REPLICA"]).await?;
    wait::until("the binlog is deleted", HANG, || async {
        sql::run(&mut cluster.connect_shard("s1").await?, &[reset]).await
    })
    .await?;
    cluster.process().kill().await?;

    cluster.restart(&[]).await?;
    let dir = cluster.dir().display().to_string();
    let forced =
        up::run_shardline(["shard", "switchover", "s1", "--force", "--yes", "--dir", &dir]).await?;
    ensure!(forced.status.success(), "{forced:?}");
    wait::until("the old primary has rejoined", HANG, || async {
        sql::run(&mut cluster.connect().await?, &["REPLACE INTO d.t VALUES (2)"]).await?;
        let sum =
            sql::value(&mut cluster.connect_shard("s1").await?, "SELECT SUM(id) FROM d.t").await?;
        ensure!(sum == "3", "{sum}");
        Ok(())
    })
    .await?;
    let saved =
        fs::read_dir(cluster.dir().join("saved"))?.next().context("nothing was saved")??;
    ensure!(saved.path().join("data/d/t.ibd").is_file());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn forced_switchover_retries_a_relay_log_after_its_conflict_is_fixed() -> Result<()> {
    let mut group = start(&[]).await?;
    write(&group, "a").await?;
    group.checksums(0, "d.t").await?;
    let replicas = [group.server(0, 1).options(), group.server(0, 2).options()];
    let on_replicas = async |statement: &str| {
        let open = if is_mysql() { "SET GLOBAL super_read_only = OFF" } else { "DO 0" };
        for replica in &replicas {
            wait::until(statement, HANG, || async {
                let mut connection = sql::connect(replica.clone()).await?;
                sql::run(&mut connection, &[open, "SET sql_log_bin = 0", statement]).await
            })
            .await?;
        }
        anyhow::Ok(())
    };
    group.run("shard failover suggest").await?;
    on_replicas("REPLACE INTO d.t VALUES ('b')").await?;
    write(&group, "b").await?;
    write(&group, "c").await?;
    group.server(0, 0).blank_disk().await?;

    let refused = group.run("shard switchover s1 --force --yes").await.err();
    ensure!(format!("{refused:?}").contains("cannot apply its relay log"), "{refused:?}");
    on_replicas("DELETE FROM d.t WHERE name = 'b'").await?;
    group.run("shard switchover s1 --force --yes").await?;
    group.run("shard failover auto").await?;
    expect_rows(&mut group, "a,b,c").await
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_and_failover_succeed_after_a_transaction_that_replicas_do_not_log() -> Result<()>
{
    let mut group = start(&[]).await?;
    write(&group, "a").await?;
    group.wait_redundant().await?;
    let mut primary = group.server(0, 0).connect().await?;
    sql::run(&mut primary, &["BEGIN"]).await?;
    ensure!(sql::error_of(&mut primary, "INSERT INTO d.t VALUES ('undone'), ('a')").await? == 1062);
    sql::run(&mut primary, &["SAVEPOINT s", "COMMIT"]).await?;
    // The API would write its audit entry to the shard's copy of the catalog first.
    let endpoints = group.cluster.meta_addresses();
    let meta =
        MetaClient::connect(ClientConfig::new(endpoints.split(',')), &Shutdown::new()).await?;
    let known = shardline_tests::server::account();
    let account = Account { user: known.user, password: known.password, roots: None };
    Supervisor::new(meta, account).switchover(ShardId(1), None).await?;
    expect_rows(&mut group, "a").await?;
    let back = format!("shard switchover s1 --to {}", group.server(0, 0).port());
    group.run(&back).await?;
    group.wait_redundant().await?;

    if !is_mysql() {
        // Replicas that have passed it are made to acknowledge, as after a rebuild.
        group.cluster.proxies[0].process.freeze()?;
        let mut primary = group.server(0, 0).connect().await?;
        sql::run(&mut primary, &["BEGIN"]).await?;
        ensure!(sql::error_of(&mut primary, "INSERT INTO d.t VALUES ('x'), ('a')").await? == 1062);
        sql::run(&mut primary, &["SAVEPOINT s", "COMMIT"]).await?;
        let silence = ["STOP SLAVE", "SET GLOBAL rpl_semi_sync_slave_enabled = 0", "START SLAVE"];
        for replica in [1, 2] {
            sql::run(&mut group.server(0, replica).connect().await?, &silence).await?;
        }
        group.cluster.proxies[0].process.thaw()?;
        group.wait_redundant().await?;
        write(&group, "a").await?;
        group.wait_redundant().await?;
    }

    // The proxy's own writes must not follow it.
    group.cluster.proxies[0].process.freeze()?;
    let mut primary = group.server(0, 0).connect().await?;
    sql::run(&mut primary, &["BEGIN"]).await?;
    ensure!(sql::error_of(&mut primary, "INSERT INTO d.t VALUES ('undone'), ('a')").await? == 1062);
    sql::run(&mut primary, &["SAVEPOINT s", "COMMIT"]).await?;
    if !is_mysql() {
        let last = sql::value(&mut primary, "SELECT @@last_gtid").await?;
        let query = format!("SELECT MASTER_GTID_WAIT('{last}', 60), @@gtid_binlog_pos");
        let replica = sql::rows(&mut group.server(0, 1).connect().await?, &query).await?;
        ensure!(!last.is_empty() && replica[0][0] == "0" && replica[0][1] != last, "{replica:?}");
    }
    group.server(0, 0).kill().await?;
    group.cluster.proxies[0].process.thaw()?;
    write(&group, "b").await?;
    expect_rows(&mut group, "a,b").await
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_replicas_get_rows_that_were_never_logged() -> Result<()> {
    let mut group = start(&[]).await?;
    group.run("shard failover suggest").await?;
    let unlogged = ["SET sql_log_bin = 0", "INSERT INTO d.t VALUES ('a')"];
    sql::run(&mut group.server(0, 0).connect().await?, &unlogged).await?;
    group.server(0, 1).blank_disk().await?;
    group.server(0, 1).restart().await?;
    group.wait_journal(0, "it is empty").await?;
    group.wait_redundant().await?;

    let mut added = shardline_tests::Server::start_in_group(Default::default(), 19).await?;
    let add = format!("shard add-replica s1 --server 127.0.0.1:{}", added.port());
    // A MySQL server ends after a clone.
    let restart = async {
        while added.keep_running().await.is_ok() {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        done = group.run(&add) => drop(done?),
        _ = tokio::time::timeout(HANG, restart) => anyhow::bail!("the replica was not added"),
    }
    for server in [&added, group.server(0, 1)] {
        ensure!(sql::value(&mut server.connect().await?, "SELECT COUNT(*) FROM d.t").await? == "1");
    }
    Ok(())
}

/// Starts a group whose first replica has a delay.
async fn start_delayed() -> Result<ReplicatedCluster> {
    let mut group = start(&[]).await?;
    let delay = if is_mysql() {
        "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600"
    } else {
        "CHANGE MASTER TO MASTER_DELAY = 3600"
    };
    group.checksums(0, "d.t").await?;
    group.cluster.proxies[0].process.freeze()?;
    sql::run(&mut group.server(0, 1).connect().await?, &["STOP REPLICA", delay, "START REPLICA"])
        .await?;
    group.cluster.proxies[0].process.thaw()?;
    group.wait_for_probes().await?;
    Ok(group)
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_replica_with_the_last_commit_can_be_promoted() -> Result<()> {
    let mut group = start_delayed().await?;
    group.server(0, 2).kill().await?;
    write(&group, "a").await?;
    group.server(0, 0).kill().await?;
    group.server(0, 2).restart().await?;
    let port = group.server(0, 1).port();
    group.run(&format!("shard switchover s1 --force --yes --to 127.0.0.1:{port}")).await?;
    write(&group, "b").await?;
    group.server(0, 0).restart().await?;
    expect_rows(&mut group, "a,b").await
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_passes_over_a_delayed_replica_and_unblocks_a_locked_one() -> Result<()> {
    let mut group = start_delayed().await?;
    let mut locker = group.server(0, 2).connect().await?;
    sql::run(&mut locker, &["LOCK TABLES d.t READ"]).await?;
    // Only the locked replica acknowledges this.
    group.server(0, 1).process()?.freeze()?;
    write(&group, "a").await?;
    group.server(0, 1).process()?.thaw()?;

    group.server(0, 0).kill().await?;
    write(&group, "b").await?;
    ensure!(group.primary(0).await? == 2);
    ensure!(
        sql::value(&mut group.cluster.connect(0).await?, "SELECT COUNT(*) FROM d.t").await? == "2"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_replica_that_still_acknowledges_blocks_failover() -> Result<()> {
    let mut group = start(&[]).await?;
    let remove = format!("shard remove-replica s1 {} --force --yes", group.server(0, 2).port());
    group.server(0, 2).process()?.freeze()?;
    group.run(&remove).await?;
    group.server(0, 2).process()?.thaw()?;
    group.wait_journal(0, "make it asynchronous").await?;

    write(&group, "a").await?;
    group.server(0, 0).kill().await?;
    group.wait_journal(0, "cannot promote a replica: a semisynchronous replica outside").await?;
    group.server(0, 2).kill().await?;
    group.server(0, 0).restart().await?;
    write(&group, "b").await?;
    ensure!(
        sql::value(&mut group.cluster.connect(0).await?, "SELECT COUNT(*) FROM d.t").await? == "2"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_with_a_filter_is_not_promoted() -> Result<()> {
    let mut group = start(&[]).await?;
    write(&group, "a").await?;
    group.wait_redundant().await?;
    let ignore = async |group: &mut ReplicatedCluster, tables: &str| {
        let set = match is_mysql() {
            true => format!("CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = ({tables})"),
            false => format!("SET GLOBAL replicate_ignore_table = '{tables}'"),
        };
        group.cluster.proxies[0].process.freeze()?;
        let mut replica = group.server(0, 1).connect().await?;
        sql::run(&mut replica, &["STOP REPLICA", &set, "START REPLICA"]).await?;
        group.cluster.proxies[0].process.thaw()
    };
    ignore(&mut group, "d.t").await?;
    write(&group, "b").await?;
    let complete = group.server(0, 2);
    wait::until("the other replica has the row", HANG, || async {
        ensure!(
            sql::value(&mut complete.connect().await?, "SELECT COUNT(*) FROM d.t").await? == "2"
        );
        Ok(())
    })
    .await?;

    wait::until("the supervisor has seen the filter", HANG, async || {
        let records = &group.cluster.catalog().await?.records["server_history"];
        ensure!(records.values().any(|it| it.text.contains("\"has_lost_data\":true")));
        Ok(())
    })
    .await?;
    for _ in 0..4 {
        let mut client = group.cluster.connect(0).await?;
        sql::run(&mut client, &["SET shardline_read_from = replica"]).await?;
        for _ in 0..100 {
            ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM d.t").await? == "2");
        }
    }

    group.server(0, 0).kill().await?;
    group.wait_journal(0, "has a replication filter").await?;
    run_runbook(&group).await?;
    ensure!(group.primary(0).await? == 2);
    write(&group, "c").await?;
    group.server(0, 0).restart().await?;
    ignore(&mut group, "").await?;
    let rebuilding = format!("rebuilding replica 127.0.0.1:{}", group.server(0, 1).port());
    group.wait_journal(0, &rebuilding).await?;
    expect_rows(&mut group, "a,b,c").await
}

/// The new proxy creates its account while the first rebuilt replica starts to acknowledge.
#[tokio::test(flavor = "multi_thread")]
async fn last_copy_serves_after_a_forced_switchover() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "1", "--replicas", "1"], None).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY)",
        "INSERT INTO d.t VALUES (1)",
    ];
    sql::run(&mut cluster.connect().await?, &setup).await?;
    let dir = cluster.dir().display().to_string();
    let stopped = up::run_shardline(["down", "--dir", &dir]).await?;
    ensure!(stopped.status.success(), "{stopped:?}");
    fs::remove_dir_all(cluster.dir().join("shards/s1/data"))?;

    cluster.restart(&[]).await?;
    let forced =
        up::run_shardline(["shard", "switchover", "s1", "--force", "--yes", "--dir", &dir]).await?;
    ensure!(forced.status.success(), "{forced:?}");
    wait::until("the shard serves", HANG, || async {
        sql::run(&mut cluster.connect().await?, &["REPLACE INTO d.t VALUES (2)"]).await
    })
    .await?;
    ensure!(sql::value(&mut cluster.connect().await?, "SELECT SUM(id) FROM d.t").await? == "3");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_with_an_errant_transaction_is_not_promoted() -> Result<()> {
    let mut group = start(&[]).await?;
    write(&group, "a").await?;
    group.wait_redundant().await?;
    group.checksums(0, "d.t").await?;

    group.cluster.proxies[0].process.freeze()?;
    let errant = ["SET GLOBAL read_only = OFF", "DELETE FROM d.t", "SET GLOBAL read_only = ON"];
    sql::run(&mut group.server(0, 1).connect().await?, &errant).await?;
    group.server(0, 0).kill().await?;
    group.cluster.proxies[0].process.thaw()?;

    group.wait_journal(0, "cannot promote a replica").await?;
    run_runbook(&group).await?;
    ensure!(group.primary(0).await? == 2);
    group.server(0, 0).restart().await?;
    group.wait_journal(0, "which the primary lacks").await?;
    expect_rows(&mut group, "a").await
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_rejoins_after_its_memory_table_was_emptied() -> Result<()> {
    let mut group = start(&[]).await?;
    let mut client = group.cluster.connect(0).await?;
    let setup =
        ["CREATE TABLE d.m (id INT PRIMARY KEY) ENGINE = MEMORY", "INSERT INTO d.m VALUES (1)"];
    sql::run(&mut client, &setup).await?;
    group.checksums(0, "d.m").await?;
    group.server(0, 1).kill().await?;
    group.server(0, 1).restart().await?;
    group.wait_redundant().await?;

    sql::run(&mut client, &["UPDATE d.m SET id = 2"]).await?;
    if is_mysql() {
        group.wait_journal(0, "convert it from MEMORY").await?;
        sql::run(&mut client, &["ALTER TABLE d.m ENGINE = InnoDB"]).await?;
    }
    group.wait_journal(0, "rebuilding replica").await?;
    group.wait_redundant().await?;
    group.checksums(0, "d.m").await.map(drop)
}
