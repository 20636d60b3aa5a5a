//! The metadata records stored in an archive.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_binlog::gtid::executed::ExecutedGtids;
use shardline_model::id::ShardId;
use std::collections::BTreeMap;

/// The current archive format version.
pub const FORMAT: u32 = 1;
/// The version of the types below. It also counts optional fields, which earlier releases ignore.
pub const LAYOUT: u32 = 2;

/// The archive header.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "About")]
pub struct ArchiveHeader {
    /// Archive format version.
    pub format: u32,
    /// Cluster name.
    pub cluster: String,
}

/// A run: a gap-free copy of one server's binlog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Run")]
pub struct BinlogRun {
    /// Sequence number within the shard, starting at 1.
    pub number: u32,
    /// The `server_id` of the source server.
    pub server_id: u32,
    /// The transactions executed before the run's first file.
    #[serde(with = "as_text")]
    pub start: ExecutedGtids,
    /// Whether the previous run contains all of `start`, so there is no gap between them.
    pub joins: bool,
}

/// The type of a shard dump.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[serde(rename = "Form")]
pub enum DumpFormat {
    /// Logical dump: SQL statements, which any server can load.
    #[default]
    Statements,
    /// Physical dump: the server's data files, which only need to be unpacked.
    Files,
}

/// A base dump of one shard, from which binlog replay starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Base")]
pub struct BaseDump {
    /// Start time, in Unix milliseconds. Also identifies the dump.
    pub began_ms: u64,
    /// Number of the run that continues from the dump.
    pub run: u32,
    /// Logical or physical.
    #[serde(default)]
    pub form: DumpFormat,
    /// The transactions that the dump contains.
    #[serde(with = "as_text")]
    pub has: ExecutedGtids,
    /// File size, in bytes.
    pub bytes: u64,
    /// SHA-256 of the file, in hexadecimal.
    pub sha256: String,
}

/// One shard's position at a recovery point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Reached")]
pub struct ShardPosition {
    /// Number of the run that contains the position.
    pub run: u32,
    /// The executed transactions.
    #[serde(with = "as_text")]
    pub gtid: ExecutedGtids,
}

/// A recovery point: a time to which the cluster can be restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Point")]
pub struct RecoveryPoint {
    /// Time of the sample, in Unix milliseconds.
    pub at_ms: u64,
    /// Unix milliseconds up to which the cluster still matched the previous point.
    pub seen_ms: u64,
    /// Number of the catalog snapshot that applies.
    pub catalog: u64,
    /// Each shard's position.
    pub shards: BTreeMap<ShardId, ShardPosition>,
    /// The retention clock's time when the wall clock was last set back. It rises each time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_reset_ms: Option<u64>,
}

impl RecoveryPoint {
    /// Sorts the points of an archive in the order in which they were sampled.
    pub(super) fn order(&self) -> (Option<u64>, u64) {
        (self.clock_reset_ms, self.at_ms)
    }

    /// The run of each shard.
    pub(super) fn runs(&self) -> Vec<(ShardId, u32)> {
        self.shards.iter().map(|(id, at)| (*id, at.run)).collect()
    }

    /// Whether its shards have all transactions of `other`, and more.
    pub(super) fn extends(&self, other: &Self) -> bool {
        let covers = |one: &Self, other: &Self| {
            let has = |(id, at): (&ShardId, &ShardPosition)| {
                one.shards.get(id).is_none_or(|own| own.gtid.has(&at.gtid))
            };
            other.shards.iter().all(has)
        };
        covers(self, other) && !covers(other, self)
    }

    /// Returns the later of two points of one archive. Earlier releases did not record that the clock
    /// was set back, so times decide last. Catalog numbers only rise, and so do the positions of a run.
    pub(super) fn later(self, other: Self) -> Self {
        let key =
            |one: &Self, other: &Self| (one.catalog, one.runs(), one.extends(other), one.order());
        if key(&self, &other) > key(&other, &self) { self } else { other }
    }
}

/// Serializes GTID positions in the servers' text format.
mod as_text {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};
    use shardline_binlog::gtid::executed::ExecutedGtids;

    pub(super) fn serialize<S: Serializer>(
        position: &ExecutedGtids,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(position)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<ExecutedGtids, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}
