//! A server that has lost a table or its rows, although its GTIDs are complete.

use crate::durability::lost_primary::{start, write};
use anyhow::{Result, ensure};
use shardline_tests::{groups::ReplicatedCluster, sql};
use std::fs;

/// Starts a group with one row, and changes a server without logging that.
async fn start_damaged(server: usize, damage: &str) -> Result<ReplicatedCluster> {
    let mut group = start(&[]).await?;
    write(&group, "last copy").await?;
    group.wait_redundant().await?;
    group.checksums(0, "d.t").await?;
    sql::run(&mut group.server(0, server).connect().await?, &["SET sql_log_bin = 0", damage])
        .await?;
    Ok(group)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_without_a_table_is_passed_over() -> Result<()> {
    let mut group = start_damaged(1, "DROP TABLE d.t").await?;
    let named = format!("shard switchover s1 --dry-run --to {}", group.server(0, 1).port());
    let refusal = format!("{:?}", group.run(&named).await.err());
    ensure!(refusal.contains("has lost table"), "{refusal}");

    group.server(0, 0).kill().await?;
    group.wait_journal(0, "promoted").await?;
    ensure!(group.primary(0).await? == 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_most_advanced_replica_is_not_promoted_without_a_table() -> Result<()> {
    let mut group = start_damaged(1, "DROP TABLE d.t").await?;
    group.run("shard failover off").await?;
    group.cluster.proxies[0].process.freeze()?;
    sql::run(&mut group.server(0, 2).connect().await?, &["STOP REPLICA IO_THREAD"]).await?;
    sql::run(&mut group.server(0, 0).connect().await?, &["CREATE DATABASE later"]).await?;
    group.server(0, 0).kill().await?;
    group.cluster.proxies[0].process.thaw()?;

    let refusal = format!("{:?}", group.run("shard switchover s1 --force --yes").await.err());
    ensure!(refusal.contains("has lost table `d`.`t`"), "{refusal}");
    let mut force =
        |server| format!("shard switchover s1 --force --to {}", group.server(0, server).port());
    let (damaged, sound) = (force(1), force(2));
    let preview = group.run(&format!("{damaged} --dry-run")).await?;
    ensure!(preview.contains("has lost table"), "{preview}");
    group.run(&format!("{sound} --yes")).await?;
    ensure!(group.primary(0).await? == 2);
    let rows = sql::value(&mut group.server(0, 2).connect().await?, "SELECT name FROM d.t").await?;
    ensure!(rows == "last copy");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_saves_the_rows_that_the_primary_has_lost() -> Result<()> {
    let mut group = start_damaged(0, "DELETE FROM d.t").await?;
    sql::run(&mut group.server(0, 1).connect().await?, &["FLUSH QUERY CACHE"]).await?;
    expect_saved_row(&group).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_saves_rows_whose_loss_nothing_suggests() -> Result<()> {
    let mut group = start_damaged(0, "DELETE FROM d.t").await?;
    let former_primary =
        ["STOP REPLICA", "RESET REPLICA ALL", "SET gtid_domain_id = 42", "CREATE DATABASE errant"];
    group.cluster.proxies[0].process.freeze()?;
    sql::run(&mut group.server(0, 1).connect().await?, &former_primary).await?;
    group.cluster.proxies[0].process.thaw()?;
    expect_saved_row(&group).await
}

async fn expect_saved_row(group: &ReplicatedCluster) -> Result<()> {
    group.wait_journal(0, "was rebuilt").await?;
    let mut saved = Vec::new();
    for entry in fs::read_dir(group.saved())? {
        saved.extend(fs::read(entry?.path().join("dump.sql"))?);
    }
    let text = String::from_utf8_lossy(&saved).to_lowercase();
    ensure!(text.contains("last copy") || text.contains("6c61737420636f7079"), "{text}");
    Ok(())
}
