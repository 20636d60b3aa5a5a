//! What an archive says of itself.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_binlog::gtid::executed::Reach;
use shardline_model::id::ShardId;
use std::collections::BTreeMap;

/// The version of the form.
pub const FORMAT: u32 = 1;

/// The whole archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// The version of the form.
    pub format: u32,
    /// The cluster.
    pub cluster: String,
}

/// The log of one server, copied without a gap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Counts the runs of a shard, from 1.
    pub number: u32,
    /// The server's number.
    pub server_id: u32,
    /// What was before its first file.
    #[serde(with = "as_text")]
    pub start: Reach,
    /// Whether the run before it has all of that.
    pub joins: bool,
}

/// What a shard was copied as.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Form {
    /// Statements, which any server takes.
    #[default]
    Statements,
    /// The files of its server: they only have to be put in their place.
    Files,
}

/// A dump of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// When it was begun, in milliseconds since 1970: its name.
    pub began_ms: u64,
    /// The run that goes on behind it.
    pub run: u32,
    /// What it is.
    #[serde(default)]
    pub form: Form,
    /// What it has.
    #[serde(with = "as_text")]
    pub has: Reach,
    /// The length of its file.
    pub bytes: u64,
    /// SHA-256 of the file, in hexadecimal digits.
    pub sha256: String,
}

/// How far a shard was.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// The run whose log has it.
    pub run: u32,
    /// The last transactions.
    #[serde(with = "as_text")]
    pub gtid: Reach,
}

/// A moment that can be brought back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
    /// Up to when everything was as the point before this one says.
    pub seen_ms: u64,
    /// The kept catalog that held then.
    pub catalog: u64,
    /// How far each shard was.
    pub shards: BTreeMap<ShardId, Reached>,
}

/// Positions as the servers write them.
mod as_text {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};
    use shardline_binlog::gtid::executed::Reach;

    pub(super) fn serialize<S: Serializer>(
        position: &Reach,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(position)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Reach, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}
