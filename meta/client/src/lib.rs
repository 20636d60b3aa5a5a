//! Client of the metadata service: watches the catalog, proposes changes, reserves sequence values
//! and holds leases. It also defines the protocol (messages, framing, transport, TLS), because the
//! service depends on this crate.
//!
//! A connected process keeps its last catalog while the service is unreachable:
//! [`MetaClient::catalog`] never blocks or fails. Calls that need the service time out with an
//! error that names the operation and the endpoints.

pub mod binlog_incident;
mod caller;
mod client;
pub mod codec;
mod config;
mod error;
pub mod frame;
mod lease;
mod lease_file;
mod replica;
pub mod rpc;
pub mod tls;
pub mod transport;
mod watcher;

pub mod generation;
pub mod job;
pub mod memo;
pub mod mismatch;
pub mod panic;
pub mod pause;
pub mod timeline;

pub use client::MetaClient;
pub use config::{ClientConfig, ClientTiming};
pub use error::{CallError, ConnectError, LeaseError, MarkError, ProposeError, ReserveError};
pub use lease::ProxyLease;
pub use rpc::{
    ClusterStatus, IncarnationState, IncarnationStatus, LeaseStatus, NodeRole, NodeStatus,
    ProxyRegistration, Rejection, RejectionKind,
};
pub use tls::{TlsError, TlsFiles};
pub use watcher::CatalogGate;
