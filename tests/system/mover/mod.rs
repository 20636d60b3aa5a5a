//! Rows that move between two real servers while clients write them: by hash, range and list, every
//! column type, there and back, with faults at every point. Longer with `SHARDLINE_MOVE_SECONDS=600`.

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
