//! The names in imported definitions mean the same functions, accounts and databases as before.

mod slow {
    use crate::import::cluster;
    use anyhow::{Result, ensure};
    use shardline_tests::{import::Source, server::mysql_programs, sql};

    const CUTOVER: &str = "cutover 1 --old-server unchanged --yes";

    #[tokio::test(flavor = "multi_thread")]
    async fn functions_that_only_mysql_or_only_mariadb_has_built_in_are_named() -> Result<()> {
        let source = Source::start_of(mysql_programs()?, "shop", 500, Vec::new());
        let (source, (_cluster, import)) = tokio::try_join!(source, cluster(1))?;
        let function =
            "CREATE FUNCTION shop.add_months(d DATE, n INT) RETURNS DATE DETERMINISTIC RETURN d";
        let schema = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "CREATE PROCEDURE shop.p() SELECT IS_UUID('a'), CAST(1 AS DATETIME(6)), SIGN(1)",
            function,
        ];
        source.run(&schema).await?;
        let arguments = source.arguments("shop");

        let checked = import.ends_with(5, &format!("check {arguments}")).await?;
        ensure!(
            checked.contains("Calls of shop.add_months would run another function"),
            "{checked}"
        );
        ensure!(
            checked.contains("calls IS_UUID()") && checked.matches("shards lack.").count() == 1,
            "{checked}"
        );

        source.run(&["DROP FUNCTION shop.add_months"]).await?;
        import.ends_with(0, &format!("start {arguments} --follow-only --yes")).await?;
        source.run(&[function]).await?;
        let refusal = import.ends_with(1, CUTOVER).await?;
        ensure!(refusal.contains("add_months"), "{refusal}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn missing_definers_keep_their_hosts_and_what_a_pattern_gives_them() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let schema = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "CREATE USER core@'%' IDENTIFIED BY 'a', core@'10.%' IDENTIFIED BY 'a'",
            "GRANT SELECT, EXECUTE ON shop.* TO core@'%'",
            "CREATE DEFINER = core@localhost PROCEDURE shop.matched() SELECT COUNT(*) FROM shop.t",
            "CREATE DEFINER = core@localhost PROCEDURE shop.denied() DELETE FROM shop.t",
            "CREATE DEFINER = gone@'10.%' PROCEDURE shop.orphaned() DO 1",
        ];
        source.run(&schema).await?;
        import
            .ends_with(0, &format!("start {} --follow-only --yes", source.arguments("shop")))
            .await?;
        import.ends_with(0, CUTOVER).await?;

        for mut client in [source.server.connect().await?, cluster.connect().await?] {
            assert_eq!(sql::value(&mut client, "CALL shop.matched()").await?, "0");
            for (call, error) in [("CALL shop.denied()", "1142"), ("CALL shop.orphaned()", "1449")]
            {
                let result = format!("{:?}", sql::run(&mut client, &[call]).await);
                ensure!(result.contains(error), "{call}: {result}");
            }
            let repair = [
                "CREATE USER gone@'10.%'",
                "GRANT EXECUTE ON shop.* TO gone@'10.%'",
                "CALL shop.orphaned()",
            ];
            sql::run(&mut client, &repair).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn ties_to_the_clusters_other_databases_stop_a_rollback() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
        import
            .ends_with(0, &format!("start {} --follow-only --yes", source.arguments("shop")))
            .await?;
        import.ends_with(0, CUTOVER).await?;
        let mut client = cluster.connect().await?;
        let ties = [
            "CREATE DATABASE cards",
            "CREATE TABLE cards.c (id INT PRIMARY KEY, CONSTRAINT f FOREIGN KEY (id) REFERENCES shop.t (id))",
            "CREATE TRIGGER shop.g AFTER INSERT ON shop.t FOR EACH ROW INSERT INTO cards.c VALUES (NEW.id)",
        ];
        sql::run(&mut client, &ties).await?;

        for (object, remedy) in [
            ("a foreign key of cards.c", "ALTER TABLE cards.c DROP FOREIGN KEY f"),
            ("trigger shop.g uses the database cards", "DROP TRIGGER shop.g"),
        ] {
            let refusal = import.ends_with(1, "rollback 1 --yes").await?;
            ensure!(refusal.contains(object), "{refusal}");
            sql::run(&mut client, &[remedy]).await?;
        }
        import.ends_with(0, "rollback 1 --yes").await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_database_is_found_in_latin1_in_strings_and_in_a_merge_table() -> Result<()> {
        let (source, (_cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        // As latin1, the bytes of é are the two letters of the database's name.
        let schema = [
            "CREATE DATABASE shop",
            "CREATE DATABASE `Ã©`",
            "CREATE TABLE shop.m (id INT PRIMARY KEY) ENGINE = MyISAM",
            "CREATE TABLE `Ã©`.merged (id INT PRIMARY KEY) ENGINE = MERGE UNION = (shop.m)",
            "CREATE PROCEDURE `Ã©`.nightly() CALL run_sql('DELETE FROM shop.m')",
            "GRANT ALL ON *.* TO migrator",
            "SET NAMES latin1",
            "CREATE PROCEDURE shop.p() DELETE FROM `é`.merged",
        ];
        source.run(&schema).await?;

        let checked = import.ends_with(0, &format!("check {}", source.arguments("shop"))).await?;
        for tie in ["Ã©.merged uses", "Ã©.nightly uses", "shop.p uses the database Ã©"] {
            ensure!(checked.contains(tie), "{checked}");
        }
        Ok(())
    }
}
