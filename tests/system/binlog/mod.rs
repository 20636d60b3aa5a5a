//! Tests decoding real servers' binlogs, grouping events into transactions, and undoing them.

pub(crate) mod columns;
mod differences;
pub(crate) mod random;
mod reading;
mod round_trip;
mod stream;
pub(crate) mod table;
mod undoing;
