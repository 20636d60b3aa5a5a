//! What looks for deadlocks: asks the proxy's own sessions, the board, and the servers' views of lock
//! waits, and carries out what [`super::Detector`] says. It sleeps while no transaction is on
//! several shards, and asks nobody while none of them has been waiting for long.

use super::{
    Detector, Edge, Name, Victim, Waiting,
    board::{Board, Entries},
    shards_to_ask,
};
use crate::{
    Distributed,
    control::{Control, ControlError},
    lock_waits::LockWait,
    open::{OpenTransactions, Phase, SpreadView},
};
use futures_util::future::join_all;
use metrics::{Counter, counter};
use shardline_base::Shutdown;
use shardline_model::id::{Incarnation, ShardId};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Between two looks.
const PERIOD: Duration = Duration::from_millis(120);
/// A statement that is answered sooner is not asked about.
const WAITED: Duration = Duration::from_millis(250);
/// Own transactions that are asked about at once: those that have waited longest.
const OWN_MAX: usize = 64;
/// How long the board or a shard may take to answer; without it the look goes on.
const ANSWER_LIMIT: Duration = Duration::from_millis(500);

/// Runs until told to stop.
pub async fn run(distributed: Arc<Distributed>, open: Arc<impl OpenTransactions>, stop: Shutdown) {
    let mut watch = Watch {
        distributed,
        open: open.clone(),
        detector: Detector::default(),
        told: BTreeSet::new(),
        deadlocks: counter!("shardline_proxy_cross_shard_deadlocks_total"),
    };
    let step = async {
        loop {
            if watch.told.is_empty() {
                open.any_spread().await;
            }
            tokio::time::sleep(PERIOD).await;
            watch.look().await;
        }
    };
    let _: Option<()> = stop.or(step).await;
}

struct Watch<T> {
    distributed: Arc<Distributed>,
    open: Arc<T>,
    detector: Detector,
    /// Own transactions that are on the board.
    told: BTreeSet<u64>,
    deadlocks: Counter,
}

impl<T: OpenTransactions> Watch<T> {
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
                    // It is not renewed, so it counts no more.
                    self.told.clear();
                }
            }
            return;
        }
        let exchange = board.exchange(&own, &mut self.told);
        let entries = match tokio::time::timeout(ANSWER_LIMIT, exchange).await {
            Ok(Ok(entries)) => entries,
            Ok(Err(error)) => {
                tracing::debug!(%error, "cannot tell other proxies of lock waits");
                only(&own, incarnation)
            }
            Err(_) => only(&own, incarnation),
        };
        for victim in entries.victims.iter().filter(|one| one.name.incarnation == incarnation) {
            self.end(*victim);
        }
        // One asks the servers, so that their views are not kept from being renewed.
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
                tracing::debug!(%error, "cannot have another proxy end a deadlock");
            }
        }
    }

    /// The proxy's own transactions that wait for long, with the numbers of their waits.
    fn own(&self) -> Vec<(SpreadView, u64)> {
        let mut own: Vec<_> = self
            .open
            .spread()
            .into_iter()
            .filter(|view| view.phase == Phase::Open && view.places.len() > 1)
            .filter_map(|view| {
                let wait = view.wait.filter(|wait| wait.elapsed >= WAITED)?;
                Some((view, wait.number))
            })
            .collect();
        // Waits are numbered by when they began.
        own.sort_by_key(|(_, wait)| *wait);
        own.truncate(OWN_MAX);
        own
    }

    fn end(&self, victim: Victim) {
        let Victim { name: Name { number, .. }, wait } = victim;
        if self.open.break_deadlock(number, wait) {
            self.deadlocks.increment(1);
            tracing::info!(transaction = number, "ended by a deadlock over several shards");
        }
    }
}

/// What is known without the board.
fn only(own: &[(SpreadView, u64)], incarnation: Incarnation) -> Entries {
    let waiting = own.iter().map(|(view, wait)| Waiting {
        name: Name { incarnation, number: view.number },
        wait: *wait,
        begun_us: -i64::try_from(view.age.as_micros()).unwrap_or(i64::MAX),
        places: view.places.clone(),
    });
    Entries { waiting: waiting.collect(), victims: Vec::new() }
}

/// The lock waits on these shards, as far as they answer.
async fn edges(control: &Control, shards: &BTreeSet<ShardId>) -> Vec<Edge> {
    let asked = shards.iter().map(|shard| async move {
        match tokio::time::timeout(ANSWER_LIMIT, edges_on(control, *shard)).await {
            Ok(Ok(edges)) => edges,
            Ok(Err(error)) => {
                tracing::debug!(%shard, %error, "cannot see who waits for locks");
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
