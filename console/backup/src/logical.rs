//! Logical backups: a consistent snapshot of all shards, stored as SQL files with a manifest.
//! Backup and restore both go through a proxy, so a backup can be restored onto a different set of
//! shards. See `docs/operations/backup.md`.

pub mod content;
pub mod value;

pub mod bucket;
pub mod manifest;
pub mod part;
pub mod progress;
pub mod seal;
pub mod store;

pub(crate) mod crew;
pub mod session;

pub mod moment;
mod slice;

pub mod check;
pub mod configuration;
pub mod take;

mod load;
mod spread;

pub mod compare;
pub mod restore;
pub mod sandbox;
