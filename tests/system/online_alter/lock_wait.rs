//! The servers' own online DDL does not wait for a transaction without limit.

mod slow {
    use anyhow::Result;
    use shardline_tests::{UpCluster, sql, timing::HANG, wait};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_new_index_gives_way_to_a_transaction_that_needs_a_second_connection() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let (mut writer, mut changer) = (cluster.connect().await?, cluster.connect().await?);
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, v INT, w INT) SHARD BY HASH (id)",
            "INSERT INTO d.t (id, v) VALUES (1, 1), (2, 2), (3, 3), (4, 4), (5, 5), (6, 6)",
            "BEGIN",
            "UPDATE d.t SET w = 1",
        ];
        sql::run(&mut writer, &setup).await?;

        let write = async {
            let waits = "SELECT 1 FROM information_schema.processlist WHERE state LIKE 'Waiting for table%'";
            wait::until("the DDL waits", HANG, async || {
                sql::value(&mut cluster.connect_shard("s1").await?, waits).await
            })
            .await?;
            sql::run(&mut writer, &["UPDATE d.t SET w = 2 ORDER BY v LIMIT 3"]).await
        };
        let (error, ()) =
            tokio::try_join!(sql::error_of(&mut changer, "ALTER TABLE d.t ADD INDEX (v)"), write)?;
        assert_eq!(error, 1205);
        sql::run(&mut writer, &["COMMIT"]).await?;
        assert_eq!(sql::value(&mut writer, "SELECT SUM(w) FROM d.t").await?, "9");
        Ok(())
    }
}
