//! Sessions, backend pools, execution, merge and transactions: the data plane, which
//! clients take for one MySQL server. Modules in reading order.

pub mod config;
pub mod difference;
pub mod error;
pub mod server;

mod worker;

pub mod registry;
pub mod session;
mod sessions;

mod execute;
pub mod merge;
mod procedure;
pub(crate) mod schema_change;
mod summed;

pub mod txn;

pub mod distributed;
mod fault;
#[cfg(feature = "fault-points")]
pub mod testing;

pub mod backend;
pub mod state;

pub mod advice;
pub mod auto_increment;
mod collations;
mod history;
pub mod holds;
pub mod inside;
pub mod metrics;
pub mod operations;
pub mod panics;
pub mod peers;
pub mod plans;
pub mod stats;
mod table_locks;
pub mod users;
pub mod wide;

pub use config::{BackendAccount, ClientTls, Limits, ProxyConfig};
pub use server::{Proxy, ProxyError};
