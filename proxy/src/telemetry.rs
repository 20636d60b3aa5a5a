//! Metrics and result checksums. Statement statistics are in `shardline_stats`.

pub(crate) mod checksum;
pub mod metrics;
