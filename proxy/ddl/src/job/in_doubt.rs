//! Waits for the distributed transactions that may yet be compensated. A compensation needs the
//! table's name, columns and rows as its transaction left them.

use crate::Cluster;
use futures_util::future::join_all;
use shardline_model::id::{ShardId, TableId};
use shardline_txn::lock_key::{AffectedKeys, LockCheck, LockSpace};
use std::{collections::BTreeSet, time::Duration};

/// The caller holds locks that a compensation would need, so it must soon release them.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// Whether the transactions that are in doubt on these tables now commit or end in time.
pub(super) async fn are_resolved(
    cluster: &Cluster,
    tables: &BTreeSet<TableId>,
    shards: Vec<ShardId>,
) -> bool {
    let mut check = LockCheck::default();
    {
        let catalog = cluster.meta.catalog();
        let tables = tables.iter().filter_map(|id| catalog.table_by_id(*id));
        // A guard stays on while a transaction is in doubt.
        for table in tables.filter(|table| catalog.guard(&table.database).checks()) {
            let group = table.sharding().map(|sharding| LockSpace::Group(sharding.group));
            check.add(group.unwrap_or(LockSpace::Table(table.id)), &AffectedKeys::Unpinned);
        }
    }
    if check.ranges.is_empty() {
        return true;
    }
    let waits =
        shards.into_iter().map(|shard| cluster.distributed.until_free(shard, &check, WAIT_MAX));
    !join_all(waits).await.contains(&false)
}
