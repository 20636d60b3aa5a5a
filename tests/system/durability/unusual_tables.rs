//! Tables whose triggers, column names, expressions or new foreign keys get in a compensation's way.

use super::generated_columns::SEASONS;
use crate::operations::json;
use anyhow::{Context, Result, ensure};
use mysql_async::Conn;
use shardline_tests::{
    UpCluster,
    released::{ALLOW_DECISIONS, BLOCK_DECISIONS},
    server::is_mysql,
    sql,
    timing::HANG,
    wait,
};

pub(super) async fn start() -> Result<(UpCluster, Conn)> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = ["CREATE DATABASE d", "USE d", "CREATE TABLE anchor (id SERIAL) SINGLE ON s1"];
    sql::run(&mut client, &setup).await?;
    Ok((cluster, client))
}

pub(super) async fn leave_in_doubt(
    cluster: &UpCluster,
    client: &mut Conn,
    writes: &[&str],
) -> Result<()> {
    sql::run(&mut cluster.connect_shard("s1").await?, &[BLOCK_DECISIONS]).await?;
    sql::run(client, &["BEGIN", "INSERT INTO anchor VALUES ()"]).await?;
    sql::run(client, writes).await?;
    ensure!(sql::error_of(client, "COMMIT").await? == 1213);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_foreign_key_waits_for_its_parent_rows() -> Result<()> {
    let (cluster, mut client) = start().await?;
    let setup = [
        "CREATE TABLE parent (id INT PRIMARY KEY) SINGLE ON s2",
        "CREATE TABLE child (id INT PRIMARY KEY) SINGLE ON s2",
        "INSERT INTO child VALUES (9)",
    ];
    sql::run(&mut client, &setup).await?;
    leave_in_doubt(&cluster, &mut client, &["INSERT INTO parent VALUES (9)"]).await?;
    let key = "FOREIGN KEY (id) REFERENCES parent (id)";
    let alter = format!("ALTER TABLE child ADD {key}");
    sql::run(&mut client, &["SET lock_wait_timeout = 1"]).await?;
    for ddl in [&alter, &format!("CREATE TABLE later (id INT PRIMARY KEY, {key}) SINGLE ON s2")] {
        ensure!(sql::error_of(&mut client, ddl).await? == 1205, "{ddl}");
    }
    sql::run(&mut cluster.connect_shard("s1").await?, &[ALLOW_DECISIONS]).await?;
    sql::run(&mut client, &["SET lock_wait_timeout = 50"]).await?;
    ensure!(sql::error_of(&mut client, &alter).await? == 1452);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn compensation_tells_savepoints_of_one_name_apart() -> Result<()> {
    let (cluster, mut client) = start().await?;
    // After a write to such a table, MariaDB logs the changes that a savepoint undoes.
    let engine = if is_mysql() { "InnoDB" } else { "MyISAM" };
    let setup = [
        "CREATE TABLE ledger (account INT, amount INT) SINGLE ON s2",
        "INSERT INTO ledger VALUES (1, 100), (2, 200)",
        &format!("CREATE TABLE m (n INT) ENGINE = {engine} SINGLE ON s2"),
        "CREATE TRIGGER deleted AFTER DELETE ON ledger FOR EACH ROW SAVEPOINT a",
        "CREATE TABLE tried (n INT) SINGLE ON s2",
        "CREATE TRIGGER tries AFTER INSERT ON tried FOR EACH ROW \
         BEGIN SAVEPOINT a; DELETE FROM ledger WHERE account = 2; ROLLBACK TO a; END",
    ];
    sql::run(&mut client, &setup).await?;
    let writes = [
        "INSERT INTO ledger VALUES (3, 300)",
        "SAVEPOINT a",
        "DELETE FROM ledger WHERE account = 1",
        "INSERT INTO m VALUES (1)",
        "ROLLBACK TO a",
        "INSERT INTO tried VALUES (1)",
    ];
    leave_in_doubt(&cluster, &mut client, &writes).await?;
    sql::run(&mut cluster.connect_shard("s1").await?, &[ALLOW_DECISIONS]).await?;
    wait::until("the branch is compensated", HANG, async || {
        let query = "SELECT amount FROM d.ledger ORDER BY 1";
        let rows = sql::rows(&mut cluster.connect_shard("s2").await?, query).await?;
        ensure!(rows == [["100"], ["200"]], "{rows:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn compensation_and_restore_return_their_rows() -> Result<()> {
    let (cluster, mut client) = start().await?;
    for shard in ["s1", "s2"] {
        sql::run(&mut cluster.connect_shard(shard).await?, &SEASONS).await?;
    }
    let create = |name: &str, rest: &str| {
        format!("CREATE TABLE {name} (id INT PRIMARY KEY, {rest}) SINGLE ON s2")
    };
    let not_null = if is_mysql() { "NOT NULL" } else { "" };
    let setup = [
        &create("named", "DB_ROW_HASH_1 BIGINT, n INT"),
        "INSERT INTO named VALUES (1, 2, NULL)",
        &format!("ALTER TABLE named ADD v INT AS (n + 1) VIRTUAL {not_null}"),
        "CREATE TRIGGER marks BEFORE DELETE ON named FOR EACH ROW SAVEPOINT own",
        &create("checked", "a TIMESTAMP NULL, b TIMESTAMP NULL, CHECK (b >= a + INTERVAL 30 DAY)"),
        &create(
            "days",
            "a TIMESTAMP NULL, b TIMESTAMP NULL, n INT AS (TIMESTAMPDIFF(DAY, a, b)) STORED",
        ),
        &create("clock", "a TIMESTAMP NULL, shown DATETIME AS (a) STORED"),
        "SET time_zone = 'Seasons'",
        "INSERT INTO checked VALUES (1, '2020-03-01', '2020-03-31')",
        "INSERT INTO days (id, a, b) VALUES (1, '2020-03-01', '2020-04-01')",
        "SET time_zone = '+05:17'",
        "INSERT INTO clock (id, a) VALUES (1, '2020-03-01')",
        "SET time_zone = DEFAULT",
    ];
    sql::run(&mut client, &setup).await?;
    let query =
        "SELECT DB_ROW_HASH_1, checked.*, days.*, clock.* FROM d.named, d.checked, d.days, d.clock";
    let read = async || sql::rows(&mut cluster.connect_shard("s2").await?, query).await;
    let before = read().await?;

    let writes =
        ["DELETE FROM named", "DELETE FROM checked", "DELETE FROM days", "DELETE FROM clock"];
    leave_in_doubt(&cluster, &mut client, &writes).await?;
    ensure!(read().await?.is_empty());
    sql::run(&mut cluster.connect_shard("s1").await?, &[ALLOW_DECISIONS]).await?;
    let is_restored = async || {
        let (after, open) = (read().await?, json(&cluster, &["txn", "list"]).await);
        ensure!(after == before, "{before:?} became {after:?}: {open:?}");
        Ok(())
    };
    wait::until("the branch is compensated", HANG, is_restored).await?;

    let backup = json(&cluster, &["backup", "create"]).await?;
    sql::run(&mut client, &["DROP DATABASE d"]).await?;
    json(&cluster, &["restore", "start", backup["id"].as_str().context("no id")?, "--yes"]).await?;
    is_restored().await
}

mod slow {
    use super::*;
    use crate::durability::restarted_history::wait_until_archived;

    /// Creates and fills a table with each temporal type in each precision.
    fn fractional_seconds() -> Vec<String> {
        let columns = (0..=6)
            .map(|n| format!("t{n} TIME({n}), d{n} DATETIME({n}), s{n} TIMESTAMP({n}) NULL"));
        let rows = [
            "'-838:59:58.123456', '9999-12-31 23:59:58.123456', '2038-01-18 03:14:07.123456'",
            "'838:59:58.987654', '1000-01-01 00:00:00.000001', '1970-01-02 00:00:01.000001'",
            "'-00:00:00.100001', '2024-02-29 12:34:56.789012', '2024-02-29 12:34:56.789012'",
            "'00:00:00', '0000-00-00 00:00:00', '0000-00-00 00:00:00'",
        ];
        let rows =
            rows.iter().enumerate().map(|(id, row)| format!("({}, {id})", [*row; 7].join(", ")));
        vec![
            "SET sql_mode = ''".to_owned(),
            format!(
                "CREATE TABLE exact ({}, id INT PRIMARY KEY) SINGLE ON s2",
                Vec::from_iter(columns).join(", ")
            ),
            format!("INSERT INTO exact VALUES {}", Vec::from_iter(rows).join(", ")),
        ]
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn compensation_and_recovery_work_with_old_formats_and_hidden_keys() -> Result<()> {
        let yaml = "apiVersion: shardline/v1\nlocal: {options: ['--loose-mysql56-temporal-format=OFF', \
                    '--loose-sql-generate-invisible-primary-key=ON', \
                    '--loose-show-gipk-in-create-table-and-information-schema=OFF']}\n";
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], Some(yaml)).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE anchor (id INT) SINGLE ON s1",
            "CREATE TABLE t (at DATETIME) SINGLE ON s2",
            "INSERT INTO t VALUES ('2020-01-02 03:04:05')",
        ];
        sql::run(&mut client, &setup).await?;
        let exact = fractional_seconds();
        sql::run(&mut client, &exact).await?;
        let read = "SELECT * FROM exact ORDER BY id FOR UPDATE";
        let before = sql::rows(&mut client, read).await?;
        let writes =
            ["DELETE FROM t", "UPDATE exact SET id = id + 10", "DELETE FROM exact LIMIT 2"];
        leave_in_doubt(&cluster, &mut client, &writes).await?;
        sql::run(&mut cluster.connect_shard("s1").await?, &[ALLOW_DECISIONS]).await?;
        ensure!(
            sql::value(&mut client, "SELECT at FROM t FOR UPDATE").await? == "2020-01-02 03:04:05"
        );
        ensure!(sql::rows(&mut client, read).await? == before);

        let legacy = [
            "CREATE TABLE legacy (at DATETIME(6)) SINGLE ON s2",
            "INSERT INTO legacy VALUES ('2020-01-02 03:04:05')",
        ];
        sql::run(&mut client, &legacy).await?;
        json(&cluster, &["backup", "archive", "set"]).await?;
        let archive = cluster.dir().join("backups/archive");
        wait_until_archived(&archive).await?;
        sql::run(&mut client, &["UPDATE legacy SET at = '2021-01-02 03:04:05.678901'"]).await?;
        wait_until_archived(&archive).await?;
        let recovered =
            UpCluster::start(&["--archive", &archive.display().to_string()], Some(yaml)).await?;
        ensure!(
            sql::value(&mut recovered.connect().await?, "SELECT at FROM d.legacy").await?
                == "2021-01-02 03:04:05.678901"
        );
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_undo_names_the_binlog_cache_that_it_exceeds() -> Result<()> {
        let (mut cluster, _) = start().await?;
        // Open connections would keep their limit.
        let config = cluster.dir().join("limit.yaml");
        std::fs::write(
            &config,
            "apiVersion: shardline/v1\nlocal: {options: ['--max-binlog-cache-size=131072']}\n",
        )?;
        cluster.stop().await?;
        cluster.restart(&["--config", &config.display().to_string()]).await?;
        let mut client = cluster.connect().await?;
        let rows = Vec::from_iter((0..4_000).map(|id| format!("({id}, 0)"))).join(", ");
        sql::run(
            &mut client,
            &[
                "USE d",
                "CREATE TABLE t (id INT PRIMARY KEY, v INT) SINGLE ON s2",
                &format!("INSERT INTO t VALUES {rows}"),
            ],
        )
        .await?;
        let mut server = cluster.connect_shard("s2").await?;
        leave_in_doubt(&cluster, &mut client, &["UPDATE t SET v = 1"]).await?;
        sql::run(&mut cluster.connect_shard("s1").await?, &[ALLOW_DECISIONS]).await?;
        wait::until("the limit is named", HANG, || async {
            let shown = sql::rows(&mut cluster.connect().await?, "SHOW TRANSACTIONS")
                .await?
                .concat()
                .concat();
            ensure!(shown.contains("max_binlog_cache_size"), "{shown}");
            Ok(())
        })
        .await?;
        sql::run(&mut server, &["SET GLOBAL max_binlog_cache_size = DEFAULT"]).await?;
        wait::until("the undo", HANG, || async {
            sql::value(&mut cluster.connect().await?, "SELECT SUM(v) s FROM d.t HAVING s = 0")
                .await
                .map(drop)
        })
        .await
    }
}
