//! The client side of a session: its connection, its capabilities, and writing responses to it.

use bytes::Bytes;
use shardline_error::{
    SqlError,
    failure::{ClientLost, WRITE_TIMEOUT},
};
use shardline_model::er;
use shardline_registry::KillSwitch;
use shardline_txn_driver::ticket::{Ticket, Unconfirmed};
use shardline_wire::{
    capability::Capabilities,
    connection::{Connection, ConnectionError, HeldOutput, Overflow},
    response::{ErrPacket, OkPacket},
    session_track::SessionChange,
    stream::Stream,
};
use std::{
    future::poll_fn,
    task::{Context, Poll, ready},
};

/// Maximum bytes of pipelined commands buffered while a statement runs. The rest stays in the
/// socket, and a disconnect goes unnoticed until it is read.
const READ_AHEAD_MAX: usize = 64 * 1024;

/// Maximum bytes of output that are held while a statement is stopped for a restart.
const RESTART_BYTES_MAX: usize = 1 << 20;

/// A connected client.
#[derive(Debug)]
pub(crate) struct Client {
    /// The client's connection.
    connection: Connection,
    /// Capabilities negotiated in the handshake.
    capabilities: Capabilities,
    restart: Restart,
    /// What must be confirmed before the running statement's response is sent.
    pub(super) ticket: Option<Ticket>,
    /// The same, if that response [`is_rejection`].
    on_rejection: Option<Box<Ticket>>,
    /// Why that response is being discarded.
    discarding: Option<Unconfirmed>,
    /// Changes of session state that the next OK packet reports.
    tracked: Vec<SessionChange>,
}

/// Whether the running statement can be stopped and run again without the client noticing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Restart {
    #[default]
    Impossible,
    /// It has sent nothing. This many bytes were queued when it began.
    Possible { unsent: usize },
    /// It is being stopped, and its output is held.
    Begun,
}

impl Client {
    pub(crate) fn new(connection: Connection, capabilities: Capabilities) -> Self {
        Client {
            connection,
            capabilities,
            restart: Restart::Impossible,
            ticket: None,
            on_rejection: None,
            discarding: None,
            tracked: Vec::new(),
        }
    }

    pub(crate) fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    pub(crate) fn stream(&self) -> &Stream {
        self.connection.stream()
    }

    pub(crate) fn capabilities(&self) -> Capabilities {
        self.capabilities
    }

    /// The changes of session state that the next OK packet reports.
    pub(crate) fn tracked(&mut self) -> &mut Vec<SessionChange> {
        &mut self.tracked
    }

    /// Sets what must be confirmed before a response that [`is_rejection`] is sent.
    pub(crate) fn confirm_rejection(&mut self, ticket: Option<Box<Ticket>>) {
        self.on_rejection = ticket;
    }

    /// Says whether the statement that begins may be stopped and run again.
    pub(crate) fn allow_restart(&mut self, is_allowed: bool) {
        let unsent = self.connection.unsent();
        self.restart = if is_allowed { Restart::Possible { unsent } } else { Restart::Impossible };
    }

    /// Ends a statement. Returns whether it was being stopped for a restart.
    pub(crate) fn end_restart(&mut self) -> bool {
        std::mem::take(&mut self.restart) == Restart::Begun
    }

    /// Queues the output that was held.
    pub(crate) fn queue_held(&mut self, held: &HeldOutput) {
        self.connection.queue_raw(&held.packets);
        self.connection.set_sequence(held.sequence);
    }

    /// Like [`Self::confirm`] if that succeeds without waiting, and otherwise returns false.
    pub(crate) fn confirm_now(&mut self) -> bool {
        if self.ticket.is_some() {
            self.ticket = self.ticket.take().and_then(Ticket::confirm_now);
        }
        self.ticket.is_none()
    }

    /// Confirms the ticket once the shards have begun to respond. If that fails, the statement's
    /// output is discarded until [`Self::end_ticket`].
    pub(super) async fn confirm(&mut self) {
        let Some(confirming) = self.ticket.take().map(|it| Box::pin(it.confirm())) else { return };
        if let Err(why) = confirming.await {
            self.note_output();
            self.connection.hold(0, Overflow::Drop);
            self.discarding = Some(why);
        }
    }

    /// Like [`Self::confirm`], for a response that has ended with `error`.
    pub(super) async fn confirm_end(&mut self, error: Option<(u16, [u8; 5])>) {
        if self.ticket.is_none() && self.discarding.is_none() && error.is_some_and(is_rejection) {
            self.ticket = self.on_rejection.take().map(|ticket| *ticket);
        }
        self.confirm().await;
    }

    /// Drops the statement's ticket, and returns why its output was discarded, if it was.
    pub(crate) fn end_ticket(&mut self) -> Option<Unconfirmed> {
        self.ticket = None;
        self.discarding.take().inspect(|_| drop(self.connection.take_held()))
    }

    /// Whether the running statement is restartable and has produced no output.
    pub(crate) fn may_restart(&self) -> bool {
        self.restart == Restart::Possible { unsent: self.connection.unsent() }
    }

    /// Holds the statement's output until the session knows whether it was stopped in time.
    pub(super) fn begin_restart(&mut self) {
        self.connection.hold(RESTART_BYTES_MAX, Overflow::Send);
        self.restart = Restart::Begun;
    }

    /// Records that output is being sent.
    pub(super) fn note_output(&mut self) {
        if self.restart != Restart::Begun {
            self.restart = Restart::Impossible;
        }
    }

    /// Queues an OK packet.
    pub(crate) fn queue_ok(&mut self, ok: &OkPacket) {
        let capabilities = self.capabilities;
        self.connection.queue_with(|out| ok.encode(capabilities, out));
    }

    /// Queues an ERR packet.
    pub(crate) fn queue_error(&mut self, error: &SqlError) {
        let capabilities = self.capabilities;
        let packet = ErrPacket {
            code: error.number,
            sql_state: error.state,
            message: Bytes::copy_from_slice(&error.message),
        };
        self.connection.queue_with(|out| packet.encode(capabilities, out));
    }

    /// Queues payloads.
    pub(crate) fn queue_all(&mut self, payloads: &[Bytes]) {
        for payload in payloads {
            self.connection.queue_packet(payload);
        }
    }

    /// Sends the queued packets. Fails on write timeout or KILL CONNECTION.
    pub(crate) async fn flush(&mut self, kill: &KillSwitch) -> Result<(), ClientLost> {
        self.note_output();
        guarded(self.connection.flush(), kill).await
    }

    /// Sends already framed packets after the queued ones.
    pub(crate) async fn send_raw(
        &mut self,
        packets: &[u8],
        kill: &KillSwitch,
    ) -> Result<(), ClientLost> {
        self.note_output();
        guarded(self.connection.send_raw(packets), kill).await
    }

    /// Completes when the client disconnects while awaiting a response. Pipelined commands stay in
    /// the read buffer. Cancel-safe.
    pub(crate) async fn hung_up(&mut self) -> ConnectionError {
        poll_fn(|cx| self.poll_hung_up(cx)).await
    }

    /// The poll form of [`Self::hung_up`].
    pub(crate) fn poll_hung_up(&mut self, cx: &mut Context<'_>) -> Poll<ConnectionError> {
        while self.connection.buffered().len() < READ_AHEAD_MAX {
            match ready!(self.connection.poll_read_some(cx)) {
                Ok(0) => return Poll::Ready(ConnectionError::Closed),
                Ok(_) => {}
                Err(error) => return Poll::Ready(error),
            }
        }
        Poll::Pending
    }
}

/// Whether stored values may cause an error: a data exception, a constraint violation or a SIGNAL.
pub(crate) fn is_rejection((number, state): (u16, [u8; 5])) -> bool {
    matches!(&state[..2], b"22" | b"23" | b"45") || number == er::CHECK_CONSTRAINT_VIOLATED
}

async fn guarded(
    work: impl Future<Output = Result<(), ConnectionError>>,
    kill: &KillSwitch,
) -> Result<(), ClientLost> {
    tokio::pin!(work);
    // Nearly every write completes immediately, so try it without a timer first.
    tokio::select! {
        biased;
        done = &mut work => return Ok(done?),
        () = std::future::ready(()) => {}
    }
    let timeout = tokio::time::sleep(WRITE_TIMEOUT);
    tokio::pin!(timeout);
    tokio::select! {
        biased;
        done = &mut work => Ok(done?),
        () = kill.connection_killed() => Err(ClientLost::Killed),
        () = &mut timeout => Err(ClientLost::Stuck),
    }
}
