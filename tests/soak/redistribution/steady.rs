//! Moves without faults: no statement may fail, return a wrong result or wait for long.

use crate::redistribution::{
    client::{Clients, Weather},
    fixture::{Kind, MoveFixture},
};
use anyhow::{Result, ensure};
use shardline_model::moves::{DesiredState, JobPhase, StopPoint};
use shardline_tests::{ClusterConfig, timing};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Maximum statement latency in microseconds, generous enough for a loaded machine. The target is 1
/// s; the test prints the observed value.
const LONGEST_US: u64 = 4_000_000;

pub(crate) fn config() -> ClusterConfig {
    ClusterConfig { meta: 1, ..ClusterConfig::default() }
}

/// Returns how long to repeat the move and rollback; `None` means once.
pub(crate) fn nightly() -> Option<Duration> {
    let seconds = std::env::var("SHARDLINE_MOVES_SECONDS").ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds))
}

async fn nobody_notices(kind: Kind) -> Result<()> {
    let world = MoveFixture::start(kind, config()).await?;
    let clients = Clients::start(&world.cluster, Weather::Calm);
    let moved = moves(&world, kind, &clients).await;
    let rows = noticed_nothing(&world, &format!("{kind:?}"), clients, moved).await?;
    ensure!(rows["s1"] == 0, "the emptied shard has rows");
    Ok(())
}

/// Checks errors, latency and row placement. Returns each shard's number of accounts.
pub(crate) async fn noticed_nothing(
    world: &MoveFixture,
    what: &str,
    clients: Clients,
    moved: Result<()>,
) -> Result<BTreeMap<String, u64>> {
    // What a client saw says more than what came of it.
    let seen = clients.finish().await?;
    moved?;
    println!("{what}: {}", seen.text());
    let rows = world.check().await?;
    println!("{what}: {rows:?}");
    let longest = seen.took_us.last().copied().unwrap_or_default();
    ensure!(
        Duration::from_micros(longest) < timing::limit(Duration::from_micros(LONGEST_US)),
        "an operation took {longest} us"
    );
    Ok(rows)
}

async fn moves(world: &MoveFixture, kind: Kind, clients: &Clients) -> Result<()> {
    let part = world.moves(&kind.part())?;
    let until = Instant::now() + nightly().unwrap_or_default();
    loop {
        world.jobs.there_and_back(world.jobs.begin(part.clone()).await?).await?;
        if Instant::now() >= until || clients.ended() {
            break;
        }
    }
    world.jobs.for_good(world.jobs.begin(part).await?).await?;
    world.jobs.for_good(world.jobs.begin(world.emptied(1, [2, 3])?).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slots_go_there_and_back_and_for_good() -> Result<()> {
    nobody_notices(Kind::Hash).await
}

#[tokio::test(flavor = "multi_thread")]
async fn intervals_go_there_and_back_and_for_good() -> Result<()> {
    nobody_notices(Kind::Range).await
}

#[tokio::test(flavor = "multi_thread")]
async fn values_go_there_and_back_and_for_good() -> Result<()> {
    nobody_notices(Kind::List).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_is_paused_goes_on_and_is_cancelled() -> Result<()> {
    let world = MoveFixture::start(Kind::Hash, config()).await?;
    let clients = Clients::start(&world.cluster, Weather::Calm);
    let part = world.moves(&Kind::Hash.part())?;
    let job = world.jobs.begin_until(part.clone(), DesiredState::GoOn(StopPoint::Ready)).await?;
    world.jobs.reaches(job, JobPhase::Ready).await?;
    world.jobs.wish(job, DesiredState::Pause).await?;
    world.jobs.reaches(job, JobPhase::Paused).await?;
    // What is written meanwhile comes later.
    tokio::time::sleep(Duration::from_millis(500)).await;
    world.jobs.wish(job, DesiredState::GoOn(StopPoint::Ready)).await?;
    world.jobs.reaches(job, JobPhase::Ready).await?;
    // Nothing else may move these.
    let again = world.jobs.begin_until(part.clone(), DesiredState::GoOn(StopPoint::Ready)).await;
    let refused = again.err().map(|error| format!("{error:#}")).unwrap_or_default();
    ensure!(refused.contains("move"), "it says {refused:?}");
    world.jobs.wish(job, DesiredState::Cancel).await?;
    world.jobs.reaches(job, JobPhase::Cancelled).await?;
    let left = world.jobs.meta.catalog().moves.len();
    ensure!(left == 0, "{left} moves are left");
    println!("{}", clients.finish().await?.text());
    world.check().await?;
    Ok(())
}

/// Baseline: the same clients with no move in progress.
#[tokio::test(flavor = "multi_thread")]
async fn the_clients_alone() -> Result<()> {
    for kind in [Kind::Hash, Kind::Range] {
        let world = MoveFixture::start(kind, config()).await?;
        let clients = Clients::start(&world.cluster, Weather::Calm);
        tokio::time::sleep(Duration::from_secs(4)).await;
        println!("{kind:?}: {}", clients.finish().await?.text());
        world.check().await?;
    }
    Ok(())
}
