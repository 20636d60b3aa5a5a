//! An index on `DATE(timestamp)` stays usable in its writers' time zone, or the copy is refused.

use super::backup::{back_up, restore};
use crate::operations::ends_with;
use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_tests::{
    UpCluster,
    import::{ImportCommand, Source},
    released::{ALLOW_DECISIONS, BLOCK_DECISIONS},
    server::is_mysql,
    sql,
    timing::HANG,
    wait,
};

fn create(name: &str) -> String {
    format!(
        "CREATE TABLE d.{name} (id INT PRIMARY KEY, n INT, at TIMESTAMP DEFAULT '2020-01-02 05:00', {})",
        if is_mysql() {
            "KEY by_day (n, (DATE(at)))"
        } else {
            "day DATE AS (DATE(at)) VIRTUAL, KEY by_day (n, day)"
        }
    )
}

async fn indexed_ids(client: &mut Conn, table: &str) -> Result<Vec<String>> {
    let day = if is_mysql() { "DATE(at)" } else { "day" };
    let query = format!(
        "SELECT id FROM d.{table} FORCE INDEX (by_day) WHERE n IS NULL AND {day} = '2020-01-02' ORDER BY id"
    );
    Ok(sql::rows(client, &query).await?.concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_index_from_utc_is_moved_or_imported() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let source = Source::start("d").await?;
    source
        .run(&[
            "CREATE DATABASE d",
            "SET time_zone = '+09:00'",
            &create("t"),
            "INSERT INTO d.t (id) VALUES (1)",
        ])
        .await?;
    let report = ImportCommand::of(&cluster)
        .ends_with(5, &format!("start {} --yes", source.arguments("d")))
        .await?;
    ensure!(format!("{report:?}").contains("index 'by_day'"), "{report:?}");

    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["CREATE DATABASE d"]).await?;
    for (table, zone) in [("universal", "+00:00"), ("eastern", "+09:00")] {
        let setup = [
            format!("SET time_zone = '{zone}'"),
            create(table) + " SINGLE ON s1",
            format!("INSERT INTO d.{table} (id) VALUES (1), (2)"),
        ];
        sql::run(&mut client, &setup).await?;
        let moved = sql::run(&mut client, &[format!("ALTER TABLE d.{table} SINGLE ON s2")]).await;
        match moved {
            Ok(()) => ensure!(table == "universal"),
            Err(error) => ensure!(
                table == "eastern" && format!("{error:#}").contains("index 'by_day'"),
                error
            ),
        }
        ensure!(indexed_ids(&mut client, table).await? == ["1", "2"], "{table}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_compensation_and_restore_keep_the_index() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let split =
        " SHARD BY RANGE (id) (VALUES LESS THAN (2) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)";
    let setup = [
        "CREATE DATABASE d",
        "SET time_zone = '+09:00'",
        &(create("t") + split),
        &(create("u") + split),
        "INSERT INTO d.t (id) VALUES (0), (1), (2)",
        "UPDATE d.t SET id = 3 WHERE id = 0",
    ];
    sql::run(&mut client, &setup).await?;
    ensure!(indexed_ids(&mut client, "t").await? == ["1", "2", "3"]);

    let mut anchor = cluster.connect_shard("s1").await?;
    sql::run(&mut anchor, &[BLOCK_DECISIONS]).await?;
    let writes = [
        "SET time_zone = '+00:00'",
        "BEGIN",
        "DELETE FROM d.u",
        "/*M! SET STATEMENT time_zone = '+09:00' FOR */ DELETE /*+ SET_VAR(time_zone = '+09:00') */ FROM d.t",
    ];
    sql::run(&mut client, &writes).await?;
    ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213);
    sql::run(&mut client, &["SET time_zone = '+09:00'"]).await?;
    sql::run(&mut anchor, &[ALLOW_DECISIONS]).await?;
    wait::until("the row is back", HANG, async || {
        sql::value(&mut cluster.connect().await?, "SELECT at FROM d.t WHERE id = 2").await
    })
    .await?;
    ensure!(indexed_ids(&mut client, "t").await? == ["1", "2", "3"]);

    sql::run(&mut client, &["DROP TABLE d.u"]).await?;
    let backup = back_up(&cluster, &[]).await?;
    sql::run(&mut client, &["DROP DATABASE d"]).await?;
    for shard in ["s1", "s2"] {
        sql::run(&mut cluster.connect_shard(shard).await?, &["SET GLOBAL time_zone = '+09:00'"])
            .await?;
    }
    restore(&cluster, &[&backup], &["index 'by_day'", "these have '540, 540'"]).await?;
    ensure!(indexed_ids(&mut client, "t").await? == ["1", "2", "3"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backfill_and_repair_keep_local_days() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let columns = "id INT PRIMARY KEY, j JSON, at TIMESTAMP DEFAULT '2020-01-02 05:00', day DATE AS (DATE(at))";
    let setup = [
        "CREATE DATABASE d",
        "SET time_zone = '+09:00'",
        &format!("CREATE TABLE d.b ({columns} STORED) BROADCAST"),
        "INSERT INTO d.b (id, j) VALUES (1, JSON_ARRAY(1.25)), (2, JSON_ARRAY(1.25)), (3, NULL)",
    ];
    sql::run(&mut client, &setup).await?;
    let mut copy = cluster.connect_shard("s2").await?;
    let state = "SELECT id, day, JSON_TYPE(JSON_EXTRACT(j, '$[0]')) FROM d.b ORDER BY id";
    let before = sql::rows(&mut copy, state).await?;
    let damage = [
        "SET time_zone = '+09:00'",
        "UPDATE d.b SET j = CONCAT(j) WHERE id = 1",
        "DELETE FROM d.b WHERE id > 1",
        "SET time_zone = '+00:00'",
        "INSERT INTO d.b (id) VALUES (3)",
    ];
    sql::run(&mut copy, &damage).await?;
    ends_with(&cluster, 0, &["inspect", "data", "repair", "--from", "s1"]).await?;
    ensure!(sql::rows(&mut copy, state).await? == before);

    let indexed = [
        &format!("CREATE TABLE d.t ({columns} VIRTUAL) SHARD BY HASH (id)"),
        "INSERT INTO d.t (id) VALUES (1)",
        "ALTER TABLE d.t ADD UNIQUE by_day (day)",
    ];
    sql::run(&mut client, &indexed).await?;
    let report = ends_with(&cluster, 1, &["inspect", "data", "repair"]).await?;
    ensure!(report.contains("time zone"), "{report}");
    ensure!(sql::value(&mut client, "SELECT id FROM d.t WHERE day = '2020-01-02'").await? == "1");
    ensure!(sql::error_of(&mut client, "INSERT INTO d.t (id) VALUES (2)").await? == 1062);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_is_not_rolled_back_with_an_index_from_another_zone() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let source = Source::start("d").await?;
    source.run(&["CREATE DATABASE d", &create("t")]).await?;
    let import = ImportCommand::of(&cluster);
    import.ends_with(0, &format!("start {} --yes", source.arguments("d"))).await?;
    import.ends_with(0, "cutover 1 --yes --old-server unchanged").await?;
    let mut client = cluster.connect().await?;
    let writes = [
        "SET time_zone = '+00:00'",
        "INSERT INTO d.t (id) VALUES (2), (3), (4)",
        "SET time_zone = '+09:00'",
        "INSERT INTO d.t (id, at) VALUES (1, '2020-01-02 05:00')",
    ];
    sql::run(&mut client, &writes).await?;
    let (code, out, error) = import.output("rollback 1 --yes").await?;
    ensure!(code != Some(0) && error.contains("index 'by_day' has values"), "{out}{error}");
    sql::run(&mut client, &["DELETE FROM d.t WHERE id = 1"]).await?;
    import.ends_with(0, "rollback 1 --yes").await.map(drop)
}
