//! Stored programs are changed or run while an import switches sides.

mod slow {
    use crate::import::cluster;
    use anyhow::Result;
    use futures_util::future::try_join_all;
    use shardline_tests::{
        UpCluster,
        import::{ImportCommand, Source},
        sql,
    };
    use std::sync::atomic::{AtomicBool, Ordering};

    #[tokio::test(flavor = "multi_thread")]
    async fn switch_waits_only_for_transactions_that_use_the_import() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
        import.json(&format!("start {} --yes", source.arguments("shop"))).await?;
        let (mut reader, mut writer) = (cluster.connect().await?, cluster.connect().await?);
        let tree = "CREATE TABLE other.tree (id INT PRIMARY KEY, parent INT REFERENCES tree (id)) SHARD BY HASH (id)";
        sql::run(
            &mut reader,
            &["CREATE DATABASE other", tree, "BEGIN", "SELECT * FROM other.tree"],
        )
        .await?;
        sql::run(&mut writer, &["BEGIN", "INSERT INTO other.tree VALUES (1, NULL), (2, 1)"])
            .await?;
        source.run(&["INSERT INTO shop.t VALUES (1)"]).await?;
        import.ends_with(0, "cutover 1 --yes --old-server unchanged").await?;

        // The reader's snapshot lacks that row.
        assert_eq!(sql::error_of(&mut reader, "SELECT * FROM shop.t").await?, 1213);
        assert_eq!(sql::value(&mut reader, "SELECT id FROM shop.t").await?, "1");

        // Once a transaction has used the import, its rows go back with the others.
        sql::run(&mut writer, &["INSERT INTO shop.t VALUES (2)"]).await?;
        sql::run(&mut reader, &["BEGIN", "SELECT * FROM other.tree"]).await?;
        let commit = async {
            tokio::time::sleep(std::time::Duration::from_secs(5)).await;
            sql::run(&mut writer, &["COMMIT"]).await
        };
        tokio::try_join!(import.ends_with(0, "rollback 1 --yes"), commit)?;
        let mut old = source.server.connect().await?;
        assert_eq!(sql::value(&mut old, "SELECT COUNT(*) FROM shop.t").await?, "2");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_rollback_loses_no_concurrently_created_program() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        source
            .run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, n INT)"])
            .await?;
        import.json(&format!("start {} --yes", source.arguments("shop"))).await?;
        let (mut client, mut created) = (cluster.connect().await?, 0);
        for _ in 0..3 {
            import.ends_with(0, "cutover 1 --yes --old-server unchanged").await?;
            let is_over = AtomicBool::new(false);
            let roll_back = async {
                import.ends_with(0, "rollback 1 --yes").await?;
                is_over.store(true, Ordering::Relaxed);
                anyhow::Ok(())
            };
            let create = async {
                for _ in (0..12).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                    let programs = [
                        format!(
                            "CREATE TRIGGER shop.g{created} BEFORE INSERT ON shop.t FOR EACH ROW SET NEW.n = 1"
                        ),
                        format!("CREATE PROCEDURE shop.p{created}() DO 1"),
                    ];
                    sql::run(&mut client, &programs).await?;
                    created += 1;
                }
                anyhow::Ok(())
            };
            tokio::try_join!(roll_back, create)?;

            let count = "SELECT (SELECT COUNT(*) FROM information_schema.triggers WHERE trigger_schema = 'shop') \
                         + (SELECT COUNT(*) FROM information_schema.routines WHERE routine_schema = 'shop')";
            let found = sql::value(&mut source.server.connect().await?, count).await?;
            assert_eq!(found, (2 * created).to_string());
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_rollback_waits_for_writes_whose_triggers_the_proxy_fires() -> Result<()> {
        const RULES: &str = "apiVersion: shardline/v1\nshards: 2\ndatabases:\n  shop:\n    create: false\n    \
            tables:\n      accounts: {shard_by: hash(id)}\n      audit: {shard_by: hash(id)}\n";
        let start = UpCluster::start(&["--compute", "0"], Some(RULES));
        let (source, cluster) = tokio::try_join!(Source::start("shop"), start)?;
        let schema = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.accounts (id INT PRIMARY KEY, balance INT)",
            "CREATE TABLE shop.audit (id BIGINT AUTO_INCREMENT PRIMARY KEY, balance INT)",
            "INSERT INTO shop.accounts VALUES (0, 0), (1, 0), (2, 0), (3, 0)",
            "CREATE TRIGGER shop.audited AFTER UPDATE ON shop.accounts FOR EACH ROW \
             INSERT INTO shop.audit (balance) VALUES (NEW.balance)",
        ];
        source.run(&schema).await?;
        let import = ImportCommand::of(&cluster);
        import.json(&format!("start {} --yes", source.arguments("shop"))).await?;

        let is_over = AtomicBool::new(false);
        let switch = async {
            for command in ["cutover 1 --yes --old-server unchanged", "rollback 1 --yes"].repeat(10)
            {
                import.ends_with(0, command).await?;
            }
            is_over.store(true, Ordering::Relaxed);
            anyhow::Ok(())
        };
        let write = async |id: usize| {
            let (mut client, mut updates) = (cluster.connect().await?, 0);
            let update = format!("UPDATE shop.accounts SET balance = balance + 1 WHERE id = {id}");
            let script = if id.is_multiple_of(2) {
                vec![&*update]
            } else {
                vec!["BEGIN", &update, "COMMIT"]
            };
            while !is_over.load(Ordering::Relaxed) && updates < 1_000_000 {
                sql::run(&mut client, &script).await?;
                updates += 1;
            }
            anyhow::Ok(updates)
        };
        let (updates, ()) = tokio::try_join!(try_join_all((0..4).map(write)), switch)?;

        let totals = "SELECT SUM(balance), (SELECT COUNT(*) FROM shop.audit) FROM shop.accounts";
        let expected = updates.iter().sum::<u32>().to_string();
        let found = sql::rows(&mut source.server.connect().await?, totals).await?;
        assert_eq!(found, [[expected.clone(), expected]]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_switch_keeps_the_status_of_concurrently_changed_events() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        source.run(&["SET GLOBAL event_scheduler = ON", "CREATE DATABASE shop"]).await?;
        import.json(&format!("start {} --yes", source.arguments("shop"))).await?;
        let (mut client, mut enabled) = (cluster.connect().await?, Vec::new());
        let list =
            "SELECT event_name FROM information_schema.events WHERE status = 'ENABLED' ORDER BY 1";
        let commands = ["cutover 1 --yes --old-server unchanged", "rollback 1 --yes"].repeat(2);
        for (round, command) in commands.into_iter().enumerate() {
            let is_over = AtomicBool::new(false);
            let switch = async {
                import.ends_with(0, command).await?;
                is_over.store(true, Ordering::Relaxed);
                anyhow::Ok(())
            };
            let change = async {
                for turn in (10..30).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                    let name = format!("e{round}{turn}");
                    let mut changes = vec![format!(
                        "CREATE EVENT shop.{name} ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 DAY DO DO 1"
                    )];
                    if let Some(last) = enabled.pop() {
                        changes.push(match turn % 2 {
                            0 => format!("ALTER EVENT shop.{last} DISABLE"),
                            _ => format!("ALTER EVENT shop.{last} RENAME TO shop.{last}r"),
                        });
                        enabled.extend((turn % 2 == 1).then(|| format!("{last}r")));
                    }
                    sql::run(&mut client, &changes).await?;
                    enabled.push(name);
                    tokio::time::sleep(std::time::Duration::from_millis(60)).await;
                }
                anyhow::Ok(())
            };
            tokio::try_join!(switch, change)?;

            let mut sides = [cluster.connect().await?, source.server.connect().await?];
            sides.rotate_left(round % 2);
            assert_eq!(sql::rows(&mut sides[0], list).await?.concat(), enabled, "{command}");
            assert!(sql::rows(&mut sides[1], list).await?.is_empty(), "{command}");
        }
        Ok(())
    }
}
