//! A definition that the proxy copies keeps the bytes that SHOW CREATE TABLE replaces.

use crate::operations::ends_with;
use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{UpCluster, sql};

const COLUMNS: &str = "e ENUM('ok', '👍') DEFAULT '👍', d VARCHAR(5) DEFAULT '😀', \
                       b BINARY(4) DEFAULT x'ffffff00', f FLOAT DEFAULT 1234567.5";
const VALUES: &str = "DISTINCT HEX(e), HEX(d), HEX(b)";
const EXPECTED: [[&str; 3]; 1] = [["F09F918D", "F09F9880", "FFFFFF00"]];

#[tokio::test(flavor = "multi_thread")]
async fn copied_definitions_keep_their_defaults_and_members() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "SET NAMES utf8mb4",
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE ids (id INT PRIMARY KEY) SHARD BY HASH (id)",
        "INSERT INTO ids VALUES (1), (2), (3), (4)",
    ];
    sql::run(&mut client, &setup).await?;
    for (kind, name, definition) in [
        (
            "",
            "indexed",
            format!("(id INT PRIMARY KEY, k INT UNIQUE, {COLUMNS}) SHARD BY HASH (id)"),
        ),
        ("", "keyless", format!("(id INT, {COLUMNS}) SHARD BY HASH (id)")),
        ("", "alike", "LIKE indexed".to_owned()),
        ("", "selected", "AS SELECT * FROM indexed".to_owned()),
        (
            "",
            "searched",
            format!("(id INT PRIMARY KEY, {COLUMNS}, FULLTEXT (d)) SHARD BY HASH (id)"),
        ),
        ("TEMPORARY", "own", format!("(id INT PRIMARY KEY, {COLUMNS})")),
    ] {
        let create = format!("CREATE {kind} TABLE {name} {definition}");
        let computed = format!("INSERT INTO {name} (id) SELECT id + 1 FROM ids");
        sql::run(&mut client, &[create, computed, format!("INSERT INTO {name} (id) VALUES (9)")])
            .await?;
        for from in [name.to_owned(), format!("{name} t JOIN ids ON t.id > ids.id")] {
            let found = sql::rows(&mut client, &format!("SELECT {VALUES} FROM {from}")).await?;
            ensure!(found == EXPECTED, "{from}: {found:?}");
        }
    }
    // MariaDB itself rounds this default in CREATE TABLE .. LIKE and in ALTER TABLE.
    ensure!(
        sql::value(&mut client, "SELECT f * 1e0 FROM indexed WHERE id = 9").await? == "1234567.5"
    );

    ends_with(&cluster, 0, &["table", "retention", "--free-percent-min", "0"]).await?;
    sql::run(
        &mut client,
        &[
            "ALTER TABLE indexed ADD n INT",
            "DROP TABLE indexed, keyless, alike, selected, searched",
        ],
    )
    .await?;
    ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
    ends_with(&cluster, 0, &["table", "undrop", "d.indexed"]).await?;
    let mut added = cluster.connect_shard("s3").await?;
    sql::run(&mut added, &["INSERT INTO d.indexed (id) VALUES (1)"]).await?;
    ensure!(sql::rows(&mut added, &format!("SELECT {VALUES} FROM d.indexed")).await? == EXPECTED);

    sql::run(&mut client, &["SET NAMES latin1"]).await?;
    client
        .query_drop(&b"CREATE TABLE l (id INT, d CHAR(2) DEFAULT '\xe9') SHARD BY HASH (id)"[..])
        .await?;
    sql::run(&mut client, &["INSERT INTO l (id) VALUES (1)"]).await?;
    ensure!(sql::value(&mut client, "SELECT HEX(d) FROM l").await? == "C3A9");
    ensure!(sql::error_of(&mut client, "CREATE TABLE m AS SELECT * FROM indexed").await? == 1235);
    Ok(())
}
