//! Batches rows for the temporary tables: as INSERTs, or as LOAD DATA lines if there are many.

use super::scratch::{ComputeConnection, PendingLoad, unreadable};
use bytes::Bytes;
use shardline_ddl::spec::full_name;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::sql::quote_identifier;
use shardline_router::plan::Fetch;
use shardline_wire::{command::Command, row::TextRow};

/// Approximate size of one INSERT or one packet of lines, in bytes.
const BATCH_BYTES: usize = 256 * 1024;

impl ComputeConnection {
    /// Adds a row to the batch. Returns true when the batch should be sent.
    pub(super) fn push(&mut self, fetch: &Fetch, row: &Bytes) -> Result<bool, Failure> {
        self.rows += 1;
        self.bytes = self.bytes.saturating_add(row.len());
        self.check_limits()?;
        let as_line = self.load.is_some();
        self.lines = self.lines.map(|lines| lines + 1);
        match (as_line, self.batch.is_empty()) {
            (true, _) => {}
            (false, true) => self.begin_insert(fetch),
            (false, false) => self.batch.push(b','),
        }
        let mut values = TextRow::new(row);
        for (number, column) in fetch.columns.iter().enumerate() {
            let value = values.next().and_then(Result::ok).ok_or_else(unreadable)?;
            let written = match as_line {
                true => {
                    self.batch.extend_from_slice(if number > 0 { b"\t" } else { b"" });
                    column.codec.push_field(&mut self.batch, value)
                }
                false => {
                    self.batch.push(if number > 0 { b',' } else { b'(' });
                    column.codec.push_fetched(&mut self.batch, value)
                }
            };
            written.map_err(SqlError::internal)?;
        }
        if values.next().is_some() {
            return Err(unreadable());
        }
        self.batch.push(if as_line { b'\n' } else { b')' });
        Ok(self.batch.len() >= BATCH_BYTES)
    }

    fn begin_insert(&mut self, fetch: &Fetch) {
        let ignore = if self.lines.is_none() { "IGNORE " } else { "" };
        let names = fetch.columns.iter().map(|column| quote_identifier(&column.name));
        let names: Vec<String> = names.collect();
        let table = full_name(&fetch.table);
        let text = format!("INSERT {ignore}INTO {table} ({}) VALUES ", names.join(","));
        self.batch.extend_from_slice(text.as_bytes());
    }

    fn check_limits(&self) -> Result<(), Failure> {
        let (what, limit, name) = if self.rows > self.rows_max {
            ("rows", self.rows_max, "compute_rows_max")
        } else if self.bytes > self.bytes_max {
            ("bytes", self.bytes_max, "compute_bytes_max")
        } else {
            return Ok(());
        };
        Err(SqlError::result_too_large(format!(
            "the cross-shard statement needs more than {limit} {what} on the compute node; \
             narrow the WHERE clause, or raise limits.{name}"
        ))
        .into())
    }

    /// Whether the batch has unsent rows.
    pub(super) fn has_batch(&self) -> bool {
        !self.batch.is_empty()
    }

    /// Defers the batch if it is an INSERT and the deferred statements stay small.
    pub(super) fn defer_batch(&mut self) -> bool {
        let fits = self.load.is_none() && self.deferred.bytes() + self.batch.len() < BATCH_BYTES;
        if fits {
            self.deferred.push(&self.batch);
            self.batch.clear();
        }
        fits
    }

    /// Sends LOAD DATA, if this table uses it. If true, the server's file request comes next.
    pub(super) async fn begin_lines(&mut self) -> Result<bool, Failure> {
        let Some(load) = self.load.take() else { return Ok(false) };
        let queue = self.connection.response_begins();
        queue.queue_with(|out| Command::Query(load.as_bytes()).encode(out));
        let flushed = self.connection.flush().await;
        flushed.map_err(|error| self.failure(error))?;
        self.load = Some(load);
        self.sent = PendingLoad::Lines;
        Ok(true)
    }

    /// Sends the batch. The response to any previous INSERT must have been read.
    pub(super) async fn send_batch(&mut self) -> Result<(), Failure> {
        let batch = std::mem::take(&mut self.batch);
        if self.sent == PendingLoad::Lines {
            self.connection.wire().queue_packet(&batch);
        } else {
            let queue = self.connection.response_begins();
            queue.queue_with(|out| Command::Query(&batch).encode(out));
            self.sent = PendingLoad::Insert;
        }
        let flushed = self.connection.flush().await;
        flushed.map_err(|error| self.failure(error))?;
        self.batch = batch;
        self.batch.clear();
        Ok(())
    }

    /// Terminates the LOAD DATA file, if one is being sent.
    pub(super) async fn end_lines(&mut self) -> Result<(), Failure> {
        if self.sent != PendingLoad::Lines {
            return Ok(());
        }
        self.connection.wire().queue_packet(b"");
        let flushed = self.connection.flush().await;
        flushed.map_err(|error| self.failure(error))?;
        self.sent = PendingLoad::AllLines(self.lines.take());
        Ok(())
    }
}
