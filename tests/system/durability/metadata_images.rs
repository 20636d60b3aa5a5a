//! A metadata service that returns on an older disk image, while the shards are intact.

use super::metadata::{fails_with, variables};
use anyhow::{Result, ensure};
use shardline_meta_client::{ClientConfig, MetaClient};
use shardline_model::change::Change;
use shardline_tests::{Cluster, ClusterConfig, runbook, sql};
use std::{fs, process::Command};

/// Starts a cluster with a table and an account, and takes the image.
async fn start(shards: usize) -> Result<Cluster> {
    let config = ClusterConfig { shards, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT AUTO_INCREMENT PRIMARY KEY, k INT) SHARD BY HASH (k)",
        "INSERT INTO d.t (k) VALUES (1)",
        "CREATE USER former IDENTIFIED BY 'example'",
    ];
    sql::run(&mut cluster.connect(0).await?, &setup).await?;
    cluster.meta[0].process.freeze()?;
    let copied =
        Command::new("cp").arg("-a").args(["meta1", "image"].map(|it| cluster.path(it))).status();
    cluster.meta[0].process.thaw()?;
    ensure!(copied?.success());
    Ok(cluster)
}

async fn restore_image(cluster: &mut Cluster) -> Result<()> {
    cluster.meta[0].process.kill().await?;
    fs::remove_dir_all(cluster.path("meta1"))?;
    fs::rename(cluster.path("image"), cluster.path("meta1"))?;
    cluster.meta[0].restart().await
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_refused_after_its_epoch_has_passed_the_copy() -> Result<()> {
    let mut cluster = start(1).await?;
    sql::run(&mut cluster.connect(0).await?, &["DROP USER former"]).await?;
    cluster.proxies[0].process.freeze()?;
    restore_image(&mut cluster).await?;
    let config = ClientConfig::new([cluster.meta[0].address().to_string()]);
    let meta = MetaClient::connect(config, &shardline_base::Shutdown::new()).await?;
    for _ in 0..50 {
        meta.propose(Change::SetCluster { name: meta.catalog().cluster.clone() }).await?;
    }
    cluster.proxies[0].process.thaw()?;
    fails_with(&mut cluster.proxies[0].process, "has lost its data").await?;
    cluster.proxies[0].restart().await?;
    fails_with(&mut cluster.proxies[0].process, "the shards hold a newer catalog").await?;

    // A proxy that starts before the shard does nothing until it can compare.
    cluster.shards[0].kill().await?;
    cluster.proxies[0].restart().await?;
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    ensure!(tokio::net::TcpStream::connect(cluster.proxies[0].address()).await.is_err());
    cluster.shards[0].restart().await?;
    fails_with(&mut cluster.proxies[0].process, "the shards hold a newer catalog").await?;

    cluster.meta[0].process.kill().await?;
    let [recover, _] = runbook::steps("Processes that you run")?;
    runbook::run(&recover, &variables(&cluster, 1), 0).await?;
    cluster.meta[0].restart().await?;
    cluster.proxies[0].restart().await?;
    cluster.wait_proxy(0).await?;
    ensure!(sql::error_of(&mut cluster.connect(0).await?, "SHOW GRANTS FOR former").await? == 1141);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_refused_if_it_has_forgotten_a_proxy() -> Result<()> {
    let mut cluster = start(1).await?;
    cluster.proxies[0].process.kill().await?;
    cluster.proxies[0].restart().await?;
    cluster.wait_proxy(0).await?;
    cluster.proxies[0].process.kill().await?;
    restore_image(&mut cluster).await?;
    cluster.proxies[0].restart().await?;
    fails_with(&mut cluster.proxies[0].process, "the shards hold a newer catalog").await
}

/// Writes on the shard stand for lost reservations. An image could also lack a catalog change.
#[tokio::test(flavor = "multi_thread")]
async fn a_restart_skips_the_ids_that_the_shards_have_used() -> Result<()> {
    let mut cluster = start(2).await?;
    cluster.proxies[0].process.kill().await?;
    cluster.meta[0].process.kill().await?;
    let used = ["INSERT INTO d.t VALUES (5000, 0)", "DELETE FROM d.t WHERE id = 5000"];
    sql::run(&mut cluster.shards[1].connect().await?, &used).await?;
    cluster.meta[0].restart().await?;
    cluster.proxies[0].restart().await?;
    cluster.wait_proxy(0).await?;
    let mut client = cluster.connect(0).await?;
    sql::run(&mut client, &["INSERT INTO d.t (k) VALUES (2)"]).await?;
    ensure!(client.last_insert_id() > Some(5_000), "{:?}", client.last_insert_id());
    Ok(())
}

mod slow {
    use super::*;
    use crate::operations::ends_with;
    use shardline_tests::UpCluster;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_local_server_that_does_not_start_is_an_obstacle() -> Result<()> {
        let mut cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        sql::run(&mut cluster.connect().await?, &["CREATE DATABASE d"]).await?;
        cluster.stop().await?;
        fs::write(cluster.dir().join("shards/s2/data/ibdata1"), "damaged")?;
        ends_with(&cluster, 5, &["cluster", "recover-metadata", "--yes"]).await?;
        ends_with(&cluster, 0, &["cluster", "recover-metadata", "--yes", "--force"]).await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_unused_recovery_yields_to_later_changes_of_the_old_service() -> Result<()> {
        for recoveries in [1, 2] {
            let mut cluster = start(1).await?;
            let [recover, _] = runbook::steps("Processes that you run")?;
            let mut of_image = variables(&cluster, 1);
            of_image[0].1 = cluster.path("image").display().to_string();
            cluster.proxies[0].process.kill().await?;
            for _ in 0..recoveries {
                runbook::run(&recover, &of_image, 0).await?;
            }
            cluster.proxies[0].restart().await?;
            cluster.wait_proxy(0).await?;
            sql::run(&mut cluster.connect(0).await?, &["DROP USER former"]).await?;
            cluster.proxies[0].process.kill().await?;

            restore_image(&mut cluster).await?;
            cluster.proxies[0].restart().await?;
            fails_with(&mut cluster.proxies[0].process, "the shards hold a newer catalog").await?;
            cluster.meta[0].process.kill().await?;
            runbook::run(&recover, &variables(&cluster, 1), 0).await?;
            cluster.meta[0].restart().await?;
            cluster.proxies[0].restart().await?;
            cluster.wait_proxy(0).await?;
            ensure!(
                sql::error_of(&mut cluster.connect(0).await?, "SHOW GRANTS FOR former").await?
                    == 1141
            );
        }
        Ok(())
    }
}
