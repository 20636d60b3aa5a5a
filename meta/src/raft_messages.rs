//! The messages between metadata nodes. Nodes of different releases exchange them during a rolling
//! upgrade, so their layout is defined here and does not follow openraft's.

mod failure;

use crate::{
    log_entry::{LogEntry, LoggedMembership},
    raft_types::{LogId, MetaRaft, SnapshotMeta, Vote},
};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteResponse};
use serde::{Deserialize, Serialize};
use shardline_meta_client::generation::Generation;
use shardline_model::version::ClusterVersion;

pub(crate) use failure::{Failure, Fatal, SnapshotError, SnapshotMismatch, SnapshotOffset};

/// A Raft request to another node.
#[derive(Serialize, Deserialize)]
pub(crate) enum RaftRequest {
    Append(AppendRequest),
    Vote(VoteRequest),
    Snapshot(SnapshotChunk),
}

impl RaftRequest {
    /// Whether it replicates anything but Raft's own entries.
    pub(crate) fn has_commands(&self) -> bool {
        let Self::Append(rpc) = self else { return false };
        rpc.entries.iter().any(LogEntry::is_command)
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
pub(crate) enum RaftResponse {
    Append(Result<AppendResponse, Failure>),
    Vote(Result<VoteResponse<MetaRaft>, Failure>),
    Snapshot(Result<SnapshotResponse, Failure<SnapshotError>>),
}

shardline_meta_client::message!(RaftRequest, RaftResponse);

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    vote: Vote,
    prev_log_id: Option<LogId>,
    entries: Vec<LogEntry>,
    leader_commit: Option<LogId>,
}

impl From<AppendEntriesRequest<MetaRaft>> for AppendRequest {
    fn from(request: AppendEntriesRequest<MetaRaft>) -> Self {
        let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = request;
        let entries = entries.into_iter().map(Into::into).collect();
        Self { vote, prev_log_id, entries, leader_commit }
    }
}

impl From<AppendRequest> for AppendEntriesRequest<MetaRaft> {
    fn from(AppendRequest { vote, prev_log_id, entries, leader_commit }: AppendRequest) -> Self {
        let entries = entries.into_iter().map(Into::into).collect();
        Self { vote, prev_log_id, entries, leader_commit }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    /// The follower has the entries up to this one.
    PartialSuccess(Option<LogId>),
    /// The follower lacks the entry that precedes those of the request.
    Conflict,
    HigherVote(Vote),
}

impl AppendResponse {
    /// Converts the result of a request whose last entry is `last`.
    pub(crate) fn of(result: AppendResult<MetaRaft>, last: Option<LogId>) -> Self {
        match result {
            Ok(matched) if matched == last => Self::Success,
            Ok(matched) => Self::PartialSuccess(matched),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// Returns the result of a request for the entries after `previous` up to `last`, or `None` if
    /// this response cannot belong to it.
    pub(crate) fn result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<MetaRaft>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::PartialSuccess(matched) => Ok(matched),
            Self::Conflict => Err(AppendError::Conflict { log_id: previous?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotHeader,
    pub(crate) offset: u64,
    pub(crate) data: Vec<u8>,
    pub(crate) done: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotResponse {
    pub(crate) vote: Vote,
}

/// Describes a snapshot, in each of its chunks and in its file.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    last_log_id: Option<LogId>,
    last_membership: LoggedMembership,
    pub(crate) snapshot_id: String,
}

/// Precedes the body's version in a snapshot's id. The first release treats ids as opaque, and
/// writes none with this mark.
const VERSION_MARK: &str = "-v";

impl SnapshotHeader {
    /// Describes a snapshot whose body is encoded in `version`.
    pub(crate) fn new(meta: SnapshotMeta, version: ClusterVersion) -> Self {
        let (term, index) = meta.last_log_id.map_or((0, 0), |id| (id.leader_id.term, id.index));
        Self {
            last_log_id: meta.last_log_id,
            last_membership: meta.last_membership.into(),
            snapshot_id: format!("{term}-{index}{VERSION_MARK}{version}"),
        }
    }

    /// Returns the version in which the body is encoded.
    pub(crate) fn body_version(&self) -> ClusterVersion {
        let marked = self.snapshot_id.rsplit_once(VERSION_MARK);
        marked.and_then(|(_, version)| version.parse().ok()).map(ClusterVersion).unwrap_or_default()
    }

    pub(crate) fn into_meta(self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last_log_id, last_membership: self.last_membership.into() }
    }
}
