//! The ways in which a statement can fail.

use super::SqlError;
use shardline_backend::{
    BackendError,
    state::{LiteralError, StateError},
};
use shardline_base::chain;
use shardline_wire::{ErrPacket, connection::ConnectionError};
use std::time::Duration;

/// Why a statement produced no result.
#[derive(Debug)]
pub enum Failure {
    /// The error is sent to the client, and the session continues.
    Sql(SqlError),
    /// The server's error was already forwarded to the client, and the session continues.
    Forwarded,
    /// The session ends.
    Client(ClientLost),
}

impl From<SqlError> for Failure {
    fn from(error: SqlError) -> Self {
        Failure::Sql(error)
    }
}

/// The proxy's own settings are valid, and few.
macro_rules! internal_error {
    ($($source:ty),*) => {$(
        impl From<$source> for SqlError {
            fn from(error: $source) -> Self {
                SqlError::internal(error.to_string())
            }
        }

        impl From<$source> for Failure {
            fn from(error: $source) -> Self {
                Failure::Sql(error.into())
            }
        }
    )*};
}
internal_error!(StateError, LiteralError);

impl From<ClientLost> for Failure {
    fn from(lost: ClientLost) -> Self {
        Failure::Client(lost)
    }
}

/// A classified backend error, independent of what the statement was doing.
#[derive(Debug)]
pub enum BackendFailure {
    /// The error to report; the connection, if any, is still good or was never used.
    Told(SqlError),
    /// The connection broke while a command was in flight.
    Lost(String),
}

impl From<SqlError> for BackendFailure {
    fn from(error: SqlError) -> Self {
        BackendFailure::Told(error)
    }
}

impl From<BackendError> for BackendFailure {
    fn from(error: BackendError) -> Self {
        let told = match &error {
            BackendError::Server { error, .. } | BackendError::Restore { error, .. } => {
                server_error(error)
            }
            BackendError::Broken { .. }
            | BackendError::Answer { .. }
            | BackendError::Unexpected { .. } => return BackendFailure::Lost(chain(&error)),
            BackendError::UnknownShard { shard } => {
                SqlError::shard_unreachable(&shard.to_string(), "it is not in the catalog")
            }
            BackendError::Down { name, reason, .. } => SqlError::shard_unreachable(name, reason),
            BackendError::Connect { name, address, reason, .. } => {
                SqlError::shard_unreachable(name, &format!("{address}: {reason}"))
            }
            BackendError::QueueFull { name, .. } | BackendError::CheckoutTimeout { name, .. } => {
                SqlError::shard_busy(name, &error.to_string())
            }
            BackendError::NotRestorable { .. } => SqlError::internal(chain(&error)),
        };
        BackendFailure::Told(told)
    }
}

/// Converts a backend's ERR packet to the error for the client.
pub fn server_error(error: &ErrPacket) -> SqlError {
    SqlError::from_server(error.code, error.sql_state, error.message.to_vec())
}

impl BackendFailure {
    /// Returns a human-readable description of the failure.
    pub fn into_reason(self) -> String {
        match self {
            Self::Told(error) => error.message_text(),
            Self::Lost(reason) => reason,
        }
    }
}

/// Why the client connection has ended.
#[derive(Debug, thiserror::Error)]
pub enum ClientLost {
    /// The connection failed or was closed.
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    /// A write to the client timed out.
    #[error("the client read no data for {} s", WRITE_TIMEOUT.as_secs())]
    Stuck,
    /// KILL CONNECTION.
    #[error("the connection was killed")]
    Killed,
    /// A shard was lost in the middle of a packet of its result.
    #[error("a result was cut off in the middle of a packet")]
    ResultBroken,
    /// The client was idle for too long.
    #[error("the session was idle for too long")]
    Idle,
    /// A server closed a connection with state that cannot be restored, such as named locks.
    #[error("session state was lost when a shard connection closed")]
    StateLost,
    /// The client was already sent an error that explains the disconnect.
    #[error("the session was closed after sending an error to the client")]
    Told,
    /// COM_QUIT, or RELEASE after COMMIT.
    #[error("the client quit")]
    Quit,
}

/// A client that accepts no bytes for this long is disconnected.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
