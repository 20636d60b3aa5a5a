//! Sessions, backend pools, execution, merge and transactions: the data plane, which
//! clients take for one MySQL server. Modules in reading order.

pub mod config;
pub mod error;
pub mod server;

mod worker;

pub mod registry;
pub mod session;
mod sessions;

mod execute;
mod procedure;
pub(crate) mod schema_change;
mod summed;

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

pub use config::{ClientTls, Limits, ProxyConfig};
pub use server::{Proxy, ProxyError};
