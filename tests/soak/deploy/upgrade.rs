//! The real released build on three machines, with a backup and an open rebalance: a rolling
//! upgrade under load, a rollback, the upgrade again, and its finalization.

use super::{
    STEADY,
    clients::{Clients, options},
    hosts::{Hosts, inside},
    version,
};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardline_model::version::ClusterVersion;
use shardline_tests::{released, sql, timing, wait};
use std::fs;

const HOSTS: [&str; 3] = ["db1", "db2", "db3"];
const FILE: &str = "\
apiVersion: shardline/v1
cluster: bank
hosts:
  db1: {address: 10.77.0.1, ssh: db1}
  db2: {address: 10.77.0.2, ssh: db2}
  db3: {address: 10.77.0.3, ssh: db3}
shards:
  s1: {primary: \"db1:3311\"}
  s2: {primary: \"db2:3311\"}
  s3: {primary: \"db3:3311\"}
local: {buffer_pool_mib: 64}
databases:
  bank:
    tables:
      account: {shard_by: hash(id)}
      entry: {shard_by: hash(account_id), colocate: account}
      written: {shard_by: hash(id)}
users:
  app: {password: \"${APP_PASSWORD}\"}
";

shardline_tests::test_each_release!(the_released_build_is_upgraded_rolled_back_and_finalized);

async fn the_released_build_is_upgraded_rolled_back_and_finalized(
    release: released::Release,
) -> Result<()> {
    let test = "deploy::upgrade::the_released_build_is_upgraded_rolled_back_and_finalized";
    if !inside(&format!("{test}::from_{}", release.version.replace('.', "_")))? {
        return Ok(());
    }
    let hosts = Hosts::start(&HOSTS).await?;
    let done = upgrade(&hosts, release).await;
    if done.is_err() {
        println!("{}", hosts.journals()?);
    }
    done
}

fn json(hosts: &Hosts, command: &str) -> Result<Value> {
    let printed = hosts.said("db1", &format!("shardline {command} -o json"))?;
    serde_json::from_str(&printed).context(printed)
}

/// Deploys with the released build, as its operator did. Returns the backup's name and the job's id.
async fn deploy_released(hosts: &Hosts, release: released::Release) -> Result<(String, String)> {
    fs::write(hosts.folder().join("cluster.yaml"), FILE)?;
    let new = hosts.folder().join("new");
    fs::rename(hosts.program(), &new)?;
    hosts.use_program(&release.program()?)?;
    hosts.operate(&["cluster", "deploy"])?;
    fs::rename(new, hosts.program())?;

    let mut client = sql::connect(options(&hosts.addresses()[0])).await?;
    released::create_bank(&mut client).await?;
    sql::run(&mut client, &["CREATE TABLE bank.written (id BIGINT PRIMARY KEY)"]).await?;
    let backup = json(hosts, "backup create --to /var/lib/shardline/backups")?;
    let job = json(hosts, "rebalance start --drain s3 --until moved")?;
    Ok((backup["id"].as_str().context("a name")?.to_owned(), job["id"].to_string()))
}

async fn upgrade(hosts: &Hosts, release: released::Release) -> Result<()> {
    let (backup, job) = deploy_released(hosts, release).await?;
    let (addresses, old) = (hosts.addresses(), version(hosts, "db1")?);
    let checksums =
        async || released::checksums(&mut sql::connect(options(&addresses[1])).await?).await;
    let before = checksums().await?;
    let all_run_old = |expected: bool| {
        HOSTS.iter().try_for_each(|host| {
            ensure!((version(hosts, host)? == old) == expected, "{host} runs the wrong build");
            Ok(())
        })
    };

    let on_s1 = |sql: &str| {
        let socket = "/var/lib/shardline/sockets/10.77.0.1-3311.sock";
        hosts.said("db1", &format!("mariadb -u root -S {socket} -e '{sql}'"))
    };
    let clients = Clients::start(8, &addresses);
    for (step, runs_old) in [("upgrade", false), ("rollback", true), ("upgrade", false)] {
        tokio::time::sleep(STEADY).await;
        // Each build resolves a transaction that the other has left in doubt.
        on_s1(released::BLOCK_DECISIONS)?;
        released::leave_in_doubt(&mut sql::connect(options(&addresses[0])).await?).await?;
        hosts.operate(&["cluster", step, "--yes"])?;
        released::check_in_doubt(&mut sql::connect(options(&addresses[1])).await?).await?;
        on_s1(released::ALLOW_DECISIONS)?;
        released::until_compensated(options(&addresses[1])).await?;
        all_run_old(runs_old)?;
        ensure!(checksums().await? == before, "after the {step}");
        // Each build writes catalog changes that the other must read.
        let mut client = sql::connect(options(&addresses[2])).await?;
        sql::run(
            &mut client,
            &["CREATE TABLE bank.scratch (id INT)", "DROP TABLE bank.scratch, bank.doubt"],
        )
        .await?;
    }
    ensure!(
        json(hosts, "status")?["clusterVersion"]["active"] == release.cluster_version,
        "it finalized by itself"
    );

    let too_old = &format!("only version {}", release.cluster_version);
    an_old_node_blocks_finalization(hosts, &old, too_old).await?;
    ensure!(json(hosts, "cluster finalize --yes")?["active"] == ClusterVersion::CURRENT.0);
    let refused = hosts.operator(&["cluster", "rollback", "--yes"])?;
    let said = String::from_utf8_lossy(&refused.stderr);
    ensure!(refused.status.code() == Some(5) && said.contains(too_old), "{said}");
    all_run_old(false)?;

    json(hosts, &format!("rebalance rollback {job} --yes"))?;
    wait::until("the rebalance is rolled back", timing::HANG, || async {
        let shown = json(hosts, &format!("job show {job}"))?;
        ensure!(shown["phase"] == "rolled back", "{shown}");
        Ok(())
    })
    .await?;
    json(hosts, &format!("backup verify {backup}"))?;
    let done = clients.stop().await?;
    println!("{done:?}");
    ensure!(done.rows > 100 && done.moves >= 8, "hardly any load: {done:?}");
    let mut client = sql::connect(options(&addresses[0])).await?;
    let stored = sql::value(&mut client, "SELECT COUNT(*) FROM bank.written").await?;
    ensure!(
        stored == done.rows.to_string(),
        "{stored} rows are stored, {} acknowledged",
        done.rows
    );
    ensure!(checksums().await? == before, "at the end");
    Ok(())
}

/// Runs the metadata node of db3 with the released build for a while.
async fn an_old_node_blocks_finalization(hosts: &Hosts, old: &str, too_old: &str) -> Result<()> {
    let restart_with = |build: &str| {
        let link = format!("ln -sfn {build} /opt/shardline/current");
        hosts.said("db3", &format!("{link} && systemctl restart shardline-meta"))?;
        hosts.said("db1", "/opt/shardline/current/shardline host settle")
    };
    let new = version(hosts, "db3")?;
    restart_with(old)?;
    let refused = hosts.on("db1", "shardline cluster finalize --yes")?;
    let said = String::from_utf8_lossy(&refused.stderr);
    ensure!(refused.status.code() == Some(5), "{said}");
    ensure!(said.contains("10.77.0.3:4390") && said.contains(too_old), "{said}");
    restart_with(&new).map(drop)
}
