//! Tests failovers that the supervisor refuses, and the reasons it records in the journal.

use crate::failover::{
    faults::signal,
    fixture::{FailoverFixture, Server, says},
};
use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use shardline_tests::{sql, wait};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_replica_is_promoted_that_may_lack_something() -> Result<()> {
    let world = FailoverFixture::start(2).await?;
    world.settled().await?;
    let primary = world.primary("s1").await?;
    let replica = world.pid(&other(&world, 1).await?)?;
    let pid = world.pid(&primary)?;
    // The replica first: it may alone have acknowledged something.
    signal(replica, Signal::STOP)?;
    signal(pid, Signal::STOP)?;
    world.journal_says("may hold the only copy of acknowledged writes").await?;
    ensure!(world.primary("s1").await?.name == primary.name, "it was replaced nevertheless");
    signal(replica, Signal::CONT)?;
    wait::until("the shard works again", PATIENCE, || async {
        let now = world.primary("s1").await?;
        ensure!(now.name != primary.name, "nobody has taken over");
        let mut connection = world.cluster.connect().await?;
        sql::run(&mut connection, &["REPLACE INTO f.entry VALUES (1, 1000, 1)"]).await
    })
    .await?;
    signal(pid, Signal::CONT)?;
    world.healthy().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_of_suggest_says_what_could_be_done() -> Result<()> {
    let world = FailoverFixture::start(1).await?;
    let (primary, pid) = hang_under_suggest(&world).await?;
    ensure!(world.primary("s1").await?.name == primary.name, "it was replaced nevertheless");
    signal(pid, Signal::CONT)?;
    world.healthy().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_with_writes_of_its_own_is_made_anew() -> Result<()> {
    let world = FailoverFixture::start(2).await?;
    world.healthy().await?;
    let primary = world.primary("s1").await?;
    // A write that no replica acknowledges: nobody is told that it was done.
    let replicas = [other(&world, 1).await?, other(&world, 2).await?];
    for replica in &replicas {
        // While the supervisor restarts replication on a server, it disconnects the clients there.
        wait::until("its receiver is stopped", PATIENCE, || async {
            let mut connection = world.connect(replica).await?;
            let stop = says(&mut connection, "STOP SLAVE IO_THREAD").await?;
            sql::run(&mut connection, &[stop]).await
        })
        .await?;
    }
    let mut connection = world.connect(&primary).await?;
    let lonely = tokio::spawn(async move {
        sql::run(&mut connection, &["INSERT INTO f.entry VALUES (1, 2000, 1)"]).await
    });
    tokio::time::sleep(Duration::from_millis(100)).await;
    // They are set going by the supervisor, and the write is acknowledged then.
    wait::until("the write is done", PATIENCE, || async {
        ensure!(lonely.is_finished(), "it waits for a replica");
        Ok(())
    })
    .await?;
    let replica = &replicas[0];
    wait::until("it has a write of its own", PATIENCE, || async {
        let mut connection = world.connect(replica).await?;
        let stop = says(&mut connection, "STOP SLAVE").await?;
        let open = match stop.contains("REPLICA") {
            true => "SET GLOBAL super_read_only = OFF",
            false => "SET GLOBAL gtid_strict_mode = OFF",
        };
        sql::run(&mut connection, &[&stop, open, "REPLACE INTO f.entry VALUES (1, 3000, 1)"]).await
    })
    .await?;
    world.journal_says("was rebuilt").await?;
    world.healthy().await?;
    wait::until("it has all that the primary has, and nothing else", PATIENCE, || async {
        let mut connection = world.connect(replica).await?;
        let all = "SELECT GROUP_CONCAT(client) FROM f.entry WHERE client >= 2000";
        let found = sql::value(&mut connection, all).await?;
        ensure!(found == "2000", "it has {found}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_replica_is_promoted_whose_history_lacks_something_of_another() -> Result<()> {
    let world = FailoverFixture::start(2).await?;
    let (primary, pid) = hang_under_suggest(&world).await?;
    for number in [1, 2] {
        let mut connection = world.connect(&other(&world, number).await?).await?;
        if shardline_tests::server::is_mysql() {
            sql::run(&mut connection, &["SET GLOBAL super_read_only = OFF"]).await?;
        }
        sql::run(&mut connection, &[format!("INSERT INTO f.entry VALUES (1, 3000, {number})")])
            .await?;
    }
    world.command(&["failover", "auto"]).await?;
    let refusal = "may have transactions that the primary lacks";
    world.journal_says(refusal).await?;
    // It is tried twice a second.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let journal = world.journal().await?;
    ensure!(journal.matches(refusal).count() == 1, "{journal}");
    ensure!(world.primary("s1").await?.name == primary.name, "it was replaced nevertheless");
    // What the journal says to do.
    signal(pid, Signal::CONT)?;
    world.healthy().await
}

async fn other(world: &FailoverFixture, number: usize) -> Result<Server> {
    let servers = world.servers("s1").await?;
    servers.into_iter().nth(number).context("a replica")
}

/// Hangs the primary of `s1` and waits until the supervisor defers to the operator.
async fn hang_under_suggest(world: &FailoverFixture) -> Result<(Server, u32)> {
    world.settled().await?;
    world.command(&["failover", "suggest"]).await?;
    let primary = world.primary("s1").await?;
    let pid = world.pid(&primary)?;
    signal(pid, Signal::STOP)?;
    world.journal_says("the policy is suggest").await?;
    Ok((primary, pid))
}
