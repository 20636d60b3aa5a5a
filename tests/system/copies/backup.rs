//! Sends the hostile database through backup and restore.

use super::hostile::Hostile;
use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{UpCluster, server::is_mysql, sql, wait};
use std::time::Duration;

pub(super) async fn back_up(cluster: &UpCluster, options: &[&str]) -> Result<String> {
    let made = json(cluster, &[&["backup", "create"], options].concat()).await?;
    Ok(made["id"].as_str().context("an id")?.to_owned())
}

/// Restores a backup, and requires exactly one note with each of these texts.
pub(super) async fn restore(
    cluster: &UpCluster,
    arguments: &[&str],
    expected: &[&str],
) -> Result<()> {
    let done = json(cluster, &[&["restore", "start", "--yes"], arguments].concat()).await?;
    let notes = &done["notes"];
    ensure!(notes.as_array().context("notes")?.len() == expected.len(), "{notes:#}");
    ensure!(expected.iter().all(|text| notes.to_string().contains(text)), "{notes:#}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_is_exact() -> Result<()> {
    let source = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let mut hostile = Hostile::create(&source.options(), &[]).await?;
    let (id, place) =
        (back_up(&source, &[]).await?, source.dir().join("backups").display().to_string());

    let target = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let restored = target.options();
    restore(&target, &[&id, "--from", &place, "--configuration"], &["account root"]).await?;
    hostile.assert_equal(&restored).await.context("restored")?;
    hostile.write(&restored).await.context("restored")?;
    for shard in ["s1", "s2"].into_iter().filter(|_| !is_mysql()) {
        let show = "SHOW CREATE SEQUENCE hostile.countdown";
        let shown = sql::rows(&mut target.connect_shard(shard).await?, show).await?;
        ensure!(shown == sql::rows(&mut source.connect().await?, show).await?, "{shown:?}");
    }

    let id = back_up(&target, &[]).await?;
    let versioned: &[&str] = if is_mysql() { &[] } else { &["not in the recycle bin"] };
    restore(&target, &[&id, "--overwrite"], versioned).await?;
    hostile.write(&restored).await.context("overwritten")?;
    hostile.assert_equal(&restored).await.context("overwritten")?;
    hostile.assert_stale_views_recover(&restored).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overwrite_reissues_no_id_and_names_what_differs() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let client = &mut cluster.connect().await?;
    crate::durability::generated_columns::create_odd_zone(&cluster).await?;
    let mut create = vec![
        "CREATE DATABASE other",
        "CREATE DATABASE d COLLATE latin1_bin",
        "USE d",
        "CREATE USER ann@'10.%' IDENTIFIED BY 'a long password 1'",
        "CREATE DEFINER = ann@'10.%' FUNCTION f(a CHAR(1)) RETURNS TEXT DETERMINISTIC RETURN a",
        "ALTER DATABASE d COLLATE utf8mb4_bin",
        "CREATE TABLE sharded (id INT AUTO_INCREMENT PRIMARY KEY) SHARD BY HASH (id)",
        "CREATE TABLE single (id INT AUTO_INCREMENT PRIMARY KEY)",
        "CREATE TABLE other.child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES d.sharded (id))",
        "INSERT INTO sharded VALUES ()",
        "CREATE TABLE tiny (id TINYINT AUTO_INCREMENT PRIMARY KEY) SHARD BY HASH (id)",
        "INSERT INTO tiny VALUES (), ()",
        "CREATE TABLE names (k VARCHAR(4) CHARSET cp932, b BINARY(2), PRIMARY KEY (k, b)) SHARD BY HASH (k, b)",
        "INSERT INTO names VALUES (_cp932 x'8790', x'ff'), (_cp932 x'ed40', ''), ('表', 1), ('a', 2)",
        "CREATE TABLE days (id INT PRIMARY KEY CHECK (id > 0), code INT UNIQUE, at TIMESTAMP NULL, \
         day DATE AS (DATE(at)) STORED) SHARD BY HASH (id)",
        "CREATE TABLE odd (at TIMESTAMP NULL, clock DATETIME AS (at) STORED)",
        "SET time_zone = 'right/Odd'",
        "INSERT INTO odd (at) VALUES (NOW())",
        "SET time_zone = '+08:00'",
        "INSERT INTO days (id, code, at) VALUES (1, 1, '2020-01-01 02:00:00')",
        "SET GLOBAL event_scheduler = OFF",
        "CREATE EVENT missed ON SCHEDULE AT NOW() + INTERVAL 3 SECOND ON COMPLETION NOT PRESERVE DO DO 1",
    ];
    let mut reads = vec![
        "SHOW CREATE FUNCTION f",
        "SHOW CREATE DATABASE d",
        "SELECT HEX(k), HEX(b) FROM names ORDER BY 1",
        "SELECT HEX(b) FROM names WHERE k = _cp932 x'8790' AND b = x'ff00'",
        "SELECT * FROM days",
    ];
    let mut notes =
        vec!["EVENT d.missed", "references d.sharded: 1;", "FUNCTION d.f", "d.odd (clock)"];
    if is_mysql() {
        notes.push("CHECK constraints of d.days");
    } else {
        create.extend([
            "CREATE SEQUENCE numbers NOCACHE",
            "CREATE TABLE h (id INT PRIMARY KEY, n INT) WITH SYSTEM VERSIONING SHARD BY HASH (id)",
            "INSERT INTO h VALUES (1, 1)",
            "INSERT INTO h VALUES (2, 1)",
            "UPDATE h SET n = 2 WHERE id = 1",
            "DELETE FROM h WHERE id = 2",
            "CREATE TABLE by_txn (n INT, s BIGINT UNSIGNED AS ROW START, e BIGINT UNSIGNED AS ROW END, \
             PERIOD FOR SYSTEM_TIME (s, e)) WITH SYSTEM VERSIONING",
        ]);
        reads.push("SELECT id, n, row_start, row_end FROM h FOR SYSTEM_TIME ALL ORDER BY id, n");
        reads.push("SHOW CREATE TABLE h");
        notes.extend(["d.by_txn (row history)", "not in the recycle bin"]);
    }
    sql::run(client, &create).await?;
    let mut before = Vec::new();
    for query in &reads {
        before.push(sql::rows(client, query).await?);
    }
    let id = back_up(&cluster, &["--database", "d"]).await?;
    ensure!(
        is_mysql() || ends_with(&cluster, 0, &["backup", "show", &id]).await?.contains("history")
    );

    let later = [
        "INSERT INTO sharded VALUES (50000)",
        "INSERT INTO single VALUES (50000)",
        "DELETE FROM single",
        "INSERT INTO other.child VALUES (1), (50000)",
        "DROP USER ann@'10.%'",
        if is_mysql() { "DO 0" } else { "SELECT SETVAL(numbers, 50000)" },
    ];
    sql::run(client, &later).await?;
    wait::until("the event's time has passed", Duration::from_secs(120), async || {
        let due = cluster.catalog().await?.event("d", "missed").context("the event")?.0.next_unix_s;
        ensure!(due < Some(shardline_base::unix_s()));
        Ok(())
    })
    .await?;
    restore(&cluster, &[&id, "--overwrite"], &notes).await?;

    for (query, was) in reads.iter().zip(before) {
        let is = sql::rows(client, query).await?;
        ensure!(is == was, "{was:?} became {is:?}");
    }
    for table in ["sharded", "single"] {
        client.query_drop(format!("INSERT INTO {table} VALUES ()")).await?;
        ensure!(client.last_insert_id() > Some(50_000), "{table}: {:?}", client.last_insert_id());
    }
    client.query_drop("INSERT INTO tiny VALUES ()").await?;
    ensure!(client.last_insert_id() < Some(10), "tiny: {:?}", client.last_insert_id());
    ensure!(is_mysql() || sql::value(client, "SELECT NEXTVAL(numbers)").await? == "50001");
    ensure!(
        sql::value(client, "SELECT status FROM information_schema.events").await? == "DISABLED"
    );
    Ok(())
}

/// `tests/formats/record/backup.sh` wrote both: format 3 with 0.10.0, which could not restore it.
#[tokio::test(flavor = "multi_thread")]
async fn recorded_backups_restore() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let read = "SELECT HEX(t.name), HEX(DEFAULT(mask)), day, d.f() FROM d.t";
    let lacks = ["FUNCTION d.f", "d.t (the time zone"];
    for (format, notes, row) in [
        (3, &lacks[..], ["81E0", "3F01", "2019-12-31", "EFBFBD"]),
        (4, &[], ["8790", "FF01", "2020-01-01", "E9"]),
    ] {
        let from = shardline_formats::fixture::path(&format!("golden/backup-{format}"));
        let id = std::fs::read_dir(&from)?.next().context("a backup")??.file_name();
        let [id, from] = [id.display().to_string(), from.display().to_string()];
        restore(&cluster, &[&id, "--from", &from, "--overwrite"], notes).await?;
        let found = sql::rows(&mut cluster.connect().await?, read).await?;
        ensure!(found == [row], "format {format}: {found:?}");
    }
    Ok(())
}

mod slow {
    use super::{back_up, restore};
    use anyhow::{Result, ensure};
    use shardline_tests::{UpCluster, sql};

    #[tokio::test(flavor = "multi_thread")]
    async fn large_tables_are_read_in_slices_of_any_key() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["CREATE DATABASE d", "USE d"]).await?;
        let ranges = "SHARD BY RANGE (k) (VALUES LESS THAN ('2020-06-01') ON s2, \
                      VALUES LESS THAN (MAXVALUE) ON s1)";
        let tables = [
            (
                "names",
                "VARCHAR(9) CHARSET latin1",
                "CONCAT(ELT(1 + n % 3, 'é', 'E', 'z'), n)",
                "SHARD BY HASH (k)",
            ),
            ("times", "DATETIME(3)", "'2020-01-01 00:00:00.5' + INTERVAL n DAY", ranges),
            ("bytes", "BINARY(16)", "UNHEX(MD5(n))", "SINGLE ON s2"),
        ];
        let numbers = Vec::from_iter((0..360).map(|it| format!("({it})"))).join(",");
        let fill = format!("INSERT INTO numbers VALUES {numbers}");
        sql::run(&mut client, &["CREATE TABLE numbers (n INT PRIMARY KEY) BROADCAST", &fill])
            .await?;
        let mut sums = Vec::new();
        for (name, kind, key, clause) in tables {
            let setup = [
                format!("CREATE TABLE {name} (k {kind} PRIMARY KEY, v LONGBLOB) {clause}"),
                format!("INSERT INTO {name} SELECT {key}, REPEAT(MD5(n), 6400) FROM numbers"),
                format!("ANALYZE TABLE {name}"),
            ];
            sql::run(&mut client, &setup).await?;
            let sum = format!("SELECT COUNT(*), SUM(CRC32(k) ^ CRC32(v)) FROM d.{name}");
            sums.push((sql::rows(&mut client, &sum).await?, sum));
        }

        let id = back_up(&cluster, &[]).await?;
        let manifest =
            std::fs::read(cluster.dir().join("backups").join(&id).join("manifest.json"))?;
        let manifest: serde_json::Value = serde_json::from_slice(&manifest)?;
        for (name, ..) in tables {
            let mut entries = manifest["tables"].as_array().into_iter().flatten();
            let parts = entries.find(|it| it["name"] == name).and_then(|it| it["parts"].as_array());
            // The limit of a file would leave a first one of 64 MiB.
            let is_small = |it: &serde_json::Value| it["text_bytes"].as_u64() < Some(60 << 20);
            ensure!(parts.is_some_and(|it| it.len() > 1 && it.iter().all(is_small)), "{parts:?}");
        }
        sql::run(&mut client, &["DROP DATABASE d"]).await?;
        restore(&cluster, &[&id], &[]).await?;
        for (before, sum) in sums {
            ensure!(sql::rows(&mut client, &sum).await? == before, "{sum}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_overwrite_replaces_programs_with_any_character() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let event = "CREATE EVENT d.e ON SCHEDULE EVERY 1 DAY DO SET @mark = '👍é'";
        sql::run(&mut client, &["SET NAMES utf8mb4", "CREATE DATABASE d", event]).await?;
        let body =
            sql::value(&mut client, "SELECT event_definition FROM information_schema.events")
                .await?;
        ensure!(body == "SET @mark = '?é'", "{body}");
        let own = "SELECT RIGHT(info, 4) FROM information_schema.processlist WHERE info IS NOT NULL AND 'a' <> '👍é'";
        ensure!(sql::value(&mut client, own).await? == "'?é'");

        // Neither database has a table.
        sql::run(&mut client, &["CREATE DATABASE lib", "CREATE PROCEDURE lib.p() SELECT 1"])
            .await?;
        let id = back_up(&cluster, &[]).await?;
        sql::run(&mut client, &["DROP PROCEDURE lib.p", "CREATE PROCEDURE lib.p() SELECT 2"])
            .await?;
        restore(&cluster, &[&id, "--overwrite"], &[]).await?;
        ensure!(sql::value(&mut client, "CALL lib.p()").await? == "1");
        let shown = sql::rows(&mut client, "SHOW CREATE EVENT d.e").await?.concat().concat();
        ensure!(shown.contains("'👍é'"), "{shown}");
        Ok(())
    }
}
