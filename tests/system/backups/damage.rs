//! Tests backup verification by checksum and by test restore into a temporary cluster. A damaged
//! backup is detected and never restored; an interrupted one does not count as a backup.

use super::{LIMIT_S, back_up};
use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, sql, wait};
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

/// Timeout for waits.
const LIMIT: Duration = Duration::from_secs(90);

/// Returns the largest data file.
fn largest(folder: &Path) -> Result<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().ends_with(".zst") {
            files.push((entry.metadata()?.len(), entry.path()));
        }
    }
    files.into_iter().max().map(|(_, path)| path).context("files")
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_found_and_a_whole_backup_proves_itself() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--demo"], None).await?;
    let id = back_up(&cluster).await?;
    let verify = ["backup", "verify", &id, "--timeout-s", LIMIT_S];
    ends_with(&cluster, 0, &verify).await?;
    let proved = [&verify[..], &["--restore", "--shards", "1"]].concat();
    let proved = json(&cluster, &proved).await?;
    let check = &proved["verification"];
    ensure!(check["state"] == "passed" && check["recovery_ms"].as_u64() > Some(0), "{proved}");
    let root = cluster.dir().join("backups");
    let left = fs::read_dir(&root)?.count();
    ensure!(left == 1, "{left} entries are there, not the backup alone");

    let file = largest(&root.join(&id))?;
    let name = file.file_name().context("a name")?.to_string_lossy().into_owned();
    let good = fs::read(&file)?;
    let mut flipped = good.clone();
    flipped[good.len() / 2] ^= 1;
    for (what, bad) in [("a flipped byte", &flipped[..]), ("no end", &good[..good.len() - 9])] {
        fs::write(&file, bad)?;
        let found = ends_with(&cluster, 2, &verify).await?;
        ensure!(found.contains(&name), "{what}: {found}");
    }
    let agreed = ["restore", "start", &id, "--overwrite", "--yes", "--timeout-s", LIMIT_S];
    let refused = ends_with(&cluster, 1, &agreed).await?;
    ensure!(refused.contains("nothing was changed"), "{refused}");
    let mut client = cluster.connect().await?;
    let accounts = sql::value(&mut client, "SELECT COUNT(*) FROM bank.account").await?;
    ensure!(accounts == "30000", "{accounts} accounts");

    ends_with(&cluster, 0, &["backup", "delete", &id, "--yes"]).await?;
    ensure!(fs::read_dir(&root)?.count() == 0, "files are left");
    ends_with(&cluster, 1, &["backup", "show", &id]).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_broken_off_is_no_backup() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "2", "--demo"], None).await?;
    // It cannot end before this table is free, the smallest, which comes last where servers know it.
    let mut client = cluster.connect().await?;
    let sizes = "ANALYZE TABLE bank.currency, bank.account, bank.txn";
    sql::run(&mut client, &[sizes, "LOCK TABLES bank.currency WRITE"]).await?;
    let begun = json(&cluster, &["backup", "create", "--workers", "1", "--no-wait"]).await?;
    let id = begun["id"].as_str().context("a name")?.to_owned();
    let root = cluster.dir().join("backups");
    wait::until("files are written", LIMIT, async || {
        ensure!(root.join(format!(".{id}.draft/rows-000001.sql.zst")).exists(), "none yet");
        Ok(())
    })
    .await?;
    cluster.process().kill().await?;
    cluster.restart(&[]).await?;
    ensure!(!root.join(&id).exists(), "it looks like a backup");
    wait::until("its process is known to be gone", LIMIT, async || {
        let shown = json(&cluster, &["backup", "show", &id]).await?;
        ensure!(shown["state"] == "interrupted", "{shown}");
        Ok(())
    })
    .await?;
    ends_with(&cluster, 5, &["restore", "start", &id]).await?;
    ends_with(&cluster, 0, &["backup", "delete", &id, "--yes"]).await?;
    ensure!(fs::read_dir(&root).map_or(0, Iterator::count) == 0, "files are left");
    // The next one is whole.
    let id = back_up(&cluster).await?;
    ends_with(&cluster, 0, &["backup", "verify", &id, "--timeout-s", LIMIT_S]).await?;
    Ok(())
}
