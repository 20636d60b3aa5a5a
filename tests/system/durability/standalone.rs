//! Shards without replicas: a server that has lost data serves nothing until that is accepted.

use anyhow::{Context, Result, ensure};
use shardline_tests::{
    Cluster, ClusterConfig, UpCluster, server::is_mysql, sql, timing::HANG, up, wait,
};
use std::ffi::OsString;

/// Runs a command that must exit with `code`, and returns all that it printed.
pub(super) async fn run(api: &[OsString], code: i32, command: &str) -> Result<String> {
    let output =
        up::run_shardline(command.split(' ').map(OsString::from).chain(api.to_vec())).await?;
    let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.code() == Some(code), "{command}: {}: {printed}", output.status);
    Ok(printed)
}

/// Waits until the catalog has the current position of a shard (zero-based).
pub(super) async fn wait_until_recorded(cluster: &Cluster, shard: usize) -> Result<()> {
    let query =
        if is_mysql() { "SELECT @@global.gtid_executed" } else { "SELECT @@gtid_binlog_state" };
    wait::until("the position is recorded", HANG, || async {
        let position = sql::value(&mut cluster.shards[shard].connect().await?, query).await?;
        let catalog = cluster.catalog().await?;
        let record = catalog.records.get("server_history").and_then(|all| all.values().nth(shard));
        let text = &record.context("no record")?.text;
        ensure!(text.contains(&format!("\"{position}\"")), "{position} is not in {text}");
        Ok(())
    })
    .await
}

/// The first answer that a proxy gives, or its report of the fence.
async fn answer(cluster: &Cluster, proxy: usize) -> Result<String> {
    wait::until("an answer", HANG, || async {
        let count = async {
            sql::value(&mut cluster.connect(proxy).await?, "SELECT COUNT(*) FROM d.t").await
        };
        match count.await {
            Err(error) if format!("{error:#}").contains("is fenced") => Ok("fenced".to_owned()),
            answer => answer,
        }
    })
    .await
}

async fn wait_for_count(cluster: &Cluster, count: &str) -> Result<()> {
    wait::until("all proxies use the shard", HANG, || async {
        for proxy in 0..cluster.proxies.len() {
            ensure!(answer(cluster, proxy).await? == count);
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn outdated_and_blank_disks_are_fenced_until_the_loss_is_accepted() -> Result<()> {
    let mut cluster =
        Cluster::start(ClusterConfig { shards: 2, meta: 1, ..ClusterConfig::default() }).await?;
    let api = cluster.serve_api(0).await?;
    let mut client = cluster.connect(0).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, e INT UNIQUE) SHARD BY RANGE (id) \
         (VALUES LESS THAN (10) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        "CREATE TABLE d.b (id INT PRIMARY KEY) BROADCAST",
        "INSERT INTO d.t VALUES (1, 1), (11, 11)",
    ];
    sql::run(&mut client, &setup).await?;
    super::data_check::wait_until_forgotten(&cluster).await?;
    cluster.shards[1].kill().await?;
    cluster.shards[1].restart().await?;
    ensure!(answer(&cluster, 0).await? == "2");
    ensure!(run(&api, 5, "shard switchover s2 --force --yes").await?.contains("not fenced"));

    cluster.shards[1].take_image()?;
    sql::run(
        &mut client,
        &["INSERT INTO d.t VALUES (2, 2), (12, 12)", "INSERT INTO d.b VALUES (7)"],
    )
    .await?;
    super::data_check::wait_until_forgotten(&cluster).await?;
    wait_until_recorded(&cluster, 1).await?;
    for (is_blank, loss, count) in
        [(false, "commits after", "3"), (true, "all of the shard's", "2")]
    {
        let server = &mut cluster.shards[1];
        if is_blank {
            server.blank_disk().await?
        } else {
            server.restore_image().await?
        }
        server.restart().await?;
        ensure!([answer(&cluster, 0).await?, answer(&cluster, 1).await?] == ["fenced"; 2]);
        ensure!(sql::run(&mut client, &["INSERT INTO d.t VALUES (13, NULL)"]).await.is_err());
        ensure!(run(&api, 0, "shard switchover s2 --force --dry-run").await?.contains(loss));
        ensure!(run(&api, 0, "shard show s2").await?.contains("is fenced"));
        let status = up::run_shardline(["status", "--meta", &cluster.meta_addresses()]).await?;
        let status = String::from_utf8(status.stdout)?;
        ensure!(status.contains("is fenced") && !status.contains("Healthy"), "{status}");

        run(&api, 0, "shard switchover s2 --force --yes").await?;
        wait_for_count(&cluster, count).await?;
        // No client gets an answer from the shard before its copy is repaired.
        ensure!(
            sql::value(&mut cluster.shards[1].connect().await?, "SELECT id FROM d.b").await? == "7"
        );
        wait::until("the repair", HANG, || run(&api, 0, "inspect data show")).await?;
        sql::run(&mut client, &["INSERT INTO d.t VALUES (12, 12)"]).await?;
        super::data_check::wait_until_forgotten(&cluster).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn server_without_a_binlog_serves_again_on_the_right_disk() -> Result<()> {
    let mut config = ClusterConfig { shards: 1, meta: 1, proxies: 1, ..ClusterConfig::default() };
    config.tuning.options.push("--skip-log-bin".to_owned());
    let mut cluster = Cluster::start(config).await?;
    let setup = ["CREATE DATABASE d", "CREATE TABLE d.t (id INT)", "INSERT INTO d.t VALUES (1)"];
    sql::run(&mut cluster.connect(0).await?, &setup).await?;
    wait_until_recorded(&cluster, 0).await?;
    cluster.shards[0].take_image()?;
    cluster.shards[0].blank_disk().await?;
    cluster.shards[0].restart().await?;
    ensure!(answer(&cluster, 0).await? == "fenced");
    cluster.shards[0].restore_image().await?;
    cluster.shards[0].restart().await?;
    wait_for_count(&cluster, "1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn up_fences_an_outdated_shard_and_repairs_an_outdated_compute_node() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "2", "--compute", "1"], None).await?;
    let setup = ["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY) BROADCAST"];
    sql::run(&mut cluster.connect().await?, &setup).await?;
    let catalog = cluster.catalog().await?;
    let compute = catalog.shards.values().find(|it| catalog.is_compute_node(it.id));
    let names = ["s1", &compute.context("no compute node")?.name];
    let (dir, old) = (cluster.dir().join("shards"), cluster.dir().join("old"));
    cluster.stop().await?;
    let (password, hidden) = (cluster.dir().join("backend.password"), cluster.dir().join("hidden"));
    std::fs::rename(&password, &hidden)?;
    let refusal = cluster.command("up", &[]).await?;
    ensure!(String::from_utf8(refusal.stderr)?.contains("backend.password is missing"));
    ensure!(!password.exists());
    std::fs::rename(hidden, password)?;
    ensure!(
        tokio::process::Command::new("cp").arg("-a").args([&dir, &old]).status().await?.success()
    );
    cluster.restart(&["--compute", "1"]).await?;
    sql::run(&mut cluster.connect().await?, &["INSERT INTO d.t VALUES (7)"]).await?;
    wait::until("the transaction is forgotten", HANG, || async {
        ensure!(
            sql::rows(&mut cluster.connect_shard("s2").await?, "SELECT 1 FROM _shardline.branch")
                .await?
                .is_empty()
        );
        Ok(())
    })
    .await?;
    cluster.stop().await?;
    for name in names {
        std::fs::remove_dir_all(dir.join(name))?;
        std::fs::rename(old.join(name), dir.join(name))?;
    }

    cluster.restart(&["--compute", "1"]).await?;
    ensure!(
        sql::run(&mut cluster.connect().await?, &["INSERT INTO d.t VALUES (8)"]).await.is_err()
    );
    let api = ["--dir".into(), cluster.dir().into_os_string()];
    ensure!(run(&api, 0, "shard show s1").await?.contains("is fenced"));

    // The fence outlasts the loss of all metadata.
    cluster.stop().await?;
    std::fs::remove_dir_all(cluster.dir().join("meta"))?;
    let server = shardline_tests::server::programs()?.server.display().to_string();
    run(&api, 0, &format!("cluster recover-metadata --mariadbd {server} --yes")).await?;
    cluster.restart(&["--compute", "1"]).await?;
    ensure!(run(&api, 0, "shard show s1").await?.contains("is fenced"));
    run(&api, 0, "shard switchover s1 --force --yes").await?;
    wait::until("the repair", HANG, || run(&api, 0, "inspect data show")).await?;
    for name in names {
        ensure!(
            sql::rows(&mut cluster.connect_shard(name).await?, "SELECT id FROM d.t").await?
                == [["7"]]
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn outdated_disk_is_fenced_after_the_loss_of_all_metadata() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let setup = ["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY) SINGLE ON s2"];
    sql::run(&mut cluster.connect().await?, &setup).await?;
    let mut server = cluster.connect_shard("s2").await?;
    let stamp = "SELECT stamp FROM mysql.shardline_identity";
    let old = sql::value(&mut server, stamp).await?;
    sql::run(&mut cluster.connect().await?, &["INSERT INTO d.t VALUES (7)"]).await?;
    wait::until("s1 has the new record of s2", HANG, || async {
        let new = sql::value(&mut cluster.connect_shard("s2").await?, stamp).await?;
        let kept = "SELECT record FROM mysql.shardline_history WHERE shard = 2";
        let kept = sql::value(&mut cluster.connect_shard("s1").await?, kept).await?;
        ensure!(new != old && kept.contains(&new));
        Ok(())
    })
    .await?;
    // The disk goes back to a time after the last catalog change, unseen by the supervisor.
    cluster.process().freeze()?;
    let rewind = format!("UPDATE mysql.shardline_identity SET stamp = {old}");
    sql::run(&mut server, &["SET sql_log_bin = 0", "DELETE FROM d.t", &rewind]).await?;
    cluster.process().kill().await?;
    std::fs::remove_dir_all(cluster.dir().join("meta"))?;

    let api = ["--dir".into(), cluster.dir().into_os_string()];
    let server = shardline_tests::server::programs()?.server.display().to_string();
    run(&api, 0, &format!("cluster recover-metadata --mariadbd {server} --yes")).await?;
    cluster.restart(&["--compute", "0"]).await?;
    ensure!(sql::rows(&mut cluster.connect().await?, "SELECT id FROM d.t").await.is_err());
    ensure!(run(&api, 0, "shard show s2").await?.contains("is fenced"));
    ensure!(!run(&api, 0, "shard show s1").await?.contains("is fenced"));
    Ok(())
}
