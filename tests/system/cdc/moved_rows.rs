//! Rows that change shards while a reshard keeps unowned copies of them.

mod slow {
    use crate::{
        cdc::{start, values},
        operations::ends_with,
    };
    use anyhow::Result;
    use shardline_tests::{replica::Replica, sql};

    #[tokio::test(flavor = "multi_thread")]
    async fn row_with_several_unique_keys_replaces_only_its_own_copy() -> Result<()> {
        let (cluster, mut client) = start(&["--shards", "2"], &[]).await?;
        let replica = Replica::from_dump(cluster.sql_port(), &["d"], false).await?;
        let script = [
            "CREATE TABLE t (id INT PRIMARY KEY, k INT NOT NULL UNIQUE) SHARD BY RANGE (k) \
             (VALUES LESS THAN (100) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
            &format!("INSERT INTO t VALUES {}", values(1..=20, "# * 10")),
        ];
        sql::run(&mut client, &script).await?;
        let start = "rebalance start --table d.t --range 50..100 --to s2 --until ready --yes";
        ends_with(&cluster, 0, &Vec::from_iter(start.split(' '))).await?;

        sql::run(&mut client, &["UPDATE t SET k = k + 1000 WHERE id IN (5, 6)"]).await?;
        assert_eq!(sql::error_of(&mut client, "UPDATE t SET k = 150 WHERE id = 7").await?, 1062);
        let job = cluster.catalog().await?.last_ids.job.to_string();
        ends_with(&cluster, 0, &["rebalance", "cutover", &job]).await?;
        sql::run(&mut client, &["UPDATE t SET k = 1 WHERE id = 8"]).await?;
        let found = sql::rows(&mut client, "SELECT COUNT(*), SUM(k) FROM t").await?;
        assert_eq!(found, [["20", "4021"]]);
        replica.compare(&mut client, "d").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_row_that_meets_its_copy_is_logged_as_an_insert() -> Result<()> {
        let (cluster, mut client) = start(&["--shards", "2"], &[]).await?;
        let replica = Replica::from_dump(cluster.sql_port(), &["d"], false).await?;
        let script = [
            "CREATE TABLE t (id INT PRIMARY KEY, k INT NOT NULL) SHARD BY HASH (id)",
            "CREATE TABLE notes (id INT PRIMARY KEY, n INT) SHARD BY HASH (id)",
            &format!("INSERT INTO t VALUES {}", values(1..=30, "# + 100")),
            &format!("INSERT INTO notes VALUES {}", values(1..=8, "0")),
            "ALTER TABLE t SHARD BY HASH (k) ASYNC",
        ];
        sql::run(&mut client, &script).await?;
        let job = cluster.catalog().await?.last_ids.job.to_string();
        ends_with(&cluster, 0, &["job", "wait", &job]).await?;

        for round in 0..2 {
            for id in 1..=30 {
                let update = format!("UPDATE t SET k = id * 7 + {round} * 11 WHERE id = {id}");
                sql::run(&mut client, &[update]).await?;
            }
            replica.compare(&mut client, "d").await?;
        }
        let (note, shift) = ("UPDATE notes SET n = n + 1", "UPDATE t SET k = k + 1001");
        let transaction = [
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED",
            "BEGIN",
            note,
            shift,
            "SAVEPOINT s",
            shift,
            "ROLLBACK TO s",
            note,
            shift,
            "COMMIT",
            "REPLACE INTO t SELECT id, k + 3 FROM t",
        ];
        sql::run(&mut client, &transaction).await?;
        replica.compare(&mut client, "d").await?;
        ends_with(&cluster, 0, &["rebalance", "rollback", &job, "--yes"]).await?;
        assert_eq!(sql::value(&mut client, "SELECT COUNT(*) FROM t").await?, "30");
        replica.compare(&mut client, "d").await
    }
}
