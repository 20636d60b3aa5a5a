//! The connection that this crate needs from its caller.

pub use shardline_mysql::account::Endpoint;
pub use shardline_mysql::connection::Row;
use shardline_mysql::connection::{self, Connection};

/// One session on a database server, not on a proxy, with the client character set utf8mb4.
pub trait Query: Send {
    /// Why a statement failed.
    type Error: Send;

    /// Runs one statement and returns its rows, if any.
    fn query(&mut self, sql: &[u8]) -> impl Future<Output = Result<Vec<Row>, Self::Error>> + Send;

    /// Where to open another connection to the same server, for what no statement shows.
    fn endpoint(&self) -> Option<Endpoint> {
        None
    }
}

impl Query for Connection {
    type Error = connection::Error;

    async fn query(&mut self, sql: &[u8]) -> Result<Vec<Row>, Self::Error> {
        Ok(self.run(sql).await?.pop().unwrap_or_default().rows)
    }

    fn endpoint(&self) -> Option<Endpoint> {
        Some(Connection::endpoint(self).clone())
    }
}

/// Why a definition could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError<E> {
    /// A statement failed.
    #[error(transparent)]
    Query(#[from] E),
    /// The server's responses do not give an exact definition.
    #[error("cannot read the exact definition of {table}: {reason}")]
    Inexact {
        /// The quoted and qualified table name.
        table: String,
        /// What is missing.
        reason: String,
    },
}

impl<E: std::fmt::Display> ReadError<E> {
    /// Returns a statement's own error, or what `inexact` makes of the message.
    pub fn into_error(self, inexact: impl FnOnce(String) -> E) -> E {
        match self {
            Self::Query(error) => error,
            Self::Inexact { .. } => inexact(self.to_string()),
        }
    }
}

/// The bytes of a column; empty for NULL.
pub(crate) fn bytes(row: &Row, index: usize) -> &[u8] {
    row.get(index).and_then(Option::as_deref).unwrap_or_default()
}

/// The text of a column; empty for NULL.
pub(crate) fn text(row: &Row, index: usize) -> String {
    String::from_utf8_lossy(bytes(row, index)).into_owned()
}
