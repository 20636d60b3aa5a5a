//! Queries that change something: through a view's function, or a sequence.

mod slow {
    use crate::durability::lost_primary::start;
    use anyhow::{Result, ensure};
    use mysql_async::Conn;
    use shardline_tests::{server::is_mysql, sql, timing::HANG, wait};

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
    async fn a_failover_repeats_no_cached_sequence_value() -> Result<()> {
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

        group.server(0, 0).kill().await?;
        group.wait_journal(0, "promoted").await?;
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
