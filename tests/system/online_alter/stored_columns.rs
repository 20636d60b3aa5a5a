//! A change that a server makes in place keeps stored generated values, and the numbers of members.

mod slow {
    use crate::online_alter::{fails_with, reach, start, steer};
    use anyhow::Result;
    use shardline_tests::{UpCluster, sql};

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_in_place_changes_stop_in_a_zone_that_computes_other_values() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, s VARCHAR(9) DEFAULT '', e ENUM('a'), ts TIMESTAMP NULL, k DATE AS (ts) STORED)",
            "SET time_zone = '+00:00'",
            "INSERT INTO d.t (id, ts) VALUES (1, '2020-01-01 23:00')",
        ];
        sql::run(&mut client, &setup).await?;

        for change in [
            "RENAME COLUMN ts TO moment",
            "RENAME COLUMN k TO day",
            "MODIFY s VARCHAR(20)",
            "MODIFY e ENUM('a', 'b')",
        ] {
            let alter = format!("ALTER TABLE d.t {change} ASYNC");
            sql::run(&mut client, &["SET time_zone = '+05:00'"]).await?;
            let job = start(&mut client, &alter).await?;
            fails_with(&mut client, &job, "another time zone").await?;
            steer(&mut client, "cancel", &job).await?;
            reach(&mut client, &job, "cancelled").await?;

            sql::run(&mut client, &["SET time_zone = '+00:00'"]).await?;
            let job = start(&mut client, &alter).await?;
            reach(&mut client, &job, "watching").await?;
            steer(&mut client, "rollback", &job).await?;
            reach(&mut client, &job, "rolled back").await?;
        }
        assert_eq!(sql::value(&mut client, "SELECT k FROM d.t").await?, "2020-01-01");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_appended_member_keeps_the_others() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, s SET('', 'x'), e ENUM('a', 'b'))",
            "INSERT IGNORE INTO d.t VALUES (1, 3, 'b'), (2, 1, 'invalid')",
        ];
        sql::run(&mut client, &setup).await?;

        let alter =
            "ALTER TABLE d.t MODIFY s SET('', 'x', 'z'), MODIFY e ENUM('a', 'b', 'c') ASYNC";
        let job = start(&mut client, alter).await?;
        reach(&mut client, &job, "watching").await?;
        let numbers = sql::rows(&mut client, "SELECT s + 0, e + 0 FROM d.t ORDER BY id").await?;
        assert_eq!(numbers, [["3", "2"], ["1", "0"]]);
        Ok(())
    }
}
