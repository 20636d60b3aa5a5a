//! Multi-statement packets: one round trip, in which the server stops at the first error.
//!
//! Connections are opened without MULTI_STATEMENTS, so that client SQL cannot smuggle in a second
//! statement. The proxy's own packet enables the option in the same write. It stays enabled while
//! client SQL has no inner `;`; after the first that has, it is disabled after each packet.

use crate::{
    BackendError, TextLimits, TextResult, connection::BackendConnection, result::RemainingLimits,
};
use shardline_model::er;
use shardline_txn::sql::{LockReads, OPEN_HANDLE, Packet, StatementRole};
use shardline_wire::{ErrPacket, Status, command::Command, response::ERR};

/// COM_SET_OPTION values that enable and disable multi-statements.
pub(super) const MULTI_ON: u16 = 0;
const MULTI_OFF: u16 = 1;

/// Server-side connection state that packets have set up.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PacketSessionState {
    /// [`OPEN_HANDLE`] has run.
    handle: bool,
    /// Multi-statements are enabled.
    pub(super) several: bool,
    /// Multi-statements must be disabled after each packet.
    briefly: bool,
}

/// A server's response to a multi-statement packet.
#[derive(Debug, Default)]
pub struct PacketResponse {
    /// The results of the parts that ran, in order.
    pub results: Vec<PartResult>,
    /// The part that failed, and its error; `None` if all succeeded.
    pub failed: Option<(StatementRole, ErrPacket)>,
}

/// The result of one statement of a packet.
#[derive(Debug, Default)]
pub struct PartResult {
    /// The result set; empty if there is none.
    pub rows: TextResult,
    /// The number of affected rows.
    pub affected: u64,
}

impl PacketResponse {
    /// Takes the rows of the last part that ran.
    pub fn last_rows(&mut self) -> TextResult {
        self.results.pop().map(|last| last.rows).unwrap_or_default()
    }
}

impl BackendConnection {
    /// How this connection reads lock rows.
    pub fn lock_reads(&self) -> LockReads {
        LockReads::on(self.server_version())
    }

    /// Whether client SQL can be sent right away, with no risk of running a second statement.
    pub fn can_take(&self, sql: &[u8]) -> bool {
        !self.told.several || !may_hold_several(sql)
    }

    /// Ensures that the server rejects a second statement in `sql`. Call it before queueing client
    /// SQL, and before the packets that are pipelined with it.
    ///
    /// # Errors
    /// The connection was lost.
    pub async fn expect(&mut self, sql: &[u8]) -> Result<(), BackendError> {
        if !may_hold_several(sql) {
            return Ok(());
        }
        self.told.briefly = true;
        self.disable_multi_statements().await
    }

    /// Disables multi-statements.
    pub(super) async fn disable_multi_statements(&mut self) -> Result<(), BackendError> {
        if self.told.several {
            self.send(Command::SetOption(MULTI_OFF)).await?;
            self.read_option().await?;
            self.response_ended(self.status());
            self.told.several = false;
        }
        Ok(())
    }

    /// Queues a packet. Flush, then call [`Self::read_packet_response`].
    pub fn queue_statements(&mut self, packet: &Packet) {
        if packet.uses_handle() && !self.told.handle {
            let open = Command::Query(OPEN_HANDLE.as_bytes());
            self.response_begins().queue_with(|out| open.encode(out));
        }
        let several = packet.parts().len() > 1;
        if several && !self.told.several {
            self.response_begins().queue_with(|out| Command::SetOption(MULTI_ON).encode(out));
        }
        let queue = self.response_begins();
        queue.queue_with(|out| Command::Query(packet.sql().as_bytes()).encode(out));
        if several && self.told.briefly {
            self.response_begins().queue_with(|out| Command::SetOption(MULTI_OFF).encode(out));
        }
        if packet.may_commit() {
            self.queue_confirmation();
        }
    }

    /// Opens the HANDLER that a packet needs in advance: opening it between the packet and the
    /// preceding statement would clear that statement's warnings. Not cancel-safe.
    ///
    /// # Errors
    /// The connection was lost.
    pub async fn open_for(&mut self, packet: &Packet) -> Result<(), BackendError> {
        if !packet.uses_handle() || self.told.handle {
            return Ok(());
        }
        match self.query_ok(OPEN_HANDLE.as_bytes()).await {
            Ok(_) => self.told.handle = true,
            // The packet itself will report the error.
            Err(BackendError::Server { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Reads the complete response to a queued packet. Not cancel-safe.
    ///
    /// # Errors
    /// The connection was lost; which statements ran is unknown.
    pub async fn read_packet_response(
        &mut self,
        packet: &Packet,
        limits: TextLimits,
    ) -> Result<PacketResponse, BackendError> {
        let mut no_handle = None;
        if packet.uses_handle() && !self.told.handle {
            self.wire().set_sequence(1);
            match self.read_ok().await {
                Ok(_) => self.told.handle = true,
                Err(BackendError::Server { error, .. }) => no_handle = Some(error),
                Err(error) => return Err(error),
            }
        }
        let several = packet.parts().len() > 1;
        if several && !self.told.several {
            self.read_option().await?;
            self.told.several = true;
        }
        // A long command takes several sequence ids.
        let full_packets = (packet.sql().len() + 1) / shardline_wire::packet::PAYLOAD_MAX;
        self.wire().set_sequence((full_packets + 1) as u8);
        let mut answer = PacketResponse::default();
        let mut bounds = RemainingLimits::new(limits);
        let mut status = None;
        for (at, part) in packet.parts().iter().enumerate() {
            match self.read_one_result(&mut bounds).await {
                Ok((rows, ok)) => {
                    let last = at + 1 == packet.parts().len();
                    if ok.status.contains(Status::MORE_RESULTS) == last {
                        return Err(self.unexpected(
                            "the number of results differs from the number of statements",
                        ));
                    }
                    answer.results.push(PartResult { rows, affected: ok.affected_rows });
                    status = last.then_some(ok.status);
                }
                Err(BackendError::Server { error, .. }) => {
                    if packet.uses_handle() && error.code == er::UNKNOWN_TABLE {
                        self.told.handle = false;
                    }
                    answer.failed = Some((*part, no_handle.unwrap_or(error)));
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        if several && self.told.briefly {
            // The response is not complete until the option is disabled again.
            self.response_resumes();
            self.read_option().await?;
            self.told.several = false;
        }
        if packet.may_commit() {
            self.read_confirmation().await?;
        }
        match status {
            Some(status) => self.response_ended(status),
            None => self.response_failed(),
        }
        Ok(answer)
    }

    /// Runs a packet.
    ///
    /// # Errors
    /// As [`Self::read_packet_response`].
    pub async fn run_packet(
        &mut self,
        packet: &Packet,
        limits: TextLimits,
    ) -> Result<PacketResponse, BackendError> {
        self.queue_statements(packet);
        self.flush().await?;
        self.read_packet_response(packet, limits).await
    }

    /// Reads the response to COM_SET_OPTION: an EOF or OK packet with no useful content.
    pub(super) async fn read_option(&mut self) -> Result<(), BackendError> {
        self.wire().set_sequence(1);
        let payload = self.read().await?;
        if payload.first() == Some(&ERR) {
            return Err(self.unexpected("an error for COM_SET_OPTION"));
        }
        Ok(())
    }
}

/// Whether a server with multi-statements enabled might find more than one statement in `sql`. The
/// server strips trailing semicolons and whitespace before parsing.
pub(super) fn may_hold_several(sql: &[u8]) -> bool {
    let ends = |byte: &u8| *byte == b';' || byte.is_ascii_whitespace();
    let end = sql.iter().rposition(|byte| !ends(byte)).unwrap_or(0);
    memchr::memchr(b';', &sql[..end]).is_some()
}

#[cfg(test)]
mod tests {
    use super::may_hold_several;

    #[test]
    fn only_a_semicolon_inside_matters() {
        for one in ["", ";", "SELECT 1", "SELECT 1;", "SELECT 1 ;\n; "] {
            assert!(!may_hold_several(one.as_bytes()), "{one:?}");
        }
        for several in ["SELECT 1; SELECT 2", "SELECT ';'", ";SELECT 1", "DO 1;x"] {
            assert!(may_hold_several(several.as_bytes()), "{several:?}");
        }
    }
}
