//! Tests that a backup is a consistent snapshot of all shards, however many sessions read it.

use super::{LIMIT_S, back_up, restore};
use crate::{accounts, operations::json};
use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{UpCluster, sql, wait};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

const ACCOUNTS: u64 = 3_000;

/// Runs cross-shard transfers until stopped. Rolled-back transfers are not retried.
pub(super) async fn transfer(
    mut client: Conn,
    first: u64,
    stop: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
) -> Result<()> {
    let mut number = first;
    while !stop.load(Relaxed) {
        number += 7;
        let (from, to) = (1 + number % ACCOUNTS, 1 + (number * 31 + 5) % ACCOUNTS);
        if from == to {
            continue;
        }
        let statements = [
            "BEGIN".to_owned(),
            format!("UPDATE bank.account SET v = v - 1 WHERE id = {from}"),
            format!("UPDATE bank.account SET v = v + 1 WHERE id = {to}"),
            "COMMIT".to_owned(),
        ];
        let mut moved = true;
        for statement in statements {
            match client.query_drop(statement).await {
                Ok(()) => {}
                Err(error) if matches!(sql::error_number(&error), Some(1205 | 1213)) => {
                    client.query_drop("ROLLBACK").await?;
                    moved = false;
                    break;
                }
                Err(error) => return Err(error.into()),
            }
        }
        done.fetch_add(u64::from(moved), Relaxed);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn money_that_moves_between_shards_is_whole_in_a_backup() -> Result<()> {
    let source = UpCluster::start(&["--shards", "3"], None).await?;
    accounts::make(&mut source.connect().await?, ACCOUNTS).await?;
    let (stop, done) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let mut moving = Vec::new();
    for first in [1, 1_000, 2_000] {
        let client = source.connect().await?;
        moving.push(tokio::spawn(transfer(client, first, stop.clone(), done.clone())));
    }
    let more = async |than: u64| {
        let look = || {
            let now = done.load(Relaxed);
            async move {
                ensure!(now > than, "{now} transfers");
                Ok(())
            }
        };
        wait::until("money moves", Duration::from_secs(60), look).await
    };
    more(20).await?;
    let together = back_up(&source).await?;
    let begun = done.load(Relaxed);
    let alone = ["backup", "create", "--workers", "1", "--timeout-s", LIMIT_S];
    let alone = json(&source, &alone).await?["id"].as_str().unwrap_or_default().to_owned();
    more(begun).await?;
    stop.store(true, Relaxed);
    for client in moving {
        client.await??;
    }
    let target = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = target.connect().await?;
    for id in [together, alone] {
        restore(&source, &id, &target).await?;
        let sum = "SELECT SUM(v), COUNT(*), SUM(v <> 100) > 0 FROM bank.account";
        let sum = sql::rows(&mut client, sum).await?;
        let all = (ACCOUNTS * accounts::BALANCE).to_string();
        ensure!(sum == [[all, ACCOUNTS.to_string(), "1".to_owned()]], "backup {id}: {sum:?}");
        sql::run(&mut client, &["DROP DATABASE bank"]).await?;
    }
    Ok(())
}
