//! Tests the HTTP API: authentication, role permissions, rejected requests and the audit log.

mod access;
mod audit_log;
pub(crate) mod http;
mod live;
mod roles;
mod tls;
mod unauthenticated;
