//! The strings in a table's expressions, and the settings of its triggers, survive every copy.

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
