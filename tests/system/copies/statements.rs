//! Statements for which the proxy itself reads values or definitions.

use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_tests::{UpCluster, server::is_mysql, sql};

#[tokio::test(flavor = "multi_thread")]
async fn cascades_find_legacy_keys_and_alter_accepts_wait() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let script = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE maker (id INT, name VARCHAR(8) COLLATE cp932_bin PRIMARY KEY) SHARD BY HASH (id)",
        "CREATE TABLE item (id INT PRIMARY KEY, maker VARCHAR(8) COLLATE cp932_bin, FOREIGN KEY (maker) \
         REFERENCES maker (name) ON DELETE CASCADE ON UPDATE CASCADE) SHARD BY HASH (id)",
        "INSERT INTO maker VALUES (1, _cp932 x'ED40'), (2, '日本'), (3, '東京')",
        "SET foreign_key_checks = 0",
        "INSERT INTO item VALUES (10, _cp932 x'ED40'), (11, _cp932 x'ED40'), (12, '日本'), (13, '東京')",
        "SET foreign_key_checks = 1",
        "DELETE FROM maker WHERE id = 1",
        "UPDATE maker SET name = '大阪' WHERE id = 3",
        "UPDATE maker SET name = '日本' WHERE id = 2",
    ];
    sql::run(&mut client, &script).await?;
    for (charset, bytes) in [
        ("cp932", "87908740"),
        ("ujis", "8FA2B7"),
        ("cp1250", "81"),
        ("cp1251", "E0"),
        ("ucs2", "D800"),
    ] {
        sql::run(&mut client, &[format!("SET @kept = _{charset} x'{bytes}'")]).await?;
        for id in 1..=3 {
            let read = format!(
                "SELECT HEX(@kept), CHARSET(@kept), COUNT(*) >= 0 FROM item WHERE id = {id}"
            );
            let found = sql::rows(&mut client, &read).await?;
            ensure!(found == [[bytes, charset, "1"]], "{charset}: {found:?}");
        }
    }
    for query in ["SELECT name FROM maker ORDER BY id", "SELECT maker FROM item ORDER BY id"] {
        let left = sql::rows(&mut client, query).await?.concat();
        ensure!(left == ["日本", "大阪"], "{query}: {left:?}");
    }

    let script = [
        "SET sql_mode = ''",
        "CREATE TABLE label (id INT PRIMARY KEY, maker VARCHAR(2) COLLATE cp932_bin, FOREIGN KEY (maker) \
         REFERENCES maker (name) ON UPDATE CASCADE) SHARD BY HASH (id)",
        "INSERT INTO label VALUES (1, '大阪')",
        "UPDATE maker SET name = 'no label' WHERE id = 2",
        "UPDATE maker SET name = '京都' WHERE id = 3",
    ];
    sql::run(&mut client, &script).await?;
    ensure!(
        sql::error_of(&mut client, "UPDATE maker SET name = '名古屋' WHERE id = 3").await? == 1451
    );
    ensure!(sql::value(&mut client, "SELECT maker FROM label").await? == "京都");
    sql::run(&mut client, &["SET sql_mode = DEFAULT"]).await?;

    let wait = if is_mysql() { "" } else { "WAIT 5" };
    let script = [
        "CREATE TABLE reading (id INT NOT NULL) SHARD BY HASH (id)",
        "INSERT INTO reading VALUES (1)",
        &format!("ALTER TABLE reading {wait} ADD PRIMARY KEY (id)"),
    ];
    sql::run(&mut client, &script).await?;
    ensure!(sql::error_of(&mut client, "INSERT INTO reading VALUES (1)").await? == 1062);
    writes_keep_digits_and_bytes(&mut client).await?;
    generated_columns_follow_the_time_zone(&mut client).await
}

async fn generated_columns_follow_the_time_zone(client: &mut Conn) -> Result<()> {
    let script = [
        "SET time_zone = '+08:00'",
        "CREATE TABLE days (id INT PRIMARY KEY, n INT, at TIMESTAMP(1) NULL, f FLOAT DEFAULT 1234567.5, \
         day DATE AS (DATE(at)) STORED, UNIQUE (n, day)) SHARD BY HASH (id)",
        "INSERT INTO days (id, n, at) VALUES (1, 0, '2020-01-01 02:00:00.5')",
        "INSERT INTO days (id, n, at) SELECT 3, 11, at FROM days",
        "INSERT INTO days (id, n, at) VALUES (2, 0, '2020-01-01 23:00') ON DUPLICATE KEY UPDATE n = 13",
        "UPDATE days SET id = id + 10 WHERE day = '2020-01-01'",
        "SET time_zone = '+00:00'",
    ];
    sql::run(client, &script).await?;
    for from in ["days a", "days a JOIN days b ON a.n = b.id AND a.day = b.day"] {
        let rows = sql::rows(client, &format!("SELECT a.day, a.at, a.f * 1e0 FROM {from}")).await?;
        ensure!(
            rows == [["2020-01-01", "2019-12-31 18:00:00.5", "1234567.5"]; 2],
            "{from}: {rows:?}"
        );
    }
    Ok(())
}

async fn writes_keep_digits_and_bytes(client: &mut Conn) -> Result<()> {
    let script = [
        "CREATE TABLE source (id INT PRIMARY KEY, f FLOAT, at TIME(3), j JSON) SHARD BY HASH (id)",
        "INSERT INTO source VALUES (1, 1234567.5, '-1:02:03.4', JSON_ARRAY(12345678901234567.80))",
        "UPDATE source SET id = 3",
        "CREATE TABLE target (id INT PRIMARY KEY, f FLOAT, g FLOAT, printed TEXT, at TEXT, \
         s CHAR(1) CHARSET cp932 DEFAULT x'ED40') SHARD BY HASH (id)",
        "CREATE TABLE audit (g FLOAT, s CHAR(1) CHARSET cp932)",
        "CREATE TRIGGER added BEFORE INSERT ON target FOR EACH ROW DELETE FROM audit",
        "CREATE TRIGGER changed BEFORE UPDATE ON target FOR EACH ROW INSERT INTO audit VALUES (NEW.g, OLD.s)",
        "INSERT INTO target (id, f, printed, at) SELECT 1, f, f, at FROM source",
        "UPDATE target SET g = f",
    ];
    sql::run(client, &script).await?;
    let dates = [
        "CREATE TABLE dates (id INT PRIMARY KEY, j JSON) SHARD BY HASH (id)",
        "INSERT INTO dates VALUES (1, JSON_ARRAY(DATE'2020-01-01', '2020-01-01'))",
    ];
    sql::run(client, &dates).await?;
    let types =
        "SELECT JSON_TYPE(JSON_EXTRACT(j, '$[0]')), JSON_TYPE(JSON_EXTRACT(j, '$[1]')) FROM dates";
    let before = sql::rows(client, types).await?;
    sql::run(client, &["UPDATE dates SET id = 3"]).await?;
    ensure!(sql::rows(client, types).await? == before);
    for (query, expected) in [
        ("SELECT j FROM source", "[12345678901234567.80]"),
        (
            "SELECT f * 1e0, g * 1e0, printed, at FROM target",
            "1234567.5 1234567.5 1234570 -01:02:03.400",
        ),
        ("SELECT g * 1e0, HEX(s) FROM audit", "1234567.5 ED40"),
    ] {
        let found = sql::rows(client, query).await?.concat().join(" ");
        ensure!(found == expected, "{query}: {found}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_of_several_packets_changes_its_shard() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let script = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, e ENUM('a'), b LONGBLOB) \
         SHARD BY RANGE (id) (VALUES LESS THAN (2) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        "INSERT INTO d.t VALUES (1, 'a', REPEAT('ab', 9000000))",
        "UPDATE d.t SET id = 2",
    ];
    sql::run(&mut client, &script).await?;
    ensure!(
        sql::value(&mut client, "SELECT id FROM d.t WHERE b = REPEAT('ab', 9000000)").await? == "2"
    );
    Ok(())
}
