//! A raw protocol connection that sends client commands and records the shape of each response.

use anyhow::{Context, Result, bail, ensure};
use bytes::{Bytes, BytesMut};
use shardline_wire::{
    Capabilities, Status,
    client::{Address, Backend, ConnectOptions, connect},
    column::{ColumnDefinition, decode_count},
    command::{Command, code},
    response::{self, ErrPacket, OkPacket, decode_rows_end, ends_rows},
    statement::{Parameter, ParameterType, PrepareOk, encode_execute},
    value::ColumnType,
};
use std::fmt;

/// The test user. It has no password, so COM_CHANGE_USER needs no challenge.
pub(crate) const USER: &str = "app";
/// Upper bound on the number of packets in a response.
const PACKETS_MAX: usize = 200_000;

/// A column as its client sees it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Column {
    pub(crate) name: String,
    kind: ColumnType,
    unsigned: bool,
}

impl fmt::Debug for Column {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.unsigned { " unsigned" } else { "" };
        write!(f, "{} {:?}{sign}", self.name, self.kind)
    }
}

impl From<ColumnDefinition> for Column {
    fn from(column: ColumnDefinition) -> Self {
        let name = String::from_utf8_lossy(&column.name).into_owned();
        Self { name, kind: column.kind, unsigned: column.unsigned() }
    }
}

/// One result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Success, with the number of affected rows.
    Done { affected: u64 },
    /// A result set.
    Rows { columns: Vec<Column>, rows: usize },
    /// A line of text.
    Text,
    /// An error.
    Error { number: u16, message: String },
}

pub(crate) struct Peer {
    backend: Backend,
    statement: u32,
}

impl Peer {
    /// Connects over TCP.
    pub(crate) async fn connect(port: u16, database: Option<&str>) -> Result<Self> {
        let mut options = ConnectOptions::new(Address::Tcp("127.0.0.1".into(), port), USER);
        options.database = database.map(str::to_owned);
        options.capabilities = Capabilities::CLIENT | Capabilities::CONNECT_WITH_DB;
        let backend = connect(&options).await.context("logging in")?;
        Ok(Self { backend, statement: 0 })
    }

    /// Returns the connection id, as used by KILL.
    pub(crate) fn number(&self) -> u32 {
        self.backend.connection_id
    }

    async fn send(&mut self, payload: &[u8]) -> Result<()> {
        let connection = &mut self.backend.connection;
        connection.set_sequence(0);
        connection.queue_packet(payload);
        Ok(connection.flush().await?)
    }

    async fn command(&mut self, command: Command<'_>) -> Result<()> {
        let mut payload = BytesMut::new();
        command.encode(&mut payload);
        self.send(&payload).await
    }

    async fn read(&mut self) -> Result<Bytes> {
        Ok(self.backend.connection.read_packet().await?)
    }

    /// Sends COM_QUERY and returns the shape of each result.
    pub(crate) async fn query(&mut self, sql: &str) -> Result<Vec<Shape>> {
        self.command(Command::Query(sql.as_bytes())).await?;
        self.results().await
    }

    /// COM_INIT_DB.
    pub(crate) async fn use_database(&mut self, name: &str) -> Result<Vec<Shape>> {
        self.command(Command::InitDb(name.as_bytes())).await?;
        self.results().await
    }

    /// COM_FIELD_LIST.
    pub(crate) async fn field_list(&mut self, table: &str) -> Result<Vec<Shape>> {
        self.command(Command::FieldList { table: table.as_bytes(), pattern: b"" }).await?;
        let mut columns = Vec::new();
        for _ in 0..PACKETS_MAX {
            let packet = self.read().await?;
            if packet.first() == Some(&response::ERR) {
                return Ok(vec![error(&packet)?]);
            }
            if ends_rows(&packet, self.backend.capabilities) {
                return Ok(vec![Shape::Rows { columns, rows: 0 }]);
            }
            columns.push(ColumnDefinition::decode(&packet)?.into());
        }
        bail!("too many columns")
    }

    /// COM_STATISTICS.
    pub(crate) async fn statistics(&mut self) -> Result<Vec<Shape>> {
        self.command(Command::Statistics).await?;
        let packet = self.read().await?;
        let failed = packet.first() == Some(&response::ERR);
        Ok(vec![if failed { error(&packet)? } else { Shape::Text }])
    }

    /// COM_CHANGE_USER to the same user in another database.
    pub(crate) async fn change_user(&mut self, database: &str) -> Result<Vec<Shape>> {
        let mut payload = vec![code::CHANGE_USER];
        payload.extend(USER.as_bytes());
        // No response to the challenge, the database, the character set.
        payload.extend([0, 0]);
        payload.extend(database.as_bytes());
        payload.extend([0, 45, 0]);
        payload.extend(b"mysql_native_password\0\0");
        self.send(&payload).await?;
        let mut packet = self.read().await?;
        if packet.first() == Some(&response::EOF) {
            // Another method or challenge: nothing proves an empty password in all of them.
            self.backend.connection.queue_packet(b"");
            self.backend.connection.flush().await?;
            packet = self.read().await?;
        }
        Ok(vec![self.short(&packet)?.0])
    }

    /// Prepares and executes with `1` for each parameter. Returns the shapes of both responses.
    pub(crate) async fn prepare(&mut self, sql: &str) -> Result<Vec<Shape>> {
        self.command(Command::StmtPrepare(sql.as_bytes())).await?;
        let packet = self.read().await?;
        if packet.first() == Some(&response::ERR) {
            return Ok(vec![error(&packet)?]);
        }
        let prepared = PrepareOk::decode(&packet)?;
        self.statement = prepared.statement_id;
        self.columns(usize::from(prepared.parameters)).await?;
        let columns = self.columns(usize::from(prepared.columns)).await?;
        let mut shapes = vec![Shape::Rows { columns, rows: usize::from(prepared.parameters) }];
        let mut payload = BytesMut::new();
        let count = usize::from(prepared.parameters);
        let text = ParameterType { kind: ColumnType::VarString, unsigned: false };
        let kinds = vec![text; count];
        let values = vec![Parameter::Value(shardline_wire::value::Value::Bytes(b"1")); count];
        encode_execute(prepared.statement_id, 0, &kinds, &values, &mut payload)?;
        self.send(&payload).await?;
        shapes.extend(self.results().await?);
        Ok(shapes)
    }

    /// Sends COM_STMT_RESET for the last prepared statement.
    pub(crate) async fn reset_statement(&mut self) -> Result<Vec<Shape>> {
        self.command(Command::StmtReset(self.statement)).await?;
        self.results().await
    }

    async fn results(&mut self) -> Result<Vec<Shape>> {
        let mut shapes = Vec::new();
        for _ in 0..PACKETS_MAX {
            let (shape, more) = self.result().await?;
            shapes.push(shape);
            if !more {
                return Ok(shapes);
            }
        }
        bail!("too many results")
    }

    async fn result(&mut self) -> Result<(Shape, bool)> {
        let packet = self.read().await?;
        if matches!(packet.first(), Some(&(response::OK | response::ERR))) {
            return self.short(&packet);
        }
        let columns = self.columns(decode_count(&packet)?).await?;
        for rows in 0..PACKETS_MAX {
            let packet = self.read().await?;
            if packet.first() == Some(&response::ERR) {
                return self.short(&packet);
            }
            if ends_rows(&packet, self.backend.capabilities) {
                let end = decode_rows_end(&packet, self.backend.capabilities)?;
                let more = end.status.contains(Status::MORE_RESULTS);
                return Ok((Shape::Rows { columns, rows }, more));
            }
        }
        bail!("too many rows")
    }

    /// Decodes an OK or ERR packet, and whether another result follows.
    fn short(&self, packet: &[u8]) -> Result<(Shape, bool)> {
        if packet.first() == Some(&response::ERR) {
            return Ok((error(packet)?, false));
        }
        ensure!(packet.first() == Some(&response::OK), "an answer begins with {packet:?}");
        let ok = OkPacket::decode(packet, self.backend.capabilities)?;
        let more = ok.status.contains(Status::MORE_RESULTS);
        Ok((Shape::Done { affected: ok.affected_rows }, more))
    }

    async fn columns(&mut self, count: usize) -> Result<Vec<Column>> {
        let mut columns = Vec::with_capacity(count.min(4096));
        for _ in 0..count {
            columns.push(ColumnDefinition::decode(&self.read().await?)?.into());
        }
        let eof = count > 0 && !self.backend.capabilities.deprecate_eof();
        if eof {
            self.read().await?;
        }
        Ok(columns)
    }
}

fn error(packet: &[u8]) -> Result<Shape> {
    let error = ErrPacket::decode(packet)?;
    Ok(Shape::Error { number: error.code, message: error.message_text().into_owned() })
}
