//! The test harness, which starts real servers and processes.
//!
//! A test starts a [`Server`] (one MariaDB server), a [`Cluster`] (`shardline meta` and `shardline
//! proxy` processes over such servers) or an [`UpCluster`] (one `shardline up`). Each uses
//! temporary directories and exclusive ports, and stops when it is dropped or the test process
//! exits for any reason. Waits poll for a condition and have timeouts. Logs are kept in
//! `target/test-logs`. SQL-level tests share a cluster and take a [`Database`] each.

pub mod folder;
pub mod port;
pub mod process;
pub mod timing;
pub mod wait;

pub mod cluster;
pub mod database;
pub mod groups;
pub mod server;
pub mod up;

pub mod import;
pub mod load;
pub mod random;
pub mod relay;
pub mod released;
pub mod replica;
pub mod rows;
pub mod runbook;
pub mod sql;
pub mod tpch;
pub mod witness;

pub use cluster::{Cluster, ClusterConfig};
pub use database::Database;
pub use relay::Relay;
pub use server::Server;
pub use up::UpCluster;

/// Returns the root directory of the checkout that the tests were built from.
pub fn checkout() -> &'static std::path::Path {
    let package = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().unwrap_or(package)
}
