//! Logical backups: a consistent snapshot of all shards, stored as SQL files with a manifest.
//! Backup and restore both go through a proxy, so a backup can be restored onto a different set of
//! shards. See `docs/operations/backup.md`.

pub mod checksum;
pub mod value;

pub mod bucket;
pub mod encryption;
pub mod manifest;
pub mod part;
pub mod progress;
pub mod store;

pub mod session;
pub(crate) mod worker_pool;

mod slice;
pub mod snapshot;

pub mod check;
pub mod configuration;
pub mod take;

mod create_table;
mod load;
pub mod replace;
mod row_values;

pub mod compare;
pub mod restore;
pub mod sandbox;
pub mod selection;
