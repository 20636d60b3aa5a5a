//! Plans, starts and steers the jobs that move data.

mod goals;
mod jobs;
pub(crate) mod journal;
mod key_arguments;
mod measure;
pub(crate) mod queue;
pub(crate) mod rebalance;

use crate::{
    control::{ControlPlane, Late},
    statistics::Statistics,
};
use shardline_rebalancer::driver::Driver;
use std::sync::Arc;

/// Plans, starts and steers the jobs that move data.
pub struct Rebalancing {
    pub(crate) control: Arc<ControlPlane>,
    pub(crate) statistics: Arc<Statistics>,
    /// Runs data moves in this process.
    pub(crate) driver: Late<Arc<Driver>>,
    pub(crate) journal: journal::Journal,
}
