//! Tests the loss of a zone (half of all servers), with and without the primaries in it.

use crate::failover::{BACK, faults::signal, fixture::FailoverFixture};
use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use shardline_tests::{
    up::run_shardline,
    wait,
    witness::{Clients, WitnessShard},
};
use std::time::{Duration, Instant};

const SETTLED: Duration = Duration::from_secs(60);
const NORTH: [&str; 4] = ["s1", "s1-r1", "s2", "s2-r1"];
const SOUTH: [&str; 4] = ["s1-r2", "s1-r3", "s2-r2", "s2-r3"];

async fn zone(world: &FailoverFixture, words: &[&str]) -> Result<()> {
    let dir = world.cluster.dir().display().to_string();
    let output = run_shardline(["zone"].iter().chain(words).chain(&["--dir", &dir])).await?;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "{words:?}: {said}");
    Ok(())
}

/// Waits until only replicas in the other zone acknowledge the primaries' writes.
async fn settled(world: &FailoverFixture) -> Result<()> {
    wait::until("the other zone acknowledges", SETTLED, || async {
        let catalog = world.cluster.catalog().await?;
        let said = catalog.records.get("distant-replicas").context("nothing is said")?;
        for (id, shard) in &catalog.shards {
            let primary = format!("{}:{}", shard.primary.host, shard.primary.port);
            let record = said.get(&id.to_string()).context("nothing is said of a shard")?;
            ensure!(*record.text == *primary, "{} is said of {}", shard.name, record.text);
        }
        Ok(())
    })
    .await
}

/// Pauses all servers of a zone at once, waits for writes to recover, and resumes them.
async fn lose(
    world: &FailoverFixture,
    clients: &Clients,
    servers: &[&str],
) -> Result<Vec<Duration>> {
    let mut processes = Vec::new();
    for shard in ["s1", "s2"] {
        for server in world.servers(shard).await? {
            if servers.contains(&server.name.as_str()) {
                processes.push(world.pid(&server)?);
            }
        }
    }
    ensure!(processes.len() == servers.len(), "{} of {servers:?} run", processes.len());
    let at = Instant::now();
    for pid in &processes {
        signal(*pid, Signal::STOP)?;
    }
    let mut back = Vec::new();
    for place in [WitnessShard::One, WitnessShard::Two] {
        back.push(clients.success_after(place, at, BACK).await.map(|back| back - at));
    }
    for pid in &processes {
        signal(*pid, Signal::CONT)?;
    }
    match back.into_iter().collect() {
        Ok(back) => Ok(back),
        Err(error) => Err(anyhow::Error::context(error, world.journal().await?)),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_may_be_lost() -> Result<()> {
    let world = FailoverFixture::start(3).await?;
    world.healthy().await?;
    zone(&world, &[&["assign", "north"][..], &NORTH].concat()).await?;
    zone(&world, &[&["assign", "south"][..], &SOUTH].concat()).await?;
    settled(&world).await?;
    let clients = Clients::start(&world.options());
    // With the primaries, there and back, and then the one without them.
    for (lost, leads) in [(NORTH, SOUTH), (SOUTH, NORTH), (SOUTH, NORTH)] {
        let back = lose(&world, &clients, &lost).await?;
        println!("without {lost:?} writes went on after {back:?}");
        for shard in ["s1", "s2"] {
            let primary = world.primary(shard).await?;
            ensure!(leads.contains(&primary.name.as_str()), "{shard} is led by {}", primary.name);
        }
        world.healthy().await?;
        settled(&world).await?;
    }
    let seen = clients.finish().await?;
    world.check(&seen).await
}
