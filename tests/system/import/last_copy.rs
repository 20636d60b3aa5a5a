//! An import never drops data of which it knows no other copy.

use super::cluster;
use anyhow::{Result, ensure};
use shardline_tests::{import::Source, sql, timing::HANG, wait};

#[tokio::test(flavor = "multi_thread")]
async fn start_reverse_replication_and_cancel_keep_last_copies() -> Result<()> {
    let (mut source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
    let table = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY)",
        "INSERT INTO shop.t VALUES (1)",
    ];
    source.run(&table).await?;
    let mut shard = cluster.connect_shard("s1").await?;
    sql::run(&mut shard, &table).await?;
    let start = format!("start {} --yes", source.arguments("shop"));
    ensure!(import.ends_with(5, &start).await?.contains("Shard s1 has the table shop.t"));
    sql::run(&mut shard, &["DROP DATABASE shop"]).await?;

    import.ends_with(0, &start).await?;
    import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
    source.run(&["CREATE TABLE shop.kept (id INT PRIMARY KEY)"]).await?;
    sql::run(
        &mut cluster.connect().await?,
        &["USE shop", "ALTER DATABASE shop COLLATE utf8mb4_bin"],
    )
    .await?;
    wait::until("the verification reports the table", HANG, || async {
        let view = import.json("status 1").await?;
        ensure!(view["verification"]["differing"] == 1, "{view}");
        Ok(())
    })
    .await?;
    source.run(&["DROP TABLE shop.kept"]).await?;
    import.ends_with(0, "rollback 1 --force --yes").await?;

    source.server.kill().await?;
    ensure!(import.ends_with(5, "cancel 1 --yes").await?.contains("may be the last one"));
    ensure!(sql::value(&mut shard, "SELECT COUNT(*) FROM shop.t").await? == "1");
    import.ends_with(0, "cancel 1 --force --yes").await.map(drop)
}
