//! Polls the shards directly for transactions that are in doubt or not yet compensated, and
//! measures how long they stay so while no fault prevents their resolution.
//!
//! Time is accumulated per poll, and a poll counts for at most [`LOOK_MAX`] even if a busy machine
//! makes it take seconds.

use anyhow::{Context, Result};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};
use shardline_base::Shutdown;
use shardline_txn::xid::Xid;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Polling interval.
const PERIOD: Duration = Duration::from_millis(100);
/// Maximum time counted for one poll.
const LOOK_MAX: Duration = Duration::from_millis(400);
/// Timeout for a shard's response to a poll.
const ANSWER: Duration = Duration::from_secs(2);

/// The `gtx.state` of a committed transaction.
const COMMITTED: u8 = 1;

/// The monitor's observations, shared with the fault injectors.
#[derive(Clone, Default)]
pub(crate) struct Uptime(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// Time of the last poll, while all shards and a fault-free proxy are up.
    up: Option<Instant>,
    /// Accumulated time with everything up.
    clock: Duration,
    /// Value of `clock` when everything last came up.
    came_up: Duration,
    /// Unfinished transactions, with the value of `clock` when first observed.
    unfinished: BTreeMap<Xid, Duration>,
    /// Number of polls that all shards answered.
    looks: u64,
    /// Each transaction's time to finish, counted from when no fault prevented it.
    took: Vec<(Duration, Xid)>,
    /// Observed decisions, which must never change.
    decided: BTreeMap<Xid, u8>,
    /// Transactions whose decision changed.
    flips: Vec<Xid>,
}

/// The result of one poll.
#[derive(Default)]
struct Look {
    unfinished: BTreeSet<Xid>,
    decided: Vec<(Xid, u8)>,
}

impl Uptime {
    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a fault has begun.
    pub(crate) fn down(&self) {
        self.state().up = None;
    }

    /// Records that everything is up.
    pub(crate) fn up(&self) {
        let mut state = self.state();
        state.up = Some(Instant::now());
        state.came_up = state.clock;
    }

    /// Returns the number of polls that all shards answered.
    pub(crate) fn looks(&self) -> u64 {
        self.state().looks
    }

    /// Returns the transactions that have been unfinished since everything came up.
    pub(crate) fn left(&self) -> Vec<Xid> {
        let state = self.state();
        let old = state.unfinished.iter().filter(|(_, since)| **since <= state.came_up);
        old.map(|(xid, _)| *xid).collect()
    }

    /// Returns the sorted times to finish, including transactions still unfinished.
    pub(crate) fn times(&self) -> Vec<(Duration, Xid)> {
        let state = self.state();
        let unfinished = state.unfinished.iter().map(|(xid, since)| (state.clock - *since, *xid));
        let mut times: Vec<_> = state.took.iter().copied().chain(unfinished).collect();
        times.sort_unstable();
        times
    }

    /// Returns the transactions whose decision changed.
    pub(crate) fn flips(&self) -> Vec<Xid> {
        self.state().flips.clone()
    }

    fn saw(&self, Look { unfinished, decided }: Look) {
        let mut guard = self.state();
        let state = &mut *guard;
        let now = Instant::now();
        if let Some(last) = &mut state.up {
            state.clock += (now - *last).min(LOOK_MAX);
            *last = now;
        }
        for (xid, decision) in decided {
            if *state.decided.entry(xid).or_insert(decision) != decision {
                state.flips.push(xid);
            }
        }
        state.looks += 1;
        let State { unfinished: known, took, clock, up, .. } = state;
        known.retain(|xid, since| {
            let still = unfinished.contains(xid);
            if !still && up.is_some() {
                took.push((*clock - *since, *xid));
            }
            still
        });
        for xid in unfinished {
            known.entry(xid).or_insert(*clock);
        }
    }
}

/// Polls until stopped.
pub(crate) async fn watch(shards: Vec<OptsBuilder>, uptime: Uptime, stop: Shutdown) {
    let mut connections: Vec<Option<Conn>> = shards.iter().map(|_| None).collect();
    while !stop.is_triggered() {
        let looked = tokio::time::timeout(ANSWER, look(&shards, &mut connections)).await;
        match looked {
            Ok(Ok(look)) => uptime.saw(look),
            // Somebody is down: new connections next time.
            Ok(Err(_)) | Err(_) => connections.iter_mut().for_each(|one| *one = None),
        }
        tokio::time::sleep(PERIOD).await;
    }
}

/// Finds the unfinished transactions on all shards: those with a prepared branch and no commit
/// decision.
async fn look(shards: &[OptsBuilder], connections: &mut [Option<Conn>]) -> Result<Look> {
    for (options, connection) in shards.iter().zip(&mut *connections) {
        if connection.is_none() {
            *connection = Some(Conn::new(options.clone()).await?);
        }
    }
    let mut prepared: BTreeMap<Xid, u32> = BTreeMap::new();
    for connection in connections.iter_mut().flatten() {
        let rows: Vec<(Vec<u8>, u32)> =
            connection.query("SELECT xid, anchor FROM _shardline.branch WHERE state = 1").await?;
        for (xid, anchor) in rows {
            prepared.insert(xid_of(&xid)?, anchor);
        }
    }
    let mut look = Look::default();
    for (number, connection) in (1..).zip(connections.iter_mut().flatten()) {
        let rows: Vec<(Vec<u8>, u8)> =
            connection.query("SELECT xid, state FROM _shardline.gtx").await?;
        let rows: Result<Vec<(Xid, u8)>> =
            rows.into_iter().map(|(xid, state)| Ok((xid_of(&xid)?, state))).collect();
        let rows = rows?;
        let below: Vec<(u64, u64)> =
            connection.query("SELECT incarnation, below FROM _shardline.forgotten").await?;
        let decided: BTreeMap<Xid, u8> = rows.iter().copied().collect();
        let below: BTreeMap<u64, u64> = below.into_iter().collect();
        let here = prepared.iter().filter(|(_, anchor)| **anchor == number).map(|(xid, _)| *xid);
        look.unfinished.extend(here.filter(|xid| match decided.get(xid) {
            Some(&COMMITTED) => false,
            Some(_) => true,
            // Without a row below the watermark it was committed and is forgotten.
            None => below.get(&xid.incarnation.0).is_none_or(|below| xid.counter >= *below),
        }));
        look.decided.extend(rows);
    }
    Ok(look)
}

fn xid_of(bytes: &[u8]) -> Result<Xid> {
    Ok(Xid::from_bytes(<[u8; 16]>::try_from(bytes).context("a transaction's name")?))
}
