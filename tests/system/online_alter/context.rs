//! Changes whose result depends on more than a column's type: on its key, its triggers, its database
//! or the session.

mod slow {
    use crate::online_alter::conversions::Pair;
    use anyhow::{Result, ensure};
    use shardline_tests::{UpCluster, sql, timing::HANG, wait};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_null_in_a_new_primary_key_becomes_zero_without_strict_mode() -> Result<()> {
        let mut pair = Pair::start().await?;
        pair.fill("id INT PRIMARY KEY, v INT", "VALUES (1, 1), (2, NULL)").await?;
        let alter = "ALTER TABLE t DROP PRIMARY KEY, ADD PRIMARY KEY (v)";
        sql::run(&mut pair.proxy, &["SET sql_mode = ''"]).await?;
        assert_eq!(sql::error_of(&mut pair.proxy, &format!("{alter} ASYNC")).await?, 1846);
        sql::run(&mut pair.proxy, &[alter]).await?;
        let rows = sql::rows(&mut pair.proxy, "SELECT * FROM t ORDER BY id").await?;
        assert_eq!(rows, [["1", "1"], ["2", "0"]]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn members_that_become_binary_keep_their_values() -> Result<()> {
        let mut pair = Pair::start().await?;
        let columns = "id INT PRIMARY KEY, n INT, v ENUM('é', 'ü') CHARSET latin1";
        pair.fill(columns, "VALUES (1, 1, 2)").await?;
        let alter = "ALTER TABLE t CONVERT TO CHARACTER SET binary, MODIFY n VARCHAR(5)";
        sql::run(&mut pair.proxy, &["SET sql_mode = ''"]).await?;
        if shardline_tests::server::is_mysql() {
            assert_eq!(sql::error_of(&mut pair.proxy, &format!("{alter} ASYNC")).await?, 1846);
        }
        sql::run(&mut pair.proxy, &[alter]).await?;
        assert_eq!(sql::value(&mut pair.proxy, "SELECT v + 0 FROM t").await?, "2");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_converts_to_the_character_set_of_the_database() -> Result<()> {
        let mut pair = Pair::start().await?;
        for client in [&mut pair.proxy, &mut pair.plain] {
            sql::run(client, &["ALTER DATABASE COLLATE latin1_bin"]).await?;
        }
        pair.fill("id INT PRIMARY KEY, v VARCHAR(5) CHARSET utf8mb3", "VALUES (1, 'ä')").await?;
        assert_eq!(pair.compare("", "CONVERT TO CHARACTER SET DEFAULT").await?, None);
        let stored = "SELECT CONCAT(HEX(v), ' ', COLLATION(v)) FROM t";
        assert_eq!(sql::value(&mut pair.plain, stored).await?, "E4 latin1_swedish_ci");
        assert_eq!(sql::value(&mut pair.proxy, stored).await?, "E4 latin1_swedish_ci");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_an_alter_gives_no_other_timestamp_column_on_update() -> Result<()> {
        let mut pair = Pair::start().await?;
        let columns = "id INT PRIMARY KEY, v INT, booked TIMESTAMP NOT NULL";
        pair.fill(columns, "VALUES (1, 1, '2001-01-01')").await?;
        sql::run(&mut pair.proxy, &["SET explicit_defaults_for_timestamp = 0"]).await?;
        assert_eq!(pair.compare("", "MODIFY v BIGINT COMMENT 'no timestamp'").await?, None);
        sql::run(&mut pair.proxy, &["CREATE INDEX `timestamp` ON t (v)", "UPDATE t SET v = 2"])
            .await?;
        let found = "SELECT YEAR(booked), @@explicit_defaults_for_timestamp FROM t";
        assert_eq!(sql::rows(&mut pair.proxy, found).await?, [["2001", "0"]]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_trigger_blocks_only_the_drop_of_a_column_that_it_names() -> Result<()> {
        let mut pair = Pair::start().await?;
        pair.fill("id INT PRIMARY KEY, v INT, w INT, x INT", "VALUES (1, 1, 1, 1)").await?;
        let trigger = "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET NEW.v = NEW.`X`";
        sql::run(&mut pair.proxy, &[trigger]).await?;
        let named = "ALTER TABLE t MODIFY v BIGINT, DROP x ASYNC";
        assert_eq!(sql::error_of(&mut pair.proxy, named).await?, 1846);
        assert_eq!(pair.compare("", "MODIFY v BIGINT, DROP w").await?, None);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_a_global_setting_gives_no_other_timestamp_column_on_update() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, v INT, booked TIMESTAMP NOT NULL) SHARD BY HASH (id)",
            "INSERT INTO d.t VALUES (1, 1, '2001-01-01'), (2, 1, '2001-01-01'), (3, 1, '2001-01-01')",
        ];
        sql::run(&mut cluster.connect().await?, &setup).await?;
        for shard in ["s1", "s2"] {
            let lax = "SET GLOBAL explicit_defaults_for_timestamp = 0";
            sql::run(&mut cluster.connect_shard(shard).await?, &[lax]).await?;
        }

        let setting = "SELECT @@explicit_defaults_for_timestamp";
        wait::until("the sessions have the new setting", HANG, async || {
            ensure!(sql::value(&mut cluster.connect().await?, setting).await? == "0");
            Ok(())
        })
        .await?;
        let mut client = cluster.connect().await?;
        for change in ["MODIFY v BIGINT", "ADD INDEX (v)", "ADD w INT", "FORCE"] {
            let alter = format!("ALTER TABLE d.t {change}");
            sql::run(&mut client, &[&*alter, "UPDATE d.t SET v = v + 1"]).await?;
            let years = sql::rows(&mut client, "SELECT DISTINCT YEAR(booked) FROM d.t").await?;
            assert_eq!(years, [["2001"]], "{change}");
        }
        assert_eq!(sql::value(&mut client, setting).await?, "0");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_expression_may_qualify_a_column_with_its_table() -> Result<()> {
        let mut pair = Pair::start().await?;
        for added in ["v INT AS (t.a + 1) STORED", "v INT DEFAULT (t.a + 1)"] {
            pair.fill("id INT PRIMARY KEY, a INT, w INT, b INT AS (t.id)", "(id, a) VALUES (1, 1)")
                .await?;
            assert_eq!(pair.compare("", &format!("ADD {added}, MODIFY w BIGINT")).await?, None);
            assert_eq!(sql::value(&mut pair.proxy, "SELECT v FROM t").await?, "2");
        }
        let others = [
            "CREATE TABLE u (id INT PRIMARY KEY, 2fa INT, v INT, CHECK (d.u.id > 0)) PARTITION BY HASH (u.id)",
            "ALTER TABLE u ADD CHECK (u.2fa > 0)",
            "ALTER TABLE u ALTER v SET DEFAULT (u.id + 1)",
            "INSERT INTO u (id, 2fa) VALUES (1, 1)",
        ];
        sql::run(&mut pair.proxy, &others).await?;
        assert_eq!(sql::value(&mut pair.proxy, "SELECT v FROM u").await?, "2");
        Ok(())
    }
}
