//! Finds the aborts that may have changed rows since they were read. The announcements have them,
//! unless some were missed. Then the anchors' abort records stand in.

use crate::{Distributed, anchor::number};
use futures_util::future::join_all;
use shardline_model::id::{Incarnation, ShardId};
use shardline_txn::{announce::ReadStart, lock_key::LockCheck, sql, xid::Xid};
use std::time::{Duration, Instant};

/// How long an anchor may take to list its aborts.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// A point before some reads.
#[derive(Clone, Copy, Debug)]
pub struct AbortWatch {
    since: Instant,
    incarnation: Incarnation,
    /// The number of announced compensations by then.
    aborts: u64,
    /// `None` if announcements were being missed.
    start: Option<ReadStart>,
}

impl Distributed {
    /// Starts to watch for aborts.
    pub fn watch_aborts(&self) -> AbortWatch {
        let announcements = self.announcements();
        announcements.inspect(|it, now| AbortWatch {
            since: now,
            incarnation: announcements.incarnation,
            aborts: it.gate.aborts(),
            start: it.begin_read(now, []),
        })
    }

    /// Returns a shard on which a transaction that has aborted since may have written these rows.
    pub(crate) async fn find_abort(
        &self,
        watch: AbortWatch,
        checks: &[(ShardId, LockCheck)],
    ) -> Option<ShardId> {
        let announcements = self.announcements();
        let (first, _) = checks.first()?;
        if announcements.incarnation != watch.incarnation {
            return Some(*first);
        }

        let is_complete = announcements
            .inspect(|it, now| watch.start.is_some_and(|start| it.is_complete_since(now, start)));
        let mut recorded = Vec::new();
        if !is_complete {
            let Some(aborts) = Box::pin(self.recorded_aborts(watch.since)).await else {
                return Some(*first);
            };
            recorded = aborts;
        }

        announcements.inspect(|it, _| {
            let is_affected = |(shard, check): &&(ShardId, LockCheck)| {
                it.gate.has_aborted_since(watch.aborts, *shard, check)
                    || recorded.iter().any(|abort| {
                        abort.branches.contains(shard) && !it.gate.was_compensated(abort.xid)
                    })
            };
            checks.iter().find(is_affected).map(|(shard, _)| *shard)
        })
    }

    /// `None` if an anchor does not respond. It is then skipped until it does, because otherwise one
    /// lost shard would fail the transactions of all.
    async fn recorded_aborts(&self, since: Instant) -> Option<Vec<RecordedAbort>> {
        let announcements = self.announcements();
        let catalog = self.meta.catalog();
        let mut anchors = Vec::from_iter(catalog.shards.keys().copied());
        anchors.retain(|it| !catalog.is_compute_node(*it) && announcements.is_responsive(*it));
        drop(catalog);

        let sql = sql::recent_aborts((since.elapsed() + QUERY_TIMEOUT).as_secs() + 1);
        let queries = anchors
            .iter()
            .map(|it| tokio::time::timeout(QUERY_TIMEOUT, self.control.query(*it, &sql)));
        let results = join_all(queries.collect::<Vec<_>>()).await;

        let mut aborts = Vec::new();
        for (anchor, result) in anchors.into_iter().zip(results) {
            let Ok(Ok(result)) = result else {
                announcements.note_unresponsive(anchor);
                return None;
            };
            for row in result.rows {
                let [Some(xid), Some(age), Some(branches)] = &row[..] else { return None };
                if Duration::from_micros(number(age)?) <= since.elapsed() {
                    aborts.push(RecordedAbort {
                        xid: Xid::from_bytes(xid[..].try_into().ok()?),
                        branches: sql::participants_of(branches)?,
                    });
                }
            }
        }
        Some(aborts)
    }
}

/// An `ABORTED` row of an anchor.
struct RecordedAbort {
    xid: Xid,
    branches: Vec<ShardId>,
}
