//! Sends the hostile database through backup and restore.

use super::hostile::Hostile;
use crate::operations::{ends_with, json};
use anyhow::{Context, Result};
use shardline_tests::UpCluster;

async fn back_up(cluster: &UpCluster) -> Result<String> {
    let made = json(cluster, &["backup", "create"]).await?;
    Ok(made["id"].as_str().context("an id")?.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_is_exact() -> Result<()> {
    let source = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let mut hostile = Hostile::create(&source.options(), &[]).await?;
    let (id, place) = (back_up(&source).await?, source.dir().join("backups").display().to_string());

    let target = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let restored = target.options();
    ends_with(&target, 0, &["restore", "start", &id, "--from", &place, "--configuration"]).await?;
    hostile.assert_equal(&restored).await.context("restored")?;
    hostile.write(&restored).await.context("restored")?;

    let id = back_up(&target).await?;
    ends_with(&target, 0, &["restore", "start", &id, "--overwrite", "--yes"]).await?;
    hostile.write(&restored).await.context("overwritten")?;
    hostile.assert_equal(&restored).await.context("overwritten")?;
    hostile.assert_stale_views_recover(&restored).await
}
