//! Compares the sequences with the shards' AUTO_INCREMENT counters after a restart of the metadata
//! service, whose disks may have been older than the shards'.

use super::sequences;
use futures_util::future::join_all;
use shardline_admin::{error::OperationError, server::Server};
use shardline_base::chain;
use shardline_meta_client::{MetaClient, timeline::SequenceCheck};
use shardline_model::{
    catalog::{Catalog, Shard},
    id::{ShardId, TableId},
};
use shardline_mysql::account::Account;
use shardline_operations::counters::past_margin;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{sleep, timeout};

/// Timeouts for connecting to a shard, and for reading its counters.
const CONNECT_MAX: Duration = Duration::from_secs(2);
const READ_MAX: Duration = Duration::from_secs(60);
/// Intervals between attempts, while reservations wait and afterwards.
const BLOCKED_INTERVAL: Duration = Duration::from_millis(200);
const INTERVAL: Duration = Duration::from_secs(2);

/// Completes each [`SequenceCheck`]. `block` is the number of values that a proxy reserves at once.
pub(super) async fn run(meta: &MetaClient, account: &Account, block: u64) {
    let mut epochs = meta.subscribe();
    loop {
        let Some(check) = SequenceCheck::pending(&meta.catalog()) else {
            if epochs.changed().await.is_err() {
                return;
            }
            continue;
        };
        if let Err(reason) = attempt(meta, account, check, block).await {
            tracing::debug!(reason, "cannot compare the sequences with the shards; retrying");
        }
        sleep(BLOCKED_INTERVAL).await;
        let blocked = epochs.wait_for(|_| SequenceCheck::blocks_reservations(&meta.catalog()));
        drop(timeout(INTERVAL, blocked).await);
    }
}

async fn attempt(
    meta: &MetaClient,
    account: &Account,
    mut check: SequenceCheck,
    block: u64,
) -> Result<(), String> {
    let (catalog, before) = (Catalog::clone(&meta.catalog()), check.unread.len());
    check.unread.retain(|id| catalog.shards.contains_key(id) && !catalog.is_compute_node(*id));
    let shards: Vec<ShardId> = check.unread.iter().copied().collect();
    let reads =
        join_all(shards.iter().map(|id| read(&catalog, &catalog.shards[id], account))).await;
    if !reads.is_empty() && reads.iter().all(Option::is_none) {
        return Err("no shard responds".to_owned());
    }
    let mut used = BTreeMap::<TableId, u64>::new();
    for (shard, counters) in shards.iter().zip(reads) {
        let Some(counters) = counters else { continue };
        if counters.values().all(Result::is_ok) {
            check.unread.remove(shard);
        }
        for (table, next) in counters {
            let known = used.entry(table).or_default();
            *known = next.unwrap_or(0).max(*known);
        }
    }
    for table in catalog.tables() {
        let Some(next) = used.get(&table.id).copied().filter(|next| *next > 1) else { continue };
        if meta.reserve(table.id, 0, None).await.map_err(|it| chain(&it))?.start >= next {
            continue;
        }
        // A proxy may still have the rest of a block, and an unread shard higher values.
        let next = if check.unread.is_empty() { next } else { past_margin(table, next) };
        let next = next.saturating_add(block);
        tracing::warn!(
            database = table.database,
            table = table.name,
            next,
            "the shards have used AUTO_INCREMENT values that the metadata service has not reserved; skipping them"
        );
        meta.reserve(table.id, 0, Some(next)).await.map_err(|it| chain(&it))?;
    }
    if check.unread.len() < before || SequenceCheck::blocks_reservations(&catalog) {
        meta.propose(check.put(&catalog)).await.map_err(|it| chain(&it))?;
    }
    Ok(())
}

/// Returns the next value of each table on a shard, if it responds.
async fn read(
    catalog: &Catalog,
    shard: &Shard,
    account: &Account,
) -> Option<BTreeMap<TableId, Result<u64, OperationError>>> {
    let connect = Server::connect(&shard.name, &shard.primary, account);
    let mut server = timeout(CONNECT_MAX, connect).await.ok()?.ok()?;
    timeout(READ_MAX, sequences::of_distributed_tables(catalog, &mut server)).await.ok()?.ok()
}
