//! Why a step of an import failed. No message contains a credential.

use shardline_meta_client::{ProposeError, RejectionKind};
use shardline_mysql::connection;

/// The result of a step.
pub type Result<T, E = ImportError> = std::result::Result<T, E>;

/// An error of an import.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// A server is unreachable or has rejected a statement.
    #[error("{server}: {error}")]
    Server {
        /// The server, as operators know it.
        server: String,
        /// The cause.
        error: connection::Error,
    },
    /// The metadata service is unavailable or has rejected a change.
    #[error("cannot record the import's state: {0}")]
    Metadata(String),
    /// Another process has changed the record first.
    #[error("the import's state has changed meanwhile")]
    Superseded,
    /// The step is impossible until an operator acts. The text says how.
    #[error("{0}")]
    Blocked(String),
    /// The follower would overwrite what only the old server has in this table.
    #[error(
        "a client may have changed {0} on the old server, which therefore no longer follows the \
         cluster; point that client at Shardline and repeat its writes there, then run \
         `shardline import verify --repair`, which discards them on the old server"
    )]
    DirectWrites(String),
    /// Another error, and what was being done.
    #[error("cannot {0}: {1}")]
    While(String, Box<ImportError>),
}

impl ImportError {
    /// The error number, if a server has rejected a statement.
    pub(crate) fn code(&self) -> Option<u16> {
        match self {
            Self::Server { error: connection::Error::Refused(packet), .. } => Some(packet.code),
            Self::While(_, error) => error.code(),
            _ => None,
        }
    }

    /// Whether the statement itself was rejected, so that a retry would fail too.
    pub(crate) fn is_rejection(&self) -> bool {
        // Lock waits, deadlocks, kills, a shutdown, a read-only server, and Shardline's own range.
        let is_transient = |code| matches!(code, 1053 | 1205 | 1213 | 1290 | 1317 | 1927 | 9000..);
        self.code().is_some_and(|code| !is_transient(code))
    }

    pub(crate) fn is_direct_write(&self) -> bool {
        match self {
            Self::While(_, error) => error.is_direct_write(),
            _ => matches!(self, Self::DirectWrites(_)),
        }
    }

    pub(crate) fn during(self, action: impl Into<String>) -> Self {
        match self {
            Self::Superseded => self,
            error => Self::While(action.into(), Box::new(error)),
        }
    }
}

impl From<ProposeError> for ImportError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Rejected(why) if why.kind == RejectionKind::Moved => Self::Superseded,
            error => Self::Metadata(shardline_base::chain(&error)),
        }
    }
}
