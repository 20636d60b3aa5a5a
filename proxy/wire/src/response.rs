//! Encodes and decodes OK, ERR and EOF packets, in the formats that the capabilities select.

use crate::{
    capability::Capabilities,
    lenenc,
    reader::{DecodeError, Reader},
    session_track::{self, SessionChange},
    status::Status,
};
use bytes::{BufMut, Bytes, BytesMut};

/// First byte of an OK packet.
pub const OK: u8 = 0x00;
/// First byte of an EOF packet, and of an OK packet that ends rows under DEPRECATE_EOF.
pub const EOF: u8 = 0xfe;
/// First byte of an ERR packet.
pub const ERR: u8 = 0xff;
/// First byte of a LOCAL INFILE request.
pub const LOCAL_INFILE: u8 = 0xfb;

/// Maximum length of the message in a sent ERR packet, in bytes (MySQL's own limit).
pub const MESSAGE_MAX: usize = 512;

/// An OK packet, which reports that a command succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OkPacket {
    /// Rows changed (or found, with FOUND_ROWS).
    pub affected_rows: u64,
    /// The first generated AUTO_INCREMENT value, 0 if none.
    pub last_insert_id: u64,
    /// Status flags. `SESSION_STATE_CHANGED` is set and cleared by `encode`.
    pub status: Status,
    /// Number of warnings.
    pub warnings: u16,
    /// Human-readable status, such as `Rows matched: 1  Changed: 1  Warnings: 0`.
    pub info: Bytes,
    /// Changes of session state; sent only with SESSION_TRACK.
    pub session: Vec<SessionChange>,
}

impl OkPacket {
    /// Creates an OK packet with only status flags.
    pub fn with_status(status: Status) -> Self {
        Self { status, ..Self::default() }
    }

    /// Appends the payload, with header `0x00`.
    pub fn encode(&self, capabilities: Capabilities, out: &mut BytesMut) {
        self.encode_led_by(OK, capabilities, out);
    }

    /// Appends the payload with header `0xfe`, which ends a result set under DEPRECATE_EOF.
    pub fn encode_as_eof(&self, capabilities: Capabilities, out: &mut BytesMut) {
        self.encode_led_by(EOF, capabilities, out);
    }

    fn encode_led_by(&self, lead: u8, capabilities: Capabilities, out: &mut BytesMut) {
        let track = capabilities.contains(Capabilities::SESSION_TRACK) && !self.session.is_empty();
        let mut status = self.status.difference(Status::SESSION_STATE_CHANGED);
        if track {
            status |= Status::SESSION_STATE_CHANGED;
        }
        out.put_u8(lead);
        lenenc::put_integer(out, self.affected_rows);
        lenenc::put_integer(out, self.last_insert_id);
        out.put_u16_le(status.bits());
        out.put_u16_le(self.warnings);
        // Servers and clients always treat `info` as a length-encoded string, although the
        // documentation specifies `string<EOF>` without SESSION_TRACK.
        if track || !self.info.is_empty() {
            lenenc::put_bytes(out, &self.info);
        }
        if track {
            session_track::encode(&self.session, out);
        }
    }

    /// Decodes a payload with header `0x00` or `0xfe`.
    pub fn decode(payload: &[u8], capabilities: Capabilities) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(payload);
        if !matches!(reader.u8("OK packet header")?, OK | EOF) {
            return Err(DecodeError::Invalid { field: "OK packet header" });
        }
        let affected_rows = reader.lenenc("affected rows")?;
        let last_insert_id = reader.lenenc("last insert id")?;
        let status = Status::from_bits_retain(reader.u16("status")?);
        let warnings = reader.u16("warnings")?;
        let mut ok = Self { affected_rows, last_insert_id, status, warnings, ..Self::default() };
        if capabilities.contains(Capabilities::SESSION_TRACK) {
            if !reader.is_empty() {
                ok.info = Bytes::copy_from_slice(reader.lenenc_bytes("info")?);
            }
            if status.contains(Status::SESSION_STATE_CHANGED) && !reader.is_empty() {
                ok.session = session_track::decode(reader.lenenc_bytes("session state")?)?;
            }
        } else {
            ok.info = Bytes::copy_from_slice(info_without_session_track(reader));
        }
        Ok(ok)
    }
}

/// Reads `info` as a length-encoded string or, failing that, as the documented `string<EOF>`.
fn info_without_session_track(reader: Reader<'_>) -> &[u8] {
    let mut counted = reader;
    match counted.lenenc_bytes("info") {
        Ok(text) if counted.is_empty() => text,
        _ => {
            let mut plain = reader;
            plain.rest()
        }
    }
}

/// An EOF packet, which ends column definitions or rows without DEPRECATE_EOF.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EofPacket {
    /// Number of warnings.
    pub warnings: u16,
    /// Status flags.
    pub status: Status,
}

impl EofPacket {
    /// Appends the payload.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_u8(EOF);
        out.put_u16_le(self.warnings);
        out.put_u16_le(self.status.bits());
    }

    /// Decodes a payload that has header `0xfe` and is shorter than 9 bytes.
    pub fn decode(payload: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(payload);
        if reader.u8("EOF packet header")? != EOF || payload.len() >= 9 {
            return Err(DecodeError::Invalid { field: "EOF packet header" });
        }
        let warnings = reader.u16("warnings")?;
        Ok(Self { warnings, status: Status::from_bits_retain(reader.u16("status")?) })
    }
}

/// Appends the payload that ends a result set: OK under DEPRECATE_EOF, otherwise EOF.
pub fn encode_rows_end(ok: &OkPacket, capabilities: Capabilities, out: &mut BytesMut) {
    if capabilities.deprecate_eof() {
        ok.encode_as_eof(capabilities, out);
    } else {
        let status = ok.status.difference(Status::SESSION_STATE_CHANGED);
        EofPacket { warnings: ok.warnings, status }.encode(out);
    }
}

/// Decodes the payload that ends the rows of a result set, in either form.
pub fn decode_rows_end(
    payload: &[u8],
    capabilities: Capabilities,
) -> Result<OkPacket, DecodeError> {
    if capabilities.deprecate_eof() {
        return OkPacket::decode(payload, capabilities);
    }
    let eof = EofPacket::decode(payload)?;
    Ok(OkPacket { status: eof.status, warnings: eof.warnings, ..OkPacket::default() })
}

/// Whether `payload`, read in place of a row, ends the result set. A row that starts with `0xfe`
/// has a first value of 16 MiB or more, so it always fills its packet.
pub fn ends_rows(payload: &[u8], capabilities: Capabilities) -> bool {
    let limit = if capabilities.deprecate_eof() { crate::packet::PAYLOAD_MAX } else { 9 };
    payload.first() == Some(&EOF) && payload.len() < limit
}

/// An ERR packet, which reports that a command or a connection failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrPacket {
    /// MySQL's error number.
    pub code: u16,
    /// SQLSTATE.
    pub sql_state: [u8; 5],
    /// The error message. A server's message is not always UTF-8.
    pub message: Bytes,
}

impl ErrPacket {
    /// Creates an error with the given code, SQLSTATE and message.
    pub fn new(code: u16, sql_state: &[u8; 5], message: impl Into<String>) -> Self {
        Self { code, sql_state: *sql_state, message: Bytes::from(message.into()) }
    }

    /// Appends the payload. The message is truncated to `MESSAGE_MAX` at a character boundary.
    pub fn encode(&self, capabilities: Capabilities, out: &mut BytesMut) {
        out.put_u8(ERR);
        out.put_u16_le(self.code);
        if capabilities.contains(Capabilities::PROTOCOL_41) {
            out.put_u8(b'#');
            out.extend_from_slice(&self.sql_state);
        }
        out.extend_from_slice(cut_message(&self.message));
    }

    /// Decodes a payload with header `0xff`. Errors sent before the handshake have no SQLSTATE.
    pub fn decode(payload: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(payload);
        if reader.u8("ERR packet header")? != ERR {
            return Err(DecodeError::Invalid { field: "ERR packet header" });
        }
        let code = reader.u16("error number")?;
        let mut sql_state = *b"HY000";
        if reader.peek() == Some(b'#') && reader.remaining() >= 6 {
            reader.u8("SQLSTATE marker")?;
            sql_state = reader.array("SQLSTATE")?;
        }
        Ok(Self { code, sql_state, message: Bytes::copy_from_slice(reader.rest()) })
    }

    /// Returns the message for display, with invalid UTF-8 replaced.
    pub fn message_text(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.message)
    }
}

fn cut_message(message: &[u8]) -> &[u8] {
    if message.len() <= MESSAGE_MAX {
        return message;
    }
    let mut end = MESSAGE_MAX;
    while end > MESSAGE_MAX - 4 && message[end] & 0xc0 == 0x80 {
        end -= 1;
    }
    &message[..end]
}

impl std::fmt::Display for ErrPacket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state = String::from_utf8_lossy(&self.sql_state);
        write!(f, "ERROR {} ({state}): {}", self.code, self.message_text())
    }
}

impl std::error::Error for ErrPacket {}
