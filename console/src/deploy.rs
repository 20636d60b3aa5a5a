//! Multi-host deployment: `shardline cluster check`, `deploy`, `upgrade` and `rollback`.
//!
//! The operator's side derives a plan for each host from `cluster.yaml` and applies the plans step
//! by step over SSH. The host's side is the same binary, run as `shardline host ...`: it gathers
//! facts, writes files and systemd units, and asks systemd to start or restart them.

pub mod layout;
pub mod plan;

pub mod remote;
pub mod rollout;

pub mod facts;
pub mod files;
pub mod host;
pub mod members;
pub mod units;
pub mod upgrade_agent;
mod versions;
