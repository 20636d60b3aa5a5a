//! The binlog stream: `COM_BINLOG_DUMP` and the events that follow it.

use crate::connection::{Connection, Error, connection_error};
use bytes::Bytes;
use shardline_binlog::{
    Family, Position,
    request::{self, DumpFlags, StreamPacket},
    stream_offset::StreamOffset,
};
use shardline_model::er;
use shardline_wire::ErrPacket;
use std::{
    hash::{BuildHasher, RandomState},
    time::{Duration, Instant},
};

/// How often an idle server sends a heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// A server that sends nothing for this long is considered lost.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// A connection that can carry a binlog stream.
pub trait Transport: Send {
    /// Whether the server is MariaDB or MySQL.
    fn family(&self) -> Family;
    /// Runs a statement that returns no rows.
    fn execute(&mut self, sql: &str) -> impl Future<Output = Result<(), Error>> + Send;
    /// The packet layer. The connection is not used for statements afterwards.
    fn packets(&mut self) -> &mut shardline_wire::Connection;
}

impl Transport for Connection {
    fn family(&self) -> Family {
        self.family()
    }

    async fn execute(&mut self, sql: &str) -> Result<(), Error> {
        self.one(sql).await.map(drop)
    }

    fn packets(&mut self) -> &mut shardline_wire::Connection {
        &mut self.backend.connection
    }
}

/// A server's binlog events, undecoded, from a position onward.
pub struct BinlogStream<T = Connection> {
    transport: T,
    offset: StreamOffset,
}

impl<T: Transport> BinlogStream<T> {
    /// Requests the binlog from `from`, which is the end of an event or offset 4.
    pub async fn open(transport: T, flags: DumpFlags, from: &Position) -> Result<Self, Error> {
        let (offset, start) = StreamOffset::starting_at(from.offset);
        let command = |server_id| request::dump(server_id, flags, &from.file, start);
        Ok(Self { offset, ..Self::request(transport, command).await? })
    }

    /// The end of the last event in its file. Unlike the event's header, it does not wrap at 4 GiB.
    pub fn offset(&self) -> u64 {
        self.offset.get()
    }

    /// Requests the transactions after a GTID state, as the server's `gtid_binlog_pos` or
    /// `gtid_executed` gives it. Unlike a position, the state stays valid after a failover.
    pub async fn open_after(mut transport: T, gtids: &str) -> Result<Self, Error> {
        let (flags, invalid) =
            (DumpFlags::default(), || Error::Binlog(format!("'{gtids}' is not a GTID state")));
        if transport.family() == Family::Mysql {
            let known = gtids.parse().map_err(|_| invalid())?;
            return Self::request(transport, |id| request::dump_gtid(id, flags, &known)).await;
        }
        for statement in request::start_after(gtids).ok_or_else(invalid)? {
            transport.execute(&statement).await?;
        }
        Self::request(transport, |server_id| request::dump(server_id, flags, "", 4)).await
    }

    async fn request(mut transport: T, command: impl FnOnce(u32) -> Bytes) -> Result<Self, Error> {
        for statement in request::settings(transport.family(), HEARTBEAT) {
            transport.execute(&statement).await?;
        }
        // A second reader with the same server id would disconnect the first. Real servers have
        // small ids.
        let server_id = RandomState::new().hash_one(Instant::now()) as u32 | 1 << 31;
        let packets = transport.packets();
        packets.set_sequence(0);
        packets.queue_packet(&command(server_id));
        packets.flush().await.map_err(connection_error)?;
        Ok(Self { transport, offset: StreamOffset::default() })
    }

    /// The next event, or `None` at the end of a non-blocking stream.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while let Some(event) = self.receive().await? {
            if let Some(event) = self.offset.advance(event) {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    async fn receive(&mut self) -> Result<Option<Bytes>, Error> {
        let packets = self.transport.packets();
        let packet = loop {
            // A large event may take longer, as long as its bytes keep arriving.
            let progress = (packets.sequence(), packets.buffered().len());
            match tokio::time::timeout(SILENCE_MAX, packets.read_packet()).await {
                Ok(packet) => break packet,
                Err(_) if progress != (packets.sequence(), packets.buffered().len()) => {}
                Err(_) => return Err(Error::Lost("no binlog event or heartbeat".to_owned())),
            }
        };
        match StreamPacket::from_payload(packet.map_err(connection_error)?) {
            StreamPacket::Event(event) => Ok(Some(event)),
            StreamPacket::End => Ok(None),
            StreamPacket::Error(packet) => {
                Err(match ErrPacket::decode(&packet).map_err(connection_error)? {
                    error
                        if error.code == er::SOURCE_FATAL_ERROR_READING_BINLOG
                            && !is_replaced(&error) =>
                    {
                        Error::Purged(error.to_string())
                    }
                    error => Error::Lost(error.to_string()),
                })
            }
            StreamPacket::Unknown => Err(Error::Lost("a packet is not a binlog event".to_owned())),
        }
    }

    /// The next event of a blocking stream, whose end means that the connection is lost.
    pub async fn wait(&mut self) -> Result<Bytes, Error> {
        self.next().await?.ok_or_else(|| Error::Lost("the binlog stream ended".to_owned()))
    }
}

/// Whether the error is transient: shutdown, kill, or another reader with the same server id.
fn is_replaced(error: &ErrPacket) -> bool {
    let text = error.message_text().to_ascii_lowercase();
    ["same server_uuid", "same server_id", "shutdown", "killed"]
        .iter()
        .any(|word| text.contains(word))
}
