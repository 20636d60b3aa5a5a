//! Unique values that one transaction frees, and a later one takes on another shard.

mod slow {
    use crate::cdc::start;
    use anyhow::Result;
    use shardline_tests::{replica::Replica, sql};

    const RANGES: &str = "SHARD BY RANGE (k) (VALUES LESS THAN (10) ON s1, \
        VALUES LESS THAN (20) ON s2, VALUES LESS THAN (MAXVALUE) ON s3)";

    #[tokio::test(flavor = "multi_thread")]
    async fn a_deleted_id_is_logged_before_its_reuse_on_another_shard() -> Result<()> {
        let (cluster, mut client) = start(&["--shards", "3"], &[]).await?;
        let replica = Replica::from_dump(cluster.sql_port(), &["d"], false).await?;
        let columns = "(id INT AUTO_INCREMENT PRIMARY KEY, k INT NOT NULL, n INT)";
        sql::run(&mut client, &[format!("CREATE TABLE t {columns} {RANGES}")]).await?;

        let reuses = [
            "INSERT INTO t VALUES (1, #, 0)",
            "REPLACE INTO t VALUES (1, #, 0)",
            "INSERT IGNORE INTO t SELECT 1, #, 0",
            "INSERT INTO t VALUES (1, #, 0) ON DUPLICATE KEY UPDATE n = 1",
            "INSERT INTO t (k, n) VALUES (#, 0); UPDATE t SET id = 1 WHERE k = #",
            "BEGIN; INSERT INTO t VALUES (1, #, 0); UPDATE t SET n = 2 WHERE k = #; COMMIT",
        ];
        for reuse in reuses {
            for key in [25, 5, 15, 5, 25, 15].repeat(3) {
                let script = format!("{reuse}; DELETE FROM t WHERE k = #");
                let script = script.replace('#', &key.to_string());
                sql::run(&mut client, &Vec::from_iter(script.split("; "))).await?;
            }
        }
        sql::run(&mut client, &["INSERT INTO t VALUES (1, 5, 9)"]).await?;
        replica.compare(&mut client, "d").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_an_explicit_id_without_transactions_raises_no_warning() -> Result<()> {
        let (cluster, mut client) = start(&["--shards", "3"], &[]).await?;
        let replica = Replica::from_dump(cluster.sql_port(), &["d"], false).await?;
        let columns = "(id INT AUTO_INCREMENT PRIMARY KEY, k INT NOT NULL) ENGINE=MyISAM";
        let create = format!("CREATE TABLE t {columns} {RANGES}");
        sql::run(&mut client, &[create.as_str(), "INSERT INTO t VALUES (1, 15)"]).await?;
        assert_eq!(client.get_warnings(), 0);
        replica.compare(&mut client, "d").await
    }
}
