//! Tests a staged upgrade, which is started through the API and performed by the hosts.

use super::{
    clients::{Clients, options},
    hosts::Hosts,
    version,
};
use anyhow::{Result, ensure};
use serde_json::Value;
use shardline_tests::{sql, timing, wait};
use std::{fs, os::unix::fs::PermissionsExt};

const HOSTS: [&str; 3] = ["db1", "db2", "db3"];

fn stage(hosts: &Hosts, program: &[u8]) -> Result<()> {
    let path = hosts.folder().join("staged");
    fs::write(&path, program)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    hosts.operate(&["upgrade", "stage", "--program", &path.to_string_lossy()]).map(drop)
}

/// Waits until every host has removed its upgrade service, and returns the upgrade.
async fn until_over(hosts: &Hosts) -> Result<Value> {
    wait::until("the upgrade is over", timing::HANG, || async {
        for host in HOSTS {
            hosts.said(host, "test ! -e /etc/systemd/system/shardline-upgrade.service")?;
        }
        let status = hosts.said("db1", "shardline upgrade status -o json")?;
        Ok(serde_json::from_str::<Value>(&status)?["upgrade"].take())
    })
    .await
}

fn all_run(hosts: &Hosts, build: &str) -> Result<()> {
    HOSTS.iter().try_for_each(|host| {
        let started =
            hosts.said(host, "readlink /proc/$(systemctl show -P MainPID shardline-proxy)/exe")?;
        ensure!(
            version(hosts, host)?.trim() == build && started.contains(build),
            "{host} runs {started}"
        );
        Ok(())
    })
}

/// Stages a build and cancels it; then upgrades to one that fails on the last host, and to a good one.
pub(super) async fn run(hosts: &Hosts, addresses: &[String]) -> Result<()> {
    let before = version(hosts, "db1")?.trim().to_owned();
    let good = [fs::read(hosts.program())?, b"staged".to_vec()].concat();
    let bad = format!(
        "#!/bin/sh\n[ -e /opt/shardline ] || exec {} \"$@\"\n\
         if [ $1 = proxy ] && [ $(hostname) = db3 ]; then echo 'error: out of order'; exit 1; fi\n\
         exec /opt/shardline/{before}/shardline \"$@\"\n",
        hosts.program().display()
    );

    stage(hosts, bad.as_bytes())?;
    for (verb, action) in [("start", "would restart every proxy"), ("cancel", "would cancel")] {
        let shown = hosts.said("db2", &format!("shardline upgrade {verb} --dry-run"))?;
        ensure!(shown.contains(": staged") && shown.contains(action), "{shown}");
    }
    hosts.said("db2", "shardline upgrade cancel --yes")?;
    ensure!(until_over(hosts).await?.is_null());
    ensure!(hosts.on("db2", "shardline upgrade start --yes")?.status.code() == Some(5));

    stage(hosts, bad.as_bytes())?;
    hosts.said("db2", "shardline upgrade start --yes")?;
    let failed = until_over(hosts).await?;
    let states = [0, 1, 2].map(|at| failed["hosts"][at]["state"].as_str().unwrap_or_default());
    ensure!(
        failed["state"] == "failed" && states == ["reverted", "reverted", "failed"],
        "{failed}"
    );
    let shown = hosts.said("db3", "shardline upgrade status")?;
    println!("{shown}");
    ensure!(shown.contains("out of order"), "{shown}");
    all_run(hosts, &before)?;

    stage(hosts, &good)?;
    // The staged build outlives a restart of its service, and waits.
    hosts.said("db1", "systemctl restart shardline-upgrade")?;
    all_run(hosts, &before)?;
    let mut connection = sql::connect(options(&addresses[0])).await?;
    sql::run(&mut connection, &["DELETE FROM bank.written"]).await?;
    let clients = Clients::start(8, &addresses[..3]);
    hosts.said("db1", "shardline upgrade start --yes")?;
    let finished = until_over(hosts).await?;
    let done = clients.stop().await?;
    ensure!(finished["state"] == "finished", "{finished}");
    all_run(hosts, &format!("versions/{}", finished["build"].as_str().unwrap_or_default()))?;
    let mut connection = sql::connect(options(&addresses[0])).await?;
    let stored = sql::value(&mut connection, "SELECT COUNT(*) FROM bank.written").await?;
    ensure!(done.moves >= 8 && stored == done.rows.to_string(), "{stored} rows, {done:?}");

    hosts.operate(&["cluster", "rollback", "--yes"])?;
    all_run(hosts, &before)
}
