//! Tests failover from a primary that still responds but cannot write because its disk is full.

use crate::failover::fixture::FailoverFixture;
use anyhow::{Context, Result, ensure};
use shardline_tests::{folder::Folder, sql, wait};
use std::{process::Command, time::Duration};

/// Writes must succeed again within this time of the disk filling up.
const BACK: Duration = Duration::from_secs(20);

/// Compiles the preload library that simulates a full disk, and returns its path.
pub(crate) fn library(folder: &Folder) -> Result<String> {
    let source = shardline_tests::checkout().join("tests/soak/failover/full_disk.c");
    let library = folder.path().join("full_disk.so").display().to_string();
    let made = Command::new("cc")
        .args(["-std=c23", "-shared", "-fPIC", "-O1", "-o", &library])
        .arg(source)
        .arg("-ldl")
        .output()
        .context("running cc, which Rust links with too")?;
    ensure!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    Ok(library)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_with_a_full_disk_is_replaced() -> Result<()> {
    let folder = Folder::new()?;
    let library = library(&folder)?;
    let world = FailoverFixture::start_with(2, &[("LD_PRELOAD", &library)]).await?;
    world.healthy().await?;
    let mut client = world.cluster.connect().await?;
    sql::run(&mut client, &["INSERT INTO f.entry VALUES (1, 1, 1)"]).await?;
    let primary = world.primary("s1").await?;
    world.fill_disk(&primary)?;
    wait::until("writes go on", BACK, || async {
        let mut client = world.cluster.connect().await?;
        let again = "INSERT INTO f.entry VALUES (1, 2, 1) ON DUPLICATE KEY UPDATE n = 1";
        tokio::time::timeout(BACK / 2, sql::run(&mut client, &[again])).await??;
        Ok(())
    })
    .await
    .context(world.journal().await?)?;
    ensure!(world.primary("s1").await?.name != primary.name, "it is the primary still");
    let journal = world.journal().await?;
    ensure!(journal.contains("its disk is full"), "{journal}");
    let mut client = world.cluster.connect().await?;
    let all = "SELECT GROUP_CONCAT(client ORDER BY client) FROM f.entry WHERE place = 1";
    ensure!(sql::value(&mut client, all).await? == "1,2");
    Ok(())
}
