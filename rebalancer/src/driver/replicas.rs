//! Measures replica lag on the target shards of a job. A timestamp marker is written on each
//! primary and read from its replicas 1 s later.

use super::{Driver, names_on_targets};
use crate::{
    MoveError, Side,
    session::{READING, Session, WRITING},
    state::{Direction, FlowStateSql},
};
use shardline_model::{
    catalog::ServerAddress,
    id::{JobId, ShardId},
};
use std::{
    collections::{BTreeSet, HashMap},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// The `move_id` of the marker row, which all jobs share on each server.
const ID: &str = "replicas";
const WHAT: &str = "measuring replica lag";
/// Timeout for measuring one shard; a slower shard contributes no value.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Replica lag monitor of one job.
#[derive(Default)]
pub(super) struct ReplicaLagMonitor {
    sessions: HashMap<ServerAddress, Session>,
    /// The first and latest marker written on each primary, in Unix microseconds.
    marks: HashMap<ServerAddress, (u64, u64)>,
}

impl ReplicaLagMonitor {
    /// Returns the highest replica lag in milliseconds, or `None` if no replica responds. Call it
    /// once per second; that is also its resolution.
    pub(super) async fn lag_ms(&mut self, driver: &Driver, job: JobId) -> Option<u64> {
        let catalog = driver.meta.catalog();
        let transfers = catalog.transfers_of(job);
        let targets = transfers.flat_map(|one| names_on_targets(&catalog, one.id));
        let targets: BTreeSet<ShardId> = targets.map(|(target, _)| target).collect();
        let shards = targets.iter().filter_map(|id| catalog.shards.get(id)).cloned();
        let shards: Vec<_> = shards.filter(|shard| !shard.replicas.is_empty()).collect();
        drop(catalog);
        let mut worst = None;
        for shard in shards {
            let looked = self.measure_shard(driver, &shard.primary, &shard.replicas);
            match tokio::time::timeout(ANSWER_MAX, looked).await {
                Ok(lag) => worst = worst.max(lag),
                // The response to the timed-out query may still arrive.
                Err(_) => self.sessions.clear(),
            }
        }
        worst
    }

    async fn measure_shard(
        &mut self,
        driver: &Driver,
        primary: &ServerAddress,
        replicas: &[ServerAddress],
    ) -> Option<u64> {
        let names =
            FlowStateSql { id: ID.to_owned(), owner: String::new(), direction: Direction::Forward };
        let mut worst = None;
        let known = self.marks.get(primary).copied();
        if let Some((first, last)) = known {
            for replica in replicas {
                let answer = self.query_value(driver, replica, READING, &names.read_mark(0)).await;
                let Ok(seen) = answer else { continue };
                // A replica without a marker may have been lagging since the first one.
                let seen = seen.and_then(|text| text.parse().ok()).unwrap_or(first).max(first);
                worst = worst.max(Some(last.saturating_sub(seen) / 1_000));
            }
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        if self.query_value(driver, primary, WRITING, &names.mark(0, now)).await.is_ok() {
            self.marks.insert(primary.clone(), (known.map_or(now, |(first, _)| first), now));
        }
        worst
    }

    /// Runs a statement on a cached connection, and returns the first value of its result.
    async fn query_value(
        &mut self,
        driver: &Driver,
        server: &ServerAddress,
        settings: &str,
        sql: &str,
    ) -> Result<Option<String>, MoveError> {
        let mut session = match self.sessions.remove(server) {
            Some(session) => session,
            None => Session::open(Side::Target, &driver.endpoint(server), settings).await?,
        };
        let answer = session.one(WHAT, sql).await?.text(0);
        self.sessions.insert(server.clone(), session);
        Ok(answer)
    }
}
