//! openraft's generic types, as this service uses them.

use crate::{
    command::{Command, CommandResult},
    machine::Machine,
};
use openraft::type_config::alias;
use shardline_meta_client::codec::Encoded;

openraft::declare_raft_types!(
    /// The openraft type configuration.
    pub(crate) MetaRaft:
        D = Command,
        R = CommandResult,
        NodeId = u64,
        Node = openraft::BasicNode,
);

pub(crate) type Raft = openraft::Raft<MetaRaft, Machine>;
pub(crate) type Entry = alias::EntryOf<MetaRaft>;
pub(crate) type LogId = alias::LogIdOf<MetaRaft>;
pub(crate) type Vote = alias::VoteOf<MetaRaft>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<MetaRaft>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<MetaRaft>;
pub(crate) type Snapshot = alias::SnapshotOf<MetaRaft, Encoded>;

/// Returns the id of the entry that the leader `node_id` of `term` wrote at `index`.
pub(crate) fn log_id(term: u64, node_id: u64, index: u64) -> LogId {
    LogId::new(alias::CommittedLeaderIdOf::<MetaRaft> { term, node_id }, index)
}
