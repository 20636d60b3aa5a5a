//! Foreign keys from and to a table may change, and their tables may move, while its job is open.

mod slow {
    use crate::{
        online_alter::{fails_with, reach, start, steer},
        operations::ends_with,
    };
    use anyhow::Result;
    use mysql_async::{Conn, prelude::Queryable};
    use shardline_tests::{UpCluster, sql};
    use std::sync::atomic::{AtomicBool, Ordering};

    async fn create(cluster: &UpCluster) -> Result<Conn> {
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE p (id INT PRIMARY KEY, a INT, b INT, n INT, UNIQUE (a), UNIQUE (b)) BROADCAST",
            "CREATE TABLE c (id INT PRIMARY KEY, p INT NOT NULL, n INT, \
             CONSTRAINT f FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE) SHARD BY HASH (id)",
            "INSERT INTO p VALUES (1, 1, 2, 0), (2, 2, 1, 0)",
            "INSERT INTO c VALUES (1, 1, 0), (2, 2, 0), (3, 2, 0)",
        ];
        sql::run(&mut client, &setup).await?;
        Ok(client)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_renamed_parent_stops_the_cutover_and_the_rollback() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = create(&cluster).await?;
        let job = start(&mut client, "ALTER TABLE c MODIFY n BIGINT ASYNC UNTIL READY").await?;
        reach(&mut client, &job, "ready").await?;

        for (rename, back, action, state) in [
            (
                "ALTER TABLE p RENAME COLUMN id TO k",
                "ALTER TABLE p RENAME COLUMN k TO id",
                "cutover",
                "watching",
            ),
            ("RENAME TABLE p TO q", "RENAME TABLE q TO p", "rollback", "rolled back"),
        ] {
            sql::run(&mut client, &[rename]).await?;
            steer(&mut client, action, &job).await?;
            fails_with(&mut client, &job, "the parent of foreign key 'f'").await?;
            sql::run(&mut client, &[back]).await?;
            steer(&mut client, "resume", &job).await?;
            reach(&mut client, &job, state).await?;
        }

        sql::run(&mut client, &["DELETE FROM p WHERE id = 2"]).await?;
        assert_eq!(sql::rows(&mut client, "SELECT id FROM c").await?, [["1"]]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_new_key_on_a_changing_column_stops_the_cutover() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = create(&cluster).await?;
        for change in ["CHANGE a b INT, CHANGE b a INT", "MODIFY a BIGINT", "DROP KEY a"] {
            let job =
                start(&mut client, &format!("ALTER TABLE p {change} ASYNC UNTIL READY")).await?;
            reach(&mut client, &job, "ready").await?;
            let child = "CREATE TABLE late (a INT, CONSTRAINT g FOREIGN KEY (a) REFERENCES p (a))";
            sql::run(&mut client, &[child]).await?;

            steer(&mut client, "cutover", &job).await?;
            fails_with(&mut client, &job, "foreign key 'g' of table late").await?;
            sql::run(&mut client, &["DROP TABLE late"]).await?;
            steer(&mut client, "resume", &job).await?;
            reach(&mut client, &job, "watching").await?;
            steer(&mut client, "rollback", &job).await?;
            reach(&mut client, &job, "rolled back").await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_reshard_passes_a_new_trigger_and_the_cutover_of_its_parent() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = create(&cluster).await?;
        let reshard = start(&mut client, "ALTER TABLE c SINGLE ASYNC").await?;
        reach(&mut client, &reshard, "watching").await?;
        let alter = start(&mut client, "ALTER TABLE p MODIFY n BIGINT ASYNC").await?;
        reach(&mut client, &alter, "watching").await?;

        let trigger = "CREATE TRIGGER g BEFORE INSERT ON c FOR EACH ROW SET NEW.n = NEW.n + 1";
        let writes =
            ["INSERT INTO c VALUES (4, 1, 0), (5, 1, 0), (6, 1, 0)", "DELETE FROM p WHERE id = 2"];
        sql::run(&mut client, &[trigger]).await?;
        sql::run(&mut client, &writes).await?;
        steer(&mut client, "rollback", &reshard).await?;
        reach(&mut client, &reshard, "rolled back").await?;
        assert_eq!(sql::rows(&mut client, "SELECT COUNT(*), SUM(n) FROM c").await?, [["4", "3"]]);
        ends_with(&cluster, 0, &["rebalance", "finish", &alter, "--yes"]).await?;
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_child_is_not_changed_during_the_cutover_of_its_parent() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let (mut client, mut other) = (create(&cluster).await?, cluster.connect().await?);
        let is_over = AtomicBool::new(false);
        let alter = async {
            for kind in ["BIGINT", "INT"].repeat(15) {
                let job =
                    start(&mut client, &format!("ALTER TABLE p MODIFY n {kind} ASYNC")).await?;
                reach(&mut client, &job, "watching").await?;
                steer(&mut client, "finish", &job).await?;
                reach(&mut client, &job, "finished").await?;
            }
            is_over.store(true, Ordering::Relaxed);
            anyhow::Ok(())
        };
        let rename = async {
            for turn in (0..100_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                let begun = std::time::Instant::now();
                let changes = [
                    "RENAME TABLE d.c TO d.e",
                    "ALTER TABLE d.e DROP FOREIGN KEY f",
                    "RENAME TABLE d.e TO d.c",
                    "ALTER TABLE d.c ADD CONSTRAINT f FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE",
                ];
                sql::run(&mut other, &changes).await?;
                // A cutover needs a pause, whose length varies so that the two meet at any step.
                tokio::time::sleep(begun.elapsed() * (turn % 8)).await;
            }
            anyhow::Ok(())
        };
        tokio::try_join!(alter, rename)?;

        sql::run(&mut client, &["DELETE FROM p WHERE id = 2"]).await?;
        assert_eq!(sql::rows(&mut client, "SELECT id FROM c").await?, [["1"]]);
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_truncate_follows_a_concurrent_rename_of_the_parent() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let (mut client, mut other) = (create(&cluster).await?, cluster.connect().await?);
        for (turn, (old, new)) in (0..20).zip([("p", "q"), ("q", "p")].into_iter().cycle()) {
            let rename = async {
                tokio::time::sleep(std::time::Duration::from_millis(turn * 3)).await;
                sql::run(&mut other, &[format!("RENAME TABLE d.{old} TO d.{new}")]).await
            };
            tokio::try_join!(sql::run(&mut client, &["TRUNCATE c"]), rename)?;

            sql::run(&mut client, &["INSERT INTO c VALUES (1, 1, 0), (2, 2, 0), (3, 2, 0)"])
                .await?;
            for shard in ["s1", "s2"] {
                let shown =
                    sql::rows(&mut cluster.connect_shard(shard).await?, "SHOW CREATE TABLE d.c")
                        .await?;
                anyhow::ensure!(shown[0][1].contains(&format!("REFERENCES `{new}`")), "{shown:?}");
            }
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_child_keeps_its_key_through_a_concurrent_truncate_of_the_parent() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let (mut client, mut other) = (create(&cluster).await?, cluster.connect().await?);
        sql::run(&mut client, &["SET foreign_key_checks = 0"]).await?;
        let keys = "SELECT DISTINCT constraint_schema, unique_constraint_schema, referenced_table_name \
                    FROM information_schema.referential_constraints";
        for turn in 0..30 {
            let child =
                format!("CREATE TABLE d.c{turn} (id INT, FOREIGN KEY (id) REFERENCES p (id))");
            let change = async {
                tokio::time::sleep(std::time::Duration::from_millis(turn * 4)).await;
                sql::run(&mut other, &[if turn % 2 == 0 { &child } else { "TRUNCATE d.c" }]).await
            };
            tokio::try_join!(sql::run(&mut client, &["TRUNCATE p"]), change)?;

            assert_eq!(
                sql::rows(&mut cluster.connect_shard("s1").await?, keys).await?,
                [["d", "d", "p"]]
            );
            let refill = ["INSERT INTO p (id) VALUES (1)", "REPLACE INTO c VALUES (1, 1, 0)"];
            sql::run(&mut client, &refill).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_undropped_child_keeps_its_key_through_swaps_of_the_parent() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let (mut client, mut other) = (create(&cluster).await?, cluster.connect().await?);
        sql::run(&mut client, &["SET foreign_key_checks = 0"]).await?;
        let keys = "SELECT constraint_schema, unique_constraint_schema, referenced_table_name \
                    FROM information_schema.referential_constraints";
        for turn in 0..24 {
            sql::run(&mut other, &["DROP TABLE d.c"]).await?;
            let is_over = AtomicBool::new(false);
            let undrop = async {
                tokio::time::sleep(std::time::Duration::from_millis(turn * 5)).await;
                let undropped = ends_with(&cluster, 0, &["table", "undrop", "d.c"]).await;
                is_over.store(true, Ordering::Relaxed);
                undropped
            };
            let truncate = async {
                for _ in (0..8).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                    sql::run(&mut client, &["TRUNCATE p", "INSERT INTO p (id) VALUES (1), (2)"])
                        .await?;
                }
                anyhow::Ok(())
            };
            tokio::try_join!(undrop, truncate)?;

            for shard in ["s1", "s2"] {
                let found = sql::rows(&mut cluster.connect_shard(shard).await?, keys).await?;
                assert_eq!(found, [["d", "d", "p"]], "turn {turn}");
            }
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn definitions_are_shown_whole_during_swaps() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = create(&cluster).await?;
        sql::run(&mut client, &["CREATE TRIGGER g BEFORE INSERT ON c FOR EACH ROW SET NEW.n = 7"])
            .await?;
        let is_over = AtomicBool::new(false);
        let swap = async {
            for kind in ["BIGINT", "INT"].repeat(3) {
                for _ in 0..3 {
                    sql::run(&mut client, &["TRUNCATE c", "INSERT INTO c VALUES (1, 1, 0)"])
                        .await?;
                }
                let job =
                    start(&mut client, &format!("ALTER TABLE c MODIFY n {kind} ASYNC")).await?;
                reach(&mut client, &job, "watching").await?;
                steer(&mut client, "finish", &job).await?;
                reach(&mut client, &job, "finished").await?;
            }
            is_over.store(true, Ordering::Relaxed);
            anyhow::Ok(())
        };
        let read = async |query: &str, expected: &str| {
            let mut reader = cluster.connect().await?;
            for _ in (0..1_000_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                let shown = sql::rows(&mut reader, query).await?.concat().concat();
                anyhow::ensure!(shown.contains(expected), "{query}: {shown}");
            }
            anyhow::Ok(())
        };
        tokio::try_join!(
            swap,
            read("SHOW CREATE TABLE d.c", "FOREIGN KEY"),
            read("SHOW TABLES FROM d", "cp"),
            read("SHOW TRIGGERS FROM d", "NEW.n = 7"),
            read("SHOW CREATE TRIGGER d.g", "NEW.n = 7"),
            read("SELECT delete_rule FROM information_schema.referential_constraints WHERE constraint_schema = 'd'", "CASCADE"),
        )
        .map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_transaction_on_the_parent_does_not_stall_a_truncate_or_an_undrop() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let (mut client, mut reader) = (create(&cluster).await?, cluster.connect().await?);
        let is_over = AtomicBool::new(false);
        let swap = async {
            for _ in 0..3 {
                sql::run(
                    &mut client,
                    &["TRUNCATE c", "INSERT INTO c VALUES (1, 1, 0)", "DROP TABLE c"],
                )
                .await?;
                ends_with(&cluster, 0, &["table", "undrop", "d.c"]).await?;
            }
            is_over.store(true, Ordering::Relaxed);
            anyhow::Ok(())
        };
        let read = async {
            for _ in (0..100_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                let statements = [
                    "BEGIN",
                    "SELECT * FROM d.p",
                    "DO SLEEP(0.05)",
                    "SHOW TRIGGERS FROM d",
                    "COMMIT",
                ];
                for statement in statements {
                    match reader.query_drop(statement).await {
                        Err(error) if sql::error_number(&error) == Some(1213) => break,
                        done => done?,
                    }
                }
            }
            anyhow::Ok(())
        };
        tokio::try_join!(swap, read).map(drop)
    }
}
