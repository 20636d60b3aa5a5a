//! Changes that a statement's text does not show: those of views, stored programs and sequences.

mod slow {
    use crate::durability::{lost_primary::start, unusual_tables};
    use anyhow::{Result, ensure};
    use mysql_async::Conn;
    use shardline_tests::{released::ALLOW_DECISIONS, server::is_mysql, sql, timing::HANG, wait};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_view_that_writes_runs_on_the_primary_of_the_only_shard() -> Result<()> {
        let mut group = start(&[]).await?;
        let mut client = group.cluster.connect(0).await?;
        let setup = [
            "USE d",
            "CREATE TABLE log (i INT)",
            "CREATE FUNCTION f() RETURNS INT BEGIN INSERT INTO log VALUES (1); RETURN 1; END",
            "CREATE VIEW v AS SELECT f() AS x",
            "CREATE VIEW nested AS SELECT x FROM v",
            "CREATE VIEW who AS SELECT USER() AS name",
            "SET shardline_read_from = replica",
            "SHOW COLUMNS FROM v",
        ];
        sql::run(&mut client, &setup).await?;
        for query in ["SELECT * FROM v", "SELECT * FROM nested", "SELECT (SELECT x FROM v)"] {
            group.checksums(0, "d.log").await?;
            ensure!(sql::value(&mut client, query).await? == "1");
        }
        ensure!(
            sql::value(&mut group.server(0, 0).connect().await?, "SELECT COUNT(*) FROM d.log")
                .await?
                == "3"
        );
        ensure!(sql::value(&mut client, "SELECT name FROM who").await?.starts_with("root@"));
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn writes_through_a_view_keep_ids_and_global_indexes_on_the_only_shard() -> Result<()> {
        let group = start(&[]).await?;
        let mut client = group.cluster.connect(0).await?;
        let writes = [
            "USE d",
            "CREATE TABLE u (id INT AUTO_INCREMENT PRIMARY KEY, e INT UNIQUE) SHARD BY HASH (id)",
            "CREATE VIEW v AS SELECT * FROM u",
            "INSERT INTO u (e) VALUES (10)",
            "INSERT INTO v (e) VALUES (20), (30)",
            "INSERT INTO u (e) VALUES (40)",
            "UPDATE v SET e = 11 WHERE e = 10",
            "DELETE FROM v WHERE e = 40",
        ];
        sql::run(&mut client, &writes).await?;
        ensure!(sql::error_of(&mut client, "INSERT INTO u (e) VALUES (20)").await? == 1062);
        group.run("inspect data check").await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_cascade_of_a_stored_program_escapes_compensation() -> Result<()> {
        let (cluster, mut client) = unusual_tables::start().await?;
        let one_statement = match is_mysql() {
            true => "DELETE /*+ SET_VAR(foreign_key_checks = 1) */",
            false => "SET STATEMENT foreign_key_checks = 1 FOR DELETE",
        };
        let setup = [
            "CREATE TABLE p (id INT PRIMARY KEY) SINGLE ON s2",
            "CREATE TABLE c (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES p (id) ON DELETE CASCADE) SINGLE ON s2",
            "CREATE TABLE t (id INT PRIMARY KEY) SINGLE ON s2",
            "INSERT INTO p VALUES (1), (2)",
            "INSERT INTO c VALUES (1), (2)",
            "CREATE TRIGGER a AFTER INSERT ON t FOR EACH ROW BEGIN SET foreign_key_checks = 1; DELETE FROM p WHERE id = 1; END",
            &format!("CREATE TRIGGER b AFTER DELETE ON t FOR EACH ROW {one_statement} FROM p"),
            "CREATE FUNCTION f() RETURNS INT DETERMINISTIC BEGIN DELETE FROM p; RETURN 1; END",
            "CREATE VIEW v AS SELECT f() AS x",
            "CREATE PROCEDURE clear() DELETE FROM p",
            "CREATE FUNCTION g() RETURNS INT DETERMINISTIC BEGIN CALL clear; RETURN 1; END",
        ];
        sql::run(&mut client, &setup).await?;
        for query in [
            "CREATE TABLE n SELECT (SELECT g()) AS x",
            "EXPLAIN SELECT * FROM t WHERE id = f()",
            "EXPLAIN SELECT * FROM v",
            "CREATE TABLE n SELECT * FROM v",
            "CREATE TEMPORARY TABLE n SELECT * FROM (SELECT d.f()) x",
        ] {
            ensure!(sql::error_of(&mut client, query).await? == 1235);
        }
        let writes = ["SET foreign_key_checks = 0", "INSERT INTO t VALUES (1)", "DELETE FROM t"];
        unusual_tables::leave_in_doubt(&cluster, &mut client, &writes).await?;
        let count = "SELECT COUNT(*) FROM d.c FOR UPDATE";
        ensure!(sql::value(&mut cluster.connect_shard("s2").await?, count).await? == "0");
        sql::run(&mut cluster.connect_shard("s1").await?, &[ALLOW_DECISIONS]).await?;
        ensure!(sql::value(&mut client, count).await? == "2");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_period_of_an_event_is_evaluated_once() -> Result<()> {
        let (_cluster, mut client) = unusual_tables::start().await?;
        let setup = [
            "CREATE FUNCTION f() RETURNS INT BEGIN INSERT INTO anchor VALUES (); RETURN 1; END",
            "CREATE EVENT e ON SCHEDULE EVERY f() DAY DISABLE DO DO 1",
        ];
        sql::run(&mut client, &setup).await?;
        ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM anchor").await? == "1");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_killed_setval_is_not_retried() -> Result<()> {
        // MySQL has no sequences.
        if is_mysql() {
            return Ok(());
        }
        let mut group = start(&[]).await?;
        let (mut client, mut other) =
            (group.cluster.connect(0).await?, group.cluster.connect(0).await?);
        sql::run(&mut client, &["CREATE SEQUENCE d.s", "SELECT SETVAL(d.s, 5)"]).await?;
        for replica in [1, 2] {
            group.server(0, replica).kill().await?;
        }
        let kill = format!("KILL QUERY {}", client.id());
        let set =
            tokio::spawn(
                async move { sql::error_of(&mut client, "SELECT SETVAL(d.s, 50000)").await },
            );
        let primary = group.server(0, 0).options();
        wait::until("the sequence has changed", HANG, || async {
            let changed = "SELECT 1 FROM d.s WHERE next_not_cached_value > 50000";
            sql::value(&mut Conn::new(primary.clone()).await?, changed).await
        })
        .await?;
        sql::run(&mut other, &[kill]).await?;
        ensure!(tokio::time::timeout(HANG, set).await??? == 1180);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_failover_repeats_no_cached_sequence_value() -> Result<()> {
        check_sequences(async |group| {
            group.server(0, 0).kill().await?;
            group.wait_journal(0, "promoted").await.map(drop)
        })
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_interrupted_failover_repeats_no_cached_sequence_value() -> Result<()> {
        check_sequences(async |group| {
            let mut locks = Vec::new();
            for replica in [1, 2] {
                let mut lock = group.server(0, replica).connect().await?;
                sql::run(&mut lock, &["LOCK TABLES d.up WRITE, d.down WRITE"]).await?;
                locks.push(lock);
            }
            let replicas = [1, 2].map(|it| group.server(0, it).options());
            group.server(0, 0).kill().await?;
            wait::until("the promotion is interrupted", HANG, || async {
                for options in &replicas {
                    let mut replica = Conn::new(options.clone()).await?;
                    let waiting = "SELECT id FROM information_schema.processlist WHERE info LIKE 'SELECT next_not_cached_value, IF%'";
                    if let Ok(id) = sql::value(&mut replica, waiting).await {
                        return sql::run(&mut replica, &[format!("KILL {id}")]).await;
                    }
                }
                anyhow::bail!("no sequence is being advanced")
            })
            .await?;
            drop(locks);
            group.wait_journal(0, "ending the failover").await.map(drop)
        })
        .await
    }

    async fn check_sequences(
        fail_over: impl AsyncFnOnce(&mut shardline_tests::groups::ReplicatedCluster) -> Result<()>,
    ) -> Result<()> {
        // MySQL has no sequences.
        if is_mysql() {
            return Ok(());
        }
        let mut group = start(&[]).await?;
        let mut client = group.cluster.connect(0).await?;
        let create = [
            "CREATE SEQUENCE d.up CACHE 10",
            "CREATE SEQUENCE d.down INCREMENT -2",
            "CREATE SEQUENCE d.exact NOCACHE",
        ];
        sql::run(&mut client, &create).await?;
        group.wait_redundant().await?;
        // The replicas miss these refills, as when the network has stalled.
        let refill =
            ["SET sql_log_bin = 0", "SELECT NEXTVAL(d.up), NEXTVAL(d.down) FROM d.seq_1_to_25"];
        sql::run(&mut group.server(0, 0).connect().await?, &refill).await?;
        let next = async |client: &mut Conn| -> Result<Vec<i64>> {
            let row = sql::rows(client, "SELECT NEXTVAL(d.up), NEXTVAL(d.down), NEXTVAL(d.exact)")
                .await?;
            row.concat().iter().map(|it| Ok(it.parse()?)).collect()
        };
        let before = next(&mut client).await?;

        fail_over(&mut group).await?;
        group.wait_redundant().await?;
        group.run("shard switchover s1").await?;
        let after = wait::until("the shard serves", HANG, || async {
            next(&mut group.cluster.connect(0).await?).await
        })
        .await?;
        ensure!(
            after[0] > before[0] && after[1] < before[1] && after[2] == before[2] + 1,
            "{before:?} {after:?}"
        );
        Ok(())
    }
}
