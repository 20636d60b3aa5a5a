//! The data plane, which clients take for one MySQL server. A module imports only the modules that
//! are listed after it.

// Statements nest, and the compiler proves that their futures are `Send` through every level.
#![recursion_limit = "256"]

pub mod server;

pub mod session;

mod execute;

pub mod cluster;

pub mod config;

pub mod telemetry;

pub mod operations;

pub use cluster::peers::peer_password;
pub use config::{ClientTls, Limits, ProxyConfig};
pub use server::{Proxy, ProxyError};
