//! Tests changes of the columns of shard keys and global indexes, and changes that cannot be undone.

use super::{MANY_ROWS, ROWS, create, definitions, in_database, load::Load, reach, start, steer};
use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_tests::{UpCluster, sql};

/// Fails unless the index on `s` has exactly the entries of the rows, and rejects a duplicate.
async fn check_index(client: &mut Conn, [id, s]: [&str; 2]) -> Result<()> {
    let rows = sql::rows(client, &format!("SELECT {s}, {id} FROM t ORDER BY 2")).await?;
    let entries = sql::rows(client, "SELECT k1, p1 FROM _shardline_index_1 ORDER BY 2").await?;
    ensure!(rows == entries, "{} rows, {} entries", rows.len(), entries.len());
    let again = format!("INSERT INTO t ({id}, n, {s}) VALUES (999999, 0, 'é1999')");
    ensure!(sql::error_of(client, &again).await? == 1062);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_global_index_is_widened_under_load_and_survives_a_revert() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    create(&mut client, MANY_ROWS).await?;
    sql::run(&mut client, &["ALTER TABLE t ADD UNIQUE u (s)"]).await?;
    let load = Load::start(async || in_database(cluster.connect().await).await, MANY_ROWS).await?;
    load.advance().await?;
    let widen = "ALTER TABLE t MODIFY id BIGINT NOT NULL, MODIFY s VARCHAR(300) NOT NULL";
    let job = start(&mut client, &format!("{widen} ASYNC")).await?;
    reach(&mut client, &job, "watching").await?;
    load.advance().await?;
    steer(&mut client, "rollback", &job).await?;
    reach(&mut client, &job, "rolled back").await?;
    load.advance().await?;
    load.finish(&mut client).await?;

    // The index table is now wider than the table, which cuts both values.
    let long = "x".repeat(30);
    sql::run(
        &mut client,
        &[
            format!("INSERT IGNORE INTO t (id, n, s) VALUES (50000, 0, '{long}')"),
            "INSERT IGNORE INTO t (id, n, s) VALUES (9000000000, 0, 'clipped')".to_owned(),
        ],
    )
    .await?;
    check_index(&mut client, ["id", "s"]).await?;

    let rename = "ALTER TABLE t CHANGE id no BIGINT NOT NULL, CHANGE s mail VARCHAR(40) NOT NULL, \
                  RENAME INDEX u TO of_mail";
    let before = definitions(&mut client, &["t"]).await?;
    let job = start(&mut client, &format!("{rename} ASYNC")).await?;
    reach(&mut client, &job, "watching").await?;
    sql::run(&mut client, &["INSERT INTO t (no, n, mail) VALUES (50001, 0, 'new')"]).await?;
    check_index(&mut client, ["no", "mail"]).await?;
    steer(&mut client, "rollback", &job).await?;
    reach(&mut client, &job, "rolled back").await?;
    ensure!(definitions(&mut client, &["t"]).await? == before, "the names are not reverted");
    ensure!(sql::value(&mut client, "SELECT id FROM t WHERE s = 'new'").await? == "50001");

    sql::run(&mut client, &[rename]).await?;
    let notes = sql::rows(&mut client, "SHOW WARNINGS").await?;
    ensure!(notes.is_empty(), "the table was blocked: {notes:?}");
    sql::run(&mut client, &["INSERT INTO t (no, n, mail) VALUES (9000000000, 0, 'big')"]).await?;
    ensure!(sql::value(&mut client, "SELECT no FROM t WHERE mail = 'big'").await? == "9000000000");
    check_index(&mut client, ["no", "mail"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocking_change_that_cannot_be_undone_fails_on_all_shards_or_none() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    create(&mut client, ROWS).await?;
    sql::run(
        &mut client,
        &[
            "CREATE TABLE one (id INT PRIMARY KEY, n INT NOT NULL, spare INT) SINGLE ON s2",
            "INSERT INTO one VALUES (1, 99999, 1)",
            "ALTER TABLE t ADD price DECIMAL(9,3) NOT NULL DEFAULT 1.234",
            "CREATE TABLE p (id INT PRIMARY KEY) SHARD BY HASH (id) COLOCATE (t)",
            "INSERT INTO p SELECT id FROM t",
        ],
    )
    .await?;
    let mut second = in_database(cluster.connect_shard("s2").await).await?;
    let id = sql::value(&mut second, "SELECT MIN(id) FROM t").await?;
    sql::run(
        &mut client,
        &[
            format!("UPDATE t SET n = 99999 WHERE id = {id}"),
            format!("DELETE FROM p WHERE id = {id}"),
        ],
    )
    .await?;
    let before = definitions(&mut second, &["t", "one"]).await?;
    for (change, expected) in [
        ("t DROP spare, MODIFY n SMALLINT NOT NULL, LOCK=EXCLUSIVE", 1264),
        ("t MODIFY price DECIMAL(9,1) NOT NULL, MODIFY n SMALLINT NOT NULL", 1264),
        ("t DROP spare, ADD FOREIGN KEY (id) REFERENCES p (id)", 1452),
        ("t DROP id, ADD id INT NOT NULL", 1235),
        ("one DROP spare, MODIFY n SMALLINT NOT NULL, LOCK=EXCLUSIVE", 1264),
    ] {
        let error = sql::error_of(&mut client, &format!("ALTER TABLE {change}")).await?;
        ensure!(error == expected, "{change}: {error}");
        for shard in ["s1", "s2"] {
            let mut server = cluster.connect_shard(shard).await?;
            ensure!(definitions(&mut server, &["t", "one"]).await? == before, "{change}: {shard}");
            let left = sql::rows(&mut server, "SHOW TABLES FROM _shardline LIKE 'trial%'").await?;
            ensure!(left.is_empty(), "{left:?}");
        }
    }
    let kept = "SELECT COUNT(*) FROM t WHERE price = 1.234 AND spare = id";
    ensure!(sql::value(&mut client, kept).await? == ROWS.to_string(), "values were lost");
    let fixed =
        ["UPDATE t SET n = id", "ALTER TABLE t DROP spare, MODIFY n SMALLINT, LOCK=EXCLUSIVE"];
    sql::run(&mut client, &fixed).await?;
    ensure!(definitions(&mut second, &["t"]).await?.concat().contains("`n` smallint"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_online_change_keeps_the_index_that_a_reshard_has_left() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    create(&mut client, 10).await?;
    sql::run(&mut client, &["ALTER TABLE t SHARD BY HASH (n)", "ALTER TABLE t SHARD BY HASH (id)"])
        .await?;
    let job = start(&mut client, "ALTER TABLE t MODIFY s VARCHAR(300) NOT NULL ASYNC").await?;
    reach(&mut client, &job, "watching").await.map(drop)
}
