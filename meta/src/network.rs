//! Raft RPCs between nodes, one request at a time per connection. A connection is never reused
//! unless its response was read completely.

use crate::{command::MetaRaft, peer_pool::PeerPool};
use openraft::{
    BasicNode, RaftNetwork, RaftNetworkFactory,
    error::{
        InstallSnapshotError, NetworkError, PayloadTooLarge, RPCError, RaftError, RemoteError,
        Unreachable,
    },
    network::{Backoff, RPCOption},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest,
        InstallSnapshotResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use shardline_meta_client::{
    codec::{Encoded, Message},
    frame::{self, FrameError},
    generation::Generation,
    transport::{Frames, TransportError},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Delay before retrying an unreachable node.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A Raft request to another node.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Question")]
pub(crate) enum RaftRequest {
    Append(AppendEntriesRequest<MetaRaft>),
    Vote(VoteRequest<u64>),
    Snapshot(InstallSnapshotRequest<MetaRaft>),
}

impl RaftRequest {
    /// Whether it replicates anything but Raft's own entries.
    pub(crate) fn has_commands(&self) -> bool {
        let Self::Append(rpc) = self else { return false };
        rpc.entries.iter().any(|it| matches!(it.payload, openraft::EntryPayload::Normal(_)))
    }

    /// Returns the generation of its sender.
    pub(crate) fn generation(&self) -> Generation {
        let vote = match self {
            Self::Append(request) => request.vote,
            Self::Vote(request) => request.vote,
            Self::Snapshot(request) => request.vote,
        };
        Generation::of(vote.leader_id.term)
    }
}

/// The response to the [`RaftRequest`] variant of the same name.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Answer")]
pub(crate) enum RaftResponse {
    Append(Result<AppendEntriesResponse<u64>, RaftError<u64>>),
    Vote(Result<VoteResponse<u64>, RaftError<u64>>),
    Snapshot(Result<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>>),
}

shardline_meta_client::message!(RaftRequest, RaftResponse);

/// Encodes a request that must fit a frame.
fn encode(question: &RaftRequest) -> Result<Encoded, FrameError> {
    let encoded = question.encode()?;
    frame::check_length(&encoded)?;
    Ok(encoded)
}

#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) pool: PeerPool,
    /// Nodes whose last request failed, so that only changes in reachability are logged.
    pub(crate) silent: Arc<Mutex<BTreeSet<u64>>>,
}

impl RaftNetworkFactory<MetaRaft> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        Peer {
            target,
            address: node.addr.clone(),
            pool: self.pool.clone(),
            silent: self.silent.clone(),
        }
    }
}

/// The Raft client for one other node.
pub(crate) struct Peer {
    target: u64,
    address: String,
    pool: PeerPool,
    silent: Arc<Mutex<BTreeSet<u64>>>,
}

#[derive(Debug, thiserror::Error)]
enum RaftCallError {
    #[error(transparent)]
    Connect(#[from] TransportError),
    #[error("the request to {address} failed")]
    Exchange {
        address: String,
        #[source]
        source: FrameError,
    },
    #[error("{address} closed the connection")]
    Closed { address: String },
    #[error("{address} did not respond within {limit_ms} ms")]
    Timeout { address: String, limit_ms: u64 },
    #[error("{address} sent a response of the wrong type")]
    Mismatch { address: String },
}

impl RaftCallError {
    fn into_rpc<E: std::error::Error>(self) -> RPCError<u64, BasicNode, E> {
        match self {
            // Raft backs off before retrying an unreachable node.
            Self::Connect(_) | Self::Exchange { source: FrameError::PeerTooOld { .. }, .. } => {
                Unreachable::new(&self).into()
            }
            Self::Exchange { .. }
            | Self::Closed { .. }
            | Self::Timeout { .. }
            | Self::Mismatch { .. } => NetworkError::new(&self).into(),
        }
    }
}

impl Peer {
    async fn ask(&self, encoded: &Encoded, limit: Duration) -> Result<RaftResponse, RaftCallError> {
        let asked =
            tokio::time::timeout(limit, self.exchange(encoded)).await.unwrap_or_else(|_| {
                let limit_ms = limit.as_millis() as u64;
                Err(RaftCallError::Timeout { address: self.address.clone(), limit_ms })
            });
        let (node, mut silent) = (self.target, self.silent.lock());
        match &asked {
            Err(error) if silent.insert(node) => {
                tracing::warn!(node, %error, "a metadata node is not responding");
            }
            Ok(_) if silent.remove(&node) => tracing::info!(node, "a metadata node responds again"),
            Ok(_) | Err(_) => {}
        }
        drop(silent);
        asked
    }

    async fn exchange(&self, encoded: &Encoded) -> Result<RaftResponse, RaftCallError> {
        // An idle connection may be stale. Raft requests are safe to retry.
        if let Some(frames) = self.pool.take(&self.address)
            && let Ok(answer) = self.exchange_on(frames, encoded).await
        {
            return Ok(answer);
        }
        self.exchange_on(self.pool.connect(&self.address).await?, encoded).await
    }

    async fn exchange_on(
        &self,
        mut frames: Frames,
        encoded: &Encoded,
    ) -> Result<RaftResponse, RaftCallError> {
        let address = || self.address.clone();
        let failed = |source| RaftCallError::Exchange { address: address(), source };
        frames.send_encoded(encoded).await.map_err(failed)?;
        let answer = frames.receive::<RaftResponse>().await.map_err(failed)?;
        let answer = answer.ok_or_else(|| RaftCallError::Closed { address: address() })?;
        self.pool.put(&self.address, frames);
        Ok(answer)
    }

    fn mismatch<E: std::error::Error>(&self) -> RPCError<u64, BasicNode, E> {
        RaftCallError::Mismatch { address: self.address.clone() }.into_rpc()
    }

    fn remote<E: std::error::Error>(&self, error: E) -> RPCError<u64, BasicNode, E> {
        RPCError::RemoteError(RemoteError::new(self.target, error))
    }
}

impl RaftNetwork<MetaRaft> for Peer {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<MetaRaft>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RPCError<u64, BasicNode, RaftError<u64>>> {
        let entries = rpc.entries.len() as u64;
        let encoded = match encode(&RaftRequest::Append(rpc)) {
            Ok(encoded) => encoded,
            Err(FrameError::TooLong { .. }) if entries > 1 => {
                return Err(PayloadTooLarge::new_entries_hint(entries / 2).into());
            }
            Err(error) => return Err(NetworkError::new(&error).into()),
        };
        match self.ask(&encoded, option.hard_ttl()).await.map_err(RaftCallError::into_rpc)? {
            RaftResponse::Append(answer) => answer.map_err(|error| self.remote(error)),
            RaftResponse::Vote(_) | RaftResponse::Snapshot(_) => Err(self.mismatch()),
        }
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<MetaRaft>,
        option: RPCOption,
    ) -> Result<
        InstallSnapshotResponse<u64>,
        RPCError<u64, BasicNode, RaftError<u64, InstallSnapshotError>>,
    > {
        let encoded =
            encode(&RaftRequest::Snapshot(rpc)).map_err(|error| NetworkError::new(&error))?;
        match self.ask(&encoded, option.hard_ttl()).await.map_err(RaftCallError::into_rpc)? {
            RaftResponse::Snapshot(answer) => answer.map_err(|error| self.remote(error)),
            RaftResponse::Append(_) | RaftResponse::Vote(_) => Err(self.mismatch()),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, RPCError<u64, BasicNode, RaftError<u64>>> {
        let encoded = encode(&RaftRequest::Vote(rpc)).map_err(|error| NetworkError::new(&error))?;
        match self.ask(&encoded, option.hard_ttl()).await.map_err(RaftCallError::into_rpc)? {
            RaftResponse::Vote(answer) => answer.map_err(|error| self.remote(error)),
            RaftResponse::Append(_) | RaftResponse::Snapshot(_) => Err(self.mismatch()),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_INTERVAL))
    }
}

/// Handles a Raft request from another node.
pub(crate) async fn answer(raft: &openraft::Raft<MetaRaft>, question: RaftRequest) -> RaftResponse {
    match question {
        RaftRequest::Append(rpc) => RaftResponse::Append(raft.append_entries(rpc).await),
        RaftRequest::Vote(rpc) => RaftResponse::Vote(raft.vote(rpc).await),
        RaftRequest::Snapshot(rpc) => RaftResponse::Snapshot(raft.install_snapshot(rpc).await),
    }
}
