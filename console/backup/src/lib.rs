//! Backups: `logical` writes and restores consistent backups of all shards, and `archive` keeps
//! binlogs and base copies for point-in-time recovery.
pub mod archive;
mod empty_geometry;
mod engines;
mod error_log;
pub mod logical;
pub mod sandbox;
pub mod server_dump;
