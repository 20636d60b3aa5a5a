//! Metrics, statement statistics and result checksums.

pub(crate) mod checksum;
pub mod metrics;
pub mod stats;
