//! No acknowledged commit and no last copy is lost: see `docs/internals/durability.md`.

mod cancelled_commits;
mod lost_primary;
mod overwrites;
mod metadata;
mod paused;
mod settings;
mod archive;
mod bucket;
mod large_binlog;
mod large_transaction;
mod restore;
mod shard_removal;
