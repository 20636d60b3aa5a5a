//! Several statements in one round trip, which the server runs until the first that fails.
//!
//! Connections are opened without MULTI_STATEMENTS, so that no text of a client can smuggle in
//! a second statement. A packet of the proxy's own turns it on, in the same write. It stays on
//! for texts that have no `;` inside; where one with it has come by, it is off again behind
//! each packet.

use crate::{BackendError, TextLimits, TextResult, connection::BackendConnection, result::Bounds};
use shardline_txn::sql::{LockReads, OPEN_HANDLE, Packet, Part};
use shardline_wire::{ErrPacket, Status, command::Command, response::ERR};

/// COM_SET_OPTION: several statements in one query are allowed, and are not.
const MULTI_ON: u16 = 0;
const MULTI_OFF: u16 = 1;
/// There is no such handle.
const UNKNOWN_TABLE: u16 = 1109;

/// What a server was told for the sake of packets.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Told {
    /// [`OPEN_HANDLE`].
    handle: bool,
    /// That several statements in one query are allowed.
    several: bool,
    /// To be told that they are not, behind each packet.
    briefly: bool,
}

/// What a server answered to a packet.
#[derive(Debug, Default)]
pub struct PacketAnswer {
    /// The results of the parts that ran, in order.
    pub results: Vec<PartResult>,
    /// What the part behind them is, and its error; None when all ran.
    pub failed: Option<(Part, ErrPacket)>,
}

/// What one part came to.
#[derive(Debug, Default)]
pub struct PartResult {
    /// Its rows, when it has any.
    pub rows: TextResult,
    /// How many rows it changed.
    pub affected: u64,
}

impl PacketAnswer {
    /// The last part's rows.
    pub fn last_rows(&mut self) -> TextResult {
        self.results.pop().map(|last| last.rows).unwrap_or_default()
    }
}

impl BackendConnection {
    /// How it looks for lock rows.
    pub fn lock_reads(&self) -> LockReads {
        LockReads::on(self.server_version())
    }

    /// Whether a client's text can be sent as things are: the server would find no second
    /// statement in it.
    pub fn can_take(&self, sql: &[u8]) -> bool {
        !self.told.several || !may_hold_several(sql)
    }

    /// To be called before a client's text is queued, and before packets that go with it: the
    /// server refuses a second statement in it.
    ///
    /// # Errors
    /// When the connection broke.
    pub async fn expect(&mut self, sql: &[u8]) -> Result<(), BackendError> {
        if !may_hold_several(sql) {
            return Ok(());
        }
        self.told.briefly = true;
        self.allow_one().await
    }

    /// Several statements in one query are refused from now on.
    pub(super) async fn allow_one(&mut self) -> Result<(), BackendError> {
        if self.told.several {
            self.send(Command::SetOption(MULTI_OFF)).await?;
            self.read_option().await?;
            self.response_ended(self.status());
            self.told.several = false;
        }
        Ok(())
    }

    /// Queues a packet; to be followed by a flush and [`Self::read_packet_answer`].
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
    }

    /// Opens what a packet needs, so that nothing stands between it and the statement before it: that would clear the
    /// statement's warnings. Not cancel-safe.
    ///
    /// # Errors
    /// When the connection broke.
    pub async fn open_for(&mut self, packet: &Packet) -> Result<(), BackendError> {
        if !packet.uses_handle() || self.told.handle {
            return Ok(());
        }
        match self.query_ok(OPEN_HANDLE.as_bytes()).await {
            Ok(_) => self.told.handle = true,
            // The packet itself will say so.
            Err(BackendError::Server { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Reads the answer to a queued packet, to its end. Not cancel-safe.
    ///
    /// # Errors
    /// When the connection broke: what was done is unknown.
    pub async fn read_packet_answer(
        &mut self,
        packet: &Packet,
        limits: TextLimits,
    ) -> Result<PacketAnswer, BackendError> {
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
        self.wire().set_sequence(1);
        let mut answer = PacketAnswer::default();
        let mut bounds = Bounds::new(limits);
        let mut status = None;
        for (at, part) in packet.parts().iter().enumerate() {
            match self.read_one_result(&mut bounds).await {
                Ok((rows, ok)) => {
                    let last = at + 1 == packet.parts().len();
                    if ok.status.contains(Status::MORE_RESULTS) == last {
                        return Err(self.unexpected("more or fewer results than statements"));
                    }
                    answer.results.push(PartResult { rows, affected: ok.affected_rows });
                    status = last.then_some(ok.status);
                }
                Err(BackendError::Server { error, .. }) => {
                    if packet.uses_handle() && error.code == UNKNOWN_TABLE {
                        self.told.handle = false;
                    }
                    answer.failed = Some((*part, no_handle.unwrap_or(error)));
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        if several && self.told.briefly {
            // The answer goes on until the option is off again.
            self.response_resumes();
            self.read_option().await?;
            self.told.several = false;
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
    /// As [`Self::read_packet_answer`].
    pub async fn run_packet(
        &mut self,
        packet: &Packet,
        limits: TextLimits,
    ) -> Result<PacketAnswer, BackendError> {
        self.queue_statements(packet);
        self.flush().await?;
        self.read_packet_answer(packet, limits).await
    }

    /// The answer to COM_SET_OPTION: EOF, or OK in its place. Both say nothing new.
    async fn read_option(&mut self) -> Result<(), BackendError> {
        self.wire().set_sequence(1);
        let payload = self.read().await?;
        if payload.first() == Some(&ERR) {
            return Err(self.unexpected("an error for the option of several statements"));
        }
        Ok(())
    }
}

/// Whether a server that takes several statements in one query might find more than one. What
/// ends the text it takes off before it reads it.
fn may_hold_several(sql: &[u8]) -> bool {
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
