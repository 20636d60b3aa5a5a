//! Integration tests that run whole metadata clusters in one process, over loopback TCP and real
//! files. Each node has its own runtime; killing a node drops that runtime and all its tasks.

#![expect(clippy::unwrap_used, reason = "the harness of a test fails with its test")]

mod distance;
mod failover;
mod harness;
mod leases;
mod members;
mod restart;
mod tls;
mod versions;
mod watching;
