//! A session on the server that is dumped. Results are not converted to a character set.

use super::{DumpPosition, SESSION_LOCK};
use crate::{engines, logical::session::Session};
use shardline_admin::{error::OperationError, server::place};
use shardline_binlog::{Family, Position};
use shardline_codec::{
    ReadError, Row,
    definition::{TableSchema, read_table},
};
use shardline_model::{catalog::ServerAddress, er};
use shardline_mysql::{
    account::{Account, endpoint},
    connection::{Connection, Error, text},
};
use std::{fmt::Display, time::Duration};

/// ER_BAD_DB_ERROR and ER_NO_SUCH_TABLE.
const NOT_FOUND: [u16; 2] = [er::BAD_DB_ERROR, er::NO_SUCH_TABLE];
/// How long a statement may wait for a metadata lock, in seconds.
const LOCK_WAIT_S: u64 = 120;
/// How long a response may take, and how long the server waits for a slow sink.
const STALL_MAX: Duration = Duration::from_secs(3_600);
/// How long one session may idle while the other reads.
const IDLE_MAX: Duration = Duration::from_secs(7 * 86_400);

pub(super) struct Source {
    address: ServerAddress,
    account: Account,
    pub(super) connection: Connection,
    /// The connection that keeps writers off the nontransactional tables.
    table_locks: Option<Connection>,
}

impl Source {
    pub(super) async fn open(
        address: &ServerAddress,
        account: &Account,
    ) -> Result<Self, OperationError> {
        let server = endpoint(address, account);
        let mut connection =
            Connection::open(&server).await.map_err(|error| failed(address, error))?;
        connection.timeout = STALL_MAX;
        let opened = super::memory_tables::open_all(&mut connection, &server).await;
        opened.map_err(|error| failed(address, error))?;
        // MariaDB would log the savepoints of a snapshot that has used a temporary table.
        let settings = format!(
            "{}, character_set_results = binary, sql_log_bin = 0, lock_wait_timeout = {LOCK_WAIT_S}, \
             net_write_timeout = {}, wait_timeout = {}; \
             SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ; \
             DO GET_LOCK(CONCAT('{SESSION_LOCK}', CONNECTION_ID()), 0)",
            shardline_codec::SESSION,
            STALL_MAX.as_secs(),
            IDLE_MAX.as_secs()
        );
        let mut source = Self {
            address: address.clone(),
            account: account.clone(),
            connection,
            table_locks: None,
        };
        source.rows(&settings).await?;
        Ok(source)
    }

    /// Opens another session on the same server.
    pub(super) async fn session(&self) -> Result<Session, OperationError> {
        Session::on_server(&self.address, &self.account).await
    }

    pub(super) fn failed(&self, reason: impl Display) -> OperationError {
        failed(&self.address, reason)
    }

    pub(super) async fn rows(&mut self, sql: &str) -> Result<Vec<Row>, OperationError> {
        let result = self.connection.one(sql).await;
        result.map(|result| result.rows).map_err(|error| self.failed(error))
    }

    /// The first row of a statement that must return one.
    pub(super) async fn row(&mut self, sql: &str) -> Result<Row, OperationError> {
        let row = self.rows(sql).await?.into_iter().next();
        row.ok_or_else(|| self.failed(format!("{sql} returned no row")))
    }

    /// The first `N` columns of each row; NULL is empty.
    pub(super) async fn texts<const N: usize>(
        &mut self,
        sql: &str,
    ) -> Result<Vec<[String; N]>, OperationError> {
        Ok(self.rows(sql).await?.iter().map(texts).collect())
    }

    pub(super) async fn table(
        &mut self,
        database: &str,
        name: &str,
    ) -> Result<TableSchema, OperationError> {
        let read = read_table(&mut self.connection, database, name).await;
        read.map_err(|error| {
            let advice = match &error {
                ReadError::Query(Error::Refused(error)) => engines::advice(error.code),
                _ => "",
            };
            self.failed(format!("table {database}.{name}: {error}{advice}"))
        })
    }

    pub(super) async fn table_if_exists(
        &mut self,
        database: &str,
        name: &str,
    ) -> Result<Option<TableSchema>, OperationError> {
        match read_table(&mut self.connection, database, name).await {
            Err(ReadError::Query(Error::Refused(error))) if NOT_FOUND.contains(&error.code) => {
                Ok(None)
            }
            read => read.map(Some).map_err(|error| self.failed(error)),
        }
    }

    /// Unlike LOCK TABLES, this lets readers pass the writers that wait.
    async fn lock_tables(&mut self, tables: &[String]) -> Result<(), OperationError> {
        if !tables.is_empty() {
            let mut locker = Self::open(&self.address, &self.account).await?;
            locker.rows(&format!("FLUSH TABLES {} WITH READ LOCK", tables.join(", "))).await?;
            self.table_locks = Some(locker.connection);
        }
        Ok(())
    }

    pub(super) fn unlock_tables(&mut self) {
        self.table_locks = None;
    }

    /// Starts a transaction, and returns the binlog position of its snapshot. The `locked` tables
    /// stay as they are at that position until [`Source::unlock_tables`].
    pub(super) async fn start_snapshot(
        &mut self,
        locked: &[String],
    ) -> Result<DumpPosition, OperationError> {
        const START: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
        self.unlock_tables();
        let position = match self.connection.family() {
            Family::Mariadb => {
                self.lock_tables(locked).await?;
                let status = format!("{START}; SHOW STATUS LIKE 'binlog_snapshot_%'");
                match &self.texts(&status).await?[..] {
                    [[_, file], [_, offset]] => (offset.parse().ok())
                        .map(|offset| DumpPosition::At(Position { file: file.clone(), offset })),
                    _ => None,
                }
            }
            // The first FLUSH waits for long queries, without blocking all commits meanwhile.
            Family::Mysql => {
                self.rows("FLUSH LOCAL TABLES; FLUSH TABLES WITH READ LOCK").await?;
                self.lock_tables(locked).await?;
                let start = format!(
                    "{START}; SET @executed = @@global.gtid_executed; UNLOCK TABLES; SELECT @executed"
                );
                let [executed] = texts(&self.row(&start).await?);
                executed.parse().ok().map(DumpPosition::Had)
            }
        };
        position.ok_or_else(|| self.failed("it reports no binlog position"))
    }
}

/// The first `N` columns of a row; NULL is empty.
pub(super) fn texts<const N: usize>(row: &Row) -> [String; N] {
    std::array::from_fn(|at| text(row, at).unwrap_or_default())
}

fn failed(server: &ServerAddress, reason: impl Display) -> OperationError {
    OperationError::failed("dump", format!("cannot dump {}: {reason}", place(server)))
}
