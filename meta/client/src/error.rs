//! Client errors. Each message names the failed operation and, where known, the endpoints.

use crate::{
    TlsError,
    rpc::{LeaseRefusal, MarkRefusal, Rejection, ReserveRefusal},
};
use shardline_model::id::Epoch;

/// An operation got no usable response from the leader.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// No leader responded in time. The operation may or may not have been applied.
    #[error(
        "cannot {operation}: no leader of the metadata service at {endpoints} responded within \
         {waited_ms} ms ({last}); if this was a change, its outcome is unknown"
    )]
    Unavailable {
        /// The operation that failed.
        operation: &'static str,
        /// The endpoints that were tried.
        endpoints: String,
        /// Time waited, in milliseconds.
        waited_ms: u64,
        /// The error of the last attempt.
        last: String,
    },
    /// The service refused the request; retrying will not help.
    #[error("cannot {operation}: the metadata service at {endpoints} refused: {reason}")]
    Refused {
        /// The operation that failed.
        operation: &'static str,
        /// The endpoints that were tried.
        endpoints: String,
        /// The reason for the refusal.
        reason: String,
    },
    /// The process is stopping.
    #[error("cannot {operation}: the metadata client is shutting down")]
    Stopping {
        /// The operation that failed.
        operation: &'static str,
    },
}

/// [`crate::MetaClient::connect`] failed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// No endpoint was configured.
    #[error("no metadata service endpoint is configured")]
    NoEndpoint,
    /// TLS cannot be set up.
    #[error("cannot set up TLS for the metadata service")]
    Tls(#[source] TlsError),
    /// No leader sent a catalog in time.
    #[error(transparent)]
    Call(CallError),
}

/// [`crate::MetaClient::propose`] failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ProposeError {
    /// The change is invalid for the current catalog. Nothing was changed.
    #[error(transparent)]
    Rejected(Rejection),
    /// Too many changes followed the first attempt to determine whether it was applied.
    #[error("cannot determine whether the catalog change was applied; check before retrying")]
    OutcomeForgotten,
    /// The change was applied, but this process has not received it yet.
    #[error(
        "the catalog change was applied as epoch {epoch}, but this process did not receive it \
         within {waited_ms} ms"
    )]
    NotYetHere {
        /// The epoch that the change created.
        epoch: Epoch,
        /// Time waited, in milliseconds.
        waited_ms: u64,
    },
    /// The call to the service failed.
    #[error(transparent)]
    Call(#[from] CallError),
}

/// [`crate::MetaClient::reserve`] failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReserveError {
    /// The service refused the reservation.
    #[error(transparent)]
    Refused(ReserveRefusal),
    /// The call to the service failed.
    #[error(transparent)]
    Call(#[from] CallError),
}

/// [`crate::MetaClient::lease`] failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseError {
    /// The service refused the lease.
    #[error(transparent)]
    Refused(LeaseRefusal),
    /// The call to the service failed.
    #[error(transparent)]
    Call(#[from] CallError),
}

/// [`crate::MetaClient::mark_fenced`] or [`crate::MetaClient::mark_swept`] failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MarkError {
    /// The incarnation is not in the required state.
    #[error(transparent)]
    Refused(MarkRefusal),
    /// The call to the service failed.
    #[error(transparent)]
    Call(#[from] CallError),
}
