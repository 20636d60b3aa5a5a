//! Handles client requests. Changes go through Raft, reads first confirm leadership, and every step
//! has a timeout.

use crate::{
    bootstrap::CatchUpMarker,
    command::{Command, CommandResult},
    lease_board::{LeaseBoard, RenewalReport},
    machine::Machine,
    members,
    raft_types::{MetaRaft, Raft},
    snapshot_transfer::SnapshotReceiver,
    timeline::TimelineState,
};
use openraft::{
    ReadPolicy,
    errors::{ClientWriteError, ForwardToLeader, LinearizableReadError, RaftError},
    rt::WatchReceiver,
};
use parking_lot::Mutex;
use shardline_meta_client::{
    codec::Message,
    frame::CHANGE_BYTES_MAX,
    rpc::{LeaseInstance, LeaseRefusal, Request, Response},
    timeline::SequenceCheck,
};
use shardline_model::{id::ProxyId, version::ClusterVersion};
use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::Semaphore;
use tokio_rustls::TlsConnector;

/// Timeout for committing a command or confirming leadership; clients then retry.
pub(crate) const RAFT_LIMIT: Duration = Duration::from_secs(2);

/// Timeout for confirming leadership for a status request, which then returns unconfirmed.
const STATUS_LIMIT: Duration = Duration::from_millis(500);

/// Maximum number of snapshots encoded for watchers concurrently.
pub(crate) const SNAPSHOTS_AT_ONCE: usize = 2;

/// State shared by all connections of the node.
pub(crate) struct Context {
    pub(crate) timeline: TimelineState,
    pub(crate) node_id: u64,
    pub(crate) raft: Raft,
    pub(crate) machine: Machine,
    pub(crate) board: Mutex<LeaseBoard>,
    pub(crate) lease_ttl: Duration,
    /// A leader stops serving watchers after this long without a quorum acknowledgement.
    pub(crate) quorum_silence: Duration,
    pub(crate) snapshots: Semaphore,
    pub(crate) snapshot_receiver: Mutex<SnapshotReceiver>,
    pub(crate) memory: CatchUpMarker,
    /// The Raft term that was stored at startup.
    pub(crate) first_term: u64,
    /// The nodes whose last Raft request failed.
    pub(crate) silent: Arc<Mutex<BTreeSet<u64>>>,
    /// The TLS connector for connections to other nodes.
    pub(crate) connector: Option<TlsConnector>,
}

impl Context {
    /// Handles any request except a watch. `version` is the newest that the client supports.
    pub(crate) async fn answer(&self, request: Request, version: ClusterVersion) -> Response {
        if !matches!(request, Request::ClusterStatus)
            && let Err(response) = self.begin_timeline().await
        {
            return response;
        }
        match request {
            Request::Propose { request, base, change } => {
                match change.encode().map(|encoded| encoded.bytes.len()) {
                    Ok(bytes) if bytes <= CHANGE_BYTES_MAX => {
                        self.commit(Command::Change { request, base, change }).await
                    }
                    Ok(bytes) => Response::Refused {
                        reason: format!(
                            "a change of {bytes} bytes exceeds the limit of {CHANGE_BYTES_MAX} \
                             bytes"
                        ),
                    },
                    Err(error) => Response::Refused { reason: error.to_string() },
                }
            }
            Request::Reserve { count: 1.., .. }
                if self
                    .machine
                    .with_state(|it| SequenceCheck::blocks_reservations(&it.catalog)) =>
            {
                let reason = "the service has restarted, and no proxy has compared its sequences \
                              with the shards yet";
                Response::Unavailable { reason: reason.to_owned() }
            }
            Request::Reserve { table, count, at_least } => {
                self.commit(Command::Reserve { table, count, at_least }).await
            }
            Request::GrantLease { instance, registration } => {
                let mut response =
                    self.commit(Command::GrantLease { instance, registration }).await;
                if let Response::LeaseGranted { incarnation, epoch, .. } = &mut response {
                    match self.record_incarnation(*incarnation).await {
                        Ok(recorded) => *epoch = recorded,
                        Err(response) => return response,
                    }
                }
                response
            }
            Request::EndLease { proxy, instance } => {
                self.commit(Command::ReleaseLease { proxy, instance }).await
            }
            Request::RenewLease {
                proxy,
                instance,
                acknowledged,
                admits_by,
                schema_acknowledged,
                load,
            } => {
                self.renew(
                    proxy,
                    instance,
                    RenewalReport { acknowledged, admits_by, schema_acknowledged, load, version },
                )
                .await
            }
            Request::ClusterStatus => {
                let confirming = tokio::time::timeout(STATUS_LIMIT, self.confirm_leadership());
                let confirmed = matches!(confirming.await, Ok(Ok(())));
                Response::Status(Box::new(self.status(confirmed)))
            }
            Request::MarkFenced { incarnation, at_unix_s } => {
                self.commit(Command::MarkFenced { incarnation, at_unix_s }).await
            }
            Request::MarkSwept { incarnation } => {
                self.commit(Command::MarkSwept { incarnation }).await
            }
            Request::Watch { .. } => {
                Response::Refused { reason: "a watch requires a stream".to_owned() }
            }
            Request::AddNode { id, address } => members::add(&self.raft, id, address).await,
            Request::SetVoters { ids } => members::set_voters(&self.raft, ids).await,
            Request::Plant { catalog, ended } => {
                self.commit(Command::Plant { catalog, ended }).await
            }
        }
    }

    pub(crate) async fn commit(&self, command: Command) -> Response {
        if let Err(response) = self.check_version(&command).await {
            return response;
        }
        let committing = tokio::time::timeout(RAFT_LIMIT, self.raft.client_write(command));
        match committing.await {
            Ok(Ok(written)) => self.response_to(written.data),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                not_leader(forward)
            }
            Ok(Err(error)) => Response::Unavailable { reason: error.to_string() },
            Err(_) => Response::Unavailable {
                reason: format!("the commit timed out after {} ms", RAFT_LIMIT.as_millis()),
            },
        }
    }

    fn response_to(&self, outcome: CommandResult) -> Response {
        match outcome {
            CommandResult::Nothing => {
                Response::Unavailable { reason: "the log entry was not a command".to_owned() }
            }
            CommandResult::Changed { epoch, applied } => Response::Applied { epoch, applied },
            CommandResult::Rejected(rejection) => Response::Rejected(rejection),
            CommandResult::Forgotten { epoch } => Response::Forgotten { epoch },
            CommandResult::Reserved { first, end } => Response::Reserved { first, end },
            CommandResult::ReserveRefused(refusal) => Response::ReserveRefused(refusal),
            CommandResult::LeaseHeld { proxy, incarnation, epoch } => {
                let ttl_ms = self.lease_ttl.as_millis() as u64;
                Response::LeaseGranted { proxy, incarnation, epoch, ttl_ms }
            }
            CommandResult::LeaseEnded => Response::LeaseEnded,
            CommandResult::LeaseRefused(refusal) => Response::LeaseRefused(refusal),
            CommandResult::Marked => Response::Marked,
            CommandResult::MarkRefused(refusal) => Response::MarkRefused(refusal),
            CommandResult::Planted(epoch) => Response::Planted { epoch },
        }
    }

    /// Renews a lease in memory, after a majority has confirmed this node's leadership.
    async fn renew(
        &self,
        proxy: ProxyId,
        instance: LeaseInstance,
        said: RenewalReport,
    ) -> Response {
        if let Err(response) = self.confirm_leadership().await {
            return response;
        }
        let term = self.raft.metrics().borrow_watched().current_term;
        // Read the state under the board's lock: a revocation is marked on the board before it can
        // change the state.
        let mut board = self.board.lock();
        board.lead(term);
        let held = self.machine.with_state(|state| state.holds(proxy, instance))
            && board.renew(Instant::now(), proxy, instance, said);
        if held {
            Response::LeaseHeld { proxy, ttl_ms: self.lease_ttl.as_millis() as u64 }
        } else {
            Response::LeaseRefused(LeaseRefusal::NotHeld { proxy })
        }
    }

    /// Linearizable read barrier: waits until a majority confirms this node's leadership and all
    /// previously acknowledged entries are applied. The error is the response to send.
    pub(crate) async fn confirm_leadership(&self) -> Result<(), Response> {
        match tokio::time::timeout(RAFT_LIMIT, self.raft.ensure_linearizable(ReadPolicy::ReadIndex))
            .await
        {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                Err(not_leader(forward))
            }
            Ok(Err(error)) => Err(Response::Unavailable { reason: error.to_string() }),
            Err(_) => Err(Response::Unavailable {
                reason: format!("no majority responded within {} ms", RAFT_LIMIT.as_millis()),
            }),
        }
    }
}

pub(crate) fn not_leader(forward: ForwardToLeader<MetaRaft>) -> Response {
    Response::NotLeader { leader: forward.leader_node.map(|node| node.addr) }
}
