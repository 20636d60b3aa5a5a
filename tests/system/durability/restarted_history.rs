//! A server that goes on from an older disk uses its GTIDs again. The archive keeps both histories
//! apart.

use anyhow::{Result, ensure};
use shardline_backup::archive::restore::RecoveryPlan;
use shardline_tests::{
    Cluster, ClusterConfig, UpCluster, folder::Folder, sql, timing::HANG, up, wait,
};
use std::{ffi::OsString, path::Path};

pub(crate) async fn wait_until_archived(archive: &Path) -> Result<()> {
    let now_ms = (shardline_base::unix_s() + 1) * 1_000;
    wait::until("the archive has caught up", HANG, || async {
        ensure!(RecoveryPlan::find(archive, None)?.at_ms() >= now_ms);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_does_not_replay_a_new_history_on_an_old_dump() -> Result<()> {
    let config = ClusterConfig { shards: 1, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let (mut cluster, folder) = (Cluster::start(config).await?, Folder::new()?);
    let api = cluster.serve_api(0).await?;
    let mut client = cluster.connect(0).await?;
    sql::run(&mut client, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
    cluster.shards[0].take_image()?;
    sql::run(&mut client, &["INSERT INTO d.t VALUES (1000)"]).await?;
    let archive = folder.path().join("archive");
    let path = archive.display().to_string();
    let set = ["backup", "archive", "set", "--to", &path].map(OsString::from);
    ensure!(up::run_shardline(set.into_iter().chain(api.clone())).await?.status.success());
    wait_until_archived(&archive).await?;

    let earlier = Vec::from_iter((0..60).map(|_| "UPDATE d.t SET id = id + 1"));
    sql::run(&mut client, &earlier).await?;
    wait_until_archived(&archive).await?;
    let at_ms = RecoveryPlan::find(&archive, None)?.at_ms();
    let second = shardline_admin::time::format_utc(at_ms / 1_000);
    let before_loss = format!("{}.{:03}", second.trim_end_matches('Z'), at_ms % 1_000);

    super::standalone::wait_until_recorded(&cluster, 0).await?;
    cluster.shards[0].restore_image().await?;
    cluster.shards[0].restart().await?;
    let accept = ["shard", "switchover", "s1", "--force", "--yes"].map(OsString::from);
    ensure!(up::run_shardline(accept.into_iter().chain(api)).await?.status.success());
    let inserts = Vec::from_iter((1..=100).map(|id| format!("INSERT INTO d.t VALUES ({id})")));
    sql::run(&mut cluster.shards[0].connect().await?, &inserts).await?;
    wait_until_archived(&archive).await?;
    cluster.proxies[0].process.kill().await?;

    let recovered = UpCluster::start(&["--archive", &path], None).await?;
    let sum = sql::value(&mut recovered.connect().await?, "SELECT SUM(id) FROM d.t").await?;
    ensure!(sum == "5050", "{sum}");
    let recovered = UpCluster::start(&["--archive", &path, "--at", &before_loss], None).await?;
    ensure!(sql::rows(&mut recovered.connect().await?, "SELECT id FROM d.t").await? == [["1060"]]);
    Ok(())
}
