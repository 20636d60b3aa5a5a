//! Tracks multi-shard transactions. From its second shard on, a transaction is published in the
//! session registry, because no server can detect a cross-shard deadlock.
//! A single-shard transaction costs only a counter.

use super::{Chain, Verb};
use crate::execute::Executor;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{er, id::ShardId};
use shardline_txn_driver::open::{BackendThread, BackendThreads};
use std::time::Instant;

/// The tracking state of a session's open transaction.
#[derive(Debug, Default)]
pub(crate) struct MultiShardTxn {
    /// The transaction's backend connections; only relevant once there are several.
    places: BackendThreads,
    begun: Option<Instant>,
    statements: u32,
    /// Whether the transaction is published in the session registry.
    shown: bool,
}

impl MultiShardTxn {
    /// When the transaction's first statement was received.
    pub(crate) fn begun(&self) -> Option<Instant> {
        self.begun
    }

    fn enter(&mut self, place: BackendThread) {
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
            (self.connections.multi_shard.begun, self.connections.multi_shard.statements) =
                (Some(now), 0);
        }
        self.connections.multi_shard.begun.get_or_insert(now);
        self.connections.multi_shard.statements =
            self.connections.multi_shard.statements.saturating_add(1);
        if self.connections.multi_shard.shown {
            self.registration.set_multi_shard_statements(self.connections.multi_shard.statements);
        }
    }

    /// Records that a statement is about to be sent on this connection, which is checked out.
    pub(crate) fn enter(&mut self, shard: ShardId, thread: u32) {
        self.registration.set_backend(BackendThread { shard, thread });
        if !self.transaction.is_transactional() {
            return;
        }
        let place = BackendThread { shard, thread };
        if self.connections.multi_shard.places.contains(&place)
            && self.connections.multi_shard.shown
        {
            return;
        }
        for held in self.connections.branches.places() {
            if self.transaction.is_branch(held.shard) {
                self.connections.multi_shard.enter(held);
            }
        }
        self.connections.multi_shard.enter(place);
        if self.connections.multi_shard.places.len() < 2 {
            return;
        }
        self.connections.multi_shard.shown = true;
        let begun = self.connections.multi_shard.begun.unwrap_or_else(Instant::now);
        let places = self.connections.multi_shard.places.clone();
        self.registration.multi_shard(
            places,
            begun,
            self.connections.multi_shard.statements.max(1),
        );
    }

    /// Records that the transaction did not join this shard after all.
    pub(super) fn left(&mut self, shard: ShardId) {
        if self.connections.multi_shard.places.iter().any(|place| place.shard == shard) {
            self.connections.multi_shard.places.retain(|place| place.shard != shard);
            if self.connections.multi_shard.shown {
                let begun = self.connections.multi_shard.begun.unwrap_or_else(Instant::now);
                let places = self.connections.multi_shard.places.clone();
                self.registration.multi_shard(
                    places,
                    begun,
                    self.connections.multi_shard.statements,
                );
            }
        }
    }

    /// Marks the start of COMMIT or ROLLBACK, after which no lock wait can deadlock.
    pub(super) fn ends(&mut self, verb: Verb) {
        match verb {
            Verb::Commit if self.connections.multi_shard.shown => {
                self.registration.set_multi_shard_preparing(None)
            }
            Verb::Commit | Verb::Rollback => {}
        }
    }

    /// Resets the tracking state after the transaction has ended.
    pub(crate) fn ended(&mut self) {
        self.connections.sources.release_snapshots();
        if self.connections.multi_shard.shown {
            self.registration.end_multi_shard();
        }
        if self.connections.multi_shard.begun.is_some()
            || !self.connections.multi_shard.places.is_empty()
        {
            self.connections.multi_shard = MultiShardTxn::default();
        }
    }

    /// Gives a killed statement the error of the deadlock, rule or limit that stopped it.
    pub(crate) async fn replace_kill_error(
        &mut self,
        outcome: Result<(), Failure>,
    ) -> Result<(), Failure> {
        match (outcome, self.registration.kill.reason()) {
            (outcome, _) if self.registration.kill.is_deadlock() => {
                self.handle_deadlock(outcome).await
            }
            (Err(Failure::Sql(error)), Some(reason)) if error.number == er::QUERY_INTERRUPTED => {
                Err(SqlError::clone(&reason).into())
            }
            (outcome, _) => outcome,
        }
    }

    /// Handles a statement killed as a deadlock victim: rolls back its transaction and returns the
    /// deadlock error. Any other outcome is returned unchanged.
    pub(crate) async fn handle_deadlock(
        &mut self,
        outcome: Result<(), Failure>,
    ) -> Result<(), Failure> {
        match outcome {
            Err(Failure::Sql(error)) if error.number == er::QUERY_INTERRUPTED => {
                let finish = self.transaction.finish(Verb::Rollback, Chain::No);
                // An unresponsive branch is closed, which rolls back too.
                let _ = self.finish(finish).await;
                Err(SqlError::deadlock().into())
            }
            outcome => outcome,
        }
    }
}
