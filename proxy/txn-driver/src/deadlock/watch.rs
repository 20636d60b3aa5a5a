//! The deadlock detection task: samples this proxy's sessions, the board and the servers' lock wait
//! views, and rolls back the victims that [`super::Detector`] picks. It sleeps while there is no
//! multi-shard transaction, and queries no server until one has been waiting for a long time.

use super::{
    Detector, Edge, ProxyTxnId, Victim, WaitingTxn,
    board::{Board, Entries},
    shards_to_ask,
};
use crate::{
    Distributed,
    control::{Control, ControlError},
    lock_waits::LockWait,
    open::{MultiShardTxnView, OpenTransactions, Phase},
};
use futures_util::future::join_all;
use metrics::{Counter, counter};
use shardline_base::Shutdown;
use shardline_model::id::{Incarnation, ShardId};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Interval between samples.
const PERIOD: Duration = Duration::from_millis(120);
/// How long a statement must have waited before it is considered.
const WAITED: Duration = Duration::from_millis(250);
/// Maximum number of this proxy's transactions per sample; the longest waits come first.
const OWN_MAX: usize = 64;
/// Timeout for the board or a shard; the sample then continues without it.
const ANSWER_LIMIT: Duration = Duration::from_millis(500);

/// Runs deadlock detection until shutdown.
pub async fn run(distributed: Arc<Distributed>, open: Arc<impl OpenTransactions>, stop: Shutdown) {
    let mut watch = DeadlockWatcher {
        distributed,
        open: open.clone(),
        detector: Detector::default(),
        told: BTreeSet::new(),
        deadlocks: counter!("shardline_proxy_cross_shard_deadlocks_total"),
    };
    let step = async {
        loop {
            if watch.told.is_empty() {
                open.any_open().await;
            }
            tokio::time::sleep(PERIOD).await;
            watch.look().await;
        }
    };
    let _: Option<()> = stop.or(step).await;
}

struct DeadlockWatcher<T> {
    distributed: Arc<Distributed>,
    open: Arc<T>,
    detector: Detector,
    /// This proxy's transactions that are on the board.
    told: BTreeSet<u64>,
    deadlocks: Counter,
}

impl<T: OpenTransactions> DeadlockWatcher<T> {
    async fn look(&mut self) {
        let Some(incarnation) = self.distributed.ledgers.incarnation() else { return };
        let own = self.own();
        let distributed = self.distributed.clone();
        let control = &*distributed.control;
        // A catalog without shards has no transactions either.
        let Some(shard) = distributed.meta.catalog().shards.keys().next().copied() else { return };
        let board = Board { control, shard, incarnation };
        if own.is_empty() {
            self.detector.forget();
            if !self.told.is_empty() {
                let withdrawn = board.withdraw(&mut self.told);
                let withdrawn = tokio::time::timeout(ANSWER_LIMIT, withdrawn).await;
                if !matches!(withdrawn, Ok(Ok(()))) {
                    // The entries expire, because they are not renewed.
                    self.told.clear();
                }
            }
            return;
        }
        let exchange = board.exchange(&own, &mut self.told);
        let entries = match tokio::time::timeout(ANSWER_LIMIT, exchange).await {
            Ok(Ok(entries)) => entries,
            Ok(Err(error)) => {
                tracing::debug!(%error, "cannot share lock waits with other proxies");
                only(&own, incarnation)
            }
            Err(_) => only(&own, incarnation),
        };
        for victim in entries.victims.iter().filter(|one| one.name.incarnation == incarnation) {
            self.end(*victim);
        }
        // Only one proxy queries the servers: frequent reads keep InnoDB's views from refreshing.
        let first = entries.waiting.iter().map(|one| one.name.incarnation).min();
        if first != Some(incarnation) || entries.waiting.len() < 2 {
            self.detector.forget();
            return;
        }
        let edges = edges(control, &shards_to_ask(&entries.waiting)).await;
        for victim in self.detector.look(&entries.waiting, &edges) {
            if victim.name.incarnation == incarnation {
                self.end(victim);
            } else if let Err(error) = board.choose(victim).await {
                tracing::debug!(%error, "cannot notify another proxy of a deadlock victim");
            }
        }
    }

    /// This proxy's long-waiting transactions, each with its wait number.
    fn own(&self) -> Vec<(MultiShardTxnView, u64)> {
        let mut own: Vec<_> = self
            .open
            .multi_shard()
            .into_iter()
            .filter(|view| view.phase == Phase::Open && view.places.len() > 1)
            .filter_map(|view| {
                let wait = view.wait.filter(|wait| wait.elapsed >= WAITED)?;
                Some((view, wait.number))
            })
            .collect();
        // Waits are numbered in the order in which they began.
        own.sort_by_key(|(_, wait)| *wait);
        own.truncate(OWN_MAX);
        own
    }

    fn end(&self, victim: Victim) {
        let Victim { name: ProxyTxnId { number, .. }, wait } = victim;
        if self.open.break_deadlock(number, wait) {
            self.deadlocks.increment(1);
            tracing::info!(
                transaction = number,
                "rolling back the victim of a cross-shard deadlock"
            );
        }
    }
}

/// Builds entries from this proxy's transactions alone, when the board is unavailable.
fn only(own: &[(MultiShardTxnView, u64)], incarnation: Incarnation) -> Entries {
    let waiting = own.iter().map(|(view, wait)| WaitingTxn {
        name: ProxyTxnId { incarnation, number: view.number },
        wait: *wait,
        begun_us: -i64::try_from(view.age.as_micros()).unwrap_or(i64::MAX),
        places: view.places.clone(),
    });
    Entries { waiting: waiting.collect(), victims: Vec::new() }
}

/// Reads the lock waits on `shards`, skipping any shard that does not respond.
async fn edges(control: &Control, shards: &BTreeSet<ShardId>) -> Vec<Edge> {
    let asked = shards.iter().map(|shard| async move {
        match tokio::time::timeout(ANSWER_LIMIT, edges_on(control, *shard)).await {
            Ok(Ok(edges)) => edges,
            Ok(Err(error)) => {
                tracing::debug!(%shard, %error, "cannot read lock waits");
                Vec::new()
            }
            Err(_) => Vec::new(),
        }
    });
    join_all(asked).await.into_iter().flatten().collect()
}

async fn edges_on(control: &Control, shard: ShardId) -> Result<Vec<Edge>, ControlError> {
    let waits = control.lock_waits(shard).await?;
    let edge = |wait: &LockWait| Edge { shard, waiter: wait.waiter, blocker: wait.blocker };
    Ok(waits.iter().map(edge).collect())
}
