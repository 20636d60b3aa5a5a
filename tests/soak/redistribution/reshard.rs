//! Reshards tables, rolls back and reshards permanently, while clients verify every result.

use crate::redistribution::{
    client::{Clients, Weather},
    fixture::{Kind, MoveFixture},
    steady::{config, nightly, noticed_nothing},
};
use anyhow::Result;
use std::time::Instant;

/// Sharding clauses, applied in sequence. No shard key value is shared between clients, because
/// distributed transactions lock keys and would conflict.
const CLAUSES: [&str; 4] = [
    "SHARD BY HASH (k, id)",
    "SHARD BY RANGE (k) (VALUES LESS THAN (20) ON s2, VALUES LESS THAN (70) ON s3, VALUES LESS THAN (MAXVALUE) ON s1)",
    "SINGLE ON s3",
    "SHARD BY HASH (k)",
];

async fn spread(world: &MoveFixture, clients: &Clients) -> Result<()> {
    let until = Instant::now() + nightly().unwrap_or_default();
    loop {
        for clause in CLAUSES {
            let alter = || world.jobs.alter(&world.cluster, "d.account", clause);
            world.jobs.there_and_back(alter().await?).await?;
            world.jobs.for_good(alter().await?).await?;
        }
        if Instant::now() >= until || clients.ended() {
            return Ok(());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_are_spread_anew_there_and_back_and_for_good() -> Result<()> {
    let world = MoveFixture::start(Kind::Hash, config()).await?;
    let clients = Clients::start(&world.cluster, Weather::Calm);
    let moved = spread(&world, &clients).await;
    noticed_nothing(&world, "anew", clients, moved).await?;
    Ok(())
}
