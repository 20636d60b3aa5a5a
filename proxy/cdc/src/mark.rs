//! Marks: numbered updates of one row on each shard, by which the shards' binlogs are ordered.
//!
//! A plain mark only names a place in its shard's binlog. A mark with a [`Barrier`] makes the merger
//! wait there until it has passed the named marks of other shards.

use crate::{
    CdcError, ClusterBinlog,
    server::{Primary, hex, number},
    statement::Statement,
};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use shardline_binlog::Family;
use shardline_model::{id::ShardId, schema::SchemaObject};

/// The table in `_shardline`.
pub const TABLE: &str = "binlog_mark";
/// The savepoints before and after a client's transaction removes a move's unowned copies of its rows.
/// The changes between them are not the client's.
pub const UNOWNED_SAVEPOINTS: [&str; 2] = ["_shardline_unowned_begin", "_shardline_unowned_end"];

/// Creates the table. `start` is the GTID state from which the shard belongs to the binlog `stream`.
pub(crate) const CREATE: &str = "CREATE TABLE IF NOT EXISTS _shardline.binlog_mark (\
    id TINYINT UNSIGNED NOT NULL PRIMARY KEY, \
    number BIGINT UNSIGNED NOT NULL, \
    barrier LONGBLOB NOT NULL, \
    stream BIGINT UNSIGNED NOT NULL, \
    start LONGBLOB NOT NULL) ENGINE=InnoDB";

/// A mark's shard and number.
pub type Mark = (ShardId, u64);

/// An ordering constraint between the shards' binlogs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Barrier {
    /// The id of the cluster binlog.
    pub stream: u64,
    /// The marks that precede it.
    pub after: Vec<Mark>,
    /// The objects whose changes must keep their order relative to it; empty for all.
    pub objects: Vec<SchemaObject>,
    /// What to write at this place, and an id. Repetitions of a recent id are ignored.
    pub action: Option<(u64, Action)>,
}

/// What the cluster binlog gets at a barrier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Its beginning. Everything earlier is discarded.
    Start,
    /// A schema change.
    Statement(Statement),
    /// An incident event with this message.
    Incident(String),
}

/// Writes the marks of one shard.
#[derive(Debug)]
struct Marker {
    shard: ShardId,
    primary: Primary,
    start: String,
}

impl Marker {
    /// Connects, and makes the shard part of the binlog `stream` unless it is already.
    async fn open(binlog: &ClusterBinlog, stream: u64, shard: ShardId) -> Result<Self, CdcError> {
        let mut primary = binlog.connect(shard).await?;
        let read = format!("SELECT start FROM _shardline.binlog_mark WHERE stream = {stream}");
        let known = match primary.run(&read).await {
            Err(error) if error.is_missing_table() => None,
            found => found?.text(0),
        };
        if let Some(start) = known {
            return Ok(Self { shard, primary, start });
        }
        let gtids = match primary.connection.family() {
            Family::Mariadb => "@@global.gtid_binlog_pos",
            Family::Mysql => "@@global.gtid_executed",
        };
        let sql = format!("CREATE DATABASE IF NOT EXISTS _shardline; {CREATE}; SELECT {gtids}");
        let start = hex(primary.run(&sql).await?.text(0).unwrap_or_default().as_bytes());
        let sql = format!(
            "INSERT INTO _shardline.binlog_mark VALUES (1, 0, '', {stream}, {start}) \
             ON DUPLICATE KEY UPDATE start = IF(stream < {stream}, {start}, start), \
             stream = GREATEST(stream, {stream}), number = number + 1, barrier = ''; {read}"
        );
        let start = primary.run(&sql).await?.text(0).ok_or_else(CdcError::disabled)?;
        Ok(Self { shard, primary, start })
    }

    async fn write(&mut self, barrier: &str) -> Result<Mark, CdcError> {
        let sql = format!(
            "UPDATE _shardline.binlog_mark SET number = LAST_INSERT_ID(number + 1), \
             barrier = {barrier} WHERE id = 1; SELECT LAST_INSERT_ID() FROM DUAL WHERE ROW_COUNT() = 1"
        );
        let rows = self.primary.run(&sql).await?.rows;
        Ok((self.shard, number(rows.first().ok_or_else(CdcError::disabled)?, 0)))
    }
}

/// Writes marks on several shards at once. A write returns when it is as durable as a commit.
#[derive(Debug)]
pub struct Markers {
    stream: u64,
    markers: Vec<Marker>,
}

impl Markers {
    /// Connects to the shards, and makes them part of the binlog `stream` unless they are already.
    pub async fn open(
        binlog: &ClusterBinlog,
        stream: u64,
        shards: impl IntoIterator<Item = ShardId>,
    ) -> Result<Self, CdcError> {
        let opened = shards.into_iter().map(|shard| Marker::open(binlog, stream, shard));
        Ok(Self { stream, markers: try_join_all(opened).await? })
    }

    /// Returns each shard with the GTID state from which it is part of the binlog.
    pub fn starts(&self) -> impl Iterator<Item = (ShardId, &str)> {
        self.markers.iter().map(|marker| (marker.shard, marker.start.as_str()))
    }

    /// Writes a plain mark on each shard.
    pub async fn mark(&mut self) -> Result<Vec<Mark>, CdcError> {
        try_join_all(self.markers.iter_mut().map(|marker| marker.write("''"))).await
    }

    /// Orders everything that these shards log from now on after the marks `after`.
    pub async fn barrier(
        &mut self,
        after: Vec<Mark>,
        objects: Vec<SchemaObject>,
        action: Option<(u64, Action)>,
    ) -> Result<(), CdcError> {
        let barrier = serde_json::to_vec(&Barrier { stream: self.stream, after, objects, action });
        let barrier = hex(&barrier.map_err(|error| CdcError::Invalid(error.to_string()))?);
        try_join_all(self.markers.iter_mut().map(|marker| marker.write(&barrier))).await.map(drop)
    }

    /// Gives the following marks this time. A barrier's action is written with its mark's time.
    pub(crate) async fn set_timestamp(&mut self, literal: &str) -> Result<(), CdcError> {
        let sql = format!("SET timestamp = {literal}");
        try_join_all(self.markers.iter_mut().map(|it| it.primary.run(&sql))).await.map(drop)
    }

    /// Returns the connection to one of the shards.
    pub(crate) fn any_primary(&mut self) -> Result<&mut Primary, CdcError> {
        let first = self.markers.first_mut().map(|marker| &mut marker.primary);
        first.ok_or_else(|| CdcError::Unavailable("the cluster has no shards".to_owned()))
    }
}

/// Decodes the `barrier` column; `None` for a plain mark, and for a barrier of another binlog.
///
/// # Errors
/// The column holds something else.
pub fn barrier_of(stream: u64, column: &[u8]) -> Result<Option<Barrier>, CdcError> {
    if column.is_empty() {
        return Ok(None);
    }
    let invalid = |error| CdcError::Invalid(format!("invalid row in _shardline.{TABLE}: {error}"));
    let barrier: Barrier = serde_json::from_slice(column).map_err(invalid)?;
    Ok(Some(barrier).filter(|barrier| barrier.stream == stream))
}
