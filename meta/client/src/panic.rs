//! The last panic of a task, stored in the catalog so that it raises an alarm.

use serde::{Deserialize, Serialize};
use shardline_model::catalog::Catalog;

/// The record's kind and name.
pub const PANIC_KIND: &str = "panics";

/// The record's name. There is one per cluster.
pub const PANIC_NAME: &str = "last";

/// The last panic in any proxy's process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedPanic {
    /// When it was reported, in Unix seconds.
    pub unix_s: u64,
    /// The proxy, the task and the message.
    pub description: String,
}

impl ReportedPanic {
    /// Reads the last reported panic from the catalog.
    pub fn last(catalog: &Catalog) -> Option<Self> {
        serde_json::from_str(&catalog.records.get(PANIC_KIND)?.get(PANIC_NAME)?.text).ok()
    }
}
