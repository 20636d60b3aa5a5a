//! The runbook for deployed hosts, after the loss of a metadata majority and of all its disks.

use super::{
    FILE,
    clients::options,
    hosts::{Hosts, inside},
};
use anyhow::{Result, ensure};
use shardline_tests::{import::checksums, runbook, sql};

const HOSTS: [&str; 3] = ["db1", "db2", "db3"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_metadata_of_deployed_hosts_is_recovered() -> Result<()> {
    if !inside("deploy::recovery::the_metadata_of_deployed_hosts_is_recovered")? {
        return Ok(());
    }
    let hosts = Hosts::start(&HOSTS).await?;
    let done = recover(&hosts).await;
    if done.is_err() {
        println!("{}", hosts.journals()?);
    }
    done
}

async fn recover(hosts: &Hosts) -> Result<()> {
    std::fs::write(hosts.folder().join("cluster.yaml"), FILE)?;
    hosts.operate(&["cluster", "deploy"])?;
    let [stop, recover, move_away, deploy] = runbook::steps("Deployed hosts")?;
    let deploy: Vec<_> = deploy.split_whitespace().skip_while(|it| *it != "cluster").collect();
    let [resume] = runbook::steps("Resume a recovered cluster")?;
    let connect = || sql::connect(options(&hosts.addresses()[2]));
    for lost in [&HOSTS[1..], &HOSTS] {
        let (mut client, table) = (connect().await?, format!("bank.t{}", lost.len()));
        let create = format!("CREATE TABLE {table} (id INT PRIMARY KEY) SHARD BY HASH (id)");
        sql::run(&mut client, &[create, format!("INSERT INTO {table} VALUES (1), (2), (3), (4)")])
            .await?;
        let before = checksums(&mut client, "bank").await?;
        client.disconnect().await?;
        for host in lost {
            hosts.said(host, "systemctl stop shardline-meta && rm -r /var/lib/shardline/meta")?;
        }
        for (step, on) in [(&stop, &HOSTS[..]), (&recover, &HOSTS[..1]), (&move_away, &HOSTS[1..])]
        {
            on.iter().try_for_each(|host| hosts.said(host, step).map(drop))?;
        }
        hosts.operate(&deploy)?;
        let status = hosts.said("db2", &resume)?;
        ensure!(
            status.contains("paused: events") && status.matches("follower").count() == 2,
            "{status}"
        );
        ensure!(checksums(&mut connect().await?, "bank").await? == before);
    }
    Ok(())
}
