//! Deterministic simulation of distributed transactions: the production state machines over simulated
//! servers, a network that loses, delays and duplicates messages, and processes that stop or crash
//! between any two steps. A seed determines the run. `invariants/` has one file per invariant, and
//! `seeds.rs` explains how to reproduce a failure.

mod engine;

mod oracle;
mod packet;

mod server;
mod statements;

mod network;

mod guard;
mod proxy;

mod client;
mod supervisor;

mod simulation;

mod announcements;
mod barrier_simulation;

mod invariants;
mod seeds;

use shardline_sim as random;
