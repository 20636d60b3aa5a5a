//! While an import passes statements through, none uses the cluster's copy of the imported database, or the
//! source's copy of another one.

mod slow {
    use crate::import::cluster;
    use anyhow::Result;
    use shardline_tests::{import::Source, sql};

    #[tokio::test(flavor = "multi_thread")]
    async fn the_source_never_answers_for_another_database_of_the_cluster() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let mut client = cluster.connect().await?;
        let ledger = [
            "CREATE DATABASE ledger",
            "CREATE TABLE ledger.t (n INT PRIMARY KEY)",
            "CREATE FUNCTION ledger.total() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM t)",
        ];
        sql::run(&mut client, &ledger).await?;
        sql::run(&mut client, &["CREATE PROCEDURE ledger.pay() INSERT INTO t VALUES (2)"]).await?;
        let fill =
            |n: u32| format!("CREATE PROCEDURE ledger.fill() INSERT INTO shop.t VALUES ({n})");
        sql::run(&mut client, &[fill(20)]).await?;
        source.run(&ledger).await?;
        source
            .run(&[
                &fill(10),
                "CREATE PROCEDURE ledger.pay() INSERT INTO t VALUES (1)",
                "CREATE TABLE ledger.dropped (n INT PRIMARY KEY)",
                "CREATE FUNCTION ledger.gone() RETURNS INT DETERMINISTIC RETURN 1",
                "CREATE DATABASE shop",
                "CREATE TABLE shop.t (n INT PRIMARY KEY)",
            ])
            .await?;
        import.json(&format!("start {} --yes", source.arguments("shop"))).await?;

        sql::run(&mut client, &["USE shop", "CALL ledger.pay"]).await?;
        for (query, expected) in [
            ("SELECT n FROM ledger.t", "2"),
            ("SELECT ledger.total()", "1"),
            ("SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = 'ledger'", "1"),
        ] {
            assert_eq!(sql::value(&mut client, query).await?, expected, "{query}");
        }
        assert_eq!(sql::error_of(&mut client, "SELECT * FROM ledger.dropped").await?, 1146);
        assert_eq!(sql::error_of(&mut client, "SELECT ledger.gone()").await?, 1305);

        sql::run(&mut client, &["BEGIN", "INSERT INTO t VALUES (1)"]).await?;
        assert_eq!(sql::error_of(&mut client, "CALL ledger.fill").await?, 1235);
        sql::run(&mut client, &["COMMIT"]).await?;
        assert_eq!(sql::rows(&mut client, "SELECT n FROM t ORDER BY n").await?, [["1"]]);

        sql::run(&mut client, &["USE ledger"]).await?;
        for statement in [
            "INSERT INTO shop.t VALUES (total())",
            "SELECT ledger.total() FROM shop.t",
            "CREATE TABLE shop.u (PRIMARY KEY (n)) SELECT total() AS n",
            "CREATE TRIGGER shop.t AFTER INSERT ON shop.t FOR EACH ROW DELETE FROM ledger.t",
        ] {
            assert_eq!(sql::error_of(&mut client, statement).await?, 1235, "{statement}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_object_that_uses_an_abandoned_copy_is_an_obstacle() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let audit = ["CREATE DATABASE audit", "CREATE TABLE audit.log (n INT PRIMARY KEY)"];
        sql::run(&mut cluster.connect().await?, &audit).await?;
        source.run(&audit).await?;
        source
            .run(&[
                "CREATE DATABASE shop",
                "CREATE TABLE shop.t (n INT PRIMARY KEY)",
                "CREATE TRIGGER shop.logs AFTER INSERT ON shop.t FOR EACH ROW \
                 INSERT INTO audit.log VALUES (NEW.n)",
            ])
            .await?;

        let check = format!("check {}", source.arguments("shop"));
        let report = import.ends_with(5, &check).await?;
        assert!(report.contains("shop.logs would use the source's database audit"), "{report}");
        source.run(&["DROP DATABASE audit"]).await?;
        import.ends_with(0, &check).await?;

        let child = [
            "SET foreign_key_checks = 0",
            "CREATE TABLE audit.child (n INT PRIMARY KEY, FOREIGN KEY (n) REFERENCES shop.t (n))",
        ];
        sql::run(&mut cluster.connect().await?, &child).await?;
        let report = import.ends_with(5, &check).await?;
        assert!(report.contains("the foreign key of audit.child"), "{report}");

        // One that appears after the start stops the cutover.
        sql::run(&mut cluster.connect().await?, &["DROP TABLE audit.child"]).await?;
        import.json(&format!("start {} --yes", source.arguments("shop"))).await?;
        source.run(&audit).await?;
        let refusal = import.ends_with(1, "cutover 1 --yes").await?;
        assert!(refusal.contains("shop.logs has used the source's database audit"), "{refusal}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_cluster_never_uses_its_copy_or_fires_its_triggers() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        source
            .run(&[
                "CREATE DATABASE shop",
                "CREATE TABLE shop.t (n INT PRIMARY KEY, who TEXT)",
                "CREATE TABLE shop.log (n INT PRIMARY KEY)",
                "CREATE TRIGGER shop.fee BEFORE INSERT ON shop.t FOR EACH ROW \
                 SET NEW.n = NEW.n - 2, NEW.who = @who",
                "CREATE FUNCTION shop.total() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM t)",
            ])
            .await?;
        import.json(&format!("start {} --yes", source.arguments("shop"))).await?;
        let mut client = cluster.connect().await?;
        let mut setup = vec![
            "CREATE DATABASE stage".to_owned(),
            "CREATE TEMPORARY TABLE shop.own (n INT)".to_owned(),
            "INSERT INTO shop.own VALUES (100)".to_owned(),
        ];
        let mut refused = vec![
            "INSERT INTO shop.t (n) SELECT n FROM shop.own".to_owned(),
            "SELECT shop.total() FROM shop.own".to_owned(),
        ];
        for (table, layout) in
            [("a", "SINGLE ON s1"), ("b", "SINGLE ON s2"), ("c", "SHARD BY HASH (n)")]
        {
            setup.extend([
                format!("CREATE TABLE stage.{table} (n INT PRIMARY KEY) {layout}"),
                format!("INSERT INTO stage.{table} VALUES (100)"),
                format!(
                    "CREATE TRIGGER stage.{table} AFTER INSERT ON stage.{table} FOR EACH ROW \
                     INSERT INTO shop.log VALUES (NEW.n)"
                ),
            ]);
            refused.extend([
                format!("INSERT INTO shop.t (n) SELECT n FROM stage.{table}"),
                format!("INSERT INTO stage.{table} VALUES (1)"),
            ]);
        }
        sql::run(&mut client, &setup).await?;

        for statement in refused {
            assert_eq!(sql::error_of(&mut client, &statement).await?, 1235, "{statement}");
        }
        sql::run(&mut client, &["CREATE TEMPORARY TABLE shop.t (n INT)"]).await?;
        for statement in ["SELECT shop.total()", "INSERT INTO shop.log VALUES (1)"] {
            assert_eq!(sql::error_of(&mut client, statement).await?, 1235, "{statement}");
        }
        sql::run(&mut client, &["SELECT * FROM shop.log", "DROP TEMPORARY TABLE shop.t"]).await?;

        let count = "SELECT (SELECT COUNT(*) FROM shop.t) + (SELECT COUNT(*) FROM shop.log)";
        assert_eq!(sql::value(&mut client, count).await?, "0");
        import.json("verify 1").await?;
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_client_gets_no_privilege_of_the_imports_account() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let old = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "CREATE DATABASE hidden",
            "CREATE DATABASE ledger",
            "CREATE TABLE ledger.on_source (id INT PRIMARY KEY)",
            "GRANT SELECT ON *.* TO migrator",
        ];
        source.run(&old).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        let mut root = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE ledger",
            "CREATE TABLE ledger.in_cluster (id INT PRIMARY KEY)",
            "CREATE USER dev IDENTIFIED BY 'long enough 1'",
            "GRANT SELECT, CREATE VIEW ON shop.* TO dev",
            "USE shop",
        ];
        sql::run(&mut root, &setup).await?;
        assert_eq!(sql::rows(&mut root, "SHOW TABLES FROM ledger").await?, [["in_cluster"]]);
        assert_eq!(sql::error_of(&mut root, "SHOW TABLES IN hidden").await?, 1049);

        let login = mysql_async::OptsBuilder::from_opts(root.opts().clone());
        let login = login.user(Some("dev")).pass(Some("long enough 1")).db_name(Some("shop"));
        let mut dev = mysql_async::Conn::new(login).await?;
        for (statement, error) in [
            ("SHOW FULL TABLES FROM hidden", 1044),
            ("SHOW TRIGGERS IN hidden", 1044),
            ("SHOW TABLE STATUS FROM hidden", 1044),
            ("SHOW CREATE DATABASE IF NOT EXISTS hidden", 1044),
            ("CREATE VIEW v AS SELECT id FROM t", 1235),
            ("CREATE SQL SECURITY INVOKER VIEW v AS SELECT CURRENT_USER()", 1235),
        ] {
            assert_eq!(sql::error_of(&mut dev, statement).await?, error, "{statement}");
        }
        assert_eq!(sql::rows(&mut dev, "SHOW TABLES FROM shop").await?, [["t"]]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_imported_account_sees_and_calls_what_it_did() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let old = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "CREATE TABLE shop.secret (id INT PRIMARY KEY)",
            "CREATE USER dev IDENTIFIED BY 'a'",
            "CREATE USER owner ACCOUNT LOCK",
            "GRANT SELECT, TRIGGER ON shop.t TO dev",
            "CREATE DEFINER = owner TRIGGER shop.own BEFORE INSERT ON shop.t FOR EACH ROW DO 1",
            "CREATE DEFINER = owner TRIGGER shop.other BEFORE INSERT ON shop.secret FOR EACH ROW DO 1",
            "CREATE USER caller IDENTIFIED BY 'a'",
            "GRANT EXECUTE ON shop.* TO caller",
            "CREATE DEFINER = owner FUNCTION shop.f() RETURNS INT DETERMINISTIC SQL SECURITY INVOKER RETURN 1",
        ];
        source.run(&old).await?;
        import
            .ends_with(0, &format!("start {} --accounts --yes", source.arguments("shop")))
            .await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;

        let root = cluster.connect().await?;
        let login = |user| {
            let login = mysql_async::OptsBuilder::from_opts(root.opts().clone());
            mysql_async::Conn::new(login.user(Some(user)).pass(Some("a")).db_name(Some("shop")))
        };
        assert_eq!(sql::value(&mut login("caller").await?, "SELECT f()").await?, "1");
        let mut dev = login("dev").await?;
        for (show, name) in [("SHOW TRIGGERS", "own"), ("SHOW TABLE STATUS", "t")] {
            let rows = sql::rows(&mut dev, show).await?;
            assert_eq!(Vec::from_iter(rows.iter().map(|row| &row[0])), [name], "{show}");
        }
        Ok(())
    }
}
