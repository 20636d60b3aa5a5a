//! Why a distributed write cannot begin. The proxy maps these to MySQL error numbers.

/// Why a distributed write cannot begin.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TxnError {
    /// The database does not exist.
    #[error("unknown database '{0}'")]
    UnknownDatabase(String),
    /// The guard of a database was not raised in time. The second field is what it waits for.
    #[error("distributed writes are not enabled yet in database '{0}': {1}")]
    GuardNotRaised(String, String),
    /// The named shard is unreachable, for the given reason.
    #[error("shard {0} is unreachable: {1}")]
    Unreachable(String, String),
    /// A write to a table could not be compensated: the reason, and what to do.
    #[error("{0}. {1}")]
    NotUndoable(String, &'static str),
}
