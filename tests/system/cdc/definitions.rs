//! A replica builds the cluster's definitions, whatever the settings of the session that made them.

mod slow {
    use crate::{cdc::start, operations::ends_with};
    use anyhow::Result;
    use mysql_async::Conn;
    use shardline_tests::{replica::Replica, sql};

    async fn assert_same_columns(client: &mut Conn, replica: &Replica) -> Result<()> {
        let columns = "SELECT table_name, column_name, column_type, collation_name, column_default, \
                       is_nullable, extra FROM information_schema.columns WHERE table_schema = 'd' ORDER BY 1, 2";
        replica.compare(client, "d").await?;
        let found = sql::rows(&mut replica.server.connect().await?, columns).await?;
        assert_eq!(found, sql::rows(client, columns).await?);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_replica_uses_the_sessions_default_collations_and_checks() -> Result<()> {
        let (cluster, mut client) = start(&["--shards", "2"], &[]).await?;
        let replica = Replica::from_dump(cluster.sql_port(), &["d"], false).await?;
        let script = [
            "USE d",
            "CREATE TABLE usual (id INT KEY, a CHAR(1), b CHAR(1) CHARSET utf16) CHARSET utf8mb4",
            "SET @a = 1 /*M!110800 , character_set_collations = 'utf8mb4=uca1400_as_cs,latin1=latin1_bin' */ \
             /*!80000 , default_collation_for_utf8mb4 = utf8mb4_general_ci */",
            "CREATE TABLE own (id INT KEY, a CHAR(1), b CHAR(1) CHARSET latin1) CHARSET utf8mb4",
            "INSERT INTO own (id) VALUES (1)",
            "/*M! SET check_constraint_checks = 0 */",
            "/*M! ALTER TABLE own ADD CHECK (id > 1) */",
        ];
        sql::run(&mut cluster.connect().await?, &script).await?;
        assert_same_columns(&mut client, &replica).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_revert_ignores_the_settings_of_its_alter() -> Result<()> {
        let (cluster, mut client) = start(&["--shards", "2"], &[]).await?;
        let replica = Replica::from_dump(cluster.sql_port(), &["d"], false).await?;
        let script = [
            "USE d",
            r"CREATE TABLE t (id INT KEY, a VARCHAR(9) DEFAULT 'a\\b', at TIMESTAMP NOT NULL, f FLOAT DEFAULT 1.2345678) SHARD BY HASH (id)",
            "SET sql_mode = 'STRICT_ALL_TABLES,NO_BACKSLASH_ESCAPES', explicit_defaults_for_timestamp = 0",
            "ALTER TABLE t MODIFY a VARCHAR(90), MODIFY at TIMESTAMP NULL ASYNC",
        ];
        sql::run(&mut cluster.connect().await?, &script).await?;
        let job = cluster.catalog().await?.last_ids.job.to_string();
        ends_with(&cluster, 0, &["job", "wait", &job]).await?;
        ends_with(&cluster, 0, &["rebalance", "rollback", &job, "--yes"]).await?;
        assert_same_columns(&mut client, &replica).await?;

        let mut own = replica.server.connect().await?;
        sql::run(&mut own, &["INSERT INTO d.t (id, at) VALUES (1, NOW())"]).await?;
        assert_eq!(sql::value(&mut own, "SELECT f * 1e0 FROM d.t").await?, "1.2345677614212036");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_unique_key_reaches_a_replica_only_if_it_holds() -> Result<()> {
        let (cluster, mut client) = start(&["--shards", "2"], &[]).await?;
        let replica = Replica::from_dump(cluster.sql_port(), &["d"], false).await?;
        sql::run(
            &mut client,
            &["CREATE TABLE parent (id INT KEY) BROADCAST", "INSERT INTO parent VALUES (1)"],
        )
        .await?;
        let mut own = replica.server.connect().await?;
        // MySQL cannot undo a key that may replace the index of a foreign key.
        for (table, more) in [
            ("a", "f FLOAT DEFAULT 1.2345678"),
            ("b", "KEY own (p), FOREIGN KEY (p) REFERENCES parent (id)"),
        ] {
            let script = [
                format!(
                    "CREATE TABLE {table} (id INT KEY, p INT, k INT, {more}) SHARD BY HASH (id)"
                ),
                format!("INSERT INTO {table} (id, p, k) VALUES (1, 1, 1), (2, 1, 2), (3, 1, 1)"),
            ];
            sql::run(&mut client, &script).await?;
            let add = format!("ALTER TABLE {table} ADD UNIQUE added (p, k)");
            let key = format!("SHOW INDEX FROM d.{table} WHERE key_name = 'added'");
            assert_eq!(sql::error_of(&mut client, &add).await?, 1062);
            replica.compare(&mut client, "d").await?;
            assert!(sql::rows(&mut client, &key).await?.is_empty(), "{table}");
            assert!(sql::rows(&mut own, &key).await?.is_empty(), "{table}");

            sql::run(&mut client, &[format!("DELETE FROM {table} WHERE id = 3"), add]).await?;
            replica.compare(&mut client, "d").await?;
            assert_eq!(sql::rows(&mut own, &key).await?[0][1], "0", "{table}");
        }
        Ok(())
    }
}
