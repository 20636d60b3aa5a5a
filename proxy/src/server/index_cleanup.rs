//! Drops global indexes whose backfill was abandoned.

use crate::cluster::context::Shared;
use shardline_base::Shutdown;
use shardline_ddl::statement;
use shardline_model::{
    catalog::Catalog,
    change::Change,
    global_index::GlobalIndex,
    id::{Incarnation, TableId},
};
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

/// Idle time after which an unfilled index is dropped; its session may be between steps.
const LEFT_MIN: Duration = Duration::from_secs(10);

/// How long dropping an abandoned index may wait for open transactions.
const DROP_MAX: Duration = Duration::from_secs(50);

/// Tracks global indexes that still need a backfill but have no schema change running.
#[derive(Default)]
struct AbandonedIndexes {
    seen: HashMap<TableId, Instant>,
}

impl AbandonedIndexes {
    /// Returns an index that has been abandoned for longer than [`LEFT_MIN`].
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

/// Drops an abandoned global index.
async fn drop_left(shared: &Arc<Shared>, index: &GlobalIndex, me: Incarnation) {
    let Some(new) = statement::global_index::abandoned(&shared.meta.catalog(), index, me) else {
        return;
    };
    if let Ok(applied) = shared.meta.propose(Change::BeginSchemaChange(Box::new(new))).await
        && let Some(id) = applied.first_move
    {
        tracing::info!(index = index.name, "dropping a global index whose backfill was abandoned");
        shardline_ddl::job::begin(
            &shared.ddl,
            id,
            me,
            Instant::now() + DROP_MAX,
            Default::default(),
        );
    }
}

/// Time between two checks of the catalog.
const PAUSE: Duration = Duration::from_millis(500);

/// Runs until `stop`.
pub(super) async fn run(shared: Arc<Shared>, stop: Shutdown) {
    let mut left = AbandonedIndexes::default();
    while stop.or(tokio::time::sleep(PAUSE)).await.is_some() {
        let Some(lease) = shared.lease.load_full().filter(|one| one.valid()) else { continue };
        if let Err(error) = statement::admin::record_details(&shared.ddl).await {
            tracing::debug!(%error, "cannot record the foreign keys of existing tables yet");
        }
        let abandoned = left.look(&shared.meta.catalog());
        if let Some(index) = abandoned {
            drop_left(&shared, &index, lease.incarnation()).await;
        }
    }
}
