//! Metrics, statement statistics and result checksums.

pub mod metrics;
pub mod stats;
pub(crate) mod summed;
