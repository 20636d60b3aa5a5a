//! DDL has the same result on every server, whatever their tables' definitions do not show.

use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, folder::Folder, server::is_mysql, sql, timing::HANG, wait};

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_numbers_rows_as_its_primary_does() -> Result<()> {
    let cluster =
        UpCluster::start(&["--shards", "1", "--replicas", "1", "--compute", "0"], None).await?;
    let (mut first, mut second) = (cluster.connect().await?, cluster.connect().await?);
    sql::run(&mut first, &["CREATE DATABASE d"]).await?;
    let mut cases = vec![
        ("a", "TABLE d.a DROP n, ADD n INT AUTO_INCREMENT PRIMARY KEY", "first 1 second 2"),
        ("b", "TABLE d.b DROP n, ADD n SERIAL", "first 1 second 2"),
        ("c", "TABLE d.c MODIFY n INT AUTO_INCREMENT PRIMARY KEY", "first 1 second 2"),
    ];
    if !is_mysql() {
        cases.push(("e", "IGNORE TABLE d.e ADD UNIQUE (n)", "first 0"));
    }
    for (table, alter, _) in &cases {
        let insert = |name| format!("INSERT INTO d.{table} VALUES ('{name}', 0)");
        let create = format!("CREATE TABLE d.{table} (name CHAR(9), n INT)");
        sql::run(&mut first, &[&create, "BEGIN", &insert("first")]).await?;
        sql::run(&mut second, &[insert("second")]).await?;
        sql::run(&mut first, &["COMMIT", &format!("ALTER {alter}")]).await?;
    }
    let moved = [
        "CREATE TABLE d.m (name INT AUTO_INCREMENT PRIMARY KEY)",
        "INSERT INTO d.m VALUES (1)",
        "BEGIN",
        "INSERT INTO d.m VALUES (6)",
        "ROLLBACK",
        "ALTER TABLE d.m MODIFY name INT NOT NULL, ADD n SERIAL",
        "CREATE TABLE d.heap (id INT PRIMARY KEY) ENGINE = MyISAM",
        "INSERT INTO d.heap VALUES (1), (2)",
    ];
    sql::run(&mut first, &moved).await?;
    cases.push(("m", moved[5], "1 7"));
    let rows = Vec::from_iter((1..=30_000).map(|it| format!("({}, 'x', '1')", 30_001 - it)));
    let large = [
        "CREATE TABLE d.large (v INT, t TEXT, j JSON)",
        &format!("INSERT INTO d.large VALUES {}", rows.join(",")),
        "ALTER TABLE d.large ADD n INT AUTO_INCREMENT PRIMARY KEY, ALGORITHM = INPLACE",
        "CREATE VIEW d.numbered AS SELECT SUM(v + n = 30001) name FROM d.large",
    ];
    sql::run(&mut first, &large).await?;
    cases.push(("numbered", large[2], "30000"));
    if !is_mysql() {
        let variable = [
            "CREATE TABLE d.v (name INT PRIMARY KEY)",
            "INSERT INTO d.v VALUES (1)",
            "SET @Five = 5, @`a b` = 'x'",
            "ALTER TABLE d.v ADD n INT DEFAULT (@fIve), ADD s TEXT DEFAULT (@'a b')",
        ];
        sql::run(&mut first, &variable).await?;
        cases.push(("v", variable[3], "1 5 x"));
    }
    ensure!(sql::error_of(&mut first, "ALTER TABLE d.heap ADD n SERIAL").await? == 1674);
    ends_with(&cluster, 0, &["shard", "switchover", "s1", "--yes"]).await?;
    for (table, alter, expected) in cases {
        let rows = sql::rows(&mut first, &format!("SELECT * FROM d.{table} ORDER BY name")).await?;
        ensure!(rows.concat().join(" ") == expected, "{alter}: {rows:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copied_table_loses_the_index_of_a_foreign_key_too() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let (mut client, mut plain) = (cluster.connect().await?, cluster.connect_shard("s1").await?);
    let setup = [
        "CREATE TABLE p (id INT PRIMARY KEY)",
        "CREATE TABLE a (p INT, x INT, CONSTRAINT fa FOREIGN KEY (p) REFERENCES p (id))",
        "CREATE TABLE b (p INT, x INT, CONSTRAINT fb FOREIGN KEY (p) REFERENCES p (id))",
        "CREATE TABLE c (p INT, x INT, KEY own (p), FOREIGN KEY (p) REFERENCES p (id))",
        "CREATE TABLE w (p INT, x INT, FOREIGN KEY (p) REFERENCES p (id))",
        "CREATE TABLE e (p INT, x INT, FOREIGN KEY (p) REFERENCES p (id))",
    ];
    let changes = [
        "ALTER TABLE a DROP FOREIGN KEY fa",
        "ALTER TABLE a ADD CONSTRAINT again FOREIGN KEY (p) REFERENCES p (id)",
        "CREATE INDEX wide ON b (p, x) ALGORITHM = INPLACE LOCK = NONE",
        &format!("CREATE INDEX wide ON w (p, x) {}", if is_mysql() { "" } else { "WAIT 5" }),
        "CREATE INDEX wide ON c (p, x)",
        "ALTER TABLE e ADD KEY (p, x)",
    ];
    sql::run(&mut client, &[&["CREATE DATABASE d", "USE d"][..], &setup].concat()).await?;
    ends_with(&cluster, 0, &["shard", "add", "s2", "--local"]).await?;
    // As after a proxy's crash in a dry run.
    let abandoned = "CREATE TABLE _shardline.rehearsal_1 (p INT, CONSTRAINT fa FOREIGN KEY (p) REFERENCES d.p (id))";
    sql::run(
        &mut plain,
        &[&[abandoned, "CREATE DATABASE plain", "USE plain"][..], &setup, &changes].concat(),
    )
    .await?;
    sql::run(&mut client, &changes).await?;
    for (shard, table) in
        ["s1", "s2"].into_iter().flat_map(|it| ["a", "b", "c", "e", "w"].map(|table| (it, table)))
    {
        let shown = sql::rows(
            &mut cluster.connect_shard(shard).await?,
            &format!("SHOW CREATE TABLE d.{table}"),
        )
        .await?;
        assert_eq!(
            shown,
            sql::rows(&mut plain, &format!("SHOW CREATE TABLE {table}")).await?,
            "{shard}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_archives_with_incompatible_foreign_keys_restore_on_mysql() -> Result<()> {
    let server = shardline_tests::server::mysql_tool("mysqld")?.display().to_string();
    let cluster =
        UpCluster::start(&["--shards", "1", "--compute", "0", "--mariadbd", &server], None).await?;
    let mut client = cluster.connect().await?;
    // One child is restored before its parent, and one after it.
    let setup = [
        "SET foreign_key_checks = 0",
        "CREATE DATABASE d CHARSET latin1",
        "CREATE TABLE d.a (k CHAR(3), FOREIGN KEY (k) REFERENCES d.p (k))",
        "CREATE TABLE d.p (k CHAR(3) PRIMARY KEY)",
        "CREATE TABLE d.z (k CHAR(3), FOREIGN KEY (k) REFERENCES d.p (k))",
        "INSERT INTO d.a VALUES ('x')",
        "ALTER TABLE d.p CONVERT TO CHARACTER SET utf8mb4",
    ];
    sql::run(&mut client, &setup).await?;
    let folder = Folder::new()?;
    let archive = folder.path().join("archive");
    let path = archive.display().to_string();
    ends_with(&cluster, 0, &["backup", "archive", "set", "--to", &path]).await?;
    super::restarted_history::wait_until_archived(&archive).await?;
    let recovered = UpCluster::start(&["--archive", &path, "--mariadbd", &server], None).await?;
    for query in ["SHOW CREATE TABLE d.a", "SHOW CREATE TABLE d.p", "SELECT k FROM d.a"] {
        let found = sql::rows(&mut recovered.connect().await?, query).await?;
        assert_eq!(found, sql::rows(&mut client, query).await?);
    }

    let backup = json(&cluster, &["backup", "create"]).await?;
    sql::run(&mut client, &["DROP DATABASE d"]).await?;
    let restore = ["restore", "start", backup["id"].as_str().context("no id")?, "--yes"];
    for flags in [&[][..], &["--overwrite"]] {
        let report = json(&cluster, &[&restore, flags].concat()).await?.to_string();
        ensure!(report.matches("correct the parent").count() == 2, "{report}");
        ensure!(sql::value(&mut client, "SELECT k FROM d.a").await? == "x");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_waits_for_a_parent_that_fits_its_foreign_key() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let [damage, repair] = match is_mysql() {
        true => ["CONVERT TO CHARSET utf8mb4", "CONVERT TO CHARSET latin1"],
        false => ["DROP INDEX k", "ADD UNIQUE (k)"],
    };
    let setup = [
        "CREATE DATABASE d CHARSET latin1",
        "CREATE TABLE d.p (id INT PRIMARY KEY, k CHAR(3) UNIQUE)",
        "CREATE TABLE d.c (id INT PRIMARY KEY, k CHAR(3), v INT, FOREIGN KEY (k) REFERENCES d.p (k))",
        "INSERT INTO d.c VALUES (1, NULL, 1)",
        "ALTER TABLE d.c MODIFY v BIGINT ASYNC UNTIL READY",
    ];
    sql::run(&mut client, &setup).await?;
    let job = sql::rows(&mut client, "SHOW JOBS").await?[0][0].clone();
    let shows = async |text: &str| {
        let jobs = sql::rows(&mut cluster.connect().await?, "SHOW JOBS").await?;
        ensure!(jobs.iter().any(|it| it[0] == job && it.concat().contains(text)), "{jobs:?}");
        Ok(())
    };
    wait::until("the copy is ready", HANG, || shows("ready")).await?;
    sql::run(&mut client, &["SET foreign_key_checks = 0", &format!("ALTER TABLE d.p {damage}")])
        .await?;
    ends_with(&cluster, 1, &["rebalance", "cutover", &job]).await?;
    wait::until("the cutover is refused", HANG, || shows("correct the parent")).await?;
    sql::run(&mut client, &["UPDATE d.c SET v = 2", &format!("ALTER TABLE d.p {repair}")]).await?;
    ends_with(&cluster, 0, &["rebalance", "resume", &job]).await?;
    wait::until("the cutover is done", HANG, || shows("watching")).await?;
    ensure!(sql::value(&mut client, "SELECT v FROM d.c").await? == "2");
    ensure!(sql::error_of(&mut cluster.connect().await?, "UPDATE d.c SET k = 'x'").await? == 1452);
    Ok(())
}
