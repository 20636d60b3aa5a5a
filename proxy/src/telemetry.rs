//! Metrics and result checksums. Statement statistics are in `shardline_stats`.

pub mod metrics;

pub(crate) use shardline_results::checksum;
