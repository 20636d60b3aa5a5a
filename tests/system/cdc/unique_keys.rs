//! A replica checks unique keys row by row, where the cluster has checked them across shards.

use super::{start, values};
use anyhow::Result;
use shardline_tests::{replica::Replica, sql};

#[tokio::test(flavor = "multi_thread")]
async fn replica_follows_values_that_pass_between_rows() -> Result<()> {
    let (cluster, mut client) = start(&["--shards", "3"], &[]).await?;
    let replica = Replica::from_dump(cluster.sql_port(), &["d"], false).await?;
    let create = "CREATE TABLE t (id INT PRIMARY KEY, k INT, pos INT, name VARCHAR(20), code VARBINARY(20), \
                  UNIQUE (pos), UNIQUE (name(4)), UNIQUE (code(4))) SHARD BY HASH (k)";
    let fill = format!("INSERT INTO t VALUES {}", values(10..=29, "# MOD 7, #, '#aex', '#aex'"));
    sql::run(&mut client, &[create, &fill]).await?;

    for change in [
        "UPDATE t SET pos = pos + 1",
        "UPDATE t SET pos = pos + 7 WHERE k = 3",
        "UPDATE t SET pos = 100 - pos",
        "UPDATE t SET pos = IF(pos = 80, 81, 80) WHERE pos IN (80, 81)",
        "UPDATE t SET name = CONCAT(id + 1, 'AEy'), code = CONCAT(id + 1, 'aey')",
        "UPDATE t SET name = CONCAT(id + 2, 'aéz')",
        "UPDATE t SET pos = pos - 1, k = k + 1",
    ] {
        sql::run(&mut client, &[change]).await?;
        replica.compare(&mut client, "d").await?;
    }

    // Only the first four characters count, under the collation.
    for id in 10..=29 {
        let taken = format!("INSERT INTO t (id, k) VALUES ({id} + 100, {id})");
        let freed = format!("DELETE FROM t WHERE id = {id}");
        let spelling = if id % 2 == 0 { "AE" } else { "àe" };
        let named = format!("UPDATE t SET name = '{}{spelling}!' WHERE id = {id} + 100", id + 2);
        sql::run(&mut client, &["BEGIN", &taken, &freed, &named, "COMMIT"]).await?;
    }
    replica.compare(&mut client, "d").await
}

#[tokio::test(flavor = "multi_thread")]
async fn global_unique_index_on_a_plain_key_is_unique_on_a_replica() -> Result<()> {
    let (cluster, mut client) = start(&["--shards", "2"], &[]).await?;
    let replica = Replica::from_dump(cluster.sql_port(), &["d"], false).await?;
    let statements = [
        "CREATE TABLE t (id INT PRIMARY KEY, mail INT, KEY mail (mail)) SHARD BY HASH (id)",
        "INSERT INTO t VALUES (1, 1), (2, 2)",
        // A restore builds its indexes like this.
        "CREATE UNIQUE INDEX mail ON t (mail) GLOBAL",
    ];
    sql::run(&mut client, &statements).await?;
    replica.compare(&mut client, "d").await?;
    let mut copy = replica.server.connect().await?;
    assert_eq!(sql::error_of(&mut copy, "INSERT INTO d.t VALUES (3, 1)").await?, 1062);
    Ok(())
}
