//! Named fault injection points, at which a test build crashes, pauses or fails. `SHARDLINE_FAULTS`
//! is read once, in the format of `shardline_base::FaultPlan`. Each point is tied to a shard.
//! Without the `fault-points` feature, a point compiles to nothing.

#![allow(dead_code, reason = "without the feature no point ever makes a fault")]

use shardline_model::id::ShardId;

/// An injected failure. Uninhabited without the `fault-points` feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// A failure at the named point.
    #[cfg(feature = "fault-points")]
    #[error("injected fault at {0}")]
    At(&'static str),
}

/// Marks a fault injection point for a shard.
///
/// # Errors
/// Never, without the `fault-points` feature.
#[cfg(not(feature = "fault-points"))]
#[inline(always)]
pub async fn point(_name: &'static str, _shard: ShardId) -> Result<(), Fault> {
    Ok(())
}

/// Marks a fault injection point for a shard.
///
/// # Errors
/// `SHARDLINE_FAULTS` requests a failure here.
#[cfg(feature = "fault-points")]
pub async fn point(name: &'static str, shard: ShardId) -> Result<(), Fault> {
    use shardline_base::FaultPlan;
    use std::sync::LazyLock;
    static PLAN: LazyLock<FaultPlan> =
        LazyLock::new(|| FaultPlan::from_environment("SHARDLINE_FAULTS"));
    if PLAN.arrive(name, shard.0).await { Ok(()) } else { Err(Fault::At(name)) }
}
