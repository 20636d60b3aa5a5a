//! Errors of the cluster binlog.

use shardline_mysql::connection;

/// Why the cluster binlog cannot be written or read.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CdcError {
    /// A shard's primary failed.
    #[error("shard {shard}: {error}")]
    Shard {
        /// The shard's name.
        shard: String,
        /// What failed.
        error: connection::Error,
    },
    /// Something is missing or late. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The request or the stored data is invalid. A reader gets error 1236.
    #[error("{0}")]
    Invalid(String),
}

impl CdcError {
    /// The error for a binlog that was disabled during an operation.
    pub fn disabled() -> Self {
        Self::Invalid("the cluster binlog was disabled".to_owned())
    }

    /// Whether a server reported a missing database or table.
    pub fn is_missing_table(&self) -> bool {
        let Self::Shard { error: connection::Error::Refused(error), .. } = self else {
            return false;
        };
        matches!(error.code, 1049 | 1146)
    }
}
