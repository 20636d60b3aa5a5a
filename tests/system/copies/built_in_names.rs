//! A stored function with the name of a built-in one is called only by its qualified name.

mod slow {
    use crate::operations::json;
    use anyhow::{Context, Result, ensure};
    use mysql_async::prelude::Queryable;
    use shardline_codec::built_in_functions::Resolution;
    use shardline_tests::{Server, UpCluster, server::is_mysql, sql};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_view_keeps_the_built_in_function_also_after_a_restore() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT PRIMARY KEY) SHARD BY HASH (id)",
            "INSERT INTO t VALUES (5)",
            "CREATE FUNCTION sign(x INT) RETURNS INT DETERMINISTIC RETURN 77",
            "CREATE FUNCTION `day`(x INT) RETURNS INT DETERMINISTIC RETURN 88",
            "CREATE FUNCTION own(x INT) RETURNS INT DETERMINISTIC RETURN 99",
            "CREATE VIEW v AS SELECT sign(id), `sign`(id) b, d.sign(id) c, day(20200103) e, `day`(id) f, own(id) FROM t",
        ];
        sql::run(&mut client, &setup).await?;
        let expected = [["1", "1", "77", "3", "88", "99"]];
        assert_eq!(sql::rows(&mut client, "SELECT * FROM v").await?, expected);

        let backup = json(&cluster, &["backup", "create"]).await?;
        sql::run(&mut client, &["DROP DATABASE d"]).await?;
        json(&cluster, &["restore", "start", backup["id"].as_str().context("no id")?]).await?;
        assert_eq!(sql::rows(&mut client, "SELECT * FROM d.v").await?, expected);
        assert_eq!(sql::value(&mut client, "SELECT `own(id)` FROM d.v").await?, "99");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_function_that_writes_does_not_run_for_a_built_in_call() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT PRIMARY KEY) SHARD BY HASH (id)",
            "INSERT INTO t VALUES (5)",
            "CREATE FUNCTION sign(x INT) RETURNS INT DETERMINISTIC BEGIN DELETE FROM t; RETURN 77; END",
        ];
        sql::run(&mut client, &setup).await?;

        for call in [
            "SELECT sign(3)",
            "SET @a = sign(3)",
            "INSERT INTO t VALUES (sign(3))",
            "UPDATE t SET id = sign(id)",
        ] {
            let refusal = format!("{:?}", sql::run(&mut client, &[call]).await);
            ensure!(refusal.contains("the name of built-in function sign"), "{call}: {refusal}");
        }
        assert_eq!(sql::rows(&mut client, "SELECT * FROM t").await?, [["5"]]);
        assert_eq!(sql::value(&mut client, "SELECT d.sign(3)").await?, "77");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_view_on_a_dropped_function_with_a_keyword_name_can_be_replaced() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY) SHARD BY HASH (id)",
            "INSERT INTO d.t VALUES (5)",
            "CREATE FUNCTION d.`max`(x INT) RETURNS INT DETERMINISTIC RETURN 77",
            "CREATE VIEW d.v AS SELECT d.`max`(id) m FROM d.t",
        ];
        sql::run(&mut client, &setup).await?;
        let backup = json(&cluster, &["backup", "create"]).await?;
        let restore =
            ["restore", "start", backup["id"].as_str().context("no id")?, "--overwrite", "--yes"];

        for change in ["DELETE FROM d.t", "DROP FUNCTION d.`max`"] {
            sql::run(&mut client, &[change]).await?;
            json(&cluster, &restore).await?;
            assert_eq!(sql::rows(&mut client, "SELECT * FROM d.v").await?, [["77"]], "{change}");
        }

        sql::run(&mut client, &["DROP FUNCTION d.`max`"]).await?;
        sql::run(&mut client, &["DROP VIEW d.v"]).await?;
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn every_name_that_the_server_knows_is_resolved() -> Result<()> {
        let server = Server::start().await?;
        let mut client = server.connect().await?;
        let list = if is_mysql() {
            "SELECT word FROM information_schema.keywords UNION SELECT 'get_dd_column_privileges'"
        } else {
            "SELECT word FROM information_schema.keywords \
             UNION SELECT function FROM information_schema.sql_functions UNION SELECT 'uuid'"
        };
        sql::run(&mut client, &["USE information_schema"]).await?;

        for name in sql::rows(&mut client, list).await?.concat() {
            let query = Resolution::query(&format!("{name}()"));
            if let Err(mysql_async::Error::Server(error)) = client.query_drop(query).await {
                ensure!(Resolution::of_error(error.code).is_some(), "{name}: {error}");
            }
        }
        Ok(())
    }
}
