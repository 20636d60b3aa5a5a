//! Log entries and memberships as they are stored and sent. openraft's own types do not read
//! everything that earlier releases accepted.

use crate::{
    command::Command,
    raft_types::{Entry, LogId, StoredMembership},
};
use openraft::{BasicNode, EntryPayload};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

type RaftMembership = openraft::Membership<u64, BasicNode>;

#[derive(Serialize, Deserialize)]
pub(crate) struct LogEntry {
    log_id: LogId,
    payload: Payload,
}

#[derive(Serialize, Deserialize)]
enum Payload {
    Blank,
    Normal(Command),
    Membership(Membership),
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Membership {
    /// The voters: two sets during a joint consensus.
    configs: Vec<BTreeSet<u64>>,
    /// The voters and the learners.
    nodes: BTreeMap<u64, BasicNode>,
}

/// A membership and the entry that set it.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LoggedMembership {
    log_id: Option<LogId>,
    membership: Membership,
}

impl LogEntry {
    pub(crate) fn is_command(&self) -> bool {
        matches!(self.payload, Payload::Normal(_))
    }
}

impl From<Entry> for LogEntry {
    fn from(entry: Entry) -> Self {
        let payload = match entry.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(command) => Payload::Normal(command),
            EntryPayload::Membership(membership) => Payload::Membership((&membership).into()),
        };
        Self { log_id: entry.log_id, payload }
    }
}

impl From<LogEntry> for Entry {
    fn from(entry: LogEntry) -> Self {
        let payload = match entry.payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Normal(command) => EntryPayload::Normal(command),
            Payload::Membership(membership) => EntryPayload::Membership(membership.into()),
        };
        Self { log_id: entry.log_id, payload }
    }
}

impl From<&RaftMembership> for Membership {
    fn from(membership: &RaftMembership) -> Self {
        let nodes = membership.nodes().map(|(id, node)| (*id, node.clone())).collect();
        Self { configs: membership.get_joint_config().clone(), nodes }
    }
}

impl From<Membership> for RaftMembership {
    /// A voter without an address still counts towards the quorum, as an unreachable one does.
    fn from(Membership { configs, mut nodes }: Membership) -> Self {
        for voter in configs.iter().flatten() {
            nodes.entry(*voter).or_default();
        }
        Self::new(configs, nodes).expect("every voter has a node")
    }
}

impl From<StoredMembership> for LoggedMembership {
    fn from(stored: StoredMembership) -> Self {
        Self { log_id: *stored.log_id(), membership: stored.membership().into() }
    }
}

impl From<LoggedMembership> for StoredMembership {
    fn from(logged: LoggedMembership) -> Self {
        Self::new(logged.log_id, logged.membership.into())
    }
}
