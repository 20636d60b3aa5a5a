//! Sends the hostile database through an import: the copy, the binlog, and the way back.

use super::hostile::{DATABASE, Feature, Hostile};
use anyhow::{Context, Result, ensure};
use shardline_tests::{
    UpCluster,
    import::{ImportCommand, Source},
};

#[tokio::test(flavor = "multi_thread")]
async fn an_import_is_exact() -> Result<()> {
    let source = Source::start(DATABASE).await?;
    let old = source.server.options();
    let refused =
        [Feature::UnloggedValues, Feature::History, Feature::Keyless, Feature::StaleViews];
    let mut hostile = Hostile::create(&old, &refused).await?;
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let (import, from) = (ImportCommand::of(&cluster), source.arguments(DATABASE));
    import.ends_with(0, &format!("start {from} --accounts --advise --yes --timeout-s 120")).await?;
    hostile.write(&old).await?;
    import.ends_with(0, "cutover 1 --yes --old-server unchanged").await?;
    hostile.assert_equal(&cluster.options()).await.context("imported")?;
    hostile.write_rows(&cluster.options()).await?;
    hostile.assert_equal(&cluster.options()).await.context("written")?;
    let verified = &import.json("verify 1").await?["verification"];
    ensure!(verified["differing"] == 0 && verified["repaired"] == 0, "{verified}");
    Ok(())
}
