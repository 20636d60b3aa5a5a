//! A minimal binlog reader that reads from a position to the current end of the log.

use anyhow::{Context, Result, bail};
use shardline_binlog::{
    Decoder, Event, EventBody, Family, TableMap, Transaction, TransactionCollector,
    control::{Checksum, Rotate},
    request::{self, DumpFlags, StreamPacket},
    transaction::CollectProgress,
};
use shardline_tests::{Server, server::account, sql};
use shardline_wire::{
    Capabilities, ErrPacket,
    client::{self, Address, Backend, ConnectOptions},
};
use std::time::Duration;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) file: String,
    pub(crate) offset: u32,
}

/// Returns the current end of a server's binlog.
pub(crate) async fn end(connection: &mut mysql_async::Conn, family: Family) -> Result<Position> {
    let statement = match family {
        Family::Mariadb => "SHOW MASTER STATUS",
        Family::Mysql => "SHOW BINARY LOG STATUS",
    };
    let rows = sql::rows(connection, statement).await?;
    let row = rows.first().context("the binlog is off")?;
    Ok(Position { file: row[0].clone(), offset: row[1].parse()? })
}

async fn log_in(server: &Server, family: Family) -> Result<Backend> {
    let account = account();
    let mut options = ConnectOptions::new(Address::Unix(server.socket().clone()), account.user);
    options.password = account.password;
    options.capabilities = Capabilities::CLIENT;
    let mut backend = client::connect(&options).await?;
    for statement in request::settings(family, Duration::from_secs(30)) {
        command(&mut backend, &[b"\x03", statement.as_bytes()].concat()).await?;
    }
    Ok(backend)
}

async fn command(backend: &mut Backend, payload: &[u8]) -> Result<()> {
    backend.connection.set_sequence(0);
    backend.connection.queue_packet(payload);
    backend.connection.flush().await?;
    let answer = backend.connection.read_packet().await?;
    match answer.first() {
        Some(0) => Ok(()),
        _ => bail!("not OK: {answer:?}"),
    }
}

/// Sends a dump command and decodes the stream to the end of the log. `server_id` must be unique to
/// this stream.
async fn events(mut backend: Backend, server_id: u32, dump: &[u8]) -> Result<Vec<Event>> {
    command(&mut backend, &request::register(server_id, 0)).await?;
    backend.connection.set_sequence(0);
    backend.connection.queue_packet(dump);
    backend.connection.flush().await?;
    let mut decoder = Decoder::new(Checksum::Crc32);
    let mut events = Vec::new();
    loop {
        match StreamPacket::from_payload(backend.connection.read_packet().await?) {
            StreamPacket::Event(event) => events.push(decoder.decode(event)?),
            StreamPacket::End => return Ok(events),
            StreamPacket::Error(packet) => bail!("{:?}", ErrPacket::decode(&packet)?),
            StreamPacket::Unknown => bail!("a packet that is neither event nor end"),
        }
    }
}

const FLAGS: DumpFlags = DumpFlags { non_blocking: true, annotate_rows: true };

/// Reads all events from a position.
pub(crate) async fn read(
    server: &Server,
    family: Family,
    server_id: u32,
    from: &Position,
) -> Result<Vec<Event>> {
    let backend = log_in(server, family).await?;
    let dump = request::dump(server_id, FLAGS, &from.file, from.offset);
    events(backend, server_id, &dump).await
}

/// Reads all events after a MariaDB GTID position.
pub(crate) async fn read_after(server: &Server, server_id: u32, gtids: &str) -> Result<Vec<Event>> {
    let mut backend = log_in(server, Family::Mariadb).await?;
    for statement in request::start_after(gtids).context("a list of ids")? {
        command(&mut backend, &[b"\x03", statement.as_bytes()].concat()).await?;
    }
    events(backend, server_id, &request::dump(server_id, FLAGS, "", 4)).await
}

/// Reads all events except those in a MySQL GTID set.
pub(crate) async fn read_except(
    server: &Server,
    server_id: u32,
    gtids: &str,
) -> Result<Vec<Event>> {
    let backend = log_in(server, Family::Mysql).await?;
    let dump = request::dump_gtid(server_id, FLAGS, &gtids.parse()?);
    events(backend, server_id, &dump).await
}

/// Groups events into transactions.
pub(crate) fn transactions(
    events: Vec<Event>,
    wanted: &dyn Fn(&TableMap) -> bool,
) -> Result<(Vec<Transaction>, Option<Rotate>)> {
    let mut collector = TransactionCollector::default();
    let (mut found, mut file) = (Vec::new(), None);
    for event in events {
        match collector.push(event, wanted)? {
            CollectProgress::None => {}
            CollectProgress::File(rotate) => file = Some(rotate),
            CollectProgress::Transaction(mut whole) => {
                while let Some(part) = collector.next_part()? {
                    whole.changes.extend(part.changes);
                }
                found.push(whole);
            }
        }
    }
    Ok((found, file))
}

/// Returns the table map events, including those inside transaction payloads.
pub(crate) fn table_maps(events: &[Event]) -> Vec<&TableMap> {
    let mut maps = Vec::new();
    for event in events {
        match &event.body {
            EventBody::TableMap(map) => maps.push(&**map),
            EventBody::Payload(inner) => maps.extend(table_maps(inner)),
            _ => {}
        }
    }
    maps
}
