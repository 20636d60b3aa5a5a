//! What one transaction of a shard's binlog means for the cluster binlog.

use crate::mark::Barrier;
use bytes::Bytes;
use shardline_binlog::Rows;
use shardline_model::id::ShardId;

/// The id of a distributed transaction.
pub(crate) type Xid = [u8; 16];

/// One rows event of a client's table.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    /// The body of its table map event after the table id.
    pub(crate) definition: Bytes,
    pub(crate) rows: Rows,
    /// The status variables of its `BEGIN`, with which a MySQL replica computes generated columns.
    pub(crate) variables: Bytes,
}

impl Change {
    pub(crate) fn is_of_same_table(&self, other: &Change) -> bool {
        let (own, other) = (self.rows.table(), other.rows.table());
        own.table == other.table && own.database == other.database
    }
}

/// The participants of a distributed transaction.
#[derive(Clone, Debug)]
pub(crate) struct Participants {
    pub(crate) xid: Xid,
    pub(crate) anchor: ShardId,
    pub(crate) branches: Vec<ShardId>,
}

/// A transaction of one shard.
#[derive(Clone, Debug)]
pub(crate) enum Entry {
    /// Nothing that the cluster binlog needs, such as DDL or a chunk of a data move.
    Other,
    /// A single-shard transaction.
    Local(Vec<Change>),
    /// A prepared branch of a distributed transaction.
    Branch(Participants, Vec<Change>),
    /// The anchor's part of one, which commits it.
    Decision(Participants, Vec<Change>),
    /// The decision to abort one, or the compensation of a branch.
    Aborted(Xid),
    /// The cleanup of committed branches.
    Forgotten(Vec<Xid>),
    /// An operator has resolved a branch that could not be compensated.
    Resolved(Xid),
    /// A mark with its number.
    Mark(u64, Option<Barrier>),
}

impl Entry {
    /// Whether it needs a round of the merger.
    pub(crate) fn is_activity(&self) -> bool {
        !matches!(self, Entry::Other | Entry::Forgotten(_))
    }
}
