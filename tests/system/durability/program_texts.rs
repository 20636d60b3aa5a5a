//! Replicas and recoveries get every view and stored program, although a server cannot parse its own
//! record of some texts.

use super::restarted_history::wait_until_archived;
use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{UpCluster, folder::Folder, server::is_mysql, sql, timing::HANG, up, wait};
use std::{fs, path::PathBuf};

/// MariaDB stores `RETURN5`, and MySQL the text up to the NUL.
const MISREAD: &str =
    "RETURNS INT DETERMINISTIC BEGIN RETURN/*!99999 x*/5 + 0 * LENGTH('a\0b'); END";
/// MySQL logs both members as `?`.
const FOUR_BYTES: &str = "RETURNS ENUM('😀', '😁') CHARSET utf8mb4 DETERMINISTIC RETURN 1";

/// A function that a server cannot create from its own binlog.
fn unloadable(name: &str) -> String {
    format!("CREATE FUNCTION {name}() {}", if is_mysql() { FOUR_BYTES } else { MISREAD })
}

async fn create_objects(client: &mut Conn, database: &str) -> Result<()> {
    let objects = [
        &format!("CREATE DATABASE {database}"),
        &format!("USE {database}"),
        "CREATE TABLE t (id INT PRIMARY KEY, n INT)",
        &format!("CREATE FUNCTION f() {MISREAD}"),
        "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW BEGIN SET/*!99999 x*/NEW.n = 5--/*!50001 1*/; END",
        "CREATE PROCEDURE p() BEGIN INSERT INTO t/*!99999 x*/VALUES (1 /*!50001 + 1*/, 0) /*!*/; END",
        "CREATE EVENT e ON SCHEDULE EVERY 1 YEAR DISABLE DO DO/*!99999 x*/1 /*!50001 + 1*/",
        "CREATE VIEW v AS SELECT/*!99999 x*/id--/*!50001 */1 - 1 id, f() f, n, HEX('\0') h FROM/*!50001 t*/",
    ];
    sql::run(client, &objects).await?;
    client
        .exec_drop(
            format!("CREATE VIEW {database}.w AS SELECT/*!99999 x*/id FROM {database}.v"),
            (),
        )
        .await?;
    Ok(())
}

async fn start_archive(cluster: &UpCluster, folder: &Folder) -> Result<PathBuf> {
    let archive = folder.path().join("archive");
    let (path, dir) = (archive.display().to_string(), cluster.dir().display().to_string());
    let set = ["backup", "archive", "set", "--to", &path, "--dir", &dir];
    ensure!(up::run_shardline(set).await?.status.success());
    wait_until_archived(&archive).await?;
    Ok(archive)
}

#[tokio::test(flavor = "multi_thread")]
async fn executable_comments_and_nul_bytes_survive_a_recovery() -> Result<()> {
    let (cluster, folder) = (UpCluster::start(&["--shards", "1"], None).await?, Folder::new()?);
    let (mut client, mut shard) = (cluster.connect().await?, cluster.connect_shard("s1").await?);
    create_objects(&mut client, "dumped").await?;
    let four_bytes = format!("CREATE FUNCTION z() {FOUR_BYTES}");
    ensure!(sql::error_of(&mut client, &four_bytes).await? == 1235);
    let package = "CREATE PACKAGE dumped.k AS FUNCTION f RETURN INT; END";
    let body = "CREATE PACKAGE BODY dumped.k AS FUNCTION f RETURN INT AS BEGIN RETURN 7; END; END";
    if is_mysql() {
        sql::run(&mut shard, &[format!("CREATE FUNCTION dumped.cut() {MISREAD}")]).await?;
    } else {
        sql::run(&mut shard, &["SET sql_mode = ORACLE", package, body, "SET sql_mode = ''"])
            .await?;
    }
    sql::run(&mut shard, &["SET NAMES sjis"]).await?;
    let event = b"CREATE EVENT dumped.`\x82\xa0` ON SCHEDULE EVERY 1 YEAR DISABLE DO DO 1";
    shard.query_drop(&event[..]).await?;
    sql::run(&mut shard, &["SET NAMES utf8mb4"]).await?;
    let archive = start_archive(&cluster, &folder).await?;
    create_objects(&mut client, "logged").await?;

    // On a server, nothing normalizes a text.
    let delimiter = "CREATE PROCEDURE logged.q() SELECT HEX('/*!*/;\n# at 4\n/*!*/;\n')";
    let direct = [
        &unloadable("logged.lost"),
        &unloadable("logged.dropped"),
        "ALTER FUNCTION logged.dropped COMMENT 'x'",
        "DROP FUNCTION logged.dropped",
        delimiter,
    ];
    sql::run(&mut shard, &direct).await?;
    sql::run(&mut shard, &["SET NAMES sjis", "BEGIN", "INSERT INTO logged.t VALUES (9, 0)"])
        .await?;
    shard.query_drop(&b"SAVEPOINT `\x82\xa0`"[..]).await?;
    sql::run(&mut shard, &["DELETE FROM logged.t", "COMMIT"]).await?;
    sql::run(&mut client, &["CALL logged.p()"]).await?;
    if !is_mysql() {
        // As an earlier release created it.
        let trigger = "TRIGGER logged.old BEFORE INSERT ON logged.u FOR EACH ROW BEGIN SET/*!99999 x*/NEW.n = 1; END";
        sql::run(&mut client, &["CREATE TABLE logged.u (n INT)", &format!("CREATE {trigger}")])
            .await?;
        sql::run(&mut shard, &[format!("CREATE OR REPLACE {trigger}")]).await?;
    }
    wait_until_archived(&archive).await?;

    let mut recovered =
        UpCluster::start(&["--archive", &archive.display().to_string()], None).await?;
    let mut restored = recovered.connect().await?;
    sql::run(&mut restored, &["CALL dumped.p()"]).await?;
    for database in ["dumped", "logged"] {
        let query = format!("SELECT * FROM {database}.v JOIN {database}.w USING (id)");
        let rows = sql::rows(&mut restored, &query).await?;
        ensure!(rows == [["2", "5", "6", "00"]], "{database}: {rows:?}");
    }
    let call = "CALL logged.q()";
    ensure!(sql::value(&mut restored, call).await? == sql::value(&mut client, call).await?);
    let mut shard = recovered.connect_shard("s1").await?;
    sql::run(&mut shard, &["SET sql_log_bin = 0", "DROP EVENT dumped.`あ`"]).await?;
    if !is_mysql() {
        let blocked = restored.query_drop("INSERT INTO logged.u VALUES (0)").await;
        ensure!(
            format!("{blocked:?}").contains("without a constraint or a trigger"),
            "{blocked:?}"
        );
        sql::run(&mut shard, &["USE dumped", "SET sql_mode = ORACLE"]).await?;
        ensure!(sql::value(&mut shard, "SELECT k.f()").await? == "7");
    }
    let said = recovered.process().log_text();
    let is_named = |name| said.contains(&format!("FUNCTION `logged`.`{name}` was not recovered"));
    ensure!(is_named("lost") && !is_named("dropped"), "{said}");
    ensure!(said.contains("`dumped`.`cut` was not recovered") == is_mysql(), "{said}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn views_that_were_invalid_at_the_dump_keep_their_definitions_when_renamed() -> Result<()> {
    let (cluster, folder) = (UpCluster::start(&["--shards", "1"], None).await?, Folder::new()?);
    let (mut client, mut shard) = (cluster.connect().await?, cluster.connect_shard("s1").await?);
    let table = "CREATE TABLE d.card (id INT PRIMARY KEY, number VARCHAR(20))";
    sql::run(&mut client, &["CREATE DATABASE d", table]).await?;
    // The catalog does not know the second pair.
    for (session, name) in [(&mut client, "d.cards"), (&mut shard, "d.direct")] {
        let open = format!("CREATE VIEW {name} AS SELECT number FROM d.card");
        let masked =
            format!("CREATE VIEW {name}_new AS SELECT RIGHT(number, 1) number FROM d.card");
        sql::run(session, &[open, masked]).await?;
    }
    sql::run(&mut client, &["DROP TABLE d.card"]).await?;
    let archive = start_archive(&cluster, &folder).await?;
    sql::run(&mut client, &[table, "INSERT INTO d.card VALUES (1, '123')"]).await?;
    for (session, name) in [(&mut client, "d.cards"), (&mut shard, "d.direct")] {
        sql::run(session, &[format!("RENAME TABLE {name} TO {name}_old, {name}_new TO {name}")])
            .await?;
    }
    wait_until_archived(&archive).await?;

    let recovered = UpCluster::start(&["--archive", &archive.display().to_string()], None).await?;
    let query = "SELECT * FROM d.cards, d.cards_old, d.direct, d.direct_old";
    let rows = sql::rows(&mut recovered.connect_shard("s1").await?, query).await?;
    ensure!(rows == [["3", "123", "3", "123"]], "{rows:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn strings_in_programs_and_views_keep_their_bytes() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE t (id INT PRIMARY KEY, b BLOB) SHARD BY HASH (id)",
        "CREATE TABLE k (id INT PRIMARY KEY) SHARD BY HASH (id)",
        "INSERT INTO k VALUES (1), (2), (3), (4)",
    ];
    sql::run(&mut client, &setup).await?;
    // The proxy runs each of these itself.
    let objects = [
        ("PROCEDURE o", "() INSERT INTO t SELECT id, ? FROM k", "CALL o()"),
        (
            "FUNCTION o",
            "() RETURNS BLOB BEGIN SET @a = 1; RETURN (SELECT ? FROM k LIMIT 1); END",
            "INSERT INTO t VALUES (1, o())",
        ),
        (
            "TRIGGER o",
            " BEFORE INSERT ON t FOR EACH ROW SET NEW.b = (SELECT ? FROM k LIMIT 1)",
            "INSERT INTO t VALUES (1, '')",
        ),
        ("VIEW o", " AS SELECT id, ? AS b FROM k", "INSERT INTO t SELECT * FROM o"),
    ];
    let strings: [(&str, &[u8], &str); 6] = [
        ("utf8mb4", b"_binary'\xfc\xfe'", "FCFE"),
        ("utf8mb3", b"_utf8mb4'\xf0\x9f\x98\x80'", "F09F9880"),
        ("latin1", b"_latin1'a' '\xfc'", "61FC"),
        ("latin1", b"_utf8mb4'\xc3\xbc'", "C3BC"),
        ("latin1", b"'\xfc'", "FC"),
        ("gbk", b"_binary'\xa8\xb9'", "A8B9"),
    ];
    for (names, string, expected) in strings {
        for (object, rest, call) in objects {
            let (before, after) = rest.split_once('?').unwrap_or_default();
            let create =
                [format!("CREATE {object}{before}").as_bytes(), string, after.as_bytes()].concat();
            sql::run(&mut client, &[format!("SET NAMES {names}")]).await?;
            client.query_drop(create).await?;
            sql::run(&mut client, &["SET NAMES utf8mb4", call]).await?;
            let stored = sql::rows(&mut client, "SELECT DISTINCT HEX(b) FROM t").await?;
            ensure!(stored == [[expected]], "{object} in {names}: {stored:?}, not {expected}");
            sql::run(&mut client, &["DELETE FROM t", &format!("DROP {object}")]).await?;
        }
    }
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_routine_that_stops_replicas_does_not_stop_writes() -> Result<()> {
        let cluster =
            UpCluster::start(&["--shards", "1", "--replicas", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        create_objects(&mut client, "d").await?;
        let replicas_have = async |count: &str| {
            for name in ["s1-r1", "s1-r2"] {
                let mut replica = cluster.connect_shard(name).await?;
                ensure!(sql::value(&mut replica, "SELECT COUNT(*) FROM d.w").await? == count);
            }
            Ok(())
        };
        sql::run(&mut client, &["CALL p()"]).await?;
        wait::until("the replicas have the row", HANG, async || replicas_have("1").await).await?;
        let saved = || fs::read_dir(cluster.dir().join("saved")).map_or(0, Iterator::count);
        ensure!(saved() == 0, "a replica was rebuilt");

        sql::run(&mut cluster.connect_shard("s1").await?, &[unloadable("d.direct")]).await?;
        if !is_mysql() {
            wait::until("a rebuild is refused", HANG, async || {
                let dir = cluster.dir().display().to_string();
                let journal = up::run_shardline(["shard", "journal", "--dir", &dir]).await?.stdout;
                ensure!(String::from_utf8_lossy(&journal).contains("cannot rebuild it"));
                Ok(())
            })
            .await?;
            ensure!(saved() == 0, "a replica was erased");
        }
        sql::run(&mut client, &["INSERT INTO t VALUES (3, 0)", "DROP FUNCTION direct"]).await?;
        wait::until("the replicas are rebuilt", HANG, async || replicas_have("2").await).await
    }
}
