//! A pooled connection does not pass one transaction's isolation level or access mode to the next.

use super::{Bank, value_of};
use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{server::programs, sql, timing::HANG, wait};

/// More than the pooled connections, so that each of those serves one.
const READERS: usize = 8;

#[tokio::test(flavor = "multi_thread")]
async fn they_end_with_a_deadlock_or_a_failed_statement() -> Result<()> {
    let bank = Bank::start(&programs()?).await?;
    bank.sends_no_lock_check(0).await?;
    let mut client = bank.cluster.connect(0).await?;
    let read_committed = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED";
    for begin in [&[read_committed, "BEGIN"][..], &["START TRANSACTION READ ONLY"]] {
        sql::run(&mut client, begin).await?;
        lose_a_deadlock(&bank, &mut client).await?;
        expect_defaults(&bank, &mut client).await?;
    }

    let failing = format!("SELECT missing FROM d.t WHERE id = {}", bank.keys[0][0]);
    for set in [read_committed, "SET TRANSACTION READ ONLY"] {
        client.query_drop(set).await?;
        ensure!(client.query_drop(&failing).await.is_err());
        client.query_drop("ROLLBACK").await?;
        expect_defaults(&bank, &mut client).await?;
    }
    Ok(())
}

/// Makes the first shard roll the client's transaction back.
async fn lose_a_deadlock(bank: &Bank, client: &mut Conn) -> Result<()> {
    let (keys, shard) = (&bank.keys[0], &bank.cluster.shards[0]);
    let lock = |key| format!("SELECT v FROM d.t WHERE id = {key} LOCK IN SHARE MODE");
    let change = |key| format!("UPDATE d.t SET v = v + 1 WHERE id = {key}");
    client.query_drop(lock(keys[0])).await?;
    // The transaction with more changes wins.
    let mut winner = shard.connect().await?;
    winner.query_drop("BEGIN").await?;
    sql::run(&mut winner, &vec![change(keys[1]); 20]).await?;
    let lose = async {
        wait::until("the winner waits", HANG, || async {
            let waits = "SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_current_waits'";
            ensure!(sql::rows(&mut shard.connect().await?, waits).await?[0][1] != "0");
            Ok(())
        })
        .await?;
        anyhow::Ok(client.query_drop(lock(keys[1])).await)
    };
    let (won, lost) = tokio::join!(winner.query_drop(change(keys[0])), lose);
    let number = lost?.err().as_ref().and_then(sql::error_number);
    ensure!(won.is_ok() && number == Some(1213), "{won:?}, {number:?}");
    Ok(winner.query_drop("ROLLBACK").await?)
}

/// Checks that new transactions keep their snapshots, and that statements may write.
async fn expect_defaults(bank: &Bank, client: &mut Conn) -> Result<()> {
    let key = bank.keys[0][0];
    let mut others = Vec::new();
    for _ in 0..READERS {
        others.push(bank.cluster.connect(0).await?);
    }
    let mut readers = Vec::from_iter([client].into_iter().chain(&mut others));
    let mut direct = bank.cluster.shards[0].connect().await?;
    let before = value_of(&mut direct, key).await?;
    for reader in &mut readers {
        reader.query_drop("BEGIN").await?;
        ensure!(value_of(reader, key).await? == before);
    }
    let change = |key| format!("UPDATE d.t SET v = v + 1 WHERE id = {key}");
    direct.query_drop(change(key)).await?;
    for reader in readers {
        ensure!(value_of(reader, key).await? == before, "the read was not repeatable");
        // With innodb_snapshot_isolation, a server rejects a write to the changed row.
        sql::run(reader, &[&change(bank.keys[0][1]), "ROLLBACK"]).await?;
    }
    Ok(())
}
