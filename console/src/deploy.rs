//! A cluster on several machines: `shardline cluster deploy` and its kin.
//!
//! `layout` says what runs where, from `cluster.yaml` alone. `plan` is what one host is told. The operator's side
//! goes through `ssh` (`remote`), step by step (`rollout`). The host's side is this same program, run there as
//! `shardline host ...`: it looks at its machine (`facts`), writes files (`files`, `units`) and asks systemd to
//! start and restart what they say (`host`).

pub mod layout;
pub mod plan;

pub mod remote;
pub mod rollout;

pub mod facts;
pub mod files;
pub mod host;
pub mod members;
pub mod units;
mod versions;
