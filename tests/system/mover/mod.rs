//! Tests moving rows between two real servers under write load: hash, range and list, every column
//! type, rollback, and faults at every point. `SHARDLINE_MOVE_SECONDS=600` runs longer.

use crate::binlog::{columns, random, table};

pub(crate) mod bench;
mod content;
mod writers;

mod crossing;
mod every_type;
mod faults;
mod findings;
mod kinds;
mod speed;
mod trouble;
