//! Triggers, routines and views that differ where a copy is about to take over.

mod slow {
    use crate::{
        durability::exact_moves::{newest_job, steer},
        operations::ends_with,
    };
    use anyhow::{Result, ensure};
    use shardline_tests::{
        UpCluster,
        import::{ImportCommand, Source},
        sql,
    };

    const FUNCTION: &str =
        "CREATE FUNCTION d.fee(amount INT) RETURNS INT DETERMINISTIC RETURN amount DIV 10";
    const TRIGGER: &str =
        "CREATE TRIGGER d.charge BEFORE INSERT ON d.t FOR EACH ROW SET NEW.fee = fee(NEW.amount)";
    const WRONG_FUNCTION: [&str; 2] = [
        "DROP FUNCTION d.fee",
        "CREATE FUNCTION d.fee(amount INT) RETURNS INT DETERMINISTIC RETURN 0",
    ];

    async fn assert_fees(cluster: &UpCluster) -> Result<()> {
        let mut client = cluster.connect().await?;
        let rows = Vec::from_iter((11..=18).map(|id| format!("({id}, 100)"))).join(",");
        sql::run(&mut client, &[format!("INSERT INTO d.t (id, amount) VALUES {rows}")]).await?;
        let fees =
            sql::rows(&mut client, "SELECT fee, d.fee(amount) FROM d.t WHERE id > 10").await?;
        ensure!(fees == [["10", "10"]; 8], "{fees:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_import_cuts_over_only_with_the_programs_of_its_source() -> Result<()> {
        let source = Source::start("d").await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, amount INT, fee INT) COMMENT 'shardline: hash(id)'",
            FUNCTION,
            TRIGGER,
            "CREATE SQL SECURITY INVOKER VIEW d.v AS SELECT id FROM d.t",
        ];
        source.run(&setup).await?;
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let import = ImportCommand::of(&cluster);
        let checked = import.json(&format!("check {}", source.arguments("d"))).await?;
        ensure!(checked["tables"][0]["sharding"].to_string().contains("HASH"), "{checked}");
        import.ends_with(0, &format!("start {} --yes", source.arguments("d"))).await?;

        let programs = "SELECT trigger_name, action_statement FROM information_schema.triggers WHERE trigger_schema = 'd' \
            UNION ALL SELECT routine_name, routine_definition FROM information_schema.routines WHERE routine_schema = 'd' \
            UNION ALL SELECT table_name, view_definition FROM information_schema.views WHERE table_schema = 'd'";
        let wanted = sql::rows(&mut cluster.connect_shard("s1").await?, programs).await?;
        let damages: [&[&str]; 4] = [
            &["DROP TRIGGER d.charge"],
            &["CREATE TRIGGER d.extra BEFORE INSERT ON d.t FOR EACH ROW SET NEW.fee = 0"],
            &WRONG_FUNCTION,
            &["CREATE OR REPLACE VIEW d.v AS SELECT id FROM d.t WHERE id > 1"],
        ];
        for (damage, shards) in
            damages.iter().flat_map(|it| [&["s1"][..], &["s2"], &["s1", "s2"]].map(|on| (it, on)))
        {
            for shard in shards {
                sql::run(&mut cluster.connect_shard(shard).await?, damage).await?;
            }
            // What the proxy shows is replaced at once.
            let (code, _, _) = import.output("verify 1").await?;
            if code != Some(0) {
                let message = import.ends_with(1, "cutover 1 --yes --old-server unchanged").await?;
                ensure!(message.contains("rows or definitions differ"), "{damage:?}: {message}");
                import.ends_with(0, "verify 1 --repair").await?;
            }
            for shard in ["s1", "s2"] {
                let found = sql::rows(&mut cluster.connect_shard(shard).await?, programs).await?;
                ensure!(found == wanted, "{damage:?} on {shards:?}: {shard} has {found:?}");
            }
        }
        import.ends_with(0, "cutover 1 --yes --old-server unchanged").await?;
        assert_fees(&cluster).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_move_stops_if_its_target_would_fire_other_triggers() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let table = "CREATE TABLE d.t (id INT PRIMARY KEY, amount INT, fee INT) SHARD BY HASH (id)";
        sql::run(&mut client, &["CREATE DATABASE d", table, FUNCTION, TRIGGER]).await?;
        let rebalance = async |arguments: &str| {
            let arguments = Vec::from_iter(["rebalance"].into_iter().chain(arguments.split(' ')));
            ends_with(&cluster, 0, &arguments).await
        };
        rebalance("start --table d.t --slots 0-16383 --to s2 --until ready --yes").await?;
        let (job, _) = newest_job(&cluster, "ready").await?;

        for (damage, verb, name) in [
            (&WRONG_FUNCTION[..], "cutover", "function fee"),
            (&["DROP TRIGGER d.charge"], "resume", "trigger charge"),
        ] {
            sql::run(&mut cluster.connect_shard("s2").await?, damage).await?;
            steer(&cluster, verb, &job).await?;
            let (_, outcome) = newest_job(&cluster, "failed").await?;
            ensure!(outcome.contains(&format!("{name} differs between")), "{outcome}");
        }

        rebalance(&format!("cancel {job} --yes")).await?;
        sql::run(&mut client, &["DROP TRIGGER d.charge", "DROP FUNCTION d.fee", FUNCTION, TRIGGER])
            .await?;
        rebalance("start --table d.t --slots 0-16383 --to s2 --until finished --yes").await?;
        assert_fees(&cluster).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_online_alter_does_not_spread_a_damaged_trigger() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let table = "CREATE TABLE d.t (id INT PRIMARY KEY, amount INT, fee INT) SHARD BY HASH (id)";
        sql::run(&mut client, &["CREATE DATABASE d", table, FUNCTION, TRIGGER]).await?;
        let wrong = "CREATE TRIGGER d.charge BEFORE INSERT ON d.t FOR EACH ROW SET NEW.fee = 0";
        sql::run(&mut cluster.connect_shard("s1").await?, &["DROP TRIGGER d.charge", wrong])
            .await?;

        sql::run(&mut client, &["ALTER TABLE d.t MODIFY amount BIGINT ASYNC"]).await?;
        shardline_tests::wait::until("the job fails", shardline_tests::timing::HANG, async || {
            let jobs =
                sql::rows(&mut cluster.connect().await?, "SHOW JOBS").await?.concat().join(" ");
            ensure!(jobs.contains("trigger charge is missing or different on shard s1"), "{jobs}");
            Ok(())
        })
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_import_refuses_definitions_whose_default_collation_would_change() -> Result<()> {
        let source = Source::start("d").await?;
        let setup = [
            "/*M!110200 SET GLOBAL character_set_collations = 'utf8mb4=utf8mb4_bin' */",
            "/*!80000 SET GLOBAL default_collation_for_utf8mb4 = utf8mb4_general_ci */",
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, l CHAR(2) CHARSET latin1, g INT AS (CONVERT(l USING utf8mb4) = 'ss'))",
            "CREATE PROCEDURE d.p() BEGIN DECLARE a CHAR(2) CHARSET utf8mb4 DEFAULT 'A'; SELECT a = 'a'; END",
            "CREATE PROCEDURE d.exact(a CHAR(2) CHARSET utf8mb4 COLLATE utf8mb4_bin) SELECT a = 'a'",
        ];
        source.run(&setup).await?;
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let default = "SELECT COLLATION(CONVERT(_latin1'' USING utf8mb4))";
        // MariaDB 10.11 has only one default.
        let differs = sql::value(&mut source.server.connect().await?, default).await?
            != sql::value(&mut cluster.connect().await?, default).await?;

        let check = format!("check {}", source.arguments("d"));
        let (code, report, _) = ImportCommand::of(&cluster).output(&check).await?;
        ensure!((code != Some(0)) == differs && !report.contains("d.exact"), "{report}");
        for object in ["table d.t", "procedure d.p"] {
            ensure!(report.contains(&format!("The {object} would compare")) == differs, "{report}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_rollback_refuses_definitions_whose_default_collation_would_change() -> Result<()> {
        let source = Source::start("d").await?;
        let setup = [
            "/*M!110200 SET GLOBAL character_set_collations = 'utf8mb4=utf8mb4_bin' */",
            "/*!80000 SET GLOBAL default_collation_for_utf8mb4 = utf8mb4_general_ci */",
            "SET GLOBAL log_bin_trust_function_creators = ON",
            "CREATE DATABASE d CHARSET latin1",
            "CREATE TABLE d.t (id INT PRIMARY KEY, l CHAR(2))",
        ];
        source.run(&setup).await?;
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let (import, mut client) = (ImportCommand::of(&cluster), cluster.connect().await?);
        let default = "SELECT COLLATION(CONVERT(_latin1'' USING utf8mb4))";
        // MariaDB 10.11 has only one default.
        let differs = sql::value(&mut source.server.connect().await?, default).await?
            != sql::value(&mut client, default).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("d"))).await?;

        let compared = "CONVERT(l USING utf8mb4) = 'ss'";
        for (create, drop, name) in [
            (format!("CREATE VIEW d.v AS SELECT {compared} AS c FROM d.t"), "DROP VIEW d.v", "view d.v"),
            (
                "CREATE TRIGGER d.g BEFORE INSERT ON d.t FOR EACH ROW BEGIN DECLARE a CHAR(2) CHARSET utf8mb4; END".to_owned(),
                "DROP TRIGGER d.g",
                "trigger d.g",
            ),
            (format!("ALTER TABLE d.t ADD c INT AS ({compared})"), "ALTER TABLE d.t DROP c", "d.t"),
        ] {
            import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
            sql::run(&mut client, &[create]).await?;
            let (code, _, messages) = import.output("rollback 1 --yes").await?;
            ensure!((code != Some(0) && messages.contains(name)) == differs, "{messages}");
            sql::run(&mut client, &[drop]).await?;
            if differs {
                import.ends_with(0, "rollback 1 --yes").await?;
            }
        }
        Ok(())
    }
}
