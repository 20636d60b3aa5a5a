//! Imports of what old databases have collected: tables of other engines, unlogged changes of
//! definitions, and events.

mod slow {
    use crate::{import::cluster, operations::ends_with};
    use anyhow::{Context, Result, ensure};
    use shardline_tests::{
        UpCluster,
        import::{ImportCommand, Source, compare},
        sql,
        timing::HANG,
        wait,
    };

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_follows_writes_to_aria_tables_and_cross_shard_writes() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let setup = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.a (id INT PRIMARY KEY, v INT) ENGINE=Aria",
            "CREATE TABLE shop.big (id INT PRIMARY KEY, email VARCHAR(9) UNIQUE)",
        ];
        source.run(&setup).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        for id in (0..40).step_by(2) {
            let next = id + 1;
            let writes = [
                format!("INSERT INTO shop.a VALUES ({id}, 1)"),
                format!("INSERT INTO shop.big VALUES ({id}, 'a{id}'), ({next}, 'b{id}')"),
                format!("UPDATE shop.big SET email = 'z{id}' WHERE id = {id}"),
            ];
            source.run(&writes).await?;
        }
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        let (mut old, mut new) = (source.server.connect().await?, cluster.connect().await?);
        ensure!(compare(&mut old, &mut new, "shop").await? == 60);

        sql::run(&mut new, &["DELETE FROM shop.a WHERE id < 10"]).await?;
        import.ends_with(0, "rollback 1 --yes").await?;
        ensure!(sql::value(&mut old, "SELECT COUNT(*) FROM shop.a").await? == "15");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_import_keeps_dropped_defaults_and_rolls_back_nontransactional_tables() -> Result<()>
    {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let setup = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.m (id INT PRIMARY KEY) ENGINE=MyISAM",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, a INT DEFAULT 5, b TEXT)",
            "ALTER TABLE shop.t ALTER a DROP DEFAULT, ALTER b DROP DEFAULT",
            "INSERT INTO shop.m VALUES (1), (2)",
            "INSERT INTO shop.t VALUES (1, 1, 1)",
        ];
        source.run(&setup).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        let cutover = "cutover 1 --old-server unchanged --yes";
        let is_mysql = shardline_tests::server::is_mysql();
        if is_mysql {
            source.run(&["ALTER DATABASE shop READ ONLY = 1"]).await?;
            ensure!(import.ends_with(1, cutover).await?.contains("READ ONLY = 0"));
            source.run(&["ALTER DATABASE shop READ ONLY = 0"]).await?;
        }
        import.ends_with(0, cutover).await?;

        let (mut old, mut new) = (source.server.connect().await?, cluster.connect().await?);
        for column in ["a", "b"] {
            let replace = [format!("REPLACE INTO shop.t (id, {column}) VALUES (1, 1)")];
            assert_eq!(sql::run(&mut new, &replace).await.is_err(), is_mysql);
        }
        let shift = ["UPDATE shop.t SET id = id + 10", "UPDATE shop.m SET id = id + 10"];
        sql::run(&mut new, &shift.repeat(3)).await?;
        import.ends_with(0, "rollback 1 --yes").await?;
        ensure!(sql::value(&mut old, "SELECT SUM(id) FROM shop.m").await? == "63");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_packages_stop_the_cutover_but_not_the_rollback() -> Result<()> {
        let (source, (_cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let package = "CREATE PACKAGE shop.fees AS FUNCTION fee RETURN INT; END";
        source.run(&["CREATE DATABASE shop", "SET sql_mode = ORACLE", package]).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;

        let cutover = "cutover 1 --old-server unchanged --yes";
        let refusal = import.ends_with(1, cutover).await?;
        ensure!(refusal.contains("package shop.fees is left out"), "{refusal}");
        import.ends_with(0, &format!("{cutover} --force")).await?;
        import.ends_with(0, "rollback 1 --yes").await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn another_definition_in_the_copy_stops_the_cutover() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let create = "CREATE TABLE shop.t (id INT PRIMARY KEY, s VARCHAR(9), d DATE DEFAULT '2020-01-01', \
                      fee INT AS (id * 2), CONSTRAINT c CHECK (id > 0)) COLLATE utf8mb4_general_ci";
        let owner = ["CREATE USER owner ACCOUNT LOCK", "GRANT ALL ON shop.* TO owner"];
        source.run(&["CREATE DATABASE shop", create, owner[0], owner[1]]).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        let cutover = "cutover 1 --old-server unchanged --yes";
        let changes = [
            "MODIFY s VARCHAR(9) COLLATE utf8mb4_bin",
            "ALTER d SET DEFAULT '2020-01-02'",
            "MODIFY fee INT AS (id * 3)",
            "DROP CONSTRAINT c, ADD CONSTRAINT e CHECK (id >= 0)",
            "DEFAULT COLLATE utf8mb4_unicode_ci",
            "PARTITION BY HASH (id)",
            "REMOVE PARTITIONING",
        ];
        let periods = ["ADD PERIOD FOR valid (since, until)", "DROP PERIOD FOR valid"];
        let dates = "ALTER TABLE shop.t ADD since DATE NOT NULL DEFAULT '2020-01-01', \
                     ADD until DATE NOT NULL DEFAULT '2021-01-01'";
        source.run(&[dates]).await?;
        for change in changes.into_iter().chain(periods.into_iter().filter(|_| !source.is_mysql)) {
            source.run(&["SET sql_log_bin = 0", &format!("ALTER TABLE shop.t {change}")]).await?;
            let refusal = import.ends_with(1, cutover).await.context(change)?;
            ensure!(refusal.contains("1 rows or definitions differ"), "{change}: {refusal}");
            import.ends_with(0, "verify 1 --repair").await?;
        }

        source
            .run(&["CREATE DEFINER = owner VIEW shop.v AS SELECT id FROM shop.t WHERE id > 5"])
            .await?;
        import.ends_with(0, "verify 1").await?;
        let checked = "ALTER DEFINER = owner VIEW shop.v AS SELECT id FROM shop.t WHERE id > 5 WITH CHECK OPTION";
        source.run(&["SET sql_log_bin = 0", checked]).await?;

        let keys = [
            "CREATE TABLE shop.c (id INT PRIMARY KEY, v INT, CONSTRAINT f1 FOREIGN KEY (v) REFERENCES t (id))",
            "ALTER TABLE shop.c DROP FOREIGN KEY f1, ADD CONSTRAINT f2 FOREIGN KEY (v) REFERENCES t (id)",
        ];
        source.run(&keys[..1]).await?;
        import.ends_with(0, "verify 1").await?;
        source.run(&keys[1..]).await?;

        let rounding = if source.is_mysql { "TRUNCATE" } else { "ROUND" };
        let mode = format!("SET sql_mode = 'TIME_{rounding}_FRACTIONAL'");
        source.run(&[&mode, "ALTER TABLE shop.t ADD at TIME DEFAULT '10:00:00.7'"]).await?;
        import.ends_with(0, cutover).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["INSERT INTO shop.t (id) VALUES (1)"]).await?;
        let row = sql::rows(&mut client, "SELECT fee, d, at FROM shop.t").await?;
        let time = if source.is_mysql { "10:00:00" } else { "10:00:01" };
        ensure!(row == [["3", "2020-01-02", time]], "{row:?}");
        let view = sql::rows(&mut client, "SHOW CREATE VIEW shop.v").await?.concat().concat();
        ensure!(view.contains("CHECK OPTION"), "{view}");
        let indexes = "SELECT index_name FROM information_schema.statistics WHERE table_schema = 'shop' \
                       AND table_name = 'c' AND column_name = 'v'";
        let wanted = sql::rows(&mut source.server.connect().await?, indexes).await?;
        ensure!(sql::rows(&mut client, indexes).await? == wanted, "{wanted:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn daily_events_run_once_and_whole_around_a_cutover_and_a_rollback() -> Result<()> {
        const EVENTS: usize = 6;
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let setup = [
            "SET GLOBAL event_scheduler = ON",
            "CREATE DATABASE shop",
            "CREATE USER owner ACCOUNT LOCK",
            "GRANT ALL ON shop.* TO owner",
            "GRANT PROCESS ON *.* TO migrator",
            "CREATE TABLE shop.run (id INT AUTO_INCREMENT PRIMARY KEY, event INT, step INT)",
        ];
        source.run(&setup).await?;
        import
            .ends_with(0, &format!("start {} --accounts --yes", source.arguments("shop")))
            .await?;

        let mut sides = [source.server.connect().await?, cluster.connect().await?];
        for (at, verb) in ["cutover 1 --old-server unchanged", "rollback 1"].into_iter().enumerate()
        {
            for second in 1..=EVENTS {
                let event = at * EVENTS + second;
                let note =
                    |step: u8| format!("INSERT INTO run (event, step) VALUES ({event}, {step})");
                let create = format!(
                    "CREATE DEFINER = owner EVENT shop.e{event} ON SCHEDULE EVERY 1 DAY \
                     STARTS NOW() + INTERVAL {second} SECOND - INTERVAL 3 DAY \
                     DO BEGIN {}; DO SLEEP({}); {}; END",
                    note(1),
                    if second == EVENTS { 5 } else { 0 },
                    note(2)
                );
                sql::run(&mut sides[at], &[create]).await?;
            }
            import.ends_with(0, &format!("{verb} --yes")).await?;

            let runs = "SELECT COUNT(*), COUNT(DISTINCT event, step) FROM shop.run";
            let runs = sql::rows(&mut sides[1 - at], runs).await?.concat();
            ensure!(runs == vec![(2 * EVENTS * (at + 1)).to_string(); 2], "{verb}: {runs:?}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cutover_of_many_events_fits_between_two_minutes() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let setup = [
            "SET GLOBAL event_scheduler = ON",
            "CREATE DATABASE shop",
            "CREATE USER owner ACCOUNT LOCK",
        ];
        source.run(&setup).await?;
        let create = |at: usize| {
            let schedule = if at == 0 {
                "MINUTE STARTS NOW() - INTERVAL 5 SECOND"
            } else {
                "YEAR STARTS '2037-01-01'"
            };
            format!(
                "CREATE DEFINER = owner EVENT shop.e{at} ON SCHEDULE EVERY 1 {schedule} DO DO 1"
            )
        };
        source.run(&Vec::from_iter((0..150).map(create))).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        let enabled = "SELECT COUNT(*) FROM information_schema.events WHERE status = 'ENABLED'";
        ensure!(sql::value(&mut cluster.connect().await?, enabled).await? == "150");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cutover_stops_only_at_an_event_whose_variables_would_change() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let setup = [
            "SET GLOBAL event_scheduler = ON",
            "CREATE DATABASE shop CHARSET latin1",
            "CREATE USER owner ACCOUNT LOCK",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "CREATE DEFINER = owner EVENT shop.plain ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM t",
            "CREATE DEFINER = owner EVENT shop.typed ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' \
             DO BEGIN DECLARE s VARCHAR(9); END",
            "ALTER DATABASE shop CHARSET utf8mb4",
        ];
        source.run(&setup).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        let cutover = "cutover 1 --old-server unchanged --yes";
        let (code, _, messages) = import.output(cutover).await?;
        ensure!(code != Some(0) && messages.contains("event shop.typed is older"), "{messages}");

        source.run(&["DROP EVENT shop.typed"]).await?;
        import.ends_with(0, cutover).await?;
        let status = "SELECT status FROM information_schema.events WHERE event_schema = 'shop'";
        ensure!(sql::rows(&mut cluster.connect().await?, status).await? == [["ENABLED"]]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_rollback_keeps_the_status_of_events_whose_scheduler_was_off() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let setup = [
            "SET GLOBAL event_scheduler = OFF",
            "CREATE DATABASE shop",
            "CREATE USER owner ACCOUNT LOCK",
        ];
        source.run(&setup).await?;
        let events = ["a", "b", "c", "d"].map(|name| {
            format!(
                "CREATE DEFINER = owner EVENT shop.{name} ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DO 1"
            )
        });
        source.run(&events).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;

        let changes = [
            "ALTER EVENT shop.B DISABLE",
            "ALTER EVENT shop.c ENABLE",
            "ALTER EVENT shop.d ENABLE",
            "ALTER EVENT shop.d DISABLE",
        ];
        sql::run(&mut cluster.connect().await?, &changes).await?;
        import.ends_with(0, "rollback 1 --yes").await?;

        let status = "SELECT status FROM information_schema.events WHERE event_schema = 'shop' \
                      ORDER BY event_name";
        let found = sql::rows(&mut source.server.connect().await?, status).await?.concat();
        ensure!(found == ["ENABLED", "DISABLED", "ENABLED", "DISABLED"], "{found:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_table_with_only_a_unique_key_is_rebalanced_after_the_advised_alter() -> Result<()> {
        let source = Source::start("shop").await?;
        let setup = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (a INT NOT NULL, v INT, UNIQUE (a))",
            "INSERT INTO shop.t VALUES (1, 1), (2, 2), (3, 3), (4, 4), (5, 5), (6, 6)",
        ];
        source.run(&setup).await?;
        let rules = "apiVersion: shardline/v1\nshards: 2\ndatabases:\n  shop:\n    create: false\n    \
                     tables:\n      t: {shard_by: hash(a)}\n";
        let cluster = UpCluster::start(&["--compute", "0"], Some(rules)).await?;
        let (import, arguments) = (ImportCommand::of(&cluster), source.arguments("shop"));
        let report = import.ends_with(0, &format!("check {arguments}")).await?;
        let advice =
            report.split_once("or run ").and_then(|it| it.1.split_once(" after the import"));
        let alter = advice.with_context(|| report.clone())?.0;
        import.ends_with(0, &format!("start {arguments} --yes")).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;

        let mut client = cluster.connect().await?;
        sql::run(&mut client, &[alter, "UPDATE shop.t SET a = a + 100"]).await?;
        import.ends_with(0, "verify 1").await?;
        import.ends_with(0, "finish 1 --yes").await?;
        ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
        ends_with(&cluster, 0, &["rebalance", "start", "--all", "--until", "finished", "--yes"])
            .await?;

        let rows = sql::rows(&mut client, "SELECT * FROM shop.t ORDER BY a").await?;
        assert_eq!(rows, Vec::from_iter((1..=6).map(|it| [it + 100, it].map(|it| it.to_string()))));
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_event_that_is_past_its_time_is_kept_on_both_sides() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let setup = [
            "CREATE DATABASE shop",
            "CREATE USER owner ACCOUNT LOCK",
            "SET timestamp = 1600000000",
            "CREATE DEFINER = owner EVENT shop.once ON SCHEDULE AT '2021-01-01' DISABLE DO DO 1",
        ];
        source.run(&setup).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        let other =
            "CREATE EVENT shop.other ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DISABLE DO DO 1";
        sql::run(&mut cluster.connect().await?, &[other]).await?;
        let names = "SELECT event_name FROM information_schema.events WHERE event_schema = 'shop' ORDER BY 1";
        assert_eq!(sql::rows(&mut cluster.connect().await?, names).await?, [["once"], ["other"]]);

        let status = import.ends_with(0, "rollback 1 --yes").await?;
        ensure!(status.contains("shop.once is past its time"), "{status}");
        let found = sql::rows(&mut source.server.connect().await?, names).await?;
        assert_eq!(found, [["once"], ["other"]]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_a_rollback_keeps_left_out_events_and_privileges_on_routines() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let setup = [
            "SET GLOBAL event_scheduler = ON",
            "CREATE DATABASE shop",
            "CREATE USER app ACCOUNT LOCK",
            "CREATE DEFINER = app PROCEDURE shop.replaced() DO 1",
            "CREATE DEFINER = app PROCEDURE shop.dropped() DO 1",
            "GRANT EXECUTE ON PROCEDURE shop.replaced TO app",
            "GRANT EXECUTE ON PROCEDURE shop.dropped TO app",
            "SET sql_mode = ORACLE",
            "CREATE DEFINER = app EVENT shop.ora ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DO 1",
            "CREATE DEFINER = app EVENT shop.off ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DISABLE DO DO 1",
        ];
        source.run(&setup).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --force --yes").await?;
        let changes = [
            "CREATE OR REPLACE PROCEDURE shop.Replaced() DO 2",
            "DROP PROCEDURE shop.dropped",
            "CREATE PROCEDURE shop.dropped() DO 2",
        ];
        sql::run(&mut cluster.connect().await?, &changes).await?;

        let status = import.ends_with(0, "status 1").await?;
        ensure!(status.matches("it runs on neither side").count() == 1, "{status}");
        let mut old = source.server.connect().await?;
        let enabled = "SELECT event_name FROM information_schema.events WHERE status = 'ENABLED'";
        ensure!(sql::rows(&mut old, enabled).await?.is_empty());

        import.ends_with(0, "rollback 1 --yes").await?;
        assert_eq!(sql::rows(&mut old, enabled).await?, [["ora"]]);
        let granted = "SELECT routine_name FROM mysql.procs_priv WHERE user = 'app'";
        assert_eq!(sql::rows(&mut old, granted).await?, [["replaced"]]);
        let bodies = "SELECT routine_definition FROM information_schema.routines WHERE routine_schema = 'shop'";
        assert_eq!(sql::rows(&mut old, bodies).await?, [["DO 2"], ["DO 2"]]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_a_new_definer_and_an_earlier_collation_reach_the_other_side() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let event = |name: &str| {
            format!(
                "CREATE DEFINER = high EVENT shop.{name} ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' \
                 DO BEGIN DECLARE s VARCHAR(9); END"
            )
        };
        let trigger = |definer: &str| {
            format!(
                "CREATE OR REPLACE DEFINER = {definer} TRIGGER shop.g BEFORE INSERT ON shop.t FOR EACH ROW DO 1"
            )
        };
        let setup = [
            "SET GLOBAL event_scheduler = ON",
            "CREATE DATABASE shop COLLATE latin1_swedish_ci",
            "CREATE USER high IDENTIFIED BY 'a', low IDENTIFIED BY 'a'",
            "GRANT ALL ON shop.* TO high, low",
            "GRANT SET USER ON *.* TO migrator",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            &event("a"),
            &event("b"),
            &event("c"),
            &trigger("high"),
        ];
        source.run(&setup).await?;
        import
            .ends_with(0, &format!("start {} --accounts --yes", source.arguments("shop")))
            .await?;
        source.run(&["ALTER DEFINER = low EVENT shop.a ENABLE"]).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        let definers = "SELECT SUBSTRING_INDEX(definer, '@', 1) FROM information_schema.events \
                        WHERE event_schema = 'shop' ORDER BY event_name";
        let mut client = cluster.connect().await?;
        assert_eq!(sql::rows(&mut client, definers).await?.concat(), ["low", "high", "high"]);

        sql::run(&mut client, &["ALTER DEFINER = low EVENT shop.b ENABLE", &trigger("low")])
            .await?;
        import.ends_with(0, "verify 1").await?;
        let mut old = source.server.connect().await?;
        wait::until("the old server has the definer", HANG, async || {
            let found = sql::rows(&mut source.server.connect().await?, definers).await?.concat();
            ensure!(found == ["low", "low", "high"], "{found:?}");
            Ok(())
        })
        .await?;
        sql::run(&mut client, &["ALTER DATABASE shop COLLATE utf8mb4_bin"]).await?;
        import.ends_with(0, "rollback 1 --yes").await?;

        assert_eq!(sql::rows(&mut old, definers).await?.concat(), ["low", "low", "high"]);
        let of_trigger =
            "SELECT definer FROM information_schema.triggers WHERE trigger_schema = 'shop'";
        assert_eq!(sql::value(&mut old, of_trigger).await?, "low@%");
        let pinned = "SELECT COUNT(*) FROM information_schema.events WHERE status = 'ENABLED' \
                      AND event_definition LIKE '%latin1_swedish_ci%'";
        assert_eq!(sql::value(&mut old, pinned).await?, "3");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_a_rollback_keeps_a_definers_new_host() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let trigger = |name: &str, host: &str| {
            format!(
                "CREATE OR REPLACE DEFINER = job@'{host}' TRIGGER shop.{name} BEFORE INSERT ON shop.t FOR EACH ROW DO 1"
            )
        };
        let setup = [
            "SET GLOBAL event_scheduler = ON",
            "CREATE DATABASE shop",
            "CREATE USER job@'10.1.%' IDENTIFIED BY 'a', job@'10.2.%' IDENTIFIED BY 'a', job IDENTIFIED BY 'a'",
            "GRANT ALL ON shop.* TO job@'10.1.%', job@'10.2.%', job",
            "GRANT SET USER ON *.* TO migrator",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "CREATE DEFINER = job@'10.1.%' EVENT shop.e ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DO 1",
            &trigger("a", "10.1.%"),
            &trigger("b", "10.1.%"),
            &trigger("c", "10.1.%"),
            // These are no accounts.
            &trigger("d", "10.3.0.1"),
            "CREATE DEFINER = gone@x EVENT shop.orphan ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DO 1",
        ];
        source.run(&setup).await?;
        import
            .ends_with(0, &format!("start {} --accounts --yes", source.arguments("shop")))
            .await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;

        let of_events = "SELECT definer FROM information_schema.events ORDER BY event_name";
        assert_eq!(sql::rows(&mut cluster.connect().await?, of_events).await?[1], ["gone@x"]);

        let changes = [
            "ALTER DEFINER = job@'10.2.%' EVENT shop.e ENABLE",
            &trigger("b", "10.2.%"),
            &trigger("c", "%"),
        ];
        sql::run(&mut cluster.connect().await?, &changes).await?;
        import.ends_with(0, "rollback 1 --yes").await?;

        let mut old = source.server.connect().await?;
        let of_triggers = "SELECT definer FROM information_schema.triggers WHERE trigger_schema = 'shop' \
                           ORDER BY trigger_name";
        assert_eq!(
            sql::rows(&mut old, of_triggers).await?.concat(),
            ["job@10.1.%", "job@10.2.%", "job@%", "job@10.3.0.1"]
        );
        assert_eq!(sql::rows(&mut old, of_events).await?.concat(), ["job@10.2.%", "gone@x"]);
        Ok(())
    }
}
