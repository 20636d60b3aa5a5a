//! Fully buffered, size-limited results of the proxy's own small queries.

use crate::{BackendError, connection::BackendConnection};
use bytes::Bytes;
use shardline_wire::{
    OkPacket, Status,
    column::{self, ColumnDefinition},
    command::Command,
    response::{self, ERR, LOCAL_INFILE, OK},
    row::TextRow,
};

/// Size limits of a [`TextResult`].
#[derive(Clone, Copy, Debug)]
pub struct TextLimits {
    /// Maximum number of rows.
    pub rows_max: usize,
    /// Maximum total size of the rows, in bytes.
    pub bytes_max: usize,
}

impl Default for TextLimits {
    fn default() -> Self {
        TextLimits { rows_max: 100_000, bytes_max: 16 << 20 }
    }
}

/// The unused remainder of [`TextLimits`].
#[derive(Debug)]
pub(super) struct RemainingLimits {
    rows: usize,
    bytes: usize,
}

impl RemainingLimits {
    pub(super) fn new(limits: TextLimits) -> Self {
        RemainingLimits { rows: limits.rows_max, bytes: limits.bytes_max }
    }

    /// Accounts for one more row. Returns false if it exceeds the limits.
    fn take(&mut self, bytes: usize) -> bool {
        let within = self.rows > 0 && self.bytes >= bytes;
        self.rows = self.rows.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
        within
    }
}

/// The complete result of a small query.
#[derive(Clone, Debug, Default)]
pub struct TextResult {
    /// The column definitions.
    pub columns: Vec<ColumnDefinition>,
    /// The rows; a `None` value is NULL.
    pub rows: Vec<Vec<Option<Bytes>>>,
}

impl BackendConnection {
    /// Runs a statement and reads its rows.
    ///
    /// # Errors
    /// [`BackendError::Server`] leaves the connection usable; others, including a result over the
    /// limits, do not.
    pub async fn query_rows(
        &mut self,
        sql: &[u8],
        limits: TextLimits,
    ) -> Result<TextResult, BackendError> {
        self.send(Command::Query(sql)).await?;
        let result = self.read_rows(limits).await?;
        if result.columns.is_empty() {
            self.confirm_commit().await?;
        }
        Ok(result)
    }

    /// Reads the rows of a statement that was sent.
    ///
    /// # Errors
    /// As [`Self::query_rows`].
    pub async fn read_rows(&mut self, limits: TextLimits) -> Result<TextResult, BackendError> {
        let (result, ok) = self.read_one_result(&mut RemainingLimits::new(limits)).await?;
        if ok.status.contains(Status::MORE_RESULTS) {
            return Err(self.unexpected("multiple result sets"));
        }
        self.response_ended(ok.status);
        Ok(result)
    }

    /// Reads the next result: its rows, if any, and its final packet.
    pub(super) async fn read_one_result(
        &mut self,
        bounds: &mut RemainingLimits,
    ) -> Result<(TextResult, OkPacket), BackendError> {
        let head = self.read().await?;
        match head.first() {
            Some(&OK) => {
                let ok = OkPacket::decode(&head, self.capabilities());
                let ok = ok.map_err(|source| self.unreadable(source))?;
                return Ok((TextResult::default(), ok));
            }
            Some(&ERR) => return Err(self.server_error(&head)),
            Some(&LOCAL_INFILE) => return Err(self.unexpected("a LOCAL INFILE request")),
            _ => {}
        }
        let count = column::decode_count(&head).map_err(|source| self.unreadable(source))?;
        let columns = self.read_definitions(count).await?;
        let mut result = TextResult { columns: columns.into_vec(), rows: Vec::new() };
        loop {
            let payload = self.read().await?;
            if payload.first() == Some(&ERR) {
                return Err(self.server_error(&payload));
            }
            if response::ends_rows(&payload, self.capabilities()) {
                let end = response::decode_rows_end(&payload, self.capabilities());
                return Ok((result, end.map_err(|source| self.unreadable(source))?));
            }
            if !bounds.take(payload.len()) {
                return Err(self.unexpected("the result set exceeds the proxy's size limit"));
            }
            let row = TextRow::new(&payload)
                .map(|value| value.map(|value| value.map(Bytes::copy_from_slice)))
                .collect::<Result<Vec<_>, _>>()
                .map_err(|source| self.unreadable(source))?;
            if row.len() != count {
                return Err(self.unexpected("a row with the wrong number of columns"));
            }
            result.rows.push(row);
        }
    }
}
