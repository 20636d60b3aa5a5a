//! Online membership changes. A new node first replicates the log as a learner. The voter set then
//! changes in one step, and all non-voters are removed.

use crate::{
    raft_types::{MetaRaft, Raft},
    service::{RAFT_LIMIT, not_leader},
};
use openraft::{
    BasicNode, ChangeMembers,
    errors::{ClientWriteError, RaftError},
    raft::ClientWriteResponse,
    rt::WatchReceiver,
};
use shardline_meta_client::rpc::Response;
use std::{collections::BTreeSet, future::Future};

/// Maximum length of a node address, in bytes.
const ADDRESS_BYTES_MAX: usize = 255;
/// Maximum number of nodes, including learners.
const NODES_MAX: usize = 9;

type WriteResult =
    Result<ClientWriteResponse<MetaRaft>, RaftError<MetaRaft, ClientWriteError<MetaRaft>>>;

/// Adds a node as a learner. Does nothing if it is already a member.
pub(crate) async fn add(raft: &Raft, id: u64, address: String) -> Response {
    let known: Vec<(u64, String)> = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        nodes.map(|(id, node)| (*id, node.addr.clone())).collect()
    };
    if address.is_empty() || address.len() > ADDRESS_BYTES_MAX {
        return Response::Refused { reason: format!("invalid node address {address:?}") };
    }
    match known.iter().find(|(number, place)| *number == id || *place == address) {
        Some((number, place)) if *number == id && *place == address => Response::NodesChanged,
        Some((number, place)) => Response::Refused {
            reason: format!(
                "node {number} already exists at {place}; a new node needs a unique id and address"
            ),
        },
        None if known.len() >= NODES_MAX => {
            Response::Refused { reason: format!("the limit of {NODES_MAX} nodes is reached") }
        }
        None => {
            await_membership_change(raft.add_learner(id, BasicNode { addr: address }, false)).await
        }
    }
}

/// Sets the voters and removes all other nodes.
pub(crate) async fn set_voters(raft: &Raft, ids: BTreeSet<u64>) -> Response {
    if ![1, 3, 5].contains(&ids.len()) {
        let reason = format!("the number of voting nodes must be 1, 3 or 5, not {}", ids.len());
        return Response::Refused { reason };
    }
    let behind = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let voters: BTreeSet<u64> = metrics.membership_config.membership().voter_ids().collect();
        let applied = metrics.last_applied.map(|applied| applied.index);
        let has = |id: &u64| {
            let replicated = metrics.replication.as_ref().and_then(|all| all.get(id));
            replicated.is_some_and(|matched| matched.map(|matched| matched.index) >= applied)
        };
        let leads = metrics.replication.is_some();
        ids.iter().copied().find(|id| leads && !voters.contains(id) && !has(id))
    };
    match behind {
        Some(id) => Response::Unavailable { reason: format!("node {id} has not caught up yet") },
        None => match await_membership_change(raft.change_membership(ids.clone(), false)).await {
            Response::NodesChanged => remove_followers(raft, &ids).await,
            other => other,
        },
    }
}

/// Removes learners that were never promoted, such as unreachable ones.
async fn remove_followers(raft: &Raft, voters: &BTreeSet<u64>) -> Response {
    let left: BTreeSet<u64> = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        nodes.map(|(id, _)| *id).filter(|id| !voters.contains(id)).collect()
    };
    match left.is_empty() {
        true => Response::NodesChanged,
        false => {
            await_membership_change(raft.change_membership(ChangeMembers::RemoveNodes(left), false))
                .await
        }
    }
}

async fn await_membership_change(writing: impl Future<Output = WriteResult>) -> Response {
    match tokio::time::timeout(RAFT_LIMIT, writing).await {
        Ok(Ok(_)) => Response::NodesChanged,
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
            not_leader(forward)
        }
        Ok(Err(error)) => Response::Unavailable { reason: error.to_string() },
        Err(_) => Response::Unavailable {
            reason: format!("the membership change timed out after {} ms", RAFT_LIMIT.as_millis()),
        },
    }
}
