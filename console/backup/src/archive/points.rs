//! Samples all shards' GTID positions, and records each sample once its binlogs are archived.

use super::{
    directory::ArchiveDir,
    follow::Follower,
    point_index::STILL_MS,
    record::{RecoveryPoint, ShardPosition},
    recovered_catalog::essence,
};
use shardline_admin::{dialect::Dialect, error::OperationError, server::Server};
use shardline_binlog::gtid::executed::ExecutedGtids;
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    change::Change,
    id::{Epoch, ShardId},
    retention_clock::RetentionClock,
};
use shardline_mysql::account::Account;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

/// Timeout of one sample. Writes during a sample may fall on either side of the point.
const ASK_MAX: Duration = Duration::from_millis(500);
/// How long before a whole second a sample begins.
const SAMPLE_LEAD_MS: u64 = 30;
/// How often the current catalog snapshot is read back. A damaged one is replaced.
const VERIFY_INTERVAL_MS: u64 = 60_000;
/// Maximum number of points waiting for their binlogs. The oldest are dropped.
const WAITING_MAX: usize = 600;
/// If the clock is set back by less, sampling waits until it has caught up.
const SETBACK_MIN_MS: u64 = 2_000;

/// Samples recovery points and queues them until their binlogs are archived.
#[derive(Default)]
pub(super) struct PointRecorder {
    servers: BTreeMap<ShardId, (ServerAddress, Server, Dialect)>,
    /// The databases that these servers are known to log.
    databases: Vec<String>,
    waiting: VecDeque<RecoveryPoint>,
    last: Option<RecoveryPoint>,
    /// Unix milliseconds up to which the cluster still matched the last point.
    seen_ms: u64,
    kept: Option<StoredCatalog>,
    /// The shards that the previous sample lacked.
    missed: BTreeSet<ShardId>,
}

/// The last catalog snapshot stored in the archive.
struct StoredCatalog {
    number: u64,
    /// The latest epoch whose catalog is equivalent to the snapshot.
    same_until: Epoch,
    essence: Catalog,
    /// When its file was last known to be intact, in Unix milliseconds.
    verified_ms: u64,
}

/// Queries the `server_id` and GTID position of a shard's primary.
async fn query_position(
    shard: Arc<Shard>,
    known: Option<(ServerAddress, Server, Dialect)>,
    account: &Account,
    catalog: &Catalog,
) -> Result<(ShardId, (ServerAddress, Server, Dialect), u32, ExecutedGtids), OperationError> {
    let (mut server, dialect) = match known {
        Some((address, server, dialect)) if address == shard.primary => (server, dialect),
        _ => {
            let mut server = Server::connect_primary(&shard, account).await?;
            let dialect = Dialect::of_server(&mut server).await?;
            server.refuse_binlog_filter(catalog).await?;
            (server, dialect)
        }
    };
    let rows = server.texts(dialect.reached()).await?;
    let answer = rows.first().and_then(|row| Some((row.first()?, row.get(1)?)));
    let understood = answer.and_then(|(id, gtid)| Some((id.parse().ok()?, gtid.parse().ok()?)));
    let (id, gtid) = understood.ok_or_else(|| {
        OperationError::failed(
            "position",
            format!("shard {} has no GTID position; MySQL needs gtid_mode = ON", shard.name),
        )
    })?;
    Ok((shard.id, (shard.primary.clone(), server, dialect), id, gtid))
}

impl PointRecorder {
    /// Takes one sample, and records the queued points that are ready.
    pub(super) async fn look(
        &mut self,
        place: &ArchiveDir,
        meta: &MetaClient,
        account: &Account,
        followers: &BTreeMap<ShardId, Arc<Follower>>,
    ) -> Result<(), OperationError> {
        let mut seen = self.sample(meta, account, followers).await;
        if matches!(&seen, Ok((Some(point), _)) if spans_whole_second(point.at_ms, now_ms())) {
            seen = self.sample(meta, account, followers).await;
        }
        // Earlier points may be ready even if this sample failed.
        self.record_ready(place, followers)?;
        let (point, catalog) = seen?;
        point.map_or(Ok(()), |point| self.add(place, point, &catalog))
    }

    /// Samples all shards. Yields no point if a binlog is not followed or the catalog changed.
    async fn sample(
        &mut self,
        meta: &MetaClient,
        account: &Account,
        followers: &BTreeMap<ShardId, Arc<Follower>>,
    ) -> Result<(Option<RecoveryPoint>, Catalog), OperationError> {
        let mut catalog = Catalog::clone(&meta.catalog());
        if !catalog.databases.keys().eq(&self.databases) {
            self.databases = catalog.databases.keys().cloned().collect();
            self.servers.clear();
        }
        let at_ms = now_ms();
        let asked = catalog.shards.values().map(|shard| {
            let known = self.servers.remove(&shard.id);
            tokio::time::timeout(ASK_MAX, query_position(shard.clone(), known, account, &catalog))
        });
        let asked = futures_util::future::join_all(asked).await;
        let late =
            |_| OperationError::timed_out("shards", "timed out reading the shards' GTID positions");
        let (mut point, mut failed) = (RecoveryPoint { at_ms, ..RecoveryPoint::default() }, None);
        for one in asked {
            match one.map_err(late).flatten() {
                Ok((shard, server, id, gtid)) => {
                    self.servers.insert(shard, server);
                    let run = followers
                        .get(&shard)
                        .and_then(|it| it.copied.lock().run_of_sample(id, &gtid));
                    point.shards.extend(run.map(|run| (shard, ShardPosition { run, gtid })));
                }
                Err(error) => failed = Some(error),
            }
        }
        // Discard the sample if a data move or schema change happened during it.
        let after = meta.catalog();
        let same = after.epoch == catalog.epoch || essence(&after) == essence(&catalog);

        // A compute node owns no rows, so a point may describe the cluster without it.
        let missed = catalog.shards.keys().filter(|id| !point.shards.contains_key(id));
        let before = std::mem::replace(&mut self.missed, missed.copied().collect());
        let epoch = catalog.epoch;
        for &id in self.missed.intersection(&before) {
            if catalog.is_compute_node(id) && catalog.apply(&Change::RemoveShard { id }).is_ok() {
                self.waiting.retain(|it| !it.shards.contains_key(&id));
            }
        }
        (catalog.epoch, catalog.planned) = (epoch, catalog.planned.min(epoch));

        let whole = point.shards.len() == catalog.shards.len();
        match failed.filter(|_| !whole) {
            Some(error) => Err(error),
            None => Ok(((whole && same).then_some(point), catalog)),
        }
    }

    fn add(
        &mut self,
        place: &ArchiveDir,
        mut point: RecoveryPoint,
        catalog: &Catalog,
    ) -> Result<(), OperationError> {
        let (reset_ms, previous_ms) = match self.waiting.back().or(self.last.as_ref()) {
            Some(previous) => previous.order(),
            None => place.ends()?.map(|(_, last)| last.order()).unwrap_or_default(),
        };
        point.clock_reset_ms = match previous_ms.saturating_sub(point.at_ms) {
            0 => reset_ms,
            1..SETBACK_MIN_MS => return Ok(()),
            behind_ms => {
                tracing::warn!(
                    behind_ms,
                    "the clock was set back; some times now occur twice in the archive"
                );
                // This is about the true time, whether the clock was ahead, or is behind now.
                let now_ms = RetentionClock::of(catalog).earliest(previous_ms / 1_000) * 1_000;
                Some(now_ms.max(reset_ms.unwrap_or(0) + 1))
            }
        };
        let (now, same) = (catalog.epoch, |kept: &StoredCatalog| {
            (kept.same_until == catalog.epoch && kept.essence.shards == catalog.shards)
                || kept.essence == essence(catalog)
        });
        self.kept.take_if(|kept| {
            let is_due = point.at_ms.abs_diff(kept.verified_ms) >= VERIFY_INTERVAL_MS;
            if is_due {
                kept.verified_ms = point.at_ms;
            }
            is_due && place.catalog(kept.number).is_err()
        });
        point.catalog = match &mut self.kept {
            Some(kept) if same(kept) => {
                kept.same_until = now;
                kept.number
            }
            _ => {
                let number = place.add_catalog(catalog)?;
                let essence = essence(catalog);
                self.kept = Some(StoredCatalog {
                    number,
                    same_until: now,
                    essence,
                    verified_ms: point.at_ms,
                });
                number
            }
        };
        let still = self.last.as_ref().is_some_and(|last| {
            last.shards == point.shards
                && last.catalog == point.catalog
                && last.clock_reset_ms == point.clock_reset_ms
                && point.at_ms - last.at_ms.min(point.at_ms) < STILL_MS
        });
        if still && self.waiting.is_empty() {
            self.seen_ms = point.at_ms;
        } else {
            if self.waiting.len() >= WAITING_MAX {
                self.waiting.pop_front();
            }
            self.waiting.push_back(point);
        }
        Ok(())
    }

    /// Records the queued points whose binlogs are archived.
    fn record_ready(
        &mut self,
        place: &ArchiveDir,
        followers: &BTreeMap<ShardId, Arc<Follower>>,
    ) -> Result<(), OperationError> {
        let is_there = |one: &RecoveryPoint| {
            let mut all = one.shards.iter().map(|(shard, reached)| {
                // The binlog of a removed shard will never arrive.
                let Some(follower) = followers.get(shard) else { return Some(false) };
                follower.copied.lock().has(reached.run, &reached.gtid)
            });
            all.try_fold(true, |all, one| Some(all & one?))
        };
        while let Some(ready) = self.waiting.front().and_then(is_there) {
            // Drop a point whose transactions were lost with a failed primary.
            let Some(mut point) = self.waiting.pop_front().filter(|_| ready) else { continue };
            point.seen_ms = self.seen_ms.min(point.at_ms);
            place.add_points(std::slice::from_ref(&point))?;
            self.seen_ms = point.at_ms;
            self.last = Some(point);
        }
        Ok(())
    }
}

/// The time until the next sample, which is shortly before a whole second. A recovery to that second
/// then hardly depends on the times that the servers have logged.
pub(super) fn until_next_sample() -> Duration {
    Duration::from_millis(1_000 - (now_ms() + SAMPLE_LEAD_MS) % 1_000)
}

/// Whether a recovery to a whole second could choose a sample that has transactions from that second.
fn spans_whole_second(begun_ms: u64, ended_ms: u64) -> bool {
    begun_ms.div_ceil(1_000) * 1_000 <= ended_ms
}

/// The current time, in Unix milliseconds.
pub(super) fn now_ms() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |now| u64::try_from(now.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_repeated_if_a_second_begins_during_it() {
        let samples = [(998, 1_003), (1_000, 1_002), (1_001, 1_499), (998, 999)];
        assert_eq!(
            samples.map(|(begun, ended)| spans_whole_second(begun, ended)),
            [true, true, false, false]
        );
    }
}
