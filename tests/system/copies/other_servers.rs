//! A copy onto a server of another version or configuration stops if it would not be exact, and one under
//! a session's own default collations uses them.

mod slow {
    use crate::{
        online_alter::{reach, start},
        operations::{ends_with, json},
    };
    use anyhow::{Context, Result, ensure};
    use shardline_local::settings::ServerTuning;
    use shardline_tests::{
        Server, UpCluster,
        server::{is_mysql, mysql_programs},
        sql,
    };

    const ONE_SHARD: [&str; 4] = ["--shards", "1", "--compute", "0"];

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restore_from_mariadb_fails_if_mysql_would_change_a_value() -> Result<()> {
        let source = UpCluster::start(&ONE_SHARD, None).await?;
        let setup = [
            "CREATE DATABASE d COLLATE utf8mb4_general_ci",
            "CREATE TABLE d.t (id INT PRIMARY KEY, v TIME(6), g INT AS (id + 1) STORED, f DOUBLE)",
            "INSERT INTO d.t (id, v, f) VALUES (1, '838:59:59.999999', 1.234)",
            // Neither the generated column nor these digits explain the difference.
            "ALTER TABLE d.t MODIFY f DOUBLE(8,2)",
        ];
        sql::run(&mut source.connect().await?, &setup).await?;
        let place = source.dir().join("kept").display().to_string();
        let backup = json(&source, &["backup", "create", "--to", &place]).await?;

        let mysqld = mysql_programs()?.server.display().to_string();
        let target =
            UpCluster::start(&[&ONE_SHARD[..], &["--mariadbd", &mysqld]].concat(), None).await?;
        let id = backup["id"].as_str().context("no id")?;
        let refusal =
            ends_with(&target, 1, &["restore", "start", id, "--from", &place, "--yes"]).await?;
        ensure!(refusal.contains("cannot store some values of d.t in column v"), "{refusal}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restore_from_mysql_keeps_the_behavior_of_programs() -> Result<()> {
        let mysqld = mysql_programs()?.server.display().to_string();
        let source =
            UpCluster::start(&[&ONE_SHARD[..], &["--mariadbd", &mysqld]].concat(), None).await?;
        let setup = [
            "SET NAMES utf8mb4 COLLATE utf8mb4_general_ci",
            "CREATE DATABASE d COLLATE utf8mb4_general_ci",
            "CREATE FUNCTION d.f() RETURNS INT DETERMINISTIC BEGIN RETURN 100 /*M! +5 */; END",
            "CREATE FUNCTION d.g() RETURNS TIME DETERMINISTIC RETURN '10:00:00.9'",
            "CREATE TABLE d.place (id INT PRIMARY KEY, g POINT SRID 4326)",
            "CREATE DATABASE e COLLATE utf8mb4_0900_as_cs",
        ];
        sql::run(&mut source.connect().await?, &setup).await?;
        let place = source.dir().join("kept").display().to_string();
        let backup = json(&source, &["backup", "create", "--to", &place]).await?;

        let target = UpCluster::start(&ONE_SHARD, None).await?;
        let id = backup["id"].as_str().context("no id")?;
        let refusal =
            ends_with(&target, 1, &["restore", "start", id, "--from", &place, "--yes"]).await?;
        ensure!(refusal.contains("nothing was changed: database e has the collation"), "{refusal}");

        let backup =
            json(&source, &["backup", "create", "--database", "d", "--to", &place]).await?;
        let id = backup["id"].as_str().context("no id")?;
        let restored = json(&target, &["restore", "start", id, "--from", &place, "--yes"]).await?;
        ensure!(restored["notes"].to_string().contains("TABLE d.place loses"), "{restored}");
        assert_eq!(
            sql::rows(&mut target.connect().await?, "SELECT d.f(), d.g()").await?,
            [["100", "10:00:01"]]
        );
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restore_from_mysql_loses_json_types_only_by_force() -> Result<()> {
        let mysqld = mysql_programs()?.server.display().to_string();
        let source =
            UpCluster::start(&[&ONE_SHARD[..], &["--mariadbd", &mysqld]].concat(), None).await?;
        let setup = [
            "CREATE DATABASE d COLLATE utf8mb4_general_ci",
            "CREATE TABLE d.plain (id INT PRIMARY KEY, j JSON)",
            r#"INSERT INTO d.plain VALUES (1, '[1.25, 0.12345678901234568, 5000000000, "2020-01-02"]'), (2, NULL)"#,
            "CREATE TABLE d.computed (id INT PRIMARY KEY, day DATE, j JSON AS (JSON_ARRAY(day)))",
            "INSERT INTO d.computed (id, day) VALUES (1, '2020-01-02')",
            "CREATE TABLE d.typed (id INT PRIMARY KEY, j JSON)",
            "INSERT INTO d.typed VALUES (1, '[]'), (2, JSON_OBJECT('amount', 1.50))",
        ];
        sql::run(&mut source.connect().await?, &setup).await?;
        let place = source.dir().join("kept").display().to_string();
        let backup = json(&source, &["backup", "create", "--to", &place]).await?;

        let target = UpCluster::start(&ONE_SHARD, None).await?;
        let restore = [
            "restore",
            "start",
            backup["id"].as_str().context("no id")?,
            "--from",
            &place,
            "--yes",
        ];
        let refusal = ends_with(&target, 1, &restore).await?;
        ensure!(
            refusal.contains("loses the JSON_TYPE") && refusal.contains("(2 such"),
            "{refusal}"
        );
        let mut client = target.connect().await?;
        ensure!(sql::rows(&mut client, "SHOW DATABASES LIKE 'd'").await?.is_empty());

        ends_with(&target, 0, &[&restore[..], &["--force"]].concat()).await?;
        assert_eq!(
            sql::value(&mut client, "SELECT j FROM d.typed WHERE id = 2").await?,
            r#"{"amount": 1.50}"#
        );
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restore_on_mysql_keeps_the_collation_of_a_parameter() -> Result<()> {
        let mysqld = mysql_programs()?.server.display().to_string();
        let cluster =
            UpCluster::start(&[&ONE_SHARD[..], &["--mariadbd", &mysqld]].concat(), None).await?;
        let setup = [
            "CREATE DATABASE d COLLATE utf8mb4_general_ci",
            "CREATE DATABASE other COLLATE utf8mb4_unicode_ci",
            "USE other",
            "CREATE FUNCTION d.g(x CHAR(5) BINARY) RETURNS TEXT DETERMINISTIC RETURN COLLATION(x)",
            "SET default_collation_for_utf8mb4 = utf8mb4_general_ci",
            "CREATE FUNCTION d.f(x VARCHAR(9) CHARSET utf8mb4) RETURNS TEXT DETERMINISTIC RETURN COLLATION(x)",
        ];
        sql::run(&mut cluster.connect().await?, &setup).await?;
        let backup = json(&cluster, &["backup", "create"]).await?;
        let mut client = cluster.connect().await?;
        let query = "SELECT d.f('a'), d.g('a')";
        let before = sql::rows(&mut client, query).await?;
        sql::run(&mut client, &["DROP DATABASE d"]).await?;
        ends_with(&cluster, 0, &["restore", "start", backup["id"].as_str().context("no id")?])
            .await?;
        assert_eq!(before, [["utf8mb4_general_ci", "utf8mb4_unicode_ci"]]);
        assert_eq!(sql::rows(&mut client, query).await?, before);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_function_that_mysql_has_built_in_is_restored_only_by_force() -> Result<()> {
        let source = UpCluster::start(&ONE_SHARD, None).await?;
        let setup = [
            "CREATE DATABASE d COLLATE utf8mb4_general_ci",
            "CREATE FUNCTION d.sign(x INT) RETURNS INT DETERMINISTIC RETURN 7",
            "CREATE FUNCTION d.is_uuid(x INT) RETURNS INT DETERMINISTIC RETURN 7",
        ];
        sql::run(&mut source.connect().await?, &setup).await?;
        let place = source.dir().join("kept").display().to_string();
        let backup = json(&source, &["backup", "create", "--to", &place]).await?;

        let mysqld = mysql_programs()?.server.display().to_string();
        let target =
            UpCluster::start(&[&ONE_SHARD[..], &["--mariadbd", &mysqld]].concat(), None).await?;
        let restore = [
            "restore",
            "start",
            backup["id"].as_str().context("no id")?,
            "--from",
            &place,
            "--yes",
        ];
        let refusal = ends_with(&target, 1, &restore).await?;
        ensure!(
            refusal.contains("FUNCTION d.is_uuid is hidden") && refusal.contains("(1 such"),
            "{refusal}"
        );
        json(&target, &[&restore[..], &["--force"]].concat()).await?;
        assert_eq!(sql::value(&mut target.connect().await?, "SELECT d.is_uuid(1)").await?, "7");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_with_other_default_collations_restores_only_by_force() -> Result<()> {
        let cluster = UpCluster::start(&ONE_SHARD, None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE FUNCTION d.f() RETURNS INT RETURN LENGTH(CONVERT('a' USING utf8))",
        ];
        sql::run(&mut client, &setup).await?;
        let backup = json(&cluster, &["backup", "create"]).await?;
        let id = backup["id"].as_str().context("no id")?;
        sql::run(&mut client, &["DROP DATABASE d"]).await?;
        sql::run(&mut cluster.connect_shard("s1").await?, &["SET GLOBAL old_mode = ''"]).await?;

        let refusal = ends_with(&cluster, 1, &["restore", "start", id]).await?;
        ensure!(refusal.contains("FUNCTION d.f compares strings differently"), "{refusal}");
        ensure!(sql::rows(&mut client, "SHOW DATABASES LIKE 'd'").await?.is_empty());
        let restored = json(&cluster, &["restore", "start", id, "--force"]).await?;
        ensure!(restored["notes"].to_string().contains("FUNCTION d.f"), "{restored}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_trigger_that_calls_a_function_is_restored_without_their_definer() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let setup = [
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT PRIMARY KEY, v INT) SHARD BY HASH (id)",
            "CREATE TABLE rates (rate INT PRIMARY KEY) BROADCAST",
            "CREATE VIEW best AS SELECT MAX(rate) AS rate FROM rates",
            "CREATE FUNCTION e(x INT) RETURNS INT READS SQL DATA RETURN x * (SELECT rate FROM best)",
            "CREATE FUNCTION f(x INT) RETURNS INT DETERMINISTIC RETURN e(x)",
            "CREATE PROCEDURE p() DO f(1)",
            "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW BEGIN SET NEW.v = f(1); CALL p(); END",
        ];
        sql::run(&mut cluster.connect().await?, &setup).await?;

        // The temporary cluster has no account root.
        let backup = json(&cluster, &["backup", "create"]).await?;
        let id = backup["id"].as_str().context("no id")?;
        ends_with(&cluster, 0, &["backup", "verify", id, "--restore"]).await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_with_other_default_collations_is_not_added() -> Result<()> {
        let cluster = UpCluster::start(&ONE_SHARD, None).await?;
        let tuning =
            ServerTuning { options: vec!["--old-mode=".to_owned()], ..ServerTuning::default() };
        let server = Server::start_with(tuning, 9).await?;
        let password = std::fs::read_to_string(cluster.dir().join("backend.password"))?;
        let account = format!("SET PASSWORD = PASSWORD('{}')", password.trim());
        sql::run(&mut server.connect().await?, &[account]).await?;

        let address = format!("127.0.0.1:{}", server.port());
        let refusal =
            ends_with(&cluster, 5, &["shard", "add", "s2", "--primary", &address]).await?;
        ensure!(refusal.contains("default collation of utf8 is utf8mb4_"), "{refusal}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_online_alter_computes_with_the_default_collation_of_its_session() -> Result<()> {
        let cluster = UpCluster::start(&ONE_SHARD, None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, n INT)",
            "INSERT INTO d.t VALUES (1, 1)",
            // MariaDB 10.11 has that default already.
            if is_mysql() {
                "SET default_collation_for_utf8mb4 = utf8mb4_general_ci"
            } else {
                "SET @a = 1 /*M!110800 , character_set_collations = '' */"
            },
        ];
        sql::run(&mut client, &setup).await?;

        let alter =
            "ALTER TABLE d.t ADD e INT DEFAULT (_utf8mb4'ß' = _utf8mb4'ss'), MODIFY n BIGINT ASYNC";
        let job = start(&mut client, alter).await?;
        reach(&mut client, &job, "watching").await?;
        assert_eq!(sql::value(&mut client, "SELECT e FROM d.t").await?, "0");
        Ok(())
    }
}
