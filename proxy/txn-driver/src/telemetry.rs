//! Metrics for distributed commits, in-doubt transactions, compensation and stuck rows.

use metrics::{Counter, Gauge, counter, gauge};
use shardline_model::guard::GuardState;
use shardline_txn::{
    outcome::{BranchResolution, Outcome},
    recovery::Resolution,
};
use std::time::Duration;

/// Metric handles, created once.
pub(crate) struct Telemetry {
    in_doubt: Gauge,
    oldest: Gauge,
    stuck_rows: Gauge,
    undone: Counter,
    settled_done: Counter,
    settled_stuck: Counter,
    settled_failed: Counter,
    committed: Counter,
    aborted: Counter,
    unknown: Counter,
    committing: Gauge,
    unforgotten: Gauge,
}

impl Default for Telemetry {
    fn default() -> Self {
        let settled =
            |end: &'static str| counter!("shardline_proxy_settlements_total", "end" => end);
        let commits = |end: &'static str| counter!("shardline_proxy_distributed_transactions_total", "end" => end);
        Telemetry {
            committed: commits("committed"),
            aborted: commits("aborted"),
            unknown: commits("unknown"),
            committing: gauge!("shardline_proxy_committing_transactions"),
            unforgotten: gauge!("shardline_proxy_unforgotten_transactions"),
            in_doubt: gauge!("shardline_proxy_undecided_transactions"),
            oldest: gauge!("shardline_proxy_undecided_oldest_seconds"),
            stuck_rows: gauge!("shardline_proxy_stuck_rows"),
            undone: counter!("shardline_proxy_compensated_rows_total"),
            settled_done: settled("done"),
            settled_stuck: settled("stuck"),
            settled_failed: settled("failed"),
        }
    }
}

impl Telemetry {
    /// Counts an attempt to resolve a branch.
    pub(super) fn settled(&self, settlement: BranchResolution) {
        match settlement {
            BranchResolution::Done => self.settled_done.increment(1),
            BranchResolution::Stuck => self.settled_stuck.increment(1),
            BranchResolution::Failed => self.settled_failed.increment(1),
        }
    }

    /// Counts a distributed COMMIT by its outcome.
    pub(super) fn answered(&self, outcome: &Outcome) {
        match outcome {
            Outcome::Committed => self.committed.increment(1),
            Outcome::Aborted(_) => self.aborted.increment(1),
            Outcome::Unknown => self.unknown.increment(1),
        }
    }

    /// Sets the numbers of commits in progress and of commits not yet forgotten.
    pub(super) fn ledger(&self, committing: usize, unforgotten: usize) {
        self.committing.set(committing as f64);
        self.unforgotten.set(unforgotten as f64);
    }

    /// Counts compensated row changes.
    pub(super) fn undone(&self, rows: usize) {
        self.undone.increment(rows as u64);
    }

    /// Sets the number of stuck rows.
    pub(super) fn stuck_rows(&self, rows: usize) {
        self.stuck_rows.set(rows as f64);
    }

    /// Sets the number of in-doubt transactions and the age of the oldest.
    pub(super) fn in_doubt(&self, count: usize, oldest: Duration) {
        self.in_doubt.set(count as f64);
        self.oldest.set(oldest.as_secs_f64());
    }

    /// Counts a resolver run by its result.
    pub(super) fn resolved(&self, resolution: Resolution) {
        let end = match resolution {
            Resolution::Committed => "committed",
            Resolution::Aborted => "aborted",
            Resolution::Stuck(_) => "stuck",
            Resolution::Forgotten => "forgotten",
            Resolution::Later => "later",
        };
        counter!("shardline_proxy_resolver_runs_total", "end" => end).increment(1);
    }
}

/// Cluster-wide gauges of proxy incarnations and guards; every proxy reports the same values.
pub(crate) struct ClusterGauges {
    live: Gauge,
    ended: Gauge,
    fenced: Gauge,
    raising: Gauge,
    on: Gauge,
    lowering: Gauge,
}

impl Default for ClusterGauges {
    fn default() -> Self {
        let incarnations =
            |state: &'static str| gauge!("shardline_proxy_incarnations", "state" => state);
        let guards = |state: &'static str| gauge!("shardline_proxy_guards", "state" => state);
        ClusterGauges {
            live: incarnations("live"),
            ended: incarnations("ended"),
            fenced: incarnations("fenced"),
            raising: guards("raising"),
            on: guards("on"),
            lowering: guards("lowering"),
        }
    }
}

impl ClusterGauges {
    /// Sets the numbers of incarnations that are live, awaiting fencing, and fenced but retained.
    pub(crate) fn incarnations(&self, live: usize, ended: usize, fenced: usize) {
        self.live.set(live as f64);
        self.ended.set(ended as f64);
        self.fenced.set(fenced as f64);
    }

    /// Sets the number of databases whose guard is in `state`. `Off` is not counted.
    pub(crate) fn guards(&self, state: GuardState, count: usize) {
        match state {
            GuardState::Off => {}
            GuardState::Raising => self.raising.set(count as f64),
            GuardState::On => self.on.set(count as f64),
            GuardState::Lowering => self.lowering.set(count as f64),
        }
    }
}
