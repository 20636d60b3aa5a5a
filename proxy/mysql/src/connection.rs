//! A control connection: runs statements, several per packet, and streams rows. It applies no
//! session settings of its own.

use crate::account::Endpoint;
use bytes::{Bytes, BytesMut};
use shardline_base::chain;
use shardline_binlog::Family;
use shardline_model::session_defaults;
use shardline_wire::{
    Capabilities, ErrPacket, OkPacket, Status, bulk,
    client::{self, Backend},
    column,
    command::code,
    response,
    row::TextRow,
    statement::{ParameterType, PrepareOk},
};
use std::time::Duration;

/// The default timeout for each packet of a response.
const PACKET_MAX: Duration = Duration::from_secs(300);

/// Maximum number of rows in a buffered response.
const ROWS_MAX: usize = 1_000_000;

/// Maximum size of a buffered response, in bytes.
const BYTES_MAX: usize = 256 << 20;

const OK: u8 = 0;

const ERR: u8 = 0xff;

const LOCAL_INFILE: u8 = 0xfb;

/// One row: `None` is NULL.
pub type Row = Vec<Option<Bytes>>;

/// The result of one statement.
#[derive(Debug, Default)]
pub struct QueryResult {
    /// The result set, if the statement returned one.
    pub rows: Vec<Row>,
    /// Rows matched by a write statement (`CLIENT_FOUND_ROWS`).
    pub affected: u64,
}

impl QueryResult {
    /// Returns column `place` of the first row as a string; `None` if NULL or absent.
    pub fn text(&self, place: usize) -> Option<String> {
        text(self.rows.first()?, place)
    }
}

/// Returns column `place` as a string; `None` if NULL or absent.
pub fn text(row: &Row, place: usize) -> Option<String> {
    Some(String::from_utf8_lossy(row.get(place)?.as_ref()?).into_owned())
}

/// The next item of a result set.
#[derive(Debug)]
pub enum NextRow {
    /// A row's payload.
    Row(Bytes),
    /// The end of the result set.
    End(Status),
}

/// Why a statement or a binlog stream failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The connection could not be opened, broke or timed out. A retry may succeed.
    #[error("the server is unreachable: {0}")]
    Lost(String),
    /// The server returned an error.
    #[error("{0}")]
    Refused(ErrPacket),
    /// The response violates the protocol or exceeds a limit.
    #[error("the server's response cannot be parsed")]
    Malformed,
    /// The server no longer has the requested binlog position.
    #[error("the binlog was purged before it was read: {0}")]
    Purged(String),
    /// The binlog exists but cannot be followed.
    #[error("cannot read the binlog: {0}")]
    Binlog(String),
}

pub(crate) fn connection_error(error: impl std::error::Error) -> Error {
    Error::Lost(chain(&error))
}

fn decode_row(payload: &Bytes) -> Result<Row, Error> {
    let values = TextRow::new(payload).map(|value| Ok(value?.map(|it| payload.slice_ref(it))));
    values.collect::<Result<Row, shardline_wire::DecodeError>>().map_err(|_| Error::Malformed)
}

fn refused(packet: &[u8]) -> Error {
    ErrPacket::decode(packet).map_or(Error::Malformed, Error::Refused)
}

/// An authenticated connection. Dropping it closes it, and the server rolls back.
#[derive(Debug)]
pub struct Connection {
    pub(crate) backend: Backend,
    endpoint: Box<Endpoint>,
    /// Timeout for each packet of a response.
    pub timeout: Duration,
}

impl Connection {
    /// Connects. `UPDATE` reports matched rows, not changed rows.
    pub async fn open(endpoint: &Endpoint) -> Result<Self, Error> {
        let mut options = endpoint.options.clone();
        options.capabilities = options
            .capabilities
            .union(Capabilities::FOUND_ROWS)
            .union(Capabilities::BULK_OPERATIONS);
        let backend = client::connect(&options).await.map_err(connection_error)?;
        if let Some(gate) = &endpoint.gate {
            gate().await.map_err(Error::Lost)?;
        }
        let mut connection =
            Self { backend, endpoint: Box::new(endpoint.clone()), timeout: PACKET_MAX };
        if !session_defaults::is_proxy(connection.version()) {
            connection.one(&session_defaults::internal_session()).await?;
        }
        Ok(connection)
    }

    /// Where it leads.
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Returns the name and the stored default of each column of a table in the default database.
    pub async fn stored_defaults(
        &mut self,
        table: &str,
    ) -> Result<Vec<(Bytes, Option<Bytes>)>, Error> {
        self.send(code::FIELD_LIST, &[table.as_bytes(), b"\0"].concat()).await?;
        let mut defaults = Vec::new();
        while let NextRow::Row(payload) = self.next_row().await? {
            let column =
                column::ColumnDefinition::decode_plain(&payload).map_err(|_| Error::Malformed)?;
            defaults.push((column.name, column.default.flatten()));
        }
        Ok(defaults)
    }

    /// Whether the server is MariaDB or MySQL.
    pub fn family(&self) -> Family {
        if self.backend.mariadb { Family::Mariadb } else { Family::Mysql }
    }

    /// Announces the end of an idle connection, which the caller then drops.
    pub fn quit(&self) {
        self.backend.connection.stream().try_quit();
    }

    /// Returns the server version from the handshake.
    pub fn version(&self) -> &str {
        &self.backend.server_version
    }

    async fn send(&mut self, code: u8, argument: &[u8]) -> Result<(), Error> {
        self.send_with(|out| {
            out.extend_from_slice(&[code]);
            out.extend_from_slice(argument);
        })
        .await
    }

    async fn send_with(&mut self, encode: impl FnOnce(&mut BytesMut)) -> Result<(), Error> {
        let connection = &mut self.backend.connection;
        connection.set_sequence(0);
        connection.queue_with(encode);
        connection.flush().await.map_err(connection_error)
    }

    /// Whether [`Connection::run_bulk`] works now: the server is MariaDB, and has not reached
    /// `max_prepared_stmt_count`.
    pub async fn can_run_bulk(&mut self) -> Result<bool, Error> {
        if !self.backend.capabilities.contains(Capabilities::BULK_OPERATIONS) {
            return Ok(false);
        }
        match self.prepare("DO 1").await {
            Ok(id) => self.send(code::STMT_CLOSE, &id.to_le_bytes()).await.map(|()| true),
            Err(Error::Refused(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Runs an INSERT or REPLACE with many rows of parameters, as [`bulk::encode`] takes them.
    pub async fn run_bulk(
        &mut self,
        sql: &str,
        types: &[ParameterType],
        rows: &[u8],
    ) -> Result<(), Error> {
        let id = self.prepare(sql).await?;
        self.send_with(|out| bulk::encode(id, types, rows, out)).await?;
        let result = self.head().await;
        self.send(code::STMT_CLOSE, &id.to_le_bytes()).await?;
        result?.map(drop).ok_or(Error::Malformed)
    }

    async fn prepare(&mut self, sql: &str) -> Result<u32, Error> {
        self.send(code::STMT_PREPARE, sql.as_bytes()).await?;
        let head = self.packet().await?;
        if head.first() == Some(&ERR) {
            return Err(refused(&head));
        }
        let prepared = PrepareOk::decode(&head).map_err(|_| Error::Malformed)?;
        for count in [prepared.parameters, prepared.columns].into_iter().filter(|it| *it > 0) {
            self.skip_definitions(count.into()).await?;
        }
        Ok(prepared.statement_id)
    }

    async fn skip_definitions(&mut self, count: usize) -> Result<(), Error> {
        let ends = usize::from(!self.backend.capabilities.deprecate_eof());
        for _ in 0..count + ends {
            self.packet().await?;
        }
        Ok(())
    }

    async fn packet(&mut self) -> Result<Bytes, Error> {
        let packet =
            tokio::time::timeout(self.timeout, self.backend.connection.read_packet()).await;
        let silent = || Error::Lost("no response".to_owned());
        packet.map_err(|_| silent())?.map_err(connection_error)
    }

    /// Runs one or more statements and returns their results. Execution stops at the first error.
    pub async fn run(&mut self, sql: &[u8]) -> Result<Vec<QueryResult>, Error> {
        self.send(code::QUERY, sql).await?;
        let mut answers = Vec::new();
        let mut room = (ROWS_MAX, BYTES_MAX);
        let mut may_have_committed = false;
        loop {
            let (answer, status) = match self.head().await? {
                Some(OkPacket { affected_rows, status, .. }) => {
                    may_have_committed |= !status.contains(Status::IN_TRANS);
                    (QueryResult { rows: Vec::new(), affected: affected_rows }, status)
                }
                None => self.read_rows(&mut room).await?,
            };
            answers.push(answer);
            if !status.contains(Status::MORE_RESULTS) {
                break;
            }
        }

        if may_have_committed {
            self.confirm_commit().await?;
        }
        Ok(answers)
    }

    /// A MySQL server that shuts down sends OK for commits that no replica has, but answers no ping.
    async fn confirm_commit(&mut self) -> Result<(), Error> {
        if self.backend.mariadb || session_defaults::is_proxy(self.version()) {
            return Ok(());
        }
        self.send(code::PING, &[]).await?;
        // An error from the server must not pass for a rejection of the statement.
        match self.head().await {
            Err(Error::Refused(error)) => Err(Error::Lost(error.to_string())),
            answered => answered.map(drop),
        }
    }

    /// Runs one statement and returns its result.
    pub async fn one(&mut self, sql: &str) -> Result<QueryResult, Error> {
        let mut answers = self.run(sql.as_bytes()).await?;
        answers.pop().ok_or(Error::Malformed)
    }

    async fn read_rows(
        &mut self,
        room: &mut (usize, usize),
    ) -> Result<(QueryResult, Status), Error> {
        let mut answer = QueryResult::default();
        loop {
            match self.next_row().await? {
                NextRow::End(status) => return Ok((answer, status)),
                NextRow::Row(payload) => {
                    let rows = room.0.checked_sub(1);
                    let bytes = room.1.checked_sub(payload.len());
                    let (Some(rows), Some(bytes)) = (rows, bytes) else {
                        return Err(Error::Malformed);
                    };
                    *room = (rows, bytes);
                    answer.rows.push(decode_row(&payload)?);
                }
            }
        }
    }

    /// Reads the start of a response. Returns the OK packet, or `None` if rows follow.
    async fn head(&mut self) -> Result<Option<OkPacket>, Error> {
        let head = self.packet().await?;
        match head.first() {
            Some(&OK) => {
                let ok = OkPacket::decode(&head, self.backend.capabilities);
                Ok(Some(ok.map_err(|_| Error::Malformed)?))
            }
            Some(&ERR) => Err(refused(&head)),
            Some(&LOCAL_INFILE) | None => Err(Error::Malformed),
            Some(_) => {
                let count = column::decode_count(&head).map_err(|_| Error::Malformed)?;
                self.skip_definitions(count).await.map(|()| None)
            }
        }
    }

    /// Sends a statement whose rows are then read one by one.
    pub async fn start_rows(&mut self, sql: impl AsRef<[u8]>) -> Result<(), Error> {
        self.send(code::QUERY, sql.as_ref()).await?;
        match self.head().await? {
            None => Ok(()),
            Some(_) => Err(Error::Malformed),
        }
    }

    /// Reads the next row; `None` at the end of the result set.
    pub async fn next_values(&mut self) -> Result<Option<Row>, Error> {
        match self.next_row().await? {
            NextRow::Row(payload) => decode_row(&payload).map(Some),
            NextRow::End(_) => Ok(None),
        }
    }

    /// Reads the next raw row, or the end of the result set.
    pub async fn next_row(&mut self) -> Result<NextRow, Error> {
        let payload = self.packet().await?;
        if payload.first() == Some(&ERR) {
            return Err(refused(&payload));
        }
        let capabilities = self.backend.capabilities;
        if response::ends_rows(&payload, capabilities) {
            let end = response::decode_rows_end(&payload, capabilities);
            let end = end.map_err(|_| Error::Malformed)?;
            return Ok(NextRow::End(end.status));
        }
        Ok(NextRow::Row(payload))
    }
}
