//! The strings in a table's expressions and members, and the settings of its triggers, survive every copy.

mod slow {
    use crate::{
        copies::backup::{back_up, restore},
        online_alter::{reach, start, steer},
        operations::ends_with,
    };
    use anyhow::{Context, Result, ensure};
    use mysql_async::Conn;
    use shardline_tests::{UpCluster, server::is_mysql, sql};

    /// Writes rows directly and through a compute server, which needs a copy of the definition.
    async fn assert_kept(client: &mut Conn) -> Result<()> {
        let writes = [
            "DELETE FROM t",
            "INSERT INTO t (id, k) VALUES (1, 1)",
            "INSERT INTO t (id, k) SELECT id + 1, k + 1 FROM t",
            "UPDATE t SET k = k + 7",
        ];
        sql::run(client, &writes).await?;
        let rows = sql::rows(client, "SELECT HEX(s), HEX(g) FROM t").await?;
        ensure!(rows == [["E9", "E9FC"]; 2], "{rows:?}");
        let violation =
            sql::error_of(client, "INSERT INTO t (id, k, s) VALUES (9, 9, '?')").await?;
        ensure!(violation == if is_mysql() { 3819 } else { 4025 });
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn operations_keep_latin1_strings_in_checks_and_generated_columns() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "SET NAMES utf8mb4",
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT PRIMARY KEY, k INT NOT NULL, n INT, \
             s VARCHAR(9) CHARSET latin1 DEFAULT 'é', \
             g VARCHAR(9) CHARSET latin1 AS (CONCAT(s, 'ü')) STORED, \
             CHECK (s IN ('é', 'x'))) SHARD BY HASH (k)",
            "ALTER TABLE t ADD KEY (n)",
        ];
        sql::run(&mut client, &setup).await?;
        assert_kept(&mut client).await.context("altered")?;

        // MySQL cannot alter a table with a CHECK constraint online.
        if !is_mysql() {
            let job = start(&mut client, "ALTER TABLE t MODIFY n BIGINT ASYNC").await?;
            reach(&mut client, &job, "watching").await?;
            assert_kept(&mut client).await.context("altered online")?;
            steer(&mut client, "rollback", &job).await?;
            reach(&mut client, &job, "rolled back").await?;
            assert_kept(&mut client).await.context("reverted")?;
        }

        sql::run(&mut client, &["TRUNCATE t"]).await?;
        assert_kept(&mut client).await.context("truncated")?;
        sql::run(&mut client, &["DROP TABLE t"]).await?;
        ends_with(&cluster, 0, &["table", "undrop", "d.t"]).await?;
        assert_kept(&mut client).await.context("undropped")?;

        let id = back_up(&cluster, &[]).await?;
        let notes: &[&str] = if is_mysql() { &["have generated names"] } else { &[] };
        restore(&cluster, &[&id, "--overwrite"], notes).await?;
        assert_kept(&mut client).await.context("restored")?;
        sql::run(&mut client, &["ALTER TABLE t SHARD BY HASH (id)"]).await?;
        assert_kept(&mut client).await.context("resharded")
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_alter_and_its_revert_keep_empty_and_equal_members() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "SET sql_mode = ''",
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT PRIMARY KEY, n INT, s SET('', 'a'), e ENUM('a', 'A'), z ENUM('é')) \
             SHARD BY HASH (id)",
            "INSERT INTO t VALUES (1, 0, 1, 2, 0), (2, 0, 3, 1, 1)",
        ];
        sql::run(&mut client, &setup).await?;
        let members = [["1", "2", "0"], ["3", "1", "1"]];
        let joined =
            "SELECT b.s + 0, b.e + 0, b.z + 0 FROM t a JOIN t b ON a.id + b.id = 3 ORDER BY b.id";
        ensure!(sql::rows(&mut client, joined).await? == members);

        for (change, read) in [
            ("MODIFY n BIGINT", "s + 0, e + 0, z + 0"),
            ("MODIFY n CHAR(3)", "s + 0, e + 0, z + 0"),
            ("DROP s, DROP e, DROP z", "id * 2 - 1, 3 - id, id - 1"),
        ] {
            let job = start(&mut client, &format!("ALTER TABLE t {change} ASYNC")).await?;
            reach(&mut client, &job, "watching").await?;
            let rows = sql::rows(&mut client, &format!("SELECT {read} FROM t ORDER BY id")).await?;
            ensure!(rows == members, "{change}: {rows:?}");

            sql::run(&mut client, &["UPDATE t SET n = n + 1"]).await?;
            steer(&mut client, "rollback", &job).await?;
            reach(&mut client, &job, "rolled back").await?;
            let rows =
                sql::rows(&mut client, "SELECT s + 0, e + 0, z + 0 FROM t ORDER BY id").await?;
            ensure!(rows == members, "{change}, reverted: {rows:?}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_reshard_follows_rows_whose_key_is_an_invalid_date() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "3"], None).await?;
        let mut client = cluster.connect().await?;
        let days =
            ["0000-00-00", "0000-01-01", "1971-00-00", "1980-05-00", "2020-00-01", "2020-02-31"];
        let rows = days.iter().enumerate().map(|(id, day)| format!("({id}, '{day}', 0)"));
        let setup = [
            "SET sql_mode = 'ALLOW_INVALID_DATES'",
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT PRIMARY KEY, k DATE, v INT)",
            &format!("INSERT INTO t VALUES {}", Vec::from_iter(rows).join(",")),
        ];
        sql::run(&mut client, &setup).await?;
        let job = start(&mut client, "ALTER TABLE t SHARD BY HASH (k) ASYNC").await?;
        reach(&mut client, &job, "watching").await?;
        sql::run(&mut client, &["UPDATE t SET v = 1"]).await?;
        steer(&mut client, "rollback", &job).await?;
        reach(&mut client, &job, "rolled back").await?;
        let found = sql::rows(&mut client, "SELECT k FROM t WHERE v = 1 ORDER BY id").await?;
        ensure!(found.concat() == days, "{found:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_view_on_information_schema_is_restored_and_reaches_a_new_shard() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.ENGINES (engine VARCHAR(9) PRIMARY KEY)",
            "CREATE VIEW d.v AS SELECT engine FROM information_schema.engines WHERE engine = 'InnoDB'",
            "CREATE VIEW d.w AS SELECT COUNT(*) AS n FROM d.v",
        ];
        sql::run(&mut client, &setup).await?;
        let id = back_up(&cluster, &[]).await?;
        restore(&cluster, &[&id, "--overwrite"], &[]).await?;
        ends_with(&cluster, 0, &["shard", "add", "s2", "--local"]).await?;
        for shard in ["s1", "s2"] {
            let count =
                sql::value(&mut cluster.connect_shard(shard).await?, "SELECT n FROM d.w").await?;
            ensure!(count == "1", "{shard}: {count}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_cuts_over_a_table_whose_triggers_have_unusual_modes() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT PRIMARY KEY, n INT, s CHAR(1)) SHARD BY HASH (id)",
            "SET sql_mode = 'EMPTY_STRING_IS_NULL'",
            "CREATE TRIGGER a BEFORE INSERT ON t FOR EACH ROW SET NEW.s = ''",
            "SET sql_mode = 0",
            "CREATE TRIGGER b BEFORE INSERT ON t FOR EACH ROW SET NEW.n = NEW.s IS NULL",
            "SET sql_mode = 'EMPTY_STRING_IS_NULL'",
            "CREATE TRIGGER c BEFORE INSERT ON t FOR EACH ROW SET NEW.n = NEW.n + ('' IS NULL)",
            "SET sql_mode = DEFAULT",
        ];
        sql::run(&mut client, &setup).await?;
        let job = start(&mut client, "ALTER TABLE t MODIFY n BIGINT ASYNC").await?;
        reach(&mut client, &job, "watching").await?;
        sql::run(&mut client, &["INSERT INTO t (id) VALUES (1)"]).await?;
        ensure!(sql::value(&mut client, "SELECT n FROM t").await? == "2");
        Ok(())
    }
}
