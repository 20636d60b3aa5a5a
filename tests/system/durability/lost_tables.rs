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
async fn a_rebuild_saves_the_rows_that_the_primary_has_lost() -> Result<()> {
    let mut group = start_damaged(0, "DELETE FROM d.t").await?;
    sql::run(&mut group.server(0, 1).connect().await?, &["FLUSH QUERY CACHE"]).await?;
    group.wait_journal(0, "was rebuilt").await?;

    let mut saved = Vec::new();
    for entry in fs::read_dir(group.saved())? {
        saved.extend(fs::read(entry?.path().join("dump.sql"))?);
    }
    let text = String::from_utf8_lossy(&saved).to_lowercase();
    ensure!(text.contains("last copy") || text.contains("6c61737420636f7079"), "{text}");
    Ok(())
}
