//! Forwards one backend response to the client without decoding it. Applies backpressure: nothing
//! more is read from the backend until the client has accepted the previous bytes.

use super::client::Client;
use bytes::{Bytes, BytesMut};
use shardline_error::failure::ClientLost;
use shardline_governor::Governed;
use shardline_registry::{Kill, KillSwitch};
use shardline_router::plan::DERIVED_TABLE;
use shardline_wire::{
    capability::Capabilities,
    column::ColumnDefinition,
    connection::{Connection, ConnectionError},
    packet,
    relay::{EndKind, EndPacket, RequestKind, ResponseSummary, ResponseTracker},
    response::{ERR, ErrPacket},
};
use std::task::{Context, Poll};

/// One response to forward.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Relay {
    /// The kind of request being answered.
    pub(crate) request: RequestKind,
    /// The capabilities negotiated with the backend.
    pub(crate) capabilities: Capabilities,
    /// Whether the last packet is left in the backend's slab.
    pub(crate) end_packet: EndPacket,
}

/// Why a response was not forwarded completely.
#[derive(Debug)]
pub(crate) enum RelayFailure {
    /// The backend connection was lost.
    Backend {
        /// The connection error.
        reason: String,
        /// How much of the response the client received.
        sent: RelayProgress,
    },
    /// The client disconnected; the backend is still running the statement.
    Client(ClientLost),
}

/// How much of a response had been sent when it was interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelayProgress {
    /// Nothing was sent.
    Nothing,
    /// Complete packets were sent, so an error packet can follow.
    Packets,
    /// A partial packet was sent, so the connection must be closed.
    Broken,
}

/// A response being forwarded. Its packets keep their sequence numbers, so it must be the first
/// result of the client's command.
#[derive(Debug)]
pub(crate) struct ActiveRelay {
    tracker: ResponseTracker,
    end_packet: EndPacket,
    sent: RelayProgress,
    /// Bytes at the front of the backend's buffer that are ready to forward.
    due: usize,
    complete: bool,
    error: Option<ErrPacket>,
}

/// The result of [`ActiveRelay::poll_quick`].
#[derive(Debug)]
pub(crate) enum FastPathResult {
    /// The response was forwarded completely; see [`ActiveRelay::end`].
    Ended,
    /// The fast path cannot continue; [`ActiveRelay::run`] takes over.
    Stuck,
    /// The response was interrupted.
    Failed(RelayFailure),
}

impl ActiveRelay {
    /// Whether any part of the response was forwarded.
    pub(crate) fn has_begun(&self) -> bool {
        self.sent != RelayProgress::Nothing
    }

    /// Fast path: forwards while the client accepts all bytes at once and no kill arrives.
    pub(crate) fn poll_quick(
        &mut self,
        backend: &mut Connection,
        client: &mut Client,
        kill: &KillSwitch,
        cx: &mut Context<'_>,
    ) -> Poll<FastPathResult> {
        if client.connection().unsent() > 0 {
            return Poll::Ready(FastPathResult::Stuck);
        }
        loop {
            if self.due > 0 {
                if self
                    .error
                    .as_ref()
                    .is_some_and(|it| super::client::is_rejection((it.code, it.sql_state)))
                    || !client.confirm_now()
                {
                    return Poll::Ready(FastPathResult::Stuck);
                }
                let packets = &backend.buffered()[..self.due];
                match client.connection().poll_write(cx, packets) {
                    Poll::Ready(Ok(count)) => self.forwarded(count, backend, client),
                    Poll::Ready(Err(error)) => {
                        let lost = RelayFailure::Client(ClientLost::Connection(error));
                        return Poll::Ready(FastPathResult::Failed(lost));
                    }
                    Poll::Pending => return Poll::Ready(FastPathResult::Stuck),
                }
                if self.due > 0 {
                    return Poll::Ready(FastPathResult::Stuck);
                }
            }
            if self.complete {
                return Poll::Ready(FastPathResult::Ended);
            }
            match backend.poll_read_some(cx) {
                Poll::Ready(read) => {
                    if let Err(failure) = self.take_read(read, backend) {
                        return Poll::Ready(FastPathResult::Failed(failure));
                    }
                }
                Poll::Pending => {
                    if let Poll::Ready(error) = client.poll_hung_up(cx) {
                        let lost = RelayFailure::Client(ClientLost::Connection(error));
                        return Poll::Ready(FastPathResult::Failed(lost));
                    }
                    kill.watch(cx);
                    let thrown = kill.state().is_some() || kill.wants_restart();
                    return if thrown { Poll::Ready(FastPathResult::Stuck) } else { Poll::Pending };
                }
            }
        }
    }

    /// Streams the response to its end. `interrupt` is called once on KILL QUERY; the backend's
    /// error then becomes the response.
    pub(crate) async fn run(
        &mut self,
        backend: &mut Connection,
        client: &mut Client,
        kill: &KillSwitch,
        interrupt: impl FnOnce(),
    ) -> Result<(), RelayFailure> {
        let mut interrupt = Some(interrupt);
        self.look(backend)?;
        loop {
            if self.due > 0 || self.complete {
                client
                    .confirm_end(
                        self.tracker.end().error.filter(|_| self.sent == RelayProgress::Nothing),
                    )
                    .await;
            }
            if self.due > 0 {
                let packets = &backend.buffered()[..self.due];
                client.send_raw(packets, kill).await.map_err(RelayFailure::Client)?;
                self.forwarded(self.due, backend, client);
            }
            if self.complete {
                return Ok(());
            }
            tokio::select! {
                biased;
                read = backend.read_some() => self.take_read(read, backend)?,
                event = interruption(client, kill, interrupt.is_some()) => match event {
                    Interruption::Query => {
                        if kill.replaces_error() && self.tracker.hold_end() {
                            // The client gets another error than that of KILL QUERY.
                            self.end_packet = EndPacket::Hold;
                        }
                        if let Some(interrupt) = interrupt.take() {
                            interrupt();
                        }
                    }
                    Interruption::Lost(lost) => return Err(RelayFailure::Client(lost)),
                },
            }
        }
    }

    /// Whether the last packet is left in the backend's slab.
    pub(crate) fn holds_end(&self) -> bool {
        self.end_packet == EndPacket::Hold
    }

    /// Returns how the response ended; valid once it is complete.
    pub(crate) fn followed(&self) -> &ResponseSummary {
        self.tracker.end()
    }

    /// Finishes the relay. Returns how the response ended, and the error if that was the whole
    /// response. The sequence number of a held packet becomes available again.
    pub(crate) fn end(
        &mut self,
        backend: &mut Connection,
        client: &mut Client,
    ) -> (ResponseSummary, Option<ErrPacket>) {
        let end = *self.tracker.end();
        if self.end_packet == EndPacket::Hold {
            client.connection().set_sequence(end.sequence);
            backend.set_sequence(end.sequence);
        }
        (end, self.error.take())
    }

    fn take_read(
        &mut self,
        read: Result<usize, ConnectionError>,
        backend: &Connection,
    ) -> Result<(), RelayFailure> {
        match read {
            Ok(0) => Err(backend_failure(&ConnectionError::Closed, self.sent)),
            Ok(_) => self.look(backend),
            Err(error) => Err(backend_failure(&error, self.sent)),
        }
    }

    /// Determines how many buffered bytes can be forwarded.
    fn look(&mut self, backend: &Connection) -> Result<(), RelayFailure> {
        if self.due > 0 || self.complete {
            return Ok(());
        }
        let progress = match self.tracker.feed(backend.buffered()) {
            Ok(progress) => progress,
            Err(error) => return Err(backend_failure(&error, self.sent)),
        };
        (self.due, self.complete) = (progress.forward, progress.complete);
        if self.sent == RelayProgress::Nothing && self.complete && self.due > 0 {
            self.error = sole_error(&backend.buffered()[..self.due]);
        }
        Ok(())
    }

    fn forwarded(&mut self, count: usize, backend: &mut Connection, client: &mut Client) {
        backend.consume(count);
        client.note_output();
        self.due -= count;
        let whole = self.due == 0 && self.tracker.is_between_packets();
        self.sent = if whole { RelayProgress::Packets } else { RelayProgress::Broken };
        client.connection().set_sequence(self.tracker.end().sequence.wrapping_add(1));
    }
}

impl Relay {
    /// Starts relaying the response to a statement that was sent.
    pub(crate) fn begin(self) -> ActiveRelay {
        ActiveRelay {
            tracker: ResponseTracker::new(self.request, self.capabilities, self.end_packet),
            end_packet: self.end_packet,
            sent: RelayProgress::Nothing,
            due: 0,
            complete: false,
            error: None,
        }
    }

    /// Forwards the response packet by packet, renumbered to follow earlier results of the same
    /// command. The last packet is returned instead of sent.
    pub(crate) async fn run_numbered(
        self,
        backend: &mut Connection,
        client: &mut Client,
        kill: &KillSwitch,
        (shown, governed): (&ColumnOverrides, &Governed),
        interrupt: impl FnOnce(),
    ) -> Result<(ResponseSummary, Bytes), RelayFailure> {
        let mut tracker = ResponseTracker::new(self.request, self.capabilities, EndPacket::Hold);
        let mut sent = RelayProgress::Nothing;
        let mut interrupt = Some(interrupt);
        let mut scratch = BytesMut::new();
        // The first packet is the column count.
        let mut packets = 0_usize;
        loop {
            let payload = tokio::select! {
                biased;
                payload = backend.read_packet() => match payload {
                    Ok(payload) => payload,
                    Err(error) => return Err(backend_failure(&error, sent)),
                },
                event = interruption(client, kill, interrupt.is_some()) => match event {
                    Interruption::Query => {
                        if let Some(interrupt) = interrupt.take() {
                            interrupt();
                        }
                        continue;
                    }
                    Interruption::Lost(lost) => return Err(RelayFailure::Client(lost)),
                },
            };
            if packets == 0 {
                let error = (payload.first() == Some(&ERR))
                    .then(|| ErrPacket::decode(&payload).ok())
                    .flatten();
                client.confirm_end(error.map(|it| (it.code, it.sql_state))).await;
            }
            scratch.clear();
            packet::encode(&payload, &mut 0, &mut scratch);
            let progress = match tracker.feed(&scratch) {
                Ok(progress) => progress,
                Err(error) => return Err(backend_failure(&error, sent)),
            };
            if let Err(error) = governed.check_rows(tracker.end().rows) {
                if !progress.complete {
                    // Stop the statement, and discard the rows that are on their way.
                    interrupt.take().into_iter().for_each(|interrupt| interrupt());
                    continue;
                }
                let packet = ErrPacket {
                    code: error.number,
                    sql_state: error.state,
                    message: error.message.into(),
                };
                scratch.clear();
                packet.encode(self.capabilities, &mut scratch);
                let error = Some((packet.code, packet.sql_state));
                return Ok((
                    ResponseSummary { kind: EndKind::Err, error, ..*tracker.end() },
                    scratch.freeze(),
                ));
            }
            if progress.complete {
                return Ok((*tracker.end(), payload));
            }
            let column = packets.checked_sub(1).and_then(|place| shown.column(place, &payload));
            packets += 1;
            match column {
                Some(column) => {
                    let capabilities = self.capabilities;
                    client.connection().queue_with(|out| column.encode_for(capabilities, out));
                }
                None => client.connection().queue_packet(&payload),
            }
            sent = RelayProgress::Packets;
            if client.connection().unsent() >= FLUSH_BYTES {
                client.flush(kill).await.map_err(RelayFailure::Client)?;
            }
        }
    }
}

/// NOT_NULL_FLAG.
const NOT_NULL: u16 = 1;
/// NO_DEFAULT_VALUE_FLAG.
const NO_DEFAULT: u16 = 4_096;

/// Column metadata to report when the responding server has only copies of the source tables.
#[derive(Debug, Default)]
pub(crate) enum ColumnOverrides {
    /// The server's own metadata, unchanged.
    #[default]
    Own,
    /// Replacement definitions by position; the server's column names are kept.
    Columns(Vec<Option<ColumnDefinition>>),
    /// Source definitions for the columns of a materialized derived table.
    Derived { columns: Vec<ColumnDefinition>, reads_through: bool },
}

impl ColumnOverrides {
    /// Returns the replacement for a column definition packet; `None` keeps the packet.
    fn column(&self, place: usize, payload: &Bytes) -> Option<ColumnDefinition> {
        match self {
            Self::Own => None,
            Self::Columns(columns) => {
                let known = columns.get(place)?.as_ref()?;
                let ColumnDefinition { name, kind, flags, charset, length, .. } =
                    ColumnDefinition::decode(payload).ok()?;
                // The type must match the wire format of the values that the server sends.
                let kind = if known.kind.layout() == kind.layout() { known.kind } else { kind };
                // WITH ROLLUP rows have NULL keys.
                let flags = known.flags & (flags | !NOT_NULL);
                let length = if charset == known.charset { known.length } else { length };
                Some(ColumnDefinition { name, kind, flags, charset, length, ..known.clone() })
            }
            Self::Derived { columns, reads_through } => {
                let own = ColumnDefinition::decode(payload).ok();
                let own = own.filter(|own| own.org_table[..] == *DERIVED_TABLE.as_bytes())?;
                let source = columns.iter().find(|source| source.name == own.org_name)?;
                let org_table = source.org_table.clone();
                // A computed column never has the NO_DEFAULT_VALUE flag.
                let lacks = if org_table.is_empty() { NO_DEFAULT } else { 0 };
                let flags = own.flags & !lacks;
                let schema = source.schema.clone();
                let schema = if *reads_through { schema } else { Bytes::new() };
                Some(ColumnDefinition { schema, org_table, flags, ..own })
            }
        }
    }
}

/// Bytes queued for the client that trigger a flush.
pub(crate) const FLUSH_BYTES: usize = 64 * 1024;

/// An event that interrupts the wait for a backend.
pub(crate) enum Interruption {
    /// KILL QUERY.
    Query,
    /// KILL CONNECTION, or the client hung up.
    Lost(ClientLost),
}

/// Waits for a kill or the client's hang-up. A restart request counts as KILL QUERY. Cancel-safe.
pub(crate) async fn interruption(
    client: &mut Client,
    kill: &KillSwitch,
    query_kill_wanted: bool,
) -> Interruption {
    let may_restart = query_kill_wanted && client.may_restart();
    tokio::select! {
        biased;
        error = client.hung_up() => Interruption::Lost(ClientLost::Connection(error)),
        killed = kill.thrown(), if query_kill_wanted => match killed {
            Kill::Query => Interruption::Query,
            Kill::Connection => Interruption::Lost(ClientLost::Killed),
        },
        () = kill.restart_requested(), if may_restart => {
            client.begin_restart();
            Interruption::Query
        }
        () = kill.connection_killed(), if !query_kill_wanted => {
            Interruption::Lost(ClientLost::Killed)
        }
    }
}

/// The error, when the whole response is one ERR packet.
fn sole_error(packets: &[u8]) -> Option<ErrPacket> {
    let payload = packets.get(packet::HEADER_LENGTH..)?;
    (payload.first() == Some(&ERR)).then(|| ErrPacket::decode(payload).ok()).flatten()
}

fn backend_failure(error: &dyn std::error::Error, sent: RelayProgress) -> RelayFailure {
    let reason = match error.source() {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    };
    RelayFailure::Backend { reason, sent }
}
