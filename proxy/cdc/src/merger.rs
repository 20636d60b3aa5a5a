//! Merges the shards' binlogs into the cluster binlog. One proxy at a time runs the merger.
//!
//! Each shard's events become entries, which `order` puts into one sequence of whole transactions.
//! These are combined, encoded and appended to the store. Only `round` and `service` do I/O. Modules
//! are listed in reading order.

mod entry;
mod parse;

mod keys;
mod order;

mod combine;
mod net_changes;
mod writer;

mod retention;
mod round;
mod service;

pub use service::run;
