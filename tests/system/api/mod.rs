//! Tests the HTTP API: authentication, role permissions, rejected requests and the audit log.

mod access;
pub(crate) mod http;
mod live;
mod noting;
mod roles;
mod strangers;
mod tls;
