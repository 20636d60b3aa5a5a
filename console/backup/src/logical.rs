//! Logical backups: a consistent snapshot of all shards, stored as SQL files with a manifest.
//! Backup and restore both go through a proxy, so a backup can be restored onto a different set of
//! shards. See `docs/operations/backup.md`.

pub mod checksum;
mod legacy_value;

pub mod bucket;
pub mod encryption;
pub mod events;
pub mod manifest;
mod merge_tables;
pub mod part;
pub mod progress;
pub mod store;

pub mod session;
pub mod target;
pub(crate) mod worker_pool;

mod slice;
pub mod snapshot;
mod table_reader;

pub mod counters;
pub mod definitions;
pub mod losses;
pub mod objects;
mod tables;

pub mod check;
pub mod configuration;
pub mod take;

mod checkpoint;
pub(crate) mod checks;
pub(crate) mod create_table;
mod foreign_keys;
mod hidden_digits;
mod insert_pool;
pub mod leftover;
mod load;
mod load_warnings;
mod orphans;
mod outside_keys;
pub mod replace;
mod retry;
mod row_inclusion;
mod row_values;
mod typed_json;
mod value_search;
mod zones;

pub mod compare;
pub mod read_only;
pub mod restore;
pub mod selection;
pub mod server_settings;
