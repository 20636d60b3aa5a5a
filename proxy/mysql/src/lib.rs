//! Talks to one MariaDB or MySQL server outside the query path: credentials, a control connection
//! and the binlog stream. The proxy's pooled connections are in `shardline_backend`.
pub mod account;
pub mod binlog_filter;
pub mod connection;
pub mod log_reader;
pub mod password;
pub mod stream;
pub mod version;
