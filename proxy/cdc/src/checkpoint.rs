//! The merger's progress. It is stored in one transaction with the events that it covers.

use serde::{Deserialize, Serialize};
use shardline_model::id::ShardId;

/// The version of the checkpoint, the barriers and the tables.
pub const FORMAT: u32 = 1;

/// Everything that a merger needs to continue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// [`FORMAT`].
    pub format: u32,
    /// The end of the binlog; `None` until it has begun.
    pub tail: Option<Tail>,
    /// How far the shards' binlogs are merged.
    pub progress: Progress,
    /// The binlog has the changes up to about this time, in Unix seconds.
    pub merged_unix_s: u64,
}

/// The end of the binlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tail {
    /// The current file.
    pub file: File,
    /// The number of transactions in all files, purged or not.
    pub transactions: u64,
}

/// A file of the binlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    /// Its number.
    pub number: u32,
    /// Its size.
    pub bytes: u64,
    /// The number of transactions in earlier files.
    pub preceding: u64,
    /// When it was begun, or for a closed file when it was closed, in Unix seconds.
    pub unix_s: u64,
}

/// How far the shards' binlogs are merged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The position in each shard's binlog.
    pub shards: Vec<ShardProgress>,
    /// The ids of the latest actions, oldest first.
    pub actions: Vec<u64>,
    /// The latest aborted transactions whose branches may still come, oldest first, in hexadecimal.
    pub aborted: Vec<String>,
}

/// The position in one shard's binlog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardProgress {
    /// The shard.
    pub shard: ShardId,
    /// The GTID state up to which everything is merged.
    pub gtids: String,
    /// The number of the last mark in that range.
    pub mark: u64,
    /// The GTIDs of later transactions that are merged too.
    pub ahead: Vec<String>,
    /// The mark from which its rows count; `None` while its broadcast copies may be incomplete.
    pub serves_from: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_formats::{Walker, layout};

    #[test]
    fn the_stored_format_does_not_change_without_a_new_version() {
        let types = Walker::json(&[]).layout::<(Checkpoint, crate::mark::Barrier)>();
        let tables = [crate::mark::CREATE, &crate::store::CREATE.join("\n")].join("\n");
        layout::check("cluster-binlog", FORMAT, &format!("{tables}\n{types}"));
    }
}
