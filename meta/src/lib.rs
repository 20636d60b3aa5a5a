//! The Raft metadata node: log store, state machine, network and server.
//!
//! 1, 3 or 5 [`MetaNode`]s store the catalog, the sequences and the proxy leases. A change is
//! acknowledged once a majority has it on disk. Statements do not depend on the service: a proxy
//! keeps serving with its last catalog for as long as its lease is valid.
//!
//! Start reading at [`MetaNode`]. `docs/internals/metadata.md` describes the design.

mod bootstrap;
mod command;
pub mod config;
mod incarnations;
mod lease_board;
mod lease_driver;
mod log_entry;
mod log_format;
mod log_store;
mod machine;
mod members;
mod network;
pub mod node;
mod peer_pool;
mod raft_messages;
mod raft_types;
pub mod recovery;
mod retirement;
mod server;
mod service;
mod snapshot_file;
mod snapshot_transfer;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod timeline;
mod upgrade;
mod watch_feed;
mod watch_stream;

pub use config::{Config, ConfigError, Timing};
pub use node::{BuildError, MetaNode, NodeError};
