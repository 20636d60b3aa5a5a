//! Monitoring: `inspection` checks a cluster and suggests fixes, and `alarms` evaluates rules and
//! notifies receivers.
pub mod alarms;
pub mod inspection;
pub mod signal;
