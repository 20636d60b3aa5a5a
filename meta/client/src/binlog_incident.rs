//! The last incident event of the cluster binlog, stored in the catalog so that it raises an alarm.

use serde::{Deserialize, Serialize};
use shardline_model::{catalog::Catalog, change::Change, record::Record};

/// The record's kind and name. There is one per cluster.
const KIND: &str = "binlog-incident";
const NAME: &str = "last";

/// An event at which the binlog's readers stop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinlogIncident {
    /// When it was merged, in Unix seconds.
    pub unix_s: u64,
    /// The event's message, which names the table.
    pub message: String,
}

impl BinlogIncident {
    /// Reads the last incident from the catalog.
    pub fn last(catalog: &Catalog) -> Option<Self> {
        serde_json::from_str(&record(catalog)?.text).ok()
    }

    /// The change that makes this the last incident.
    pub fn put(&self, catalog: &Catalog) -> Change {
        Change::PutRecord {
            kind: KIND.to_owned(),
            name: NAME.to_owned(),
            from: record(catalog).map(|it| it.version),
            text: serde_json::to_string(self).unwrap_or_default(),
        }
    }
}

fn record(catalog: &Catalog) -> Option<&Record> {
    catalog.records.get(KIND)?.get(NAME)
}
