//! The pause of an import's cutover or rollback. A proxy acknowledges a held route once the older
//! transactions that use the import have ended. As with a data move, a statement that waits too long releases the hold
//! by compare-and-set, so either the switch or the release wins.

use shardline_error::SqlError;
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::Catalog,
    id::{Epoch, ShardId},
    import::{ImportRoute, Side},
};
use std::time::{Duration, Instant};

/// How long a statement waits before it releases the hold.
const RELEASE_AFTER: Duration = Duration::from_secs(2);
/// How long it waits in all, which matters only while the metadata service is unavailable.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// How long a change of an event waits; longer than a switch is tried.
const EVENT_WAIT_MAX: Duration = Duration::from_secs(180);

/// The sources of the imports that hold statements, each with the epoch since which it does.
pub fn held_since(catalog: &Catalog) -> impl Iterator<Item = (ShardId, Epoch)> {
    let held = catalog.import_routes().filter(|(route, _)| route.is_held);
    held.map(|(route, since)| (route.source_id(), since))
}

/// The databases whose AUTO_INCREMENT blocks a proxy must discard before it acknowledges `catalog`,
/// because the source may have issued the same values.
pub fn switching_databases(catalog: &Catalog) -> Vec<String> {
    let routes = catalog.import_routes().map(|(route, _)| route);
    let switching = routes.filter(|route| route.is_held && route.serving == Side::Source);
    switching.flat_map(|route| route.databases).collect()
}

/// Waits until version `since` of an import's route is replaced. The caller must hold no catalog.
///
/// # Errors
/// The hold could not be released in time.
pub async fn wait(meta: &MetaClient, id: u32, since: Epoch) -> Result<(), SqlError> {
    let (mut epochs, began) = (meta.subscribe(), Instant::now());
    loop {
        epochs.borrow_and_update();
        let route = meta.catalog().import_route(id);
        let Some((route, _)) = route.filter(|(_, version)| *version == since) else {
            return Ok(());
        };
        if began.elapsed() >= WAIT_MAX {
            return Err(SqlError::held_too_long(WAIT_MAX));
        }
        if began.elapsed() >= RELEASE_AFTER {
            let released = ImportRoute { is_held: false, ..route }.put(Some(since));
            if meta.propose(released).await.is_ok() {
                tracing::warn!(import = id, "released an overdue hold");
            }
        }
        // A timeout only means that the catalog is checked again.
        let _ = tokio::time::timeout(RELEASE_AFTER / 20, epochs.changed()).await;
    }
}

/// Waits a moment for a table that a standby copies again. Returns false if the statement, which
/// `began` to wait then, has waited for long enough. The caller must hold no catalog.
pub async fn wait_for_copy(meta: &MetaClient, began: Instant) -> bool {
    let mut epochs = meta.subscribe();
    epochs.borrow_and_update();
    let _ = tokio::time::timeout(RELEASE_AFTER / 20, epochs.changed()).await;
    began.elapsed() < WAIT_MAX
}

/// Waits until an import has no paused events. The caller must hold no catalog.
///
/// # Errors
/// The import cannot enable them, for example because the server is down.
pub async fn wait_for_events(meta: &MetaClient, id: u32) -> Result<(), SqlError> {
    let (mut epochs, began) = (meta.subscribe(), Instant::now());
    while meta.catalog().has_paused_events(id) {
        if began.elapsed() >= EVENT_WAIT_MAX {
            return Err(SqlError::blocked_by(&format!("the cutover or rollback of import {id}")));
        }
        let _ = tokio::time::timeout(RELEASE_AFTER / 20, epochs.changed()).await;
    }
    Ok(())
}
