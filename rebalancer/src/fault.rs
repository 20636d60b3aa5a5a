//! Fault injection for data moves: named points where a test build pauses, fails or crashes, in the
//! syntax of `shardline_base::FaultPlan`. Without the feature `fault-points`, a point is a no-op.

use crate::error::MoveError;
#[cfg(feature = "fault-points")]
use {
    parking_lot::RwLock,
    shardline_base::FaultPlan,
    std::{
        collections::HashMap,
        sync::{Arc, LazyLock},
    },
    tokio::runtime::{Handle, Id},
};

#[cfg(feature = "fault-points")]
static OF_PROCESS: LazyLock<FaultPlan> =
    LazyLock::new(|| FaultPlan::from_environment("SHARDLINE_MOVE_FAULTS"));

/// Tests share a process but not a runtime, so one test's moves never consume another's faults.
#[cfg(feature = "fault-points")]
static OF_RUNTIMES: LazyLock<RwLock<HashMap<Id, Arc<FaultPlan>>>> = LazyLock::new(RwLock::default);

/// Does nothing in a build without fault injection.
///
/// # Errors
/// Never.
#[cfg(not(feature = "fault-points"))]
#[inline(always)]
pub(crate) async fn point(_name: &'static str) -> Result<(), MoveError> {
    Ok(())
}

/// Injects the fault that is planned for the point `name`, if any.
///
/// # Errors
/// The plan asks for an error at this point.
#[cfg(feature = "fault-points")]
pub(crate) async fn point(name: &'static str) -> Result<(), MoveError> {
    let own = OF_RUNTIMES.read().get(&Handle::current().id()).cloned();
    let plan = own.as_deref().unwrap_or(&OF_PROCESS);
    if plan.arrive(name, 0).await { Ok(()) } else { Err(MoveError::Fault(name)) }
}

/// Sets the faults of the moves that run on the caller's Tokio runtime.
///
/// # Errors
/// The part of `text` that cannot be parsed.
#[cfg(feature = "fault-points")]
pub fn set(text: &str) -> Result<(), String> {
    OF_RUNTIMES.write().insert(Handle::current().id(), Arc::new(FaultPlan::parse(text)?));
    Ok(())
}

#[cfg(all(test, feature = "fault-points"))]
mod tests {
    use super::{point, set};

    #[test]
    fn a_fault_strikes_only_on_the_runtime_that_set_it() {
        let [own, other] =
            [(); 2].map(|()| tokio::runtime::Builder::new_current_thread().build().unwrap());
        own.block_on(async { set("lane.begin=error@1") }).unwrap();
        assert!(other.block_on(point("lane.begin")).is_ok());
        assert!(own.block_on(point("lane.begin")).is_err());
    }
}
