//! Continuous archiving for point-in-time recovery. An archive holds every shard's binlog, periodic
//! dumps, and a recovery point per second with all binlog positions. A restore recreates the
//! cluster as if all hosts had lost power at that point; the proxies' crash recovery does the rest.
//! See `docs/operations/backup.md`.

pub mod directory;
pub mod failed_replay;
pub mod gaps;
pub mod point_index;
pub mod record;

pub mod replay_plan;

pub mod tools;

mod inventory;
mod log_file;
mod lost_tables;
mod replay_check;
mod retention;
mod rivals;

mod checked_json;
pub mod clone;
mod dump;
mod dump_scheduler;
pub mod follow;
mod points;
mod recovered_catalog;

pub mod archiver;
pub mod generation;
pub mod mirror;

mod binlog_script;
mod binlog_window;
mod consistent_cut;
mod dump_script;
pub mod fetch;
mod files;
mod large_statements;
pub mod lifted_constraints;
pub mod omitted_objects;
mod replay_script;
mod server_programs;
pub mod shard_load;
mod unresolved;

pub mod restore;
