//! Records: opaque operational data, such as alarm rules, inspection reports, backups and
//! configuration versions. The catalog tracks their kind, name and size but never interprets their
//! content, so a new kind needs no new log format and older nodes preserve what newer ones wrote.

use crate::id::Epoch;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// Maximum number of records.
pub const RECORDS_MAX: usize = 4_096;
/// Maximum size of one record's content, in bytes.
pub const RECORD_BYTES_MAX: usize = 256 << 10;
/// Maximum total size of all record contents, in bytes.
pub const RECORDS_BYTES_MAX: usize = 8 << 20;

/// Records by kind and name.
pub type Records = BTreeMap<String, BTreeMap<String, Record>>;

/// A versioned, opaque record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The epoch that wrote the record; unique to this content.
    pub version: Epoch,
    /// The content, usually JSON.
    pub text: Arc<str>,
}
