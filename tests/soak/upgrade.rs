//! A `shardline up` directory that a real released build has used, opened by this build.

mod raft;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardline_model::version::ClusterVersion;
use shardline_tests::{
    UpCluster,
    import::{self, ImportCommand, Source},
    process, released, sql,
    timing::HANG,
    wait,
};
use std::{path::Path, process::Stdio};

/// Runs a command of one build on the cluster. Returns its success and its output.
async fn attempt(program: &Path, cluster: &UpCluster, words: &[&str]) -> Result<(bool, String)> {
    let mut command = tokio::process::Command::new(program);
    command.args(words).env("SHARDLINE_DIR", cluster.dir()).stdin(Stdio::null());
    let output = command.kill_on_drop(true).output().await?;
    let printed = if output.status.success() { output.stdout } else { output.stderr };
    Ok((output.status.success(), String::from_utf8(printed)?))
}

async fn json(program: &Path, cluster: &UpCluster, words: &[&str]) -> Result<Value> {
    let (succeeded, printed) =
        attempt(program, cluster, &[words, &["-o", "json"]].concat()).await?;
    ensure!(succeeded, "{words:?}: {printed}");
    serde_json::from_str(&printed).context(printed)
}

shardline_tests::test_each_release!(a_released_directory_opens_and_its_rebalance_rolls_back);

async fn a_released_directory_opens_and_its_rebalance_rolls_back(
    release: released::Release,
) -> Result<()> {
    let (old, new) = (release.program()?, process::shardline()?);
    let mut cluster =
        UpCluster::start_program(&old, &[], Some(released::CLUSTER_YAML), &[]).await?;
    let mut client = cluster.connect().await?;
    released::create_bank(&mut client).await?;
    let (finalized, printed) = attempt(&new, &cluster, &["cluster", "finalize", "--yes"]).await?;
    ensure!(
        !finalized && printed.contains(&format!("runs Shardline {}", release.version)),
        "{printed}"
    );
    let backup = json(&old, &cluster, &["backup", "create"]).await?;
    json(&old, &cluster, &["shard", "add", "s3", "--local"]).await?;
    let before = cluster.catalog().await?;
    let plan = cluster.dir().join("backups/plan.json").display().to_string();
    json(&old, &cluster, &["rebalance", "plan", "--all", "--out", &plan]).await?;
    let job = json(&old, &cluster, &["rebalance", "start", &plan, "--until", "moved"]).await?;
    // These rows are on the new owner, and a rollback must carry them back.
    shardline_tests::sql::run(&mut client, &["UPDATE bank.account SET balance = balance * 2"])
        .await?;
    let checksums = released::checksums(&mut client).await?;
    let moved = cluster.catalog().await?;
    ensure!(moved.version.0 == release.cluster_version && moved.groups != before.groups);
    cluster.process().kill().await?;

    cluster.restart(&[]).await?;
    ensure!(cluster.catalog().await?.version == ClusterVersion::CURRENT, "`up` has not finalized");
    ensure!(released::checksums(&mut cluster.connect().await?).await? == checksums);
    let id = backup["id"].as_str().context("the backup's name")?;
    json(&new, &cluster, &["backup", "verify", id]).await?;
    json(&new, &cluster, &["rebalance", "rollback", &job["id"].to_string(), "--yes"]).await?;
    shardline_tests::wait::until("it is rolled back", shardline_tests::timing::HANG, || async {
        let catalog = cluster.catalog().await?;
        ensure!(catalog.moves.is_empty(), "{} moves are open", catalog.moves.len());
        Ok(())
    })
    .await?;
    ensure!(released::checksums(&mut cluster.connect().await?).await? == checksums);
    let on_s3 = "SELECT COUNT(*) FROM bank.account";
    ensure!(
        shardline_tests::sql::value(&mut cluster.connect_shard("s3").await?, on_s3).await? == "0"
    );

    // The released build must not open the finalized directory as an empty one.
    cluster.stop().await?;
    let refused =
        tokio::time::timeout(shardline_tests::timing::HANG, attempt(&old, &cluster, &["up"]));
    let (started, printed) = refused.await.context("the released build runs")??;
    let reason = if release == released::V0_1 { "metadata log" } else { "the Raft log" };
    ensure!(!started && printed.contains(reason), "{printed}");
    cluster.restart(&[]).await?;
    ensure!(released::checksums(&mut cluster.connect().await?).await? == checksums);
    Ok(())
}

shardline_tests::test_each_release!(
    a_released_cluster_keeps_its_in_doubt_transactions_and_its_read_level
);

async fn a_released_cluster_keeps_its_in_doubt_transactions_and_its_read_level(
    release: released::Release,
) -> Result<()> {
    let mut cluster = UpCluster::start_program(&release.program()?, &[], None, &[]).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["CREATE DATABASE bank"]).await?;
    sql::run(&mut cluster.connect_shard("s1").await?, &[released::BLOCK_DECISIONS]).await?;
    released::leave_in_doubt(&mut client).await?;
    cluster.process().kill().await?;

    cluster.restart(&[]).await?;
    let mut client = cluster.connect().await?;
    let level = if release == released::V0_1 { "local" } else { "atomic" };
    ensure!(sql::value(&mut client, "SELECT @@shardline_read_consistency").await? == level);
    let dir = cluster.dir().display().to_string();
    let mut inspect = tokio::process::Command::new(process::shardline()?);
    let report = inspect.args(["inspect", "run", "-o", "json", "--dir", &dir]).output().await?;
    let findings = String::from_utf8_lossy(&report.stdout);
    ensure!(findings.contains("read_consistency = local") == (level == "local"), "{report:?}");
    released::check_in_doubt(&mut client).await?;
    sql::run(&mut cluster.connect_shard("s1").await?, &[released::ALLOW_DECISIONS]).await?;
    released::until_compensated(cluster.options()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_a_shadow_alter_and_the_binlog_continue_from_0_10_0() -> Result<()> {
    let (old, new) = (released::V0_10.program()?, process::shardline()?);
    let mut cluster = UpCluster::start_program(&old, &["--shards", "2"], None, &[]).await?;
    json(&old, &cluster, &["cdc", "enable"]).await?;
    json(&old, &cluster, &["policy", "set", "sql_audit", "logins=true"]).await?;
    let (source, imports) = (Source::start("legacy").await?, ImportCommand::of(&cluster));
    source
        .run(&[
            "CREATE DATABASE legacy",
            "CREATE TABLE legacy.note (id INT PRIMARY KEY) SELECT 1 AS id",
        ])
        .await?;
    imports.json(&format!("start {} --yes", source.arguments("legacy"))).await?;
    let features = include_str!("../formats/record/features.sql").lines();
    sql::run(&mut cluster.connect().await?, &Vec::from_iter(features)).await?;
    let job = cluster.catalog().await?.last_ids.job.to_string();
    json(&old, &cluster, &["job", "wait", &job]).await?;
    cluster.process().kill().await?;

    source.run(&["INSERT INTO legacy.note VALUES (2)"]).await?;
    cluster.restart(&[]).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["UPDATE shop.item SET price = price + 1"]).await?;
    json(&new, &cluster, &["rebalance", "cutover", &job]).await?;
    json(&new, &cluster, &["job", "wait", &job]).await?;
    json(&new, &cluster, &["table", "undrop", "shop.dropped"]).await?;
    let total = "SELECT SUM(price) FROM shop.item JOIN shop.dropped USING (id)";
    ensure!(sql::value(&mut client, total).await? == "650.00");
    // The rollback carries the new row back through the cluster binlog.
    imports.json("cutover 1 --yes --old-server unchanged").await?;
    sql::run(&mut client, &["INSERT INTO legacy.note VALUES (3)"]).await?;
    let expected = import::checksums(&mut client, "legacy").await?;
    imports.json("rollback 1 --yes").await?;
    ensure!(import::checksums(&mut source.server.connect().await?, "legacy").await? == expected);
    json(&new, &cluster, &["sql-audit", "verify"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_that_0_10_0_imported_follow_the_source() -> Result<()> {
    let old = released::V0_10.program()?;
    let mut cluster = UpCluster::start_program(&old, &["--shards", "1"], None, &[]).await?;
    let (source, imports) = (Source::start("legacy").await?, ImportCommand::of(&cluster));
    let names = "kept@'10.%', dropped@'10.%', changed@'%'";
    let setup = [
        "CREATE DATABASE legacy",
        "CREATE TABLE legacy.note (id INT PRIMARY KEY)",
        &format!("CREATE USER {}", names.replace("%'", "%' IDENTIFIED BY 'secret'")),
        &format!("GRANT SELECT, DELETE ON legacy.* TO {names}"),
    ];
    source.run(&setup).await?;
    imports.json(&format!("start {} --accounts --yes", source.arguments("legacy"))).await?;
    sql::run(&mut cluster.connect().await?, &["REVOKE DELETE ON legacy.* FROM kept"]).await?;
    cluster.process().kill().await?;
    cluster.restart(&[]).await?;
    wait::until("the import has resumed", HANG, async || {
        ensure!(cluster.catalog().await?.users.contains_key("'kept'@'10.%'"));
        Ok(())
    })
    .await?;

    source.run(&["DROP USER dropped@'10.%'", "ALTER USER changed IDENTIFIED BY 'other'"]).await?;
    imports.json("cutover 1 --yes --old-server unchanged").await?;
    for name in ["kept", "dropped", "changed"] {
        let login =
            mysql_async::Conn::new(cluster.options().user(Some(name)).pass(Some("secret"))).await;
        ensure!(login.is_ok() == (name == "kept"), "{name}");
    }
    let mut kept = sql::connect(cluster.options().user(Some("kept")).pass(Some("secret"))).await?;
    ensure!(sql::error_of(&mut kept, "DELETE FROM legacy.note").await? == 1142);
    Ok(())
}
