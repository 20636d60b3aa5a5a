//! Bank soak test: three shards and two proxies, while servers, proxies and links fail. The total
//! is constant, acknowledged operations are fully applied, and rejected ones have no effect.
//!
//! - `SHARDLINE_BANK_SECONDS=600` sets the duration (default 60 s) and requires 20 hits of each
//!   fault point instead of one (nightly). A run of under 60 s requires none.
//! - `SHARDLINE_BANK_SEED=17` repeats the choice of operations and faults. Real processes are not
//!   deterministic, so the seed repeats the schedule but not the outcome.

mod ledger;
mod recorded_operation;
mod steps;
mod teller;

mod reader;

mod failures;
mod faults;
mod uptime;

mod audit;
mod constraints;
mod disks;
mod follower;
mod run;

use shardline_sim as random;
