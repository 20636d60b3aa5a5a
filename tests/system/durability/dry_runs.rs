//! A dry run changes nothing, and refuses what its command refuses.

use super::standalone::run;
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, sql};

#[tokio::test(flavor = "multi_thread")]
async fn dry_runs_fail_like_their_commands() -> Result<()> {
    let cluster =
        UpCluster::start(&["--shards", "1", "--replicas", "1", "--compute", "0"], None).await?;
    let api = ["--dir".into(), cluster.dir().into_os_string()];
    let setup = ["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"];
    sql::run(&mut cluster.connect().await?, &setup).await?;
    let backup =
        crate::operations::json(&cluster, &["backup", "create", "--database", "d"]).await?;
    let restore = format!("restore start {}", backup["id"].as_str().context("no id")?);
    run(&api, 0, &format!("{restore} --overwrite --dry-run")).await?;
    run(&api, 0, "shard remove-replica s1 s1-r1 --force --dry-run").await?;
    run(&api, 0, "shard switchover s1 --to s1-r1").await?;

    let configuration = format!("{restore} --overwrite --configuration");
    for command in
        [&restore, &configuration, "shard remove-replica s1 s1 --force", "shard remove s1"]
    {
        let refusal = run(&api, 5, &format!("{command} --yes")).await?;
        ensure!(run(&api, 5, &format!("{command} --dry-run")).await? == refusal, "{refusal}");
    }
    Ok(())
}
