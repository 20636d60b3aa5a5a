//! Writes whose effect on a server does not show in their text must keep indexes and broadcast copies right.

mod slow {
    use crate::operations::ends_with;
    use anyhow::Result;
    use shardline_tests::{UpCluster, server::is_mysql, sql};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_skipped_row_and_a_qualified_function_leave_no_damage() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT PRIMARY KEY, u INT UNIQUE) SHARD BY HASH (id)",
            "INSERT INTO t VALUES (1, 1)",
            "CREATE TRIGGER g BEFORE DELETE ON t FOR EACH ROW SIGNAL SQLSTATE '02TRG'",
            "CREATE TABLE b (id INT PRIMARY KEY, v VARCHAR(60)) BROADCAST",
        ];
        sql::run(&mut client, &setup).await?;

        assert_eq!(sql::error_of(&mut client, "DELETE FROM t WHERE id = 1").await?, 1643);
        assert_eq!(sql::value(&mut client, "SELECT id FROM t WHERE u = 1").await?, "1");
        let schema = if is_mysql() { "" } else { "mariadb_schema." };
        sql::run(&mut client, &[format!("INSERT INTO b VALUES (1, {schema}uuid())")]).await?;
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await.map(drop)
    }
}
