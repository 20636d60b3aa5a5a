//! No acknowledged commit and no last copy is lost: see `docs/internals/durability.md`.

mod accepted_loss;
mod archive;
mod archived_triggers;
mod bucket;
mod cancelled_commits;
mod data_check;
mod definitions;
mod dry_runs;
mod exact_moves;
mod generated_columns;
mod in_doubt;
mod large_binlog;
mod large_transaction;
mod lost_primary;
mod metadata;
mod missed_schema_changes;
mod nontransactional;
mod overwrites;
mod paused;
mod rebuilds;
mod restarted_history;
mod restore;
mod server_dump;
mod settings;
mod shard_removal;
mod standalone;
