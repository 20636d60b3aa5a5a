//! Sessions, backend pools, execution, merge and transactions: the data plane, which
//! clients take for one MySQL server. Modules in reading order.

pub mod config;
pub mod error;
pub mod server;

pub mod session;

mod execute;

pub mod cluster;
pub mod operations;
pub mod telemetry;

pub use config::{ClientTls, Limits, ProxyConfig};
pub use server::{Proxy, ProxyError};
