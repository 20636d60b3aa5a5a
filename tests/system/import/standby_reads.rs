//! A standby's readers see no table that is incomplete, or ahead of the others.

use super::cluster;
use anyhow::{Result, ensure};
use shardline_tests::{import::Source, sql, timing::HANG, wait};
use std::time::Instant;

const ROWS: u32 = 10_000;
const BOTH: &str = "SELECT (SELECT COUNT(*) FROM shop.debits), COUNT(*) FROM shop.credit";

async fn fill(source: &Source) -> Result<()> {
    let ids = Vec::from_iter((0..ROWS).map(|id| format!("({id})"))).join(",");
    let statements = [
        "CREATE DATABASE shop",
        "USE shop",
        "CREATE TABLE debit (id INT PRIMARY KEY)",
        "CREATE TABLE credit (id INT PRIMARY KEY)",
        "CREATE VIEW debits AS SELECT id FROM debit",
        &format!("INSERT INTO debit VALUES {ids}"),
        "INSERT INTO credit SELECT id FROM debit",
    ];
    source.run(&statements).await
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_first_copy_is_not_read_before_it_is_complete() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        fill(&source).await?;
        let start = format!("start {} --follow-only --yes", source.arguments("shop"));
        let read = async {
            let (mut client, deadline) = (cluster.connect().await?, Instant::now() + HANG);
            loop {
                match sql::value(&mut client, "SELECT COUNT(*) FROM shop.debit").await {
                    Ok(count) => return Ok(count),
                    Err(error) => ensure!(Instant::now() < deadline, "{error:#}"),
                }
            }
        };
        let (_, count) = tokio::try_join!(import.ends_with(0, &start), read)?;
        ensure!(count == ROWS.to_string(), "{count}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn readers_wait_for_a_table_that_is_copied_again() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        fill(&source).await?;
        let start = format!("start {} --follow-only --yes", source.arguments("shop"));
        import.ends_with(0, &start).await?;

        let last = ROWS + 150;
        let write = async {
            for id in ROWS..last {
                let insert = |table| format!("INSERT INTO shop.{table} (id) VALUES ({id})");
                source.run(&["BEGIN", &insert("debit"), &insert("credit"), "COMMIT"]).await?;
                if id % 50 == 0 {
                    source
                        .run(&[format!("ALTER TABLE shop.debit ADD g{id} INT AS (id) STORED")])
                        .await?;
                }
            }
            anyhow::Ok(())
        };
        let read = async {
            let (mut client, deadline) = (cluster.connect().await?, Instant::now() + HANG);
            loop {
                ensure!(Instant::now() < deadline, "the standby does not follow");
                match sql::rows(&mut client, BOTH).await {
                    Ok(rows) if rows[0][0] != rows[0][1] => anyhow::bail!("unbalanced: {rows:?}"),
                    Ok(rows) if rows[0][0] == last.to_string() => return Ok(()),
                    Ok(_) => {}
                    Err(error) => {
                        ensure!(format!("{error:#}").contains("is copying it"), "{error:#}")
                    }
                }
            }
        };
        tokio::try_join!(write, read).map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_snapshot_from_while_a_table_was_ahead_does_not_read_it() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        fill(&source).await?;
        source.run(&["CREATE TABLE shop.gate (id INT PRIMARY KEY)"]).await?;
        let start = format!("start {} --follow-only --yes", source.arguments("shop"));
        import.ends_with(0, &start).await?;
        let mut holders = Vec::new();
        for table in ["gate", "credit"] {
            let mut holder = cluster.connect_shard("s1").await?;
            let lock = format!("SELECT * FROM shop.{table} FOR UPDATE");
            sql::run(&mut holder, &["BEGIN", &lock]).await?;
            holders.push(holder);
        }
        let changes = [
            "INSERT INTO shop.gate VALUES (1)",
            "ALTER TABLE shop.debit ADD g INT AS (id) STORED",
            "BEGIN",
            "INSERT INTO shop.debit (id) VALUES (-1)",
            "INSERT INTO shop.credit VALUES (-1)",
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

        let mut early = cluster.connect().await?;
        sql::run(&mut early, &["BEGIN", "SELECT COUNT(*) FROM shop.credit"]).await?;
        ensure!(sql::error_of(&mut early, "SELECT * FROM shop.debit").await? == 1205);
        drop(holders);
        let count = (ROWS + 1).to_string();
        let rows = wait::until("the table is ready", HANG, async || {
            sql::rows(&mut cluster.connect().await?, BOTH).await
        });
        ensure!(rows.await? == [[&*count, &*count]]);
        ensure!(sql::error_of(&mut early, BOTH).await? == 1412);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn readers_do_not_miss_a_view_that_is_replaced() -> Result<()> {
        const LAST: u32 = 10;
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let view = |n: u32| format!("CREATE OR REPLACE VIEW shop.version AS SELECT {n} AS n");
        source.run(&["CREATE DATABASE shop", &view(0)]).await?;
        let start = format!("start {} --follow-only --yes", source.arguments("shop"));
        import.ends_with(0, &start).await?;

        let (mut client, deadline) = (cluster.connect().await?, Instant::now() + HANG);
        for n in 1..=LAST {
            source.run(&[view(n)]).await?;
            while sql::value(&mut client, "SELECT n FROM shop.version").await? != n.to_string() {
                ensure!(Instant::now() < deadline, "the standby does not follow");
            }
        }
        Ok(())
    }
}
