//! Tracks a server response without fully decoding it, to find how many received bytes can be
//! forwarded unchanged and where the response ends.
//!
//! The tracker does no I/O and does not allocate. It consumes a prefix of the receive buffer, and
//! the caller passes the rest again once more bytes arrive. It reads only each packet's 4-byte
//! header and first byte, except in terminating packets.

use crate::{
    capability::Capabilities,
    column,
    packet::{HEADER_LENGTH, Header, PAYLOAD_MAX},
    reader::{DecodeError, Reader},
    response::{EOF, ERR, LOCAL_INFILE, OK},
    statement::PrepareOk,
    status::Status,
};
use thiserror::Error;

/// The class of a command, which determines the structure of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// COM_QUERY, COM_STMT_EXECUTE, COM_PROCESS_INFO: OK, ERR or result sets.
    Query,
    /// COM_STMT_PREPARE.
    Prepare,
    /// COM_FIELD_LIST: column definitions until an EOF.
    FieldList,
    /// COM_STMT_FETCH: rows until an EOF.
    Fetch,
    /// COM_STATISTICS: one packet of text.
    Statistics,
    /// Commands whose response is one OK, EOF or ERR packet: COM_PING, COM_INIT_DB, COM_STMT_RESET,
    /// COM_SET_OPTION, COM_RESET_CONNECTION, COM_DEBUG.
    Simple,
}

/// Whether the packet that ends the response is forwarded or left to the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndPacket {
    /// Forward the final packet with the rest of the response.
    Forward,
    /// Leave the complete final packet, of at most `HELD_MAX` payload bytes, in the buffer for the
    /// caller to modify and send. Ignored for `RequestKind::Prepare`, whose last packet is not needed.
    Hold,
}

/// Maximum payload of a held final packet, in bytes. A larger one (an OK packet with a lot of
/// session state) is an error, which keeps memory bounded.
pub const HELD_MAX: usize = 1 << 20;

/// A summary of a completed response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResponseSummary {
    /// How the last result ended.
    pub kind: EndKind,
    /// Status flags of the last OK or EOF packet; empty if the response had neither.
    pub status: Status,
    /// Affected rows of the last OK packet.
    pub affected_rows: u64,
    /// Last insert id of the last OK packet.
    pub last_insert_id: u64,
    /// Warning count of the last OK or EOF packet.
    pub warnings: u16,
    /// Error number and SQLSTATE, for `EndKind::Err`.
    pub error: Option<(u16, [u8; 5])>,
    /// Number of rows in all result sets. A multi-packet row counts once.
    pub rows: u64,
    /// The COM_STMT_PREPARE_OK packet, after a successful prepare.
    pub prepared: Option<PrepareOk>,
    /// Sequence id of the last packet.
    pub sequence: u8,
}

/// The packet that ended a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EndKind {
    /// An OK packet without rows, a successful prepare, or the text of COM_STATISTICS.
    #[default]
    Ok,
    /// The EOF or OK packet that terminates a result set.
    RowsEnd,
    /// An ERR packet, at any point in the response.
    Err,
}

/// The result of one call to `feed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RelayProgress {
    /// Number of leading bytes that can be forwarded. Pass the rest again once more bytes arrive.
    pub forward: usize,
    /// Whether the response is complete. Bytes after `forward` are then the held final packet or
    /// belong to another response.
    pub complete: bool,
}

/// Why a response cannot be tracked. The server connection is unusable afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum RelayError {
    /// A packet that must be decoded is malformed.
    #[error("malformed response from the server")]
    Malformed(#[source] DecodeError),
    /// The server sent a LOCAL INFILE request, although that capability was not negotiated.
    #[error("unexpected LOCAL INFILE request from the server")]
    LocalInfile,
    /// The final packet is too large to be held.
    #[error("the final packet of the response is too large ({length} bytes)")]
    EndTooLarge {
        /// The payload size in bytes.
        length: usize,
    },
}

impl From<DecodeError> for RelayError {
    fn from(error: DecodeError) -> Self {
        Self::Malformed(error)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExpectedPacket {
    /// The first packet of a result.
    Head,
    /// The first packet of a prepare response.
    PrepareHead,
    /// The remaining column definitions of a result set, then EOF unless deprecated, then rows.
    Columns(usize),
    /// The remaining parameter definitions of a prepare response, then EOF unless deprecated.
    PrepareParameters(usize),
    /// The remaining column definitions of a prepare response, then EOF unless deprecated.
    PrepareColumns(usize),
    /// The EOF after column definitions of a result.
    ColumnsEnd,
    /// The EOF after parameter definitions.
    PrepareParametersEnd,
    /// The EOF after column definitions of a prepare response.
    PrepareColumnsEnd,
    /// A row, or the packet that terminates the rows.
    Row,
    /// The text packet of COM_STATISTICS.
    Text,
    /// Nothing: the response is complete.
    Nothing,
}

/// A state machine that tracks the packets of one response to find its end.
#[derive(Clone, Debug)]
pub struct ResponseTracker {
    due: ExpectedPacket,
    /// Remaining bytes of the current packet, which are forwarded without inspection.
    passing: usize,
    /// The next packet continues the current payload.
    continues: bool,
    deprecate_eof: bool,
    simple: bool,
    end_packet: EndPacket,
    end: ResponseSummary,
}

impl ResponseTracker {
    /// Creates a tracker for the response to `request` on a connection with `capabilities`.
    // The quick release profile does not inline a function with a frame this large by itself.
    #[inline(always)]
    pub fn new(request: RequestKind, capabilities: Capabilities, end_packet: EndPacket) -> Self {
        let due = match request {
            RequestKind::Query | RequestKind::Simple => ExpectedPacket::Head,
            RequestKind::Prepare => ExpectedPacket::PrepareHead,
            RequestKind::FieldList | RequestKind::Fetch => ExpectedPacket::Row,
            RequestKind::Statistics => ExpectedPacket::Text,
        };
        Self {
            due,
            passing: 0,
            continues: false,
            deprecate_eof: capabilities.deprecate_eof(),
            simple: request == RequestKind::Simple,
            end_packet: if request == RequestKind::Prepare {
                EndPacket::Forward
            } else {
                end_packet
            },
            end: ResponseSummary::default(),
        }
    }

    /// Returns the response summary. Valid once `feed` has reported completion.
    pub fn end(&self) -> &ResponseSummary {
        &self.end
    }

    /// Switches to holding the final packet. Returns false if it is already being forwarded.
    pub fn hold_end(&mut self) -> bool {
        if self.due != ExpectedPacket::Nothing {
            self.end_packet = EndPacket::Hold;
        }
        self.end_packet == EndPacket::Hold
    }

    /// Whether the response is complete, apart from a held final packet.
    pub fn is_complete(&self) -> bool {
        self.due == ExpectedPacket::Nothing && self.passing == 0 && !self.continues
    }

    /// Whether the bytes forwarded so far end on a payload boundary.
    pub fn is_between_packets(&self) -> bool {
        self.passing == 0 && !self.continues
    }

    /// Scans the bytes that have been received but not forwarded yet.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<RelayProgress, RelayError> {
        let mut position = 0;
        loop {
            if self.passing > 0 {
                let step = self.passing.min(bytes.len() - position);
                position += step;
                self.passing -= step;
                if self.passing > 0 {
                    break;
                }
            }
            if self.due == ExpectedPacket::Nothing && !self.continues {
                return Ok(RelayProgress { forward: position, complete: true });
            }
            let rest = &bytes[position..];
            let Some(header) = Header::peek(rest) else { break };
            if self.continues {
                self.pass(header, &mut position);
                continue;
            }
            let body = &rest[HEADER_LENGTH..];
            if self.due == ExpectedPacket::Row && header.length > 0 {
                // Hot path: recognize a row by its first byte and skip it.
                let Some(&lead) = body.first() else { break };
                if lead < EOF || (lead == EOF && !self.is_end(header)) {
                    self.end.rows += 1;
                    self.pass(header, &mut position);
                    self.pass_following_rows(bytes, &mut position);
                    continue;
                }
            }
            // Column definitions are only counted.
            if let ExpectedPacket::Columns(count) = self.due {
                self.due =
                    self.definitions(count, ExpectedPacket::Columns, ExpectedPacket::ColumnsEnd);
                self.pass(header, &mut position);
                continue;
            }
            let wanted = self.bytes_needed(header);
            if body.len() < wanted {
                break;
            }
            self.step(header, &body[..wanted])?;
            self.end.sequence = header.sequence;
            if self.due == ExpectedPacket::Nothing && self.end_packet == EndPacket::Hold {
                if header.length > HELD_MAX {
                    return Err(RelayError::EndTooLarge { length: header.length });
                }
                return Ok(RelayProgress { forward: position, complete: true });
            }
            self.pass(header, &mut position);
        }
        Ok(RelayProgress { forward: position, complete: false })
    }

    fn pass(&mut self, header: Header, position: &mut usize) {
        *position += HEADER_LENGTH;
        self.passing = header.length;
        self.continues = header.length == PAYLOAD_MAX;
        self.end.sequence = header.sequence;
    }

    /// Passes the rows that directly follow the current one, for as long as `bytes` has their first
    /// byte. Every other packet is left to [`Self::feed`].
    fn pass_following_rows(&mut self, bytes: &[u8], position: &mut usize) {
        while !self.continues
            && let Some(next) = bytes.get(*position + self.passing..)
            && next.get(HEADER_LENGTH).is_some_and(|lead| *lead < EOF)
            && let Some(header) = Header::peek(next).filter(|header| header.length > 0)
        {
            *position += self.passing;
            self.end.rows += 1;
            self.pass(header, position);
        }
    }

    fn is_end(&self, header: Header) -> bool {
        header.length < if self.deprecate_eof { PAYLOAD_MAX } else { 9 }
    }

    /// Returns the number of payload bytes that `step` needs.
    fn bytes_needed(&self, header: Header) -> usize {
        // Enough for every inspected field of OK, EOF, ERR and prepare packets.
        const FIELDS: usize = 1 + 9 + 9 + 2 + 2;
        let hold = self.end_packet == EndPacket::Hold
            && matches!(
                self.due,
                ExpectedPacket::Head
                    | ExpectedPacket::ColumnsEnd
                    | ExpectedPacket::Row
                    | ExpectedPacket::Text
            );
        let seen = if hold { HELD_MAX } else { FIELDS };
        match self.due {
            ExpectedPacket::Columns(_)
            | ExpectedPacket::PrepareColumns(_)
            | ExpectedPacket::PrepareParameters(_) => 0,
            _ => header.length.min(seen),
        }
    }

    fn step(&mut self, header: Header, payload: &[u8]) -> Result<(), RelayError> {
        self.due = match self.due {
            ExpectedPacket::Head => self.head(header, payload)?,
            ExpectedPacket::PrepareHead => self.prepare_head(payload)?,
            ExpectedPacket::Columns(count) => {
                self.definitions(count, ExpectedPacket::Columns, ExpectedPacket::ColumnsEnd)
            }
            ExpectedPacket::PrepareParameters(count) => self.definitions(
                count,
                ExpectedPacket::PrepareParameters,
                ExpectedPacket::PrepareParametersEnd,
            ),
            ExpectedPacket::PrepareColumns(count) => self.definitions(
                count,
                ExpectedPacket::PrepareColumns,
                ExpectedPacket::PrepareColumnsEnd,
            ),
            ExpectedPacket::ColumnsEnd => self.columns_end(payload)?,
            ExpectedPacket::PrepareParametersEnd => {
                self.eof(payload)?;
                self.prepare_columns()
            }
            ExpectedPacket::PrepareColumnsEnd => {
                self.eof(payload)?;
                ExpectedPacket::Nothing
            }
            ExpectedPacket::Row => self.rows_end(payload)?,
            ExpectedPacket::Text => match payload.first() {
                Some(&ERR) => self.error(payload)?,
                _ => ExpectedPacket::Nothing,
            },
            ExpectedPacket::Nothing => ExpectedPacket::Nothing,
        };
        Ok(())
    }

    fn head(&mut self, header: Header, payload: &[u8]) -> Result<ExpectedPacket, RelayError> {
        match payload.first() {
            Some(&OK) => {
                self.end.kind = EndKind::Ok;
                self.ok(payload)?;
                Ok(self.after_result())
            }
            Some(&ERR) => self.error(payload),
            Some(&LOCAL_INFILE) => Err(RelayError::LocalInfile),
            Some(&EOF) if self.simple => {
                self.end.kind = EndKind::Ok;
                if self.deprecate_eof && header.length >= 7 {
                    self.ok(payload)?;
                } else {
                    self.eof(payload)?;
                }
                Ok(ExpectedPacket::Nothing)
            }
            _ => {
                let count = column::decode_count(payload)?;
                Ok(ExpectedPacket::Columns(count))
            }
        }
    }

    fn prepare_head(&mut self, payload: &[u8]) -> Result<ExpectedPacket, RelayError> {
        if payload.first() == Some(&ERR) {
            return self.error(payload);
        }
        let prepared = PrepareOk::decode(payload)?;
        self.end.kind = EndKind::Ok;
        self.end.warnings = prepared.warnings;
        self.end.prepared = Some(prepared);
        Ok(match prepared.parameters {
            0 => self.prepare_columns(),
            count => ExpectedPacket::PrepareParameters(usize::from(count)),
        })
    }

    fn prepare_columns(&self) -> ExpectedPacket {
        match self.end.prepared.map_or(0, |prepared| prepared.columns) {
            0 => ExpectedPacket::Nothing,
            count => ExpectedPacket::PrepareColumns(usize::from(count)),
        }
    }

    fn definitions(
        &self,
        count: usize,
        more: fn(usize) -> ExpectedPacket,
        end: ExpectedPacket,
    ) -> ExpectedPacket {
        match (count, self.deprecate_eof, end) {
            (2.., _, _) => more(count - 1),
            (_, false, _) => end,
            (_, true, ExpectedPacket::ColumnsEnd) => ExpectedPacket::Row,
            (_, true, ExpectedPacket::PrepareParametersEnd) => self.prepare_columns(),
            (_, true, _) => ExpectedPacket::Nothing,
        }
    }

    fn columns_end(&mut self, payload: &[u8]) -> Result<ExpectedPacket, RelayError> {
        if payload.first() == Some(&ERR) {
            return self.error(payload);
        }
        self.eof(payload)?;
        // Rows follow even with CURSOR_EXISTS, which MariaDB sets after a stored program's FETCH. No
        // request to a server opens a cursor.
        Ok(ExpectedPacket::Row)
    }

    fn rows_end(&mut self, payload: &[u8]) -> Result<ExpectedPacket, RelayError> {
        if payload.first() == Some(&ERR) {
            return self.error(payload);
        }
        self.end.kind = EndKind::RowsEnd;
        if self.deprecate_eof {
            self.ok(payload)?;
        } else {
            self.eof(payload)?;
        }
        Ok(self.after_result())
    }

    fn after_result(&self) -> ExpectedPacket {
        if self.end.status.contains(Status::MORE_RESULTS) {
            ExpectedPacket::Head
        } else {
            ExpectedPacket::Nothing
        }
    }

    fn ok(&mut self, payload: &[u8]) -> Result<(), RelayError> {
        let mut reader = Reader::new(payload);
        reader.u8("OK packet header")?;
        self.end.affected_rows = reader.lenenc("affected rows")?;
        self.end.last_insert_id = reader.lenenc("last insert id")?;
        self.end.status = Status::from_bits_retain(reader.u16("status")?);
        self.end.warnings = reader.u16("warnings")?;
        Ok(())
    }

    fn eof(&mut self, payload: &[u8]) -> Result<(), RelayError> {
        let mut reader = Reader::new(payload);
        if reader.u8("EOF packet header")? != EOF {
            return Err(DecodeError::Invalid { field: "EOF packet header" }.into());
        }
        self.end.warnings = reader.u16("warnings")?;
        self.end.status = Status::from_bits_retain(reader.u16("status")?);
        Ok(())
    }

    fn error(&mut self, payload: &[u8]) -> Result<ExpectedPacket, RelayError> {
        let mut reader = Reader::new(payload);
        reader.u8("ERR packet header")?;
        let code = reader.u16("error number")?;
        let mut state = *b"HY000";
        if reader.peek() == Some(b'#') && reader.remaining() >= 6 {
            reader.u8("SQLSTATE marker")?;
            state = reader.array("SQLSTATE")?;
        }
        self.end.kind = EndKind::Err;
        self.end.status = self.end.status.difference(Status::MORE_RESULTS);
        self.end.error = Some((code, state));
        Ok(ExpectedPacket::Nothing)
    }
}
