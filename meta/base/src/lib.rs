//! Domain-independent runtime support: tasks, shutdown, backoff, clock and telemetry.
//!
//! Every long-lived component follows `Config -> build() -> run(self, shutdown)`. This crate
//! provides what they share: stop signals ([`Shutdown`]), task groups ([`Tasks`]), retry delays
//! ([`Backoff`]), time ([`Clock`]), and logs and metrics ([`Telemetry`]). Test builds also have
//! fault injection points.

mod backoff;
mod clock;
mod error;
#[cfg(feature = "fault-points")]
mod fault;
mod restart;
mod shutdown;
mod tasks;
mod telemetry;

pub use backoff::{Backoff, BackoffConfig};
pub use clock::{Clock, ManualClock, SystemClock, unix_s};
pub use error::chain;
#[cfg(feature = "fault-points")]
pub use fault::FaultPlan;
pub use restart::{TaskPanic, last_panic, run_restarting};
pub use shutdown::Shutdown;
pub use tasks::{Policy, Tasks};
pub use telemetry::{LogFormat, Telemetry, TelemetryConfig, TelemetryError};

/// The pending verdict on a server; an error says why it must not be used.
pub type Admission = std::pin::Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;
