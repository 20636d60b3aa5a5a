//! Starts the events that are due. Every proxy tries, in a session on itself; the one that claims an
//! execution in the catalog runs it.

use crate::cluster::context::Shared;
use futures_util::{StreamExt, stream::FuturesUnordered};
use shardline_base::Shutdown;
use shardline_meta_client::pause::Activity;
use shardline_model::{
    catalog::{Catalog, TableKind},
    event::Event,
    id::{Epoch, ShardId},
    sql::quote_qualified,
};
use shardline_programs::event::is_due;
use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
    time::{Duration, SystemTime},
};

/// Time between two checks of the schedules.
const PAUSE: Duration = Duration::from_millis(200);
/// Time before a failed attempt is repeated, if it claimed nothing.
const RETRY: Duration = Duration::from_secs(1);
/// Maximum number of events that one proxy runs at once.
const RUNNING_MAX: usize = 64;

/// Runs until `stop`.
pub(super) async fn run(shared: Arc<Shared>, stop: Shutdown) {
    let Some(own) = shared.own_login().map(|login| login.address.to_string()) else {
        // A task that ends would stop the proxy.
        return stop.triggered().await;
    };
    if !Activity::Events.resumed(&shared.meta, &stop).await {
        return;
    }
    let (mut running, mut started) = (FuturesUnordered::new(), HashSet::<Epoch>::new());
    let (mut records, mut events) = (Arc::default(), Vec::new());
    let mut ticks = tokio::time::interval(PAUSE);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(version) = running.next() => {
                started.remove(&version);
                continue;
            }
            tick = stop.or(ticks.tick()) => if tick.is_none() { return },
        }
        let catalog = shared.meta.catalog();
        if !Arc::ptr_eq(&records, &catalog.records) {
            (records, events) = (catalog.records.clone(), catalog.events());
        }
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        for (event, version) in
            events.iter().filter(|it| catalog.runs_events() && is_due(&it.0, now))
        {
            if running.len() < RUNNING_MAX && started.insert(*version) {
                running.push(start(
                    &shared,
                    &own,
                    quote_qualified(&event.database, &event.name),
                    *version,
                    shards_of(event, &catalog),
                ));
            }
        }
    }
}

/// The shards with rows of the databases that an event is in or names.
fn shards_of(event: &Event, catalog: &Catalog) -> BTreeSet<ShardId> {
    let words =
        HashSet::<&str>::from_iter(event.body.split(|it: char| !it.is_alphanumeric() && it != '_'));
    let tables = catalog
        .tables()
        .filter(|it| it.database == event.database || words.contains(&*it.database));
    let mut groups = BTreeSet::new();
    let mut shards = BTreeSet::new();
    for table in tables {
        match &table.kind {
            TableKind::Single { shard } => shards.extend([*shard]),
            TableKind::Sharded(sharding) => groups.extend([sharding.group]),
            TableKind::Broadcast => shards.extend(catalog.open_shards()),
        }
    }
    shards.extend(
        groups.iter().filter_map(|id| catalog.groups.get(id)).flat_map(|it| it.placement.shards()),
    );
    shards
}

async fn accepts_writes(shared: &Shared, shard: ShardId) -> bool {
    let found = shared.distributed.control.query(shard, "SELECT @@global.read_only").await;
    let value = found.ok().and_then(|mut it| it.rows.pop()?.pop()?);
    value.is_some_and(|it| !shardline_wire::variable::is_on(it))
}

/// Tries to run an event whose record has this version, and returns the version.
async fn start(
    shared: &Shared,
    address: &str,
    event: String,
    version: Epoch,
    shards: BTreeSet<ShardId>,
) -> Epoch {
    // A failed execution is not repeated, so it waits as it would while a single server is down.
    for shard in shards {
        if !accepts_writes(shared, shard).await {
            tracing::debug!(%event, %shard, "an event waits for a shard");
            tokio::time::sleep(RETRY).await;
            return version;
        }
    }
    if let Err(error) =
        shared.query_peer_without_timeout(address, &format!("RUN EVENT {event}")).await
    {
        tracing::warn!(%event, %error, "an event failed");
        tokio::time::sleep(RETRY).await;
    }
    version
}
