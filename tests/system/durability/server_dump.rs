//! The hostile database survives the dumps of a whole server: in the archive, and to seed a replica.

use super::restarted_history::wait_until_archived;
use crate::{
    copies::hostile::{Feature, Hostile},
    operations::ends_with,
};
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, folder::Folder, sql, timing::HANG, wait};

/// What the hostile database lacks: a long value, and a trigger that names a dropped column.
const EXTRAS: [&str; 6] = [
    "CREATE DATABASE d",
    "CREATE TABLE d.t (id INT PRIMARY KEY, b LONGBLOB, t LONGTEXT CHARSET utf16, j JSON, gone INT)",
    "INSERT INTO d.t VALUES (1, REPEAT(x'00ff27', 1000000), REPEAT('é', 1100000), \
     JSON_OBJECT('amount', 12345678901234567.80, 'third', 1e0 / 3), 0)",
    "INSERT INTO d.t (id, b) VALUES (2, REPEAT(x'e25c27000d0a', 1000))",
    "CREATE TRIGGER d.stale BEFORE UPDATE ON d.t FOR EACH ROW SET NEW.gone = 1",
    "ALTER TABLE d.t DROP gone",
];
/// DDL that depends on session variables which the binary log lacks.
const UNLOGGED_SETTINGS: [&str; 8] = [
    "SET innodb_strict_mode = 0, system_versioning_alter_history = KEEP, default_week_format = 3",
    "CREATE TABLE d.versions (day DATE) ROW_FORMAT=FIXED WITH SYSTEM VERSIONING",
    "ALTER TABLE d.versions ADD n INT",
    "CREATE TABLE d.weeks (day DATE PRIMARY KEY)",
    "INSERT INTO d.weeks VALUES ('2021-01-01')",
    "ALTER TABLE d.weeks ADD w INT DEFAULT (WEEK(day))",
    "SET default_storage_engine = MyISAM, old_mode = ''",
    "CREATE TABLE d.grouped (a INT, b INT AUTO_INCREMENT, PRIMARY KEY (a, b))",
];
/// What MariaDB keeps, but would reject as new.
const KEPT_BUT_REJECTED: [&str; 6] = [
    "ALTER TABLE d.t ADD p POINT NOT NULL, ADD q POINT NOT NULL",
    "ALTER TABLE d.t MODIFY q POINT NULL",
    "CREATE TABLE d.a (k INT, KEY k (k))",
    "CREATE TABLE d.b (k INT, FOREIGN KEY (k) REFERENCES d.a (k))",
    "SET foreign_key_checks = 0",
    "ALTER TABLE d.a DROP KEY k",
];
const READ_EXTRAS: &str = "SELECT SHA2(b, 0), SHA2(t, 0), j FROM d.t ORDER BY id";

async fn check(hostile: &Hostile, cluster: &UpCluster, extras: &[Vec<String>]) -> Result<()> {
    hostile.assert_equal(&cluster.options()).await?;
    let mut client = cluster.connect().await?;
    ensure!(sql::rows(&mut client, READ_EXTRAS).await? == extras);
    ensure!(sql::error_of(&mut client, "UPDATE d.t SET j = NULL WHERE id = 2").await? == 1054);
    Ok(())
}

async fn start() -> Result<(UpCluster, Hostile, Vec<Vec<String>>)> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let hostile = Hostile::create(&cluster.options(), &[Feature::UnloggedValues]).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &EXTRAS).await?;
    if !shardline_tests::server::is_mysql() {
        sql::run(&mut client, &KEPT_BUT_REJECTED).await?;
    }
    let extras = sql::rows(&mut client, READ_EXTRAS).await?;
    Ok((cluster, hostile, extras))
}

#[tokio::test(flavor = "multi_thread")]
async fn point_in_time_recovery_is_exact() -> Result<()> {
    let (cluster, mut hostile, extras) = start().await?;
    let folder = Folder::new()?;
    let archive = folder.path().join("archive");
    let path = archive.display().to_string();
    ends_with(&cluster, 0, &["backup", "archive", "set", "--to", &path]).await?;
    for _ in 0..2 {
        hostile.write(&cluster.options()).await?;
        wait_until_archived(&archive).await?;
    }

    let is_mariadb = !shardline_tests::server::is_mysql();
    if is_mariadb {
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &UNLOGGED_SETTINGS).await?;
        ensure!(
            sql::error_of(&mut client, "CREATE TABLE d.alias (v TEXT) CHARSET utf8").await? == 1235
        );
        wait_until_archived(&archive).await?;
    }

    let mut recovered = UpCluster::start(&["--archive", &path], None).await?;
    let said = recovered.process().log_text();
    // Only the empty geometry of `d.t` cannot be written.
    let differing = said.matches("has other values than the original").count();
    ensure!(differing == usize::from(is_mariadb), "{said}");
    if is_mariadb {
        ensure!(
            sql::value(&mut recovered.connect().await?, "SELECT w FROM d.weeks").await? == "53"
        );
    }
    check(&hostile, &recovered, &extras).await?;
    hostile.write(&recovered.options()).await?;
    check(&hostile, &recovered, &extras).await?;
    hostile.assert_stale_views_recover(&recovered.options()).await
}

/// Makes a new replica of this server need a copy.
pub(crate) async fn purge_first_binlog(cluster: &UpCluster, primary: &str) -> Result<()> {
    wait::until("the first binary log is purged", HANG, || async {
        let mut shard = cluster.connect_shard(primary).await?;
        let purge = [
            "/*M!110400 SET GLOBAL slave_connections_needed_for_purge = 0 */",
            "FLUSH BINARY LOGS",
            "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY",
        ];
        sql::run(&mut shard, &purge).await?;
        ensure!(!sql::rows(&mut shard, "SHOW BINARY LOGS").await?[0][0].ends_with(".000001"));
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seeded_replica_is_exact() -> Result<()> {
    let (mut cluster, mut hostile, extras) = start().await?;
    purge_first_binlog(&cluster, "s1").await?;
    let options = cluster.options();
    let add = ends_with(&cluster, 0, &["shard", "add-replica", "s1", "--local"]);
    tokio::try_join!(add, hostile.write(&options))?;
    hostile.write(&options).await?;
    // The dump has written nothing to its source's binlog.
    let mut source = cluster.connect_shard("s1").await?;
    for log in sql::rows(&mut source, "SHOW BINARY LOGS").await? {
        let events = sql::rows(&mut source, &format!("SHOW BINLOG EVENTS IN '{}'", log[0])).await?;
        ensure!(!events.concat().concat().contains("before_table"));
    }
    // Only the empty geometry of `d.t` cannot be written. Such a replica must be named.
    let said = cluster.process().log_text();
    let differing = said.matches("has other values than the original").count();
    ensure!(differing == usize::from(!shardline_tests::server::is_mysql()), "{said}");
    let switch =
        || ends_with(&cluster, 0, &["shard", "switchover", "s1", "--to", "s1-r1", "--yes"]);
    wait::until("the replica is promoted", HANG, switch).await?;

    check(&hostile, &cluster, &extras).await?;
    hostile.write(&options).await?;
    check(&hostile, &cluster, &extras).await?;
    hostile.assert_stale_views_recover(&options).await
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_a_crash_during_the_first_seeding_leaves_the_shard_writable() -> Result<()> {
        let mut cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let setup = ["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"];
        sql::run(&mut cluster.connect().await?, &setup).await?;
        purge_first_binlog(&cluster, "s1").await?;
        let mut blocker = cluster.connect_shard("s1").await?;
        sql::run(&mut blocker, &["LOCK TABLES d.t WRITE"]).await?;
        const ADD: [&str; 4] = ["shard", "add-replica", "s1", "--local"];
        tokio::select! {
            ended = ends_with(&cluster, 0, &ADD) => anyhow::bail!("it did not wait: {ended:?}"),
            started = wait::until("the replica runs", HANG, || cluster.connect_shard("s1-r1")) => drop(started?),
        }

        cluster.process().kill().await?;
        drop(blocker);
        cluster.restart(&[]).await?;

        sql::run(&mut cluster.connect().await?, &["INSERT INTO d.t VALUES (1)"]).await?;
        ends_with(&cluster, 0, &ADD).await?;
        let mut replica = cluster.connect_shard("s1-r1").await?;
        assert_eq!(sql::rows(&mut replica, "SELECT id FROM d.t").await?, [["1"]]);
        Ok(())
    }
}
