//! Continuous archiving for point-in-time recovery. An archive holds every shard's binlog, periodic
//! dumps, and a recovery point per second with all binlog positions. A restore recreates the
//! cluster as if all hosts had lost power at that point; the proxies' crash recovery does the rest.
//! See `docs/operations/backup.md`.

pub mod place;
pub mod record;

pub mod route;

pub mod tools;

mod log_file;

mod clone;
pub mod dump;
pub mod follow;
mod points;

pub mod copies;
pub mod keeper;

mod accounts;
mod files;
mod trail;
mod whole;

pub mod bring;
