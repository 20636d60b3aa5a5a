//! The control connection to one of a move's servers, whose errors name that side of the move. The
//! caller chooses the session settings; sessions that write rows use [`WRITING`].

use crate::error::{MoveError, Side};
use shardline_binlog::Family;
use shardline_codec::{
    Query, ReadError, Row,
    definition::{TableSchema, read_table},
};
use shardline_model::time_zone_log;
use shardline_mysql::{
    account::Endpoint,
    connection::{Connection, NextRow, QueryResult},
};

const SETTINGS: &str = "configuring the session";

/// Settings for sessions that write rows. The SQL mode is not strict, because existing rows may
/// violate the current modes; checksums verify that every value arrived intact.
pub(crate) const WRITING: &str = "SET NAMES utf8mb4; \
    SET SESSION sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO', time_zone = '+00:00', \
    foreign_key_checks = 0, unique_checks = 1, innodb_lock_wait_timeout = 20; \
    SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";
/// Settings for sessions that read rows unconverted, in each column's own character set.
pub(crate) const READING: &str = "SET NAMES utf8mb4; \
    SET SESSION sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO', time_zone = '+00:00', \
    character_set_results = binary, net_write_timeout = 600; \
    SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";

/// An authenticated connection. Dropping it closes it, and the server rolls back.
#[derive(Debug)]
pub(crate) struct Session {
    side: Side,
    pub(crate) connection: Connection,
    /// Whether it writes on a server that has the [`time_zone_log`].
    pub(crate) can_log_time_zone: bool,
}

impl Query for Session {
    type Error = MoveError;

    async fn query(&mut self, sql: &[u8]) -> Result<Vec<Row>, MoveError> {
        Ok(self.run("reading a table", sql).await?.pop().unwrap_or_default().rows)
    }

    fn endpoint(&self) -> Option<Endpoint> {
        Some(self.connection.endpoint().clone())
    }
}

pub(crate) fn unreadable(error: ReadError<MoveError>) -> MoveError {
    match error {
        ReadError::Query(error) => error,
        ReadError::Inexact { table, reason } => MoveError::Row { table, reason },
    }
}

impl Session {
    /// Runs a statement of our own. An `ALTER TABLE` keeps the table's defaults.
    pub(crate) async fn change_schema(
        &mut self,
        what: &'static str,
        sql: &str,
    ) -> Result<(), MoveError> {
        let sql =
            shardline_codec::definition::keeping_defaults(self, sql).await.map_err(unreadable)?;
        self.one(what, &sql).await.map(drop)
    }

    /// Connects and applies `settings`.
    pub(crate) async fn open(
        side: Side,
        endpoint: &Endpoint,
        settings: &str,
    ) -> Result<Self, MoveError> {
        let connection = Connection::open(endpoint).await;
        let connection = connection.map_err(|error| MoveError::of(side, SETTINGS, error))?;
        let mut session = Self { side, connection, can_log_time_zone: false };
        session.run(SETTINGS, settings.as_bytes()).await?;
        if settings == WRITING {
            session.begin_writing().await?;
        }
        Ok(session)
    }

    /// Fails on a read-only server, such as a demoted primary: the account may bypass `read_only`.
    async fn begin_writing(&mut self) -> Result<(), MoveError> {
        if self.family() == Family::Mariadb {
            // An existing row may violate a CHECK constraint that was added later.
            // Nor need its table pass the strict checks of a new one.
            self.one(SETTINGS, "SET check_constraint_checks = 0, innodb_strict_mode = 0").await?;
        }
        self.require_writable().await?;

        if self.family() == Family::Mysql {
            // Proxies create it too, and warn if the account cannot.
            if !self.succeeds(time_zone_log::CHECK_SETUP).await? {
                for sql in time_zone_log::setup() {
                    self.succeeds(&sql).await?;
                }
            }
            self.can_log_time_zone = self.succeeds(time_zone_log::CHECK_SETUP).await?;
        }
        Ok(())
    }

    async fn succeeds(&mut self, sql: &str) -> Result<bool, MoveError> {
        match self.one(SETTINGS, sql).await {
            Err(MoveError::Refused { .. }) => Ok(false),
            done => done.map(|_| true),
        }
    }

    /// Lets MySQL's replicas compute the generated columns of the transaction's next rows in its zone.
    pub(crate) async fn log_time_zone(&mut self) -> Result<(), MoveError> {
        if self.can_log_time_zone {
            self.one("logging the time zone", time_zone_log::CALL).await?;
        }
        Ok(())
    }

    /// Fails if the server is read-only, or has restarted since the session was opened.
    pub(crate) async fn require_writable(&mut self) -> Result<(), MoveError> {
        let read_only = self.one(SETTINGS, "SELECT @@global.read_only").await?.text(0);
        match read_only.as_deref() {
            Some(value) if !shardline_wire::variable::is_on(value) => Ok(()),
            Some(_) | None => Err(MoveError::ReadOnly { side: self.side }),
        }
    }

    /// Reads a table's exact definition.
    pub(crate) async fn read_table(
        &mut self,
        database: &str,
        table: &str,
    ) -> Result<TableSchema, MoveError> {
        read_table(self, database, table).await.map_err(unreadable)
    }

    pub(crate) fn family(&self) -> Family {
        self.connection.family()
    }

    pub(crate) fn version(&self) -> &str {
        self.connection.version()
    }

    /// [`Connection::run`]. Here and below, `what` names the step in error messages.
    pub(crate) async fn run(
        &mut self,
        what: &'static str,
        sql: &[u8],
    ) -> Result<Vec<QueryResult>, MoveError> {
        self.connection.run(sql).await.map_err(|error| MoveError::of(self.side, what, error))
    }

    pub(crate) async fn one(
        &mut self,
        what: &'static str,
        sql: &str,
    ) -> Result<QueryResult, MoveError> {
        self.connection.one(sql).await.map_err(|error| MoveError::of(self.side, what, error))
    }

    pub(crate) async fn start_rows(
        &mut self,
        what: &'static str,
        sql: &str,
    ) -> Result<(), MoveError> {
        self.connection.start_rows(sql).await.map_err(|error| MoveError::of(self.side, what, error))
    }

    pub(crate) async fn next_row(&mut self, what: &'static str) -> Result<NextRow, MoveError> {
        self.connection.next_row().await.map_err(|error| MoveError::of(self.side, what, error))
    }
}
