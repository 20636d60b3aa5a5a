//! Cached handles to the proxy's metrics. A lookup by name would cost more than the rest of a
//! statement's bookkeeping.

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use shardline_error::SqlError;
use shardline_router::plan::Plan;
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// All metric handles. Create them once, after the recorder is installed.
pub struct Metrics {
    /// Sessions that are connected.
    pub sessions: Gauge,
    /// Sessions opened since startup.
    pub connections: Counter,
    /// Statement latency, in seconds.
    pub statement_seconds: Histogram,
    /// Time a statement waited for a backend connection, in seconds.
    pub checkout_seconds: Histogram,
    /// Time a statement waited for a cutover, in seconds.
    held_seconds: Histogram,
    /// Reads, or parts of reads, served by replicas.
    pub replica_reads: Counter,
    repeats: Counter,
    unmerged: Counter,
    held: Counter,
    single: Counter,
    scatter: Counter,
    compute: Counter,
    write: Counter,
    ddl: Counter,
    session: Counter,
    refused: Counter,
    /// Statements since startup, for SHOW STATUS.
    questions: AtomicU64,
}

impl Default for Metrics {
    fn default() -> Self {
        let statements =
            |plan: &'static str| counter!("shardline_proxy_statements_total", "plan" => plan);
        Metrics {
            sessions: gauge!("shardline_proxy_sessions"),
            connections: counter!("shardline_proxy_connections_total"),
            statement_seconds: histogram!("shardline_proxy_statement_seconds"),
            checkout_seconds: histogram!("shardline_proxy_checkout_seconds"),
            held_seconds: histogram!("shardline_proxy_held_seconds"),
            replica_reads: counter!("shardline_proxy_replica_reads_total"),
            repeats: counter!("shardline_proxy_repeated_statements_total"),
            unmerged: counter!("shardline_proxy_merges_given_up_total"),
            held: counter!("shardline_proxy_held_statements_total"),
            single: statements("single"),
            scatter: statements("scatter"),
            compute: statements("compute"),
            write: statements("write"),
            ddl: statements("ddl"),
            session: statements("session"),
            refused: statements("refused"),
            questions: AtomicU64::new(0),
        }
    }
}

impl Metrics {
    /// Counts a planned statement.
    pub fn planned(&self, plan: &Plan) {
        match plan {
            Plan::Single(_) => self.single.increment(1),
            Plan::Scatter(_) => self.scatter.increment(1),
            Plan::Compute(_) => self.compute.increment(1),
            Plan::Write(_) | Plan::StagedWrite(_) => self.write.increment(1),
            // Each of its statements is counted.
            Plan::Steps(_) => {}
            Plan::Ddl(_) => self.ddl.increment(1),
            Plan::Session(_) => self.session.increment(1),
            Plan::Rewrite(..) | Plan::Refuse(_) => self.refused.increment(1),
        }
    }

    /// Counts a statement that waited for a cutover, and records the wait.
    pub fn held(&self, waited: Duration) {
        self.held.increment(1);
        self.held_seconds.record(waited.as_secs_f64());
    }

    /// Counts a statement that is retried after a conflict with another transaction.
    pub fn count_retry(&self) {
        self.repeats.increment(1);
    }

    /// Counts a query whose merge fell back to a compute plan.
    pub fn unmerged(&self) {
        self.unmerged.increment(1);
    }

    /// Counts a command.
    pub fn question(&self) {
        self.questions.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of commands since startup.
    pub fn questions(&self) -> u64 {
        self.questions.load(Ordering::Relaxed)
    }

    /// Counts an error returned to a client.
    pub fn error(&self, error: &SqlError) {
        counter!("shardline_proxy_errors_total", "error" => error.metric).increment(1);
    }
}
