//! What the repair of a shard that has lost commits shares with the proxy and the rebalancer: its
//! progress, and the log of schema changes that it replays. No I/O.

pub mod joining_replica;
pub mod lost_commits;
pub mod schema_log;
