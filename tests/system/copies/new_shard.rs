//! Sends the hostile database's schema and broadcast table through `shard add`.

use super::hostile::Hostile;
use crate::operations::ends_with;
use anyhow::Result;
use shardline_tests::UpCluster;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_shard_has_the_same_definitions() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut hostile = Hostile::create(&cluster.options(), &[]).await?;
    ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
    hostile.write(&cluster.options()).await?;
    hostile.assert_stale_views_recover(&cluster.options()).await?;
    hostile
        .assert_same_shards(cluster.connect_shard("s1").await?, cluster.connect_shard("s3").await?)
        .await
}
