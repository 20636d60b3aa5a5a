//! Decodes the response of a nested statement, which was held back from the client.

use crate::answer::Protocol;
use bytes::{Buf, Bytes, BytesMut};
use shardline_backend::TextResult;
use shardline_error::SqlError;
use shardline_wire::{
    Capabilities, ErrPacket,
    column::{self, ColumnDefinition},
    connection::HeldOutput,
    packet::{HEADER_LENGTH, PAYLOAD_MAX},
    response::{ERR, OK, ends_rows},
    row::TextRow,
    spool::Spool,
};

/// Maximum number of rows in a page.
const PAGE_ROWS_MAX: usize = 4_000;
/// A page takes no further row beyond this size.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// The unread rows of a query that has ended.
pub struct RowStream {
    /// `None` after the last row.
    packets: Option<Spool>,
    columns: Vec<ColumnDefinition>,
    protocol: Protocol,
    capabilities: Capabilities,
}

fn unreadable() -> SqlError {
    SqlError::internal("cannot decode the buffered result of a query")
}

impl RowStream {
    /// Reads the columns of a result whose overflow is in a temporary file.
    pub async fn open(
        mut held: HeldOutput,
        protocol: Protocol,
        capabilities: Capabilities,
    ) -> Result<Self, SqlError> {
        held.spool.begin(held.packets).await.map_err(|error| SqlError::cursor_not_kept(&error))?;
        let mut stream =
            Self { packets: Some(held.spool), columns: Vec::new(), protocol, capabilities };
        for _ in 0..column::decode_count(&stream.payload().await?).map_err(|_| unreadable())? {
            let column =
                ColumnDefinition::decode(&stream.payload().await?).map_err(|_| unreadable())?;
            stream.columns.push(column);
        }
        if !capabilities.deprecate_eof() {
            stream.payload().await?;
        }
        Ok(stream)
    }

    /// Whether the last page has been read.
    pub fn has_ended(&self) -> bool {
        self.packets.is_none()
    }

    /// Returns some rows, and none only at the end.
    pub async fn next_page(&mut self) -> Result<TextResult, SqlError> {
        let mut page = TextResult { columns: self.columns.clone(), rows: Vec::new() };
        let mut bytes = 0;
        while self.packets.is_some() && page.rows.len() < PAGE_ROWS_MAX && bytes < PAGE_BYTES_MAX {
            let payload = self.payload().await?;
            if ends_rows(&payload, self.capabilities) {
                self.packets = None;
                break;
            }
            bytes += payload.len();
            page.rows
                .push(decode_row(&payload, &self.columns, self.protocol).ok_or_else(unreadable)?);
        }
        Ok(page)
    }

    async fn payload(&mut self) -> Result<Bytes, SqlError> {
        let packets = self.packets.as_mut().ok_or_else(unreadable)?;
        let packet = packets.next().await.map_err(|error| SqlError::cursor_lost(&error))?;
        packet.and_then(|mut it| next(&mut it)).ok_or_else(unreadable)
    }
}

/// Splits off the next payload; `None` if it is incomplete or spans several packets.
pub fn next(packets: &mut BytesMut) -> Option<Bytes> {
    let header = packets.get(..HEADER_LENGTH)?;
    let length =
        usize::from(header[0]) | usize::from(header[1]) << 8 | usize::from(header[2]) << 16;
    if length >= PAYLOAD_MAX || packets.len() < HEADER_LENGTH + length {
        return None;
    }
    packets.advance(HEADER_LENGTH);
    Some(packets.split_to(length).freeze())
}

/// Returns the error that ends a response.
pub fn last_error(mut packets: BytesMut) -> Option<ErrPacket> {
    let mut last = None;
    while let Some(payload) = next(&mut packets) {
        last = Some(payload);
    }
    last.filter(|payload| payload.first() == Some(&ERR))
        .and_then(|payload| ErrPacket::decode(&payload).ok())
}

/// Decodes a result set. An OK packet yields one without columns.
pub fn decoded(
    mut packets: BytesMut,
    capabilities: Capabilities,
    protocol: Protocol,
) -> Option<TextResult> {
    let first = next(&mut packets)?;
    if first.first() == Some(&OK) {
        return Some(TextResult { columns: Vec::new(), rows: Vec::new() });
    }
    let mut columns = Vec::new();
    for _ in 0..column::decode_count(&first).ok()? {
        columns.push(ColumnDefinition::decode(&next(&mut packets)?).ok()?);
    }
    if !capabilities.deprecate_eof() {
        next(&mut packets)?;
    }
    let mut rows = Vec::new();
    loop {
        let payload = next(&mut packets)?;
        if ends_rows(&payload, capabilities) {
            return Some(TextResult { columns, rows });
        }
        rows.push(decode_row(&payload, &columns, protocol)?);
    }
}

/// Returns the values of a row as text.
fn decode_row(
    payload: &Bytes,
    columns: &[ColumnDefinition],
    protocol: Protocol,
) -> Option<Vec<Option<Bytes>>> {
    if protocol == Protocol::Binary {
        return crate::binary_row::as_text(payload, columns);
    }
    let value = |value: Option<&[u8]>| value.map(|value| payload.slice_ref(value));
    let row: Result<Vec<_>, _> = TextRow::new(payload).map(|one| one.map(value)).collect();
    row.ok().filter(|row| row.len() == columns.len())
}
