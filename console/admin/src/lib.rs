//! What every cluster operation needs: error types and exit codes, an administrative connection to a
//! server, the differences between MariaDB and MySQL, time, secrets and file format versions.
pub mod dialect;
pub mod error;
pub mod exit;
pub mod format;
pub mod http;
pub mod records;
pub mod secret;
pub mod server;
pub mod server_defaults;
pub mod terminal;
pub mod time;
