//! Schema changes that nobody lives for: another proxy goes on with them. Those that had touched no shard are
//! ended; the others are done on the shards that lack them, or undone.

use super::{drive::Drive, spawn};
use crate::session::{ddl, shared::Shared};
use shardline_base::Shutdown;
use shardline_meta_client::{ClusterStatus, IncarnationState};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    global_index::GlobalIndex,
    id::{Incarnation, TableId},
    schema::SchemaChange,
};
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::oneshot;

/// Between two looks.
const LOOK_PAUSE: Duration = Duration::from_millis(500);
/// How long nobody may fill an index before it is dropped: its session goes on from step to step.
const LEFT_MIN: Duration = Duration::from_secs(10);
/// How long its drop may wait for open transactions.
const DROP_MAX: Duration = Duration::from_secs(50);

/// Runs until told to stop.
pub(crate) async fn run(shared: Arc<Shared>, stop: Shutdown) {
    let mut left = Left::default();
    while stop.or(tokio::time::sleep(LOOK_PAUSE)).await.is_some() {
        let lease = shared.lease.load_full();
        let Some(me) = lease.filter(|one| one.valid()).map(|one| one.incarnation()) else {
            continue;
        };
        let catalog = shared.meta.catalog();
        if let Some(index) = left.look(&catalog) {
            drop(catalog);
            drop_left(&shared, &index, me).await;
            continue;
        }
        let is_here =
            |one: &&Arc<SchemaChange>| shared.schema_changes.here.lock().contains(&one.id);
        let others = catalog.schema_changes.values().filter(|one| !is_here(one));
        let others: Vec<_> = others.cloned().collect();
        drop(catalog);
        if others.is_empty() {
            continue;
        }
        let Ok(status) = shared.meta.cluster_status().await else { continue };
        if !status.confirmed {
            continue;
        }
        for change in others {
            let mine = change.owner == me && shared.schema_changes.is_abandoned(change.id);
            if mine || is_gone(&status, change.owner) {
                take_over(&shared, &change, me).await;
            }
        }
    }
}

/// Global indexes that are still to be filled while nobody does that: whoever wanted them is gone.
#[derive(Default)]
struct Left {
    seen: HashMap<TableId, Instant>,
}

impl Left {
    /// One that was left for a while.
    fn look(&mut self, catalog: &Catalog) -> Option<Arc<GlobalIndex>> {
        let is_left = |index: &&Arc<GlobalIndex>| {
            let tables = || [index.table, index.of].into_iter();
            let mut changes = catalog.schema_changes.values();
            index.filling && !changes.any(|one| tables().any(|table| one.tables.contains(&table)))
        };
        let left: Vec<_> = catalog.global_indexes.values().filter(is_left).collect();
        self.seen.retain(|table, _| left.iter().any(|index| index.table == *table));
        let mut since = |table: TableId| *self.seen.entry(table).or_insert_with(Instant::now);
        left.into_iter().find(|index| since(index.table).elapsed() > LEFT_MIN).cloned()
    }
}

/// Drops an index that nobody fills.
async fn drop_left(shared: &Arc<Shared>, index: &GlobalIndex, me: Incarnation) {
    let Some(new) = ddl::global::abandoned(&shared.meta.catalog(), index, me) else { return };
    if let Ok(applied) = shared.meta.propose(Change::BeginSchemaChange(Box::new(new))).await
        && let Some(id) = applied.first_move
    {
        tracing::info!(index = index.name, "an index that nobody fills is dropped");
        super::begin(shared, id, me, Instant::now() + DROP_MAX);
    }
}

/// Whether nothing of a proxy's life can reach a shard any more.
fn is_gone(status: &ClusterStatus, owner: Incarnation) -> bool {
    let found = status.incarnations.iter().find(|one| one.incarnation == owner);
    match found.map(|one| one.state) {
        Some(IncarnationState::Live(_) | IncarnationState::Ended) => false,
        Some(IncarnationState::Fenced { .. }) | None => true,
    }
}

async fn take_over(shared: &Arc<Shared>, change: &SchemaChange, me: Incarnation) {
    let (id, from, stage) = (change.id, change.since, change.stage.clone());
    let adopt = Change::SetSchemaChange { id, from, owner: me, stage, error: None };
    if shared.meta.propose(adopt).await.is_err() {
        // Somebody else was faster.
        return;
    }
    tracing::info!(schema_change = %id, "a schema change is driven here from now on");
    let (told, _) = oneshot::channel();
    spawn(shared, id, Drive::new(shared.clone(), (id, me), None), told);
}
