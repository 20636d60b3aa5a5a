//! Tracks multi-shard transactions. From its second shard on, a transaction is published in the
//! session registry and its row lock waits are kept short, because no server can detect a
//! cross-shard deadlock. A single-shard transaction costs only a counter.

use super::{Chain, Verb};
use crate::{
    error::{SqlError, failure::Failure, number},
    execute::Executor,
};
use shardline_backend::state::LockWaits;
use shardline_model::id::ShardId;
use shardline_txn_driver::open::{Place, Places};
use std::time::Instant;

/// The tracking state of a session's open transaction.
#[derive(Debug, Default)]
pub(crate) struct Spread {
    /// The transaction's backend connections; only relevant once there are several.
    places: Places,
    begun: Option<Instant>,
    statements: u32,
    /// Whether the transaction is published in the session registry.
    shown: bool,
}

impl Spread {
    fn enter(&mut self, place: Place) {
        if !self.places.contains(&place) {
            self.places.retain(|other| other.shard != place.shard);
            self.places.push(place);
        }
    }
}

impl Executor {
    /// Counts a statement, received at `now`, that is about to run on shards.
    pub(crate) fn count_statement(&mut self, now: Instant) {
        if !self.transaction.is_open() {
            (self.spread.begun, self.spread.statements) = (Some(now), 0);
        }
        self.spread.begun.get_or_insert(now);
        self.spread.statements = self.spread.statements.saturating_add(1);
        if self.spread.shown {
            self.registration.spread_statements(self.spread.statements);
        }
    }

    /// Records that a statement is about to be sent on this connection, which is checked out.
    pub(crate) fn enter(&mut self, shard: ShardId, thread: u32) {
        if !self.transaction.is_transactional() {
            return;
        }
        let place = Place { shard, thread };
        if self.spread.places.contains(&place) && self.spread.shown {
            return;
        }
        for held in self.branches.places() {
            if self.transaction.is_branch(held.shard) {
                self.spread.enter(held);
            }
        }
        self.spread.enter(place);
        if self.spread.places.len() < 2 {
            return;
        }
        if !self.transaction.is_read_only() {
            self.state.set_lock_waits(LockWaits::Short);
        }
        self.spread.shown = true;
        let begun = self.spread.begun.unwrap_or_else(Instant::now);
        let places = self.spread.places.clone();
        self.registration.spread(places, begun, self.spread.statements.max(1));
    }

    /// Records that the transaction did not join this shard after all.
    pub(super) fn left(&mut self, shard: ShardId) {
        if self.spread.places.iter().any(|place| place.shard == shard) {
            self.spread.places.retain(|place| place.shard != shard);
            if self.spread.shown {
                let begun = self.spread.begun.unwrap_or_else(Instant::now);
                let places = self.spread.places.clone();
                self.registration.spread(places, begun, self.spread.statements);
            }
        }
    }

    /// Marks the start of COMMIT or ROLLBACK, after which no lock wait can deadlock.
    pub(super) fn ends(&mut self, verb: Verb) {
        match verb {
            Verb::Commit if self.spread.shown => self.registration.spread_prepares(None),
            Verb::Commit | Verb::Rollback => {}
        }
    }

    /// Resets the tracking state after the transaction has ended.
    pub(crate) fn ended(&mut self) {
        if self.spread.shown {
            self.registration.spread_ends();
        }
        if self.spread.begun.is_some() || !self.spread.places.is_empty() {
            self.spread = Spread::default();
        }
        self.state.set_lock_waits(LockWaits::AsSet);
    }

    /// Handles a statement killed as a deadlock victim: rolls back its transaction and returns the
    /// deadlock error. Any other outcome is returned unchanged.
    pub(crate) async fn deadlocked(&mut self, outcome: Result<(), Failure>) -> Result<(), Failure> {
        match outcome {
            Err(Failure::Sql(error)) if error.number == number::QUERY_INTERRUPTED => {
                let finish = self.transaction.finish(Verb::Rollback, Chain::No);
                // An unresponsive branch is closed, which rolls back too.
                let _ = self.finish(finish).await;
                Err(SqlError::deadlock().into())
            }
            outcome => outcome,
        }
    }
}
