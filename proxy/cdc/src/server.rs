//! A connection to a shard's primary whose errors name the shard.

use crate::{CdcError, ClusterBinlog};
use data_encoding::HEXLOWER;
use shardline_model::id::ShardId;
use shardline_mysql::{
    account::endpoint,
    connection::{self, Connection, QueryResult, Row},
};
use std::time::Duration;

/// Timeout for connecting and for each packet of statements.
const TIMEOUT: Duration = Duration::from_secs(15);

/// A connection to a shard's primary. It never reconnects: a failover closes it.
#[derive(Debug)]
pub struct Primary {
    /// The shard's name.
    pub name: String,
    /// The connection.
    pub connection: Connection,
}

impl ClusterBinlog {
    /// Connects to a shard's primary.
    ///
    /// # Errors
    /// The shard is unreachable, or its primary is being replaced.
    pub async fn connect(&self, shard: ShardId) -> Result<Primary, CdcError> {
        let found = self.meta.catalog().shards.get(&shard).cloned();
        let found =
            found.ok_or_else(|| CdcError::Unavailable(format!("shard {shard} was removed")))?;
        let name = found.name.clone();
        let connection =
            timed(&name, Connection::open(&endpoint(&found.primary, &self.account))).await?;
        let mut primary = Primary { name, connection };
        // The account may be exempt from `read_only`, and a write would make a replica diverge.
        let sql = "SET NAMES utf8mb4, autocommit = 1, completion_type = 0; SELECT @@read_only + 0";
        if primary.run(sql).await?.text(0).as_deref() != Some("0") {
            return Err(CdcError::Unavailable(format!(
                "the primary of shard {} is read-only",
                found.name
            )));
        }
        Ok(primary)
    }
}

impl Primary {
    /// Runs statements, and returns the result of the last one.
    pub async fn run(&mut self, sql: &str) -> Result<QueryResult, CdcError> {
        timed(&self.name, self.connection.one(sql)).await
    }
}

async fn timed<T>(
    shard: &str,
    work: impl Future<Output = Result<T, connection::Error>>,
) -> Result<T, CdcError> {
    let late =
        |_| Err(connection::Error::Lost(format!("no response within {} s", TIMEOUT.as_secs())));
    let done = tokio::time::timeout(TIMEOUT, work).await.unwrap_or_else(late);
    done.map_err(|error| CdcError::Shard { shard: shard.to_owned(), error })
}

/// Returns a column as a number; 0 for NULL.
pub fn number(row: &Row, column: usize) -> u64 {
    connection::text(row, column).and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Formats bytes as a literal that no session setting can reinterpret.
pub fn hex(bytes: &[u8]) -> String {
    format!("x'{}'", HEXLOWER.encode(bytes))
}
