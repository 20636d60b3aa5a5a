//! Progress reporting for backups and restores.

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// Live progress counters, shared by the workers.
#[derive(Debug, Default)]
pub struct Progress {
    step: Mutex<String>,
    rows: AtomicU64,
    rows_expected: AtomicU64,
    bytes: AtomicU64,
    given_up: AtomicBool,
    cancelled: AtomicBool,
}

/// Progress of a running backup, verification or restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProgressView {
    /// Description of the current step.
    pub step: String,
    /// Rows read or written in this step.
    pub rows: u64,
    /// Estimated total number of rows in this step.
    pub rows_expected: u64,
    /// Uncompressed bytes processed in this step.
    pub bytes: u64,
}

impl Progress {
    /// Starts a new step and resets the counters.
    pub fn begin(&self, step: &str, rows_expected: u64) {
        step.clone_into(&mut self.step.lock());
        self.rows.store(0, Relaxed);
        self.bytes.store(0, Relaxed);
        self.rows_expected.store(rows_expected, Relaxed);
    }

    /// Adds processed rows and bytes.
    pub fn count(&self, rows: u64, bytes: u64) {
        self.rows.fetch_add(rows, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }

    /// Signals the other workers to stop after one has failed.
    pub fn give_up(&self) {
        self.given_up.store(true, Relaxed);
    }

    /// Lets the workers of another attempt run.
    pub(super) fn clear_failure(&self) {
        self.given_up.store(false, Relaxed);
    }

    /// Makes the work fail at its next check.
    pub fn cancel(&self) {
        self.cancelled.store(true, Relaxed);
    }

    /// Checks that the work should go on.
    ///
    /// # Errors
    /// It was cancelled, or a worker has failed.
    pub fn check(&self) -> Result<(), OperationError> {
        if self.cancelled.load(Relaxed) {
            return Err(OperationError::failed("cancelled", "cancelled by an operator"));
        }
        if self.given_up.load(Relaxed) { Err(super::worker_pool::given_up()) } else { Ok(()) }
    }

    /// Takes a snapshot of the counters.
    pub fn view(&self) -> ProgressView {
        ProgressView {
            step: self.step.lock().clone(),
            rows: self.rows.load(Relaxed),
            rows_expected: self.rows_expected.load(Relaxed),
            bytes: self.bytes.load(Relaxed),
        }
    }
}
