//! Schema changes that nobody lives for: another proxy goes on with them. Those that had touched no shard are
//! ended; the others are done on the shards that lack them, or undone.

use super::{drive::Drive, spawn};
use crate::cluster::context::Shared;
use shardline_base::Shutdown;
use shardline_meta_client::{ClusterStatus, IncarnationState};
use shardline_model::{change::Change, id::Incarnation, schema::SchemaChange};
use std::{sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// Between two looks.
const LOOK_PAUSE: Duration = Duration::from_millis(500);

/// Runs until told to stop.
pub(crate) async fn run(shared: Arc<Shared>, stop: Shutdown) {
    while stop.or(tokio::time::sleep(LOOK_PAUSE)).await.is_some() {
        let lease = shared.lease.load_full();
        let Some(me) = lease.filter(|one| one.valid()).map(|one| one.incarnation()) else {
            continue;
        };
        let catalog = shared.meta.catalog();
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
