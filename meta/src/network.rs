//! Raft RPCs between nodes, one request at a time per connection. A connection is never reused
//! unless its response was read completely.

use crate::{
    peer_pool::PeerPool,
    raft_messages::{
        AppendResponse, Failure, Fatal, RaftRequest, RaftResponse, SnapshotChunk, SnapshotError,
        SnapshotResponse, VoteRequest,
    },
    raft_types::{MetaRaft, Raft, Snapshot, Vote},
    snapshot_transfer::{self, SnapshotReceiver},
};
use openraft::{
    BasicNode, RaftNetworkFactory,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption, RaftNetworkV2},
    raft::{self, AppendEntriesRequest, AppendResult, VoteResponse},
};
use parking_lot::Mutex;
use shardline_meta_client::{
    codec::{Encoded, Message},
    frame::{self, FrameError},
    transport::{Frames, TransportError},
};
use std::{collections::BTreeSet, fmt::Debug, sync::Arc, time::Duration};

/// Delay before retrying an unreachable node.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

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
    #[error("{address} sent a response that does not match the request")]
    Mismatch { address: String },
    #[error("{address} rejected the request: {reason}")]
    Rejected { address: String, reason: String },
}

impl RaftCallError {
    fn into_rpc(self) -> RPCError<MetaRaft> {
        match self {
            // Raft backs off before retrying an unreachable node.
            Self::Connect(_)
            | Self::Rejected { .. }
            | Self::Exchange { source: FrameError::PeerTooOld { .. }, .. } => {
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
        let asked = self.exchange(encoded, limit).await;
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

    /// `limit` does not include connecting, which takes several round trips: at a distant site, a
    /// heartbeat would never get a connection.
    async fn exchange(
        &self,
        encoded: &Encoded,
        limit: Duration,
    ) -> Result<RaftResponse, RaftCallError> {
        if let Some(frames) = self.pool.take(&self.address) {
            match self.exchange_on(frames, encoded, limit).await {
                // An idle connection may be stale. Raft requests are safe to retry.
                Err(RaftCallError::Exchange { .. } | RaftCallError::Closed { .. }) => {}
                result => return result,
            }
        }
        self.exchange_on(self.pool.connect(&self.address).await?, encoded, limit).await
    }

    async fn exchange_on(
        &self,
        mut frames: Frames,
        encoded: &Encoded,
        limit: Duration,
    ) -> Result<RaftResponse, RaftCallError> {
        let address = || self.address.clone();
        let exchange = async {
            frames.send_encoded(encoded).await?;
            frames.receive::<RaftResponse>().await
        };
        let limit_ms = limit.as_millis() as u64;
        let answer = tokio::time::timeout(limit, exchange)
            .await
            .map_err(|_| RaftCallError::Timeout { address: address(), limit_ms })?
            .map_err(|source| RaftCallError::Exchange { address: address(), source })?
            .ok_or_else(|| RaftCallError::Closed { address: address() })?;
        self.pool.put(&self.address, frames);
        Ok(answer)
    }

    async fn call(
        &self,
        request: RaftRequest,
        option: &RPCOption,
    ) -> Result<RaftResponse, RPCError<MetaRaft>> {
        let encoded = encode(&request).map_err(|error| NetworkError::new(&error))?;
        drop(request);
        self.ask(&encoded, option.hard_ttl()).await.map_err(RaftCallError::into_rpc)
    }

    fn mismatch(&self) -> RPCError<MetaRaft> {
        RaftCallError::Mismatch { address: self.address.clone() }.into_rpc()
    }

    fn rejected(&self, failure: Failure<impl Debug>) -> RPCError<MetaRaft> {
        let (address, reason) = (self.address.clone(), format!("{failure:?}"));
        RaftCallError::Rejected { address, reason }.into_rpc()
    }

    /// Sends a snapshot, and returns the node's vote. Raft repeats a failed transfer from its start.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
        option: RPCOption,
    ) -> Result<Vote, RPCError<MetaRaft>> {
        for chunk in snapshot_transfer::split(vote, snapshot) {
            let response = self.call(RaftRequest::Snapshot(chunk), &option).await?;
            let RaftResponse::Snapshot(response) = response else { return Err(self.mismatch()) };
            let theirs = response.map_err(|failure| self.rejected(failure))?.vote;
            if theirs > vote {
                return Ok(theirs);
            }
        }
        Ok(vote)
    }
}

impl RaftNetworkV2<MetaRaft> for Peer {
    type SnapshotData = Encoded;

    /// The log store limits the entries of one request to what fits a frame.
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<MetaRaft>,
        option: RPCOption,
    ) -> Result<AppendResult<MetaRaft>, RPCError<MetaRaft>> {
        let (previous, last) = (rpc.prev_log_id, rpc.last_log_id());
        let response = self.call(RaftRequest::Append(rpc.into()), &option).await?;
        let RaftResponse::Append(response) = response else { return Err(self.mismatch()) };
        let response = response.map_err(|failure| self.rejected(failure))?;
        response.result(previous, last).ok_or_else(|| self.mismatch())
    }

    async fn vote(
        &mut self,
        rpc: raft::VoteRequest<MetaRaft>,
        option: RPCOption,
    ) -> Result<VoteResponse<MetaRaft>, RPCError<MetaRaft>> {
        let request = VoteRequest { vote: rpc.vote, last_log_id: rpc.last_log_id };
        let response = self.call(RaftRequest::Vote(request), &option).await?;
        let RaftResponse::Vote(response) = response else { return Err(self.mismatch()) };
        response.map_err(|failure| self.rejected(failure))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<raft::SnapshotResponse<MetaRaft>, StreamingError<MetaRaft>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot, option) => Ok(raft::SnapshotResponse::new(sent?)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_INTERVAL)))
    }
}

/// Handles a Raft request from another node.
pub(crate) async fn answer(
    raft: &Raft,
    receiver: &Mutex<SnapshotReceiver>,
    request: RaftRequest,
) -> RaftResponse {
    match request {
        RaftRequest::Append(request) => {
            let rpc = AppendEntriesRequest::from(request);
            let last = rpc.last_log_id();
            let result = raft.append_entries(rpc).await.map_err(stopped);
            RaftResponse::Append(result.map(|result| AppendResponse::of(result, last)))
        }
        RaftRequest::Vote(VoteRequest { vote, last_log_id }) => {
            let result = raft.vote(raft::VoteRequest::new(vote, last_log_id)).await;
            RaftResponse::Vote(result.map_err(stopped))
        }
        RaftRequest::Snapshot(chunk) => {
            let result = receive_chunk(raft, receiver, chunk).await;
            RaftResponse::Snapshot(result.map(|vote| SnapshotResponse { vote }))
        }
    }
}

/// Stores a chunk, installs the snapshot after its last one, and returns this node's vote.
async fn receive_chunk(
    raft: &Raft,
    receiver: &Mutex<SnapshotReceiver>,
    chunk: SnapshotChunk,
) -> Result<Vote, Failure<SnapshotError>> {
    let leader = chunk.vote;
    let own = raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
    if own > leader {
        return Ok(own);
    }
    let received = receiver.lock().receive(chunk);
    match received.map_err(|it| Failure::Rejected(SnapshotError::SnapshotMismatch(it)))? {
        None => Ok(own),
        Some(snapshot) => {
            Ok(raft.install_full_snapshot(leader, snapshot).await.map_err(stopped)?.vote)
        }
    }
}

/// Reports a fatal error to the sender. Its cause is in this node's log.
fn stopped<E>(_: impl std::error::Error) -> Failure<E> {
    Failure::Fatal(Fatal::Stopped)
}
