//! Metrics. Statement statistics are in `shardline_stats`.

pub mod metrics;
