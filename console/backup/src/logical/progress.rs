//! How far long work is, for those who watch it.

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// What is counted while it goes on.
#[derive(Debug, Default)]
pub struct Progress {
    step: Mutex<String>,
    rows: AtomicU64,
    rows_expected: AtomicU64,
    bytes: AtomicU64,
    given_up: AtomicBool,
}

/// The same at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProgressView {
    /// What is being done.
    pub step: String,
    /// Rows that were read or written.
    pub rows: u64,
    /// Rows that there will be, by the servers' estimate.
    pub rows_expected: u64,
    /// Bytes of text.
    pub bytes: u64,
}

impl Progress {
    /// Another step begins, of which so many rows are expected.
    pub fn begin(&self, step: &str, rows_expected: u64) {
        step.clone_into(&mut self.step.lock());
        self.rows.store(0, Relaxed);
        self.bytes.store(0, Relaxed);
        self.rows_expected.store(rows_expected, Relaxed);
    }

    /// Counts rows.
    pub fn count(&self, rows: u64, bytes: u64) {
        self.rows.fetch_add(rows, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }

    /// One of several workers has failed: the others need not go on.
    pub fn give_up(&self) {
        self.given_up.store(true, Relaxed);
    }

    /// Whether that has happened.
    pub fn is_given_up(&self) -> bool {
        self.given_up.load(Relaxed)
    }

    /// How far it is now.
    pub fn view(&self) -> ProgressView {
        ProgressView {
            step: self.step.lock().clone(),
            rows: self.rows.load(Relaxed),
            rows_expected: self.rows_expected.load(Relaxed),
            bytes: self.bytes.load(Relaxed),
        }
    }
}
