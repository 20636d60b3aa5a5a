//! Moves units between shards while clients verify every result. For hash, range and list
//! placements it moves, rolls back, moves permanently and drains a whole shard, both without faults
//! and with faults at every fault point.
//!
//! - `SHARDLINE_MOVES_SECONDS=600` repeats the move and rollback for that long (nightly).
//! - `SHARDLINE_MOVES_FAULTS=all` injects every failure type at every point instead of one
//!   (nightly); `few` injects one failure at each of two points.

mod client;
mod fixture;
mod jobs;
mod reshard;

mod failing;
mod steady;
mod trouble;
