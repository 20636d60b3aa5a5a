//! Failover soak test: two shards with two replicas each, under clients that verify their data
//! while servers fail. No acknowledged write may be lost, no read may be stale, and service must
//! recover quickly.
//!
//! `SHARDLINE_FAILOVER_SECONDS` sets the duration of random faults; `SHARDLINE_FAILOVER_SEED`
//! repeats a run's choices.

mod claims;
mod elsewhere;
mod faults;
mod fixture;
mod full_disk;
mod refusals;
mod zones;

use anyhow::{Context, Result, ensure};
use faults::Fault;
use fixture::FailoverFixture;
use shardline_tests::{
    folder::Folder,
    random::{Random, number, seed},
    sql, timing, wait,
    witness::{Clients, WitnessShard},
};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Default duration of fault injection, in seconds.
const SECONDS: u64 = 45;
/// Writes must succeed again within this time of any fault.
const BACK: Duration = Duration::from_secs(30);

/// How long the supervisor remembers a replaced primary.
const WINDOW: Duration = Duration::from_secs(301);
/// A fault this soon after the shard has recovered may find a replica not yet caught up.
const SOON: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_acknowledged_is_lost() -> Result<()> {
    let mut random = Random::new(seed("SHARDLINE_FAILOVER_SEED"));
    let folder = Folder::new()?;
    let world =
        FailoverFixture::start_with(2, &[("LD_PRELOAD", &full_disk::library(&folder)?)]).await?;
    let clients = Clients::start(&world.options());
    let until = Instant::now() + Duration::from_secs(number("SHARDLINE_FAILOVER_SECONDS", SECONDS));
    let (mut outages, mut faults) = (Vec::new(), 0);
    let mut healed: BTreeMap<WitnessShard, Instant> = BTreeMap::new();
    let mut recovering = Vec::new();
    while faults == 0 || Instant::now() < until {
        tokio::time::sleep(Duration::from_millis(random.below(700) as u64 + 300)).await;
        let place = if random.below(2) == 0 { WitnessShard::One } else { WitnessShard::Two };
        let replaced = world.noted(place, WINDOW, " to replace ").await?;
        let fault = match Fault::choose(&mut random) {
            // After eight times within five minutes nobody takes over by itself any more.
            Fault::KillPrimary | Fault::StopPrimary | Fault::FullPrimary if replaced >= 7 => {
                Fault::ReadOnlyPrimary
            }
            fault => fault,
        };
        let healthy = random.below(4) != 0;
        if healthy {
            world.healthy().await.context("before the next fault")?;
            // A killed server's crash recovery can take longer than `SOON`.
            healed.extend(recovering.drain(..).map(|place| (place, Instant::now())));
        }
        let struck = world.strike(place, fault, &mut random).await?;
        faults += 1;
        let mut back = clients.success_after(place, struck.at, timing::limit(BACK / 2)).await;
        let at = struck.at;
        let (server, stopped) = (struck.server.clone(), struck.stopped);
        // A replica that has followed for less than a look of the supervisor does not count yet.
        let soon = healed.get(&place).is_some_and(|healed| at.duration_since(*healed) < SOON)
            || world.was_made_anew(place, at.elapsed() + SOON).await?;
        let alone = !healthy || (back.is_err() && soon && world.may_lack_something(place).await?);
        struck.heal().await?;
        recovering.push(place);
        if back.is_err() && alone && stopped.is_some() {
            // Something else was wrong already, so that nobody could take over.
            back = clients.success_after(place, at, BACK).await;
        }
        let back = back.with_context(|| format!("{fault:?} of {server} at {place:?}"));
        let back = match back {
            Ok(back) => back,
            Err(error) => {
                println!("{}", world.journal().await?);
                return Err(error);
            }
        };
        let took = back.duration_since(at);
        println!("{fault:?} of {server}: {} ms", took.as_millis());
        if fault.is_of_primary() && !alone {
            outages.push(took);
        }
    }
    let seen = clients.finish().await?;
    world.healthy().await.context("at the end")?;
    println!("{}", world.journal().await?);
    outages.sort_unstable();
    let at = |share: f64| {
        outages
            .get(((outages.len().max(1) - 1) as f64 * share) as usize)
            .copied()
            .unwrap_or_default()
    };
    println!(
        "{faults} faults; {} writes acknowledged, {} unknown, {} refused; after faults of primaries p50 {} ms, \
         p99 {} ms, longest {} ms",
        seen.acknowledged.len(),
        seen.unknown.len(),
        seen.refused,
        at(0.5).as_millis(),
        at(0.99).as_millis(),
        at(1.0).as_millis(),
    );
    world.check(&seen).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_switchover_fails_no_statement() -> Result<()> {
    let world = FailoverFixture::start(2).await?;
    let clients = Clients::start(&world.options());
    let mut pauses = Vec::new();
    for _ in 0..4 {
        for shard in ["s1", "s2"] {
            world.healthy().await?;
            tokio::time::sleep(Duration::from_millis(300)).await;
            pauses.push(world.switch_over(shard).await?);
        }
    }
    let seen = clients.finish().await?;
    pauses.sort_unstable();
    println!("pauses of switchovers in ms: {pauses:?}; {} writes", seen.acknowledged.len());
    ensure!(
        seen.failed_alone.is_empty(),
        "statements that commit by themselves failed: {:?}",
        seen.failed_alone
    );
    world.healthy().await?;
    world.check(&seen).await?;
    let journal = world.journal().await?;
    ensure!(journal.contains("planned switchover"), "the journal says nothing: {journal}");
    let longest = pauses.last().copied().unwrap_or_default();
    ensure!(
        u128::from(longest) < timing::limit_ms(3_000).as_millis(),
        "statements waited for {longest} ms"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_comes_and_goes_while_the_shard_works() -> Result<()> {
    let world = FailoverFixture::start(0).await?;
    let clients = Clients::start(&world.options());
    for _ in 0..2 {
        world.command(&["add-replica", "s1", "--local"]).await?;
    }
    world.healthy().await?;
    let pause = world.switch_over("s1").await?;
    println!("switched over to a new replica within {pause} ms");
    world.healthy().await?;
    world.switch_over("s1").await?;
    world.healthy().await?;
    world.command(&["switchover", "s1", "--to", "s1"]).await.ok();
    wait::until("the first server leads again", Duration::from_secs(20), || async {
        let first = world.primary("s1").await?;
        ensure!(first.name == "s1", "it is {}", first.name);
        Ok(())
    })
    .await?;
    world.healthy().await?;
    for replica in ["s1-r1", "s1-r2"] {
        world.command(&["remove-replica", "s1", replica, "--yes"]).await?;
    }
    let mut connection = world.cluster.connect().await?;
    sql::run(&mut connection, &["INSERT INTO f.entry VALUES (1, 1000, 1)"]).await?;
    let seen = clients.finish().await?;
    world.check(&seen).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_are_copied_when_the_log_is_gone() -> Result<()> {
    let world = FailoverFixture::start(1).await?;
    world.healthy().await?;
    let clients = Clients::start(&world.options());
    let primary = world.primary("s1").await?;
    let purge = async || {
        let mut connection = world.connect(&primary).await?;
        sql::run(&mut connection, &["FLUSH BINARY LOGS"]).await?;
        wait::until("the old log is gone", Duration::from_secs(20), || async {
            let mut connection = world.connect(&primary).await?;
            let logs = sql::rows(&mut connection, "SHOW BINARY LOGS").await?;
            let newest = logs.last().and_then(|row| row.first()).context("a log")?;
            sql::run(&mut connection, &[format!("PURGE BINARY LOGS TO '{newest}'")]).await?;
            let left = sql::rows(&mut connection, "SHOW BINARY LOGS").await?.len();
            ensure!(left == 1, "{left} logs are left");
            Ok(())
        })
        .await
    };
    purge().await?;
    world.command(&["add-replica", "s1", "--local"]).await?;
    world.healthy().await?;

    // One that is lost gets a copy too, by itself.
    let replica = world.servers("s1").await?.into_iter().nth(1).context("a replica")?;
    // The supervisor may restart replication meanwhile, and close this connection for that.
    wait::until("an errant write", Duration::from_secs(60), || async {
        let mut connection = world.connect(&replica).await?;
        let stop = fixture::says(&mut connection, "STOP SLAVE").await?;
        let open = match stop.contains("REPLICA") {
            true => "SET GLOBAL super_read_only = OFF",
            false => "SET GLOBAL gtid_strict_mode = OFF",
        };
        sql::run(&mut connection, &[&stop, open, "REPLACE INTO f.entry VALUES (1, 3000, 1)"]).await
    })
    .await?;
    world.journal_says("was rebuilt from a copy of the primary").await?;
    world.healthy().await?;
    let seen = clients.finish().await?;
    world.check(&seen).await
}
