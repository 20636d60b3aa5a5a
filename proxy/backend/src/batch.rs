//! Statement batches: session state changes, the proxy's own statements and a final statement, sent
//! as one multi-statement query. That is one round trip, and the server stops at the first error, so
//! the final statement runs only after all the others have succeeded.

use crate::{
    BackendError, TextLimits, TextResult,
    connection::BackendConnection,
    packet::{MULTI_ON, may_hold_several},
    result::RemainingLimits,
    state::{RestoreCommand, SessionState},
};
use shardline_model::sql::quote_identifier;
use shardline_wire::{Status, command::Command};

/// Maximum size of a client's statement in a batch, in bytes. A longer one gains little, and must
/// not be pushed over `max_allowed_packet`.
const CLIENT_SQL_BYTES_MAX: usize = 64 * 1024;

/// Statements that have not been sent yet.
#[derive(Debug, Default)]
pub struct StatementBatch {
    sql: Vec<u8>,
    count: usize,
}

/// A batch whose responses have not been read yet.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct SentBatch {
    /// COM_SET_OPTION precedes it.
    enables_several: bool,
    /// The sequence id of its first response packet.
    sequence: u8,
    count: usize,
}

impl StatementBatch {
    /// Adds one statement. Client SQL must be the last, and pass [`BackendConnection::can_batch`].
    pub fn push(&mut self, sql: &[u8]) {
        if self.count > 0 {
            self.sql.push(b';');
        }
        self.sql.extend_from_slice(sql);
        self.count += 1;
    }

    /// The size of its text, in bytes.
    pub fn bytes(&self) -> usize {
        self.sql.len()
    }
}

impl BackendConnection {
    /// Whether client SQL may end a batch: it cannot hold a second statement.
    pub fn can_batch(&self, sql: &[u8]) -> bool {
        sql.len() <= CLIENT_SQL_BYTES_MAX && !may_hold_several(sql)
    }

    /// Adds the statements that change the applied state to `wanted`, which counts as applied from
    /// now on. The connection cannot be reused until the batch has run.
    ///
    /// # Errors
    /// No statement can reach that state; use another connection.
    pub fn restore_in(
        &mut self,
        batch: &mut StatementBatch,
        wanted: &SessionState,
    ) -> Result<(), BackendError> {
        let (restore, applied) = self.begin_restore(wanted)?;
        for command in &restore.commands {
            match command {
                RestoreCommand::InitDb(name) => {
                    batch.push(format!("USE {}", quote_identifier(name)).as_bytes())
                }
                RestoreCommand::Query(text) => batch.push(text.as_bytes()),
            }
        }
        self.note_applied(applied);
        Ok(())
    }

    /// Sends a batch of at least one statement. Call [`Self::read_batch`] next.
    ///
    /// # Errors
    /// The connection was lost.
    pub async fn send_batch(&mut self, batch: StatementBatch) -> Result<SentBatch, BackendError> {
        let enables_several = batch.count > 1 && !self.told.several;
        if enables_several {
            self.response_begins().queue_with(|out| Command::SetOption(MULTI_ON).encode(out));
        }
        self.response_begins().queue_with(|out| Command::Query(&batch.sql).encode(out));
        let sequence = self.wire().sequence();
        self.flush().await?;
        Ok(SentBatch { enables_several, sequence, count: batch.count })
    }

    /// Reads the OK packets of all statements but the last `unread`, whose responses come next.
    /// Not cancel-safe.
    ///
    /// # Errors
    /// One of those statements failed; the connection is then unusable.
    pub async fn read_batch(&mut self, sent: SentBatch, unread: usize) -> Result<(), BackendError> {
        if sent.enables_several {
            self.read_option().await?;
            self.told.several = true;
        }
        self.wire().set_sequence(sent.sequence);
        for _ in unread..sent.count {
            match self.read_one_result(&mut RemainingLimits::new(TextLimits::default())).await {
                Ok((_, ok)) => self.response_ended(ok.status.difference(Status::MORE_RESULTS)),
                Err(BackendError::Server { name, error }) => {
                    self.poison();
                    return Err(BackendError::Restore { name, error });
                }
                Err(error) => return Err(error),
            }
            self.mark_answering();
        }
        if unread == 0 {
            self.response_ended(self.status());
        }
        Ok(())
    }

    /// Runs a batch of statements that return no rows; it may be empty.
    ///
    /// # Errors
    /// As [`Self::read_batch`].
    pub async fn run_batch(&mut self, batch: StatementBatch) -> Result<(), BackendError> {
        if batch.count == 0 {
            return Ok(());
        }
        let sent = self.send_batch(batch).await?;
        self.read_batch(sent, 0).await
    }

    /// Runs a batch and then sends `sql`, which may be a client's and whose response comes next.
    /// That takes one round trip if `sql` can be part of the batch.
    ///
    /// # Errors
    /// As [`Self::read_batch`].
    pub async fn send_after(
        &mut self,
        mut batch: StatementBatch,
        sql: &[u8],
    ) -> Result<(), BackendError> {
        if !self.can_batch(sql) {
            self.run_batch(std::mem::take(&mut batch)).await?;
            self.expect(sql).await?;
        }
        batch.push(sql);
        let sent = self.send_batch(batch).await?;
        self.read_batch(sent, 1).await
    }

    /// Runs `sql` under the state `wanted`, and reads its rows.
    ///
    /// # Errors
    /// As [`Self::query_rows`].
    pub async fn query_under(
        &mut self,
        wanted: &SessionState,
        sql: &[u8],
        limits: TextLimits,
    ) -> Result<TextResult, BackendError> {
        let mut batch = StatementBatch::default();
        self.restore_in(&mut batch, wanted)?;
        self.send_after(batch, sql).await?;
        self.read_rows(limits).await
    }
}
