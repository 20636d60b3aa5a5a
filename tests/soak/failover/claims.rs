//! Tests supervisors that pause or crash mid-operation, and conflicting operator commands. The test
//! acts as such a supervisor and claims servers through the production code.

use crate::failover::{
    faults::signal,
    fixture::{FailoverFixture, Server},
};
use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use shardline_base::Shutdown;
use shardline_failover::{
    SupervisorError,
    claim::{Claim, Premise},
    member::Member,
    provision::empty,
};
use shardline_meta_client::{ClientConfig, MetaClient};
use shardline_mysql::account::Account;
use shardline_tests::{
    sql, wait,
    witness::{Clients, WitnessShard},
};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(60);

async fn premise(world: &FailoverFixture) -> Result<Premise> {
    let catalog = world.cluster.catalog().await?;
    Ok(Premise::new(catalog.shard_named("s1").context("the shard")?, None))
}

async fn claim(world: &FailoverFixture, server: &Server, premise: &Premise) -> Result<Claim> {
    let password = std::fs::read_to_string(world.cluster.dir().join("backend.password"))?;
    let account =
        Account { user: "shardline".to_owned(), password: password.trim().to_owned(), roots: None };
    let config = ClientConfig::new(world.cluster.run_file()?.meta);
    let meta = MetaClient::connect(config, &Shutdown::new()).await?;
    let claim = Claim::new(Member::new(server.address.clone(), account), premise, &meta).await;
    meta.stop().await;
    Ok(claim?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_supervisor_that_wakes_late_does_no_harm() -> Result<()> {
    let world = FailoverFixture::start(2).await?;
    let clients = Clients::start(&world.options());
    for is_planned in [false, true] {
        world.settled().await?;
        let (before, servers) = (premise(&world).await?, world.servers("s1").await?);
        // It stands still with the majority's word in its hands.
        let mut claims = Vec::new();
        for replica in &servers[1..] {
            claims.push(claim(&world, replica, &before).await?);
        }
        let old = &servers[0];
        if is_planned {
            world.switch_over("s1").await?;
        } else {
            let pid = world.pid(old)?;
            signal(pid, Signal::STOP)?;
            clients.success_after(WitnessShard::One, Instant::now(), PATIENCE).await?;
            signal(pid, Signal::CONT)?;
        }
        world.healthy().await?;
        for mut claim in claims {
            ensure!(claim.follow(&old.address, true).await.is_err(), "it follows the old primary");
            ensure!(empty(&mut claim).await.is_err(), "it was emptied");
        }
        // Or it stood still before it asked.
        let late = claim(&world, &world.primary("s1").await?, &before).await.err();
        let late = late.context("the new primary was claimed by the old catalog")?;
        ensure!(matches!(late.downcast_ref(), Some(SupervisorError::Moved(_))), "{late}");
    }
    world.check(&clients.finish().await?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_whose_copy_was_broken_off_is_made_anew() -> Result<()> {
    let world = FailoverFixture::start(2).await?;
    // Nobody writes, so that no replica stumbles over what it lacks.
    wait::until("a replica is emptied", PATIENCE, || async {
        world.settled().await?;
        let replica = world.servers("s1").await?.pop().context("a replica")?;
        Ok(empty(&mut claim(&world, &replica, &premise(&world).await?).await?).await?)
    })
    .await?;
    world.journal_says("which the primary lacks").await?;
    world.healthy().await?;
    wait::until("it has everything", PATIENCE, || world.equal()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_is_added_during_switchovers_makes_no_second_primary() -> Result<()> {
    let world = FailoverFixture::start(1).await?;
    world.healthy().await?;
    let clients = Clients::start(&world.options());
    let switched = async {
        for _ in 0..6 {
            // It is refused too, when the other one is faster.
            drop(world.switch_over("s1").await);
        }
    };
    let (added, ()) = tokio::join!(world.command(&["add-replica", "s1", "--local"]), switched);
    if let Err(error) = added {
        println!("{error}");
        world.healthy().await?;
        world.command(&["add-replica", "s1", "--local"]).await?;
    }
    world.healthy().await?;
    ensure!(world.servers("s1").await?.len() == 3, "{}", world.journal().await?);
    world.check(&clients.finish().await?).await
}

/// The I/O thread can stop anywhere. A packet limit makes it stop between two rows of a transaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_received_in_part_is_whole_after_acknowledgement_is_enabled() -> Result<()> {
    let mut world = FailoverFixture::start(2).await?;
    world.settled().await?;
    let servers = world.servers("s1").await?;
    let (mut primary, mut replica) =
        (world.connect(&servers[0]).await?, world.connect(&servers[1]).await?);
    let mut claim = claim(&world, &servers[1], &premise(&world).await?).await?;
    // The cluster's own supervisor would revoke the claim and repair the replica.
    let supervisor = world.cluster.process().pid()?;
    signal(supervisor, Signal::STOP)?;
    sql::run(&mut replica, &["SET GLOBAL slave_max_allowed_packet = 65536"]).await?;
    claim.acknowledge(false).await?;
    let statements = [
        "CREATE DATABASE scratch",
        "CREATE TABLE scratch.t (id INT PRIMARY KEY, body LONGTEXT)",
        "BEGIN",
        "INSERT INTO scratch.t VALUES (1, 'small')",
        "INSERT INTO scratch.t VALUES (2, REPEAT('x', 2000000))",
        "COMMIT",
    ];
    sql::run(&mut primary, &statements).await?;
    let deadline = Instant::now() + PATIENCE;
    while claim.status().await?.replication.is_some_and(|threads| threads.receiving) {
        ensure!(Instant::now() < deadline, "the I/O thread did not stop at the large row");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    sql::run(&mut replica, &["SET GLOBAL slave_max_allowed_packet = DEFAULT"]).await?;
    claim.acknowledge(true).await?;
    signal(supervisor, Signal::CONT)?;
    wait::until("the replica has both rows", PATIENCE, || async {
        let mut replica = world.connect(&servers[1]).await?;
        let rows = sql::rows(&mut replica, "SELECT id FROM scratch.t").await?;
        ensure!(rows.len() == 2, "it has {rows:?}");
        Ok(())
    })
    .await
}
