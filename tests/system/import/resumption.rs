//! A standby that restarts or loses its source has only states that the source had.

use super::cluster;
use anyhow::{Result, ensure};
use shardline_tests::{
    import::Source,
    relay::{Direction, Fault, Relay},
    sql,
    timing::HANG,
    wait,
};
use std::time::{Duration, Instant};

const TRANSFERS: u32 = 300;

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_slow_replay_puts_no_old_rows_beside_new_ones() -> Result<()> {
        let (source, (mut cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let setup = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.big_total (id INT PRIMARY KEY, n INT)",
            "CREATE TABLE shop.big_entry (id INT PRIMARY KEY, padding TEXT)",
            "INSERT INTO shop.big_total VALUES (1, 0)",
        ];
        source.run(&setup).await?;
        let relay = Relay::start(source.address().parse()?).await?;
        let arguments =
            source.arguments("shop").replace(&source.address(), &relay.address().to_string());
        import.ends_with(0, &format!("start {arguments} --follow-only --yes")).await?;

        let transfers = (0..TRANSFERS).flat_map(|n| {
            let entry = format!("INSERT INTO shop.big_entry VALUES ({n}, REPEAT('x', 2000))");
            ["BEGIN".into(), entry, "UPDATE shop.big_total SET n = n + 1".into(), "COMMIT".into()]
        });
        source.run(&Vec::<String>::from_iter(transfers)).await?;
        let counts =
            "SELECT n, (SELECT COUNT(*) FROM shop.big_entry) FROM shop.big_total WHERE id = 1";
        let complete = [[TRANSFERS.to_string(), TRANSFERS.to_string()]];
        wait::until("all transfers arrive", HANG, async || {
            let rows = sql::rows(&mut cluster.connect().await?, counts).await?;
            ensure!(rows == complete, "{rows:?}");
            Ok(())
        })
        .await?;
        cluster.process().kill().await?;

        relay.set(Direction::ToClient, Fault::Delay(Duration::from_millis(30)));
        source.run(&["INSERT INTO shop.big_total VALUES (2, 0)"]).await?;
        cluster.restart(&[]).await?;
        let (mut client, deadline) = (cluster.connect().await?, Instant::now() + HANG);
        while sql::rows(&mut client, "SELECT 1 FROM shop.big_total WHERE id = 2").await?.is_empty()
        {
            let rows = sql::rows(&mut client, counts).await?;
            ensure!(rows == complete, "the standby has gone back: {rows:?}");
            ensure!(Instant::now() < deadline, "the standby does not follow");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_crash_during_a_swap_of_tables_does_not_undo_it() -> Result<()> {
        let (source, (mut cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let setup = [
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE a (id INT PRIMARY KEY)",
            "CREATE TABLE b (id INT PRIMARY KEY)",
            "INSERT INTO a VALUES (1)",
            "INSERT INTO b VALUES (2)",
        ];
        source.run(&setup).await?;
        let start = format!("start {} --follow-only --yes", source.arguments("shop"));
        import.ends_with(0, &start).await?;

        // The swap waits for this transaction, and is completed after the restart.
        let mut holder = cluster.connect_shard("s2").await?;
        sql::run(&mut holder, &["BEGIN", "SELECT * FROM shop.a, shop.b"]).await?;
        let swap = ["USE shop", "RENAME TABLE a TO t, b TO a, t TO b", "INSERT INTO a VALUES (3)"];
        source.run(&swap).await?;
        wait::until("the swap waits", HANG, async || {
            let waiting = "SELECT 1 FROM information_schema.processlist \
                           WHERE state = 'Waiting for table metadata lock'";
            sql::value(&mut cluster.connect_shard("s2").await?, waiting).await
        })
        .await?;
        cluster.process().kill().await?;
        drop(holder);
        cluster.restart(&[]).await?;

        let both = "SELECT GROUP_CONCAT(id ORDER BY id), (SELECT GROUP_CONCAT(id) FROM shop.b) FROM shop.a";
        wait::until("the copy has the swap", HANG, async || {
            let rows = sql::rows(&mut cluster.connect().await?, both).await?;
            ensure!(rows == [["2,3", "1"]], "{rows:?}");
            Ok(())
        })
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_standby_does_not_reissue_the_ids_of_deleted_rows() -> Result<()> {
        let (mut source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let tables = ["queue", "big_queue"];
        source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.done (n INT PRIMARY KEY)"]).await?;
        for table in tables {
            let create = format!("CREATE TABLE shop.{table} (id INT AUTO_INCREMENT PRIMARY KEY)");
            source.run(&[create]).await?;
        }
        let start = format!("start {} --follow-only --yes", source.arguments("shop"));
        import.ends_with(0, &start).await?;
        let mut transaction = vec!["BEGIN".to_owned()];
        for table in tables {
            transaction.push(format!("INSERT INTO shop.{table} VALUES (), (), ()"));
            transaction.push(format!("DELETE FROM shop.{table}"));
        }
        transaction.extend(["INSERT INTO shop.done VALUES (1)", "COMMIT"].map(str::to_owned));
        source.run(&transaction).await?;
        wait::until("the transaction arrives", HANG, async || {
            sql::value(&mut cluster.connect().await?, "SELECT n FROM shop.done").await
        })
        .await?;

        source.server.kill().await?;
        import.ends_with(0, "cutover 1 --old-server lost --yes").await?;
        let mut client = cluster.connect().await?;
        for table in tables {
            sql::run(&mut client, &[format!("INSERT INTO shop.{table} VALUES ()")]).await?;
            ensure!(client.last_insert_id() > Some(3), "{table}: {:?}", client.last_insert_id());
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_table_that_is_ahead_of_the_others_stops_a_cutover_without_the_source() -> Result<()>
    {
        let (mut source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let setup = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.first (id INT PRIMARY KEY)",
            "CREATE TABLE shop.debit (id INT PRIMARY KEY)",
            "CREATE TABLE shop.credit (id INT PRIMARY KEY)",
        ];
        source.run(&setup).await?;
        let start = format!("start {} --follow-only --yes", source.arguments("shop"));
        import.ends_with(0, &start).await?;
        let mut holders = Vec::new();
        for table in ["first", "credit"] {
            let mut holder = cluster.connect_shard("s1").await?;
            let lock = format!("SELECT * FROM shop.{table} FOR UPDATE");
            sql::run(&mut holder, &["BEGIN", &lock]).await?;
            holders.push(holder);
        }

        let changes = [
            "INSERT INTO shop.first VALUES (1)",
            "ALTER TABLE shop.debit ADD g INT AS (id) STORED",
            "BEGIN",
            "INSERT INTO shop.debit (id) VALUES (1)",
            "INSERT INTO shop.credit VALUES (1)",
            "COMMIT",
        ];
        source.run(&changes).await?;
        drop(holders.remove(0));
        wait::until("the follower waits behind the new copy", HANG, async || {
            let waiting = "SELECT 1 FROM information_schema.processlist \
                           WHERE info LIKE '%INSERT INTO%credit%' AND id <> CONNECTION_ID()";
            sql::value(&mut cluster.connect_shard("s1").await?, waiting).await
        })
        .await?;
        source.server.kill().await?;

        let refusal = import.ends_with(1, "cutover 1 --old-server lost --yes").await?;
        ensure!(refusal.contains("shop.debit was copied again"), "{refusal}");
        import.ends_with(0, "cutover 1 --old-server lost --force --yes").await.map(drop)
    }
}
