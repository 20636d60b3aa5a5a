//! Statement batches: session state changes, the proxy's own statements and a final statement, sent
//! as one multi-statement query. That is one round trip, and the server stops at the first error, so
//! the final statement runs only after all the others have succeeded. Only a savepoint may be
//! unsupported: a later rollback to it then fails, because the server has dropped any of that name.

use crate::{
    BackendError, TextLimits, TextResult,
    connection::BackendConnection,
    packet::{MULTI_ON, may_hold_several},
    result::RemainingLimits,
    state::{RestoreCommand, SessionState},
};
use shardline_model::{er, sql::quote_identifier};
use shardline_wire::{Status, command::Command};

/// Maximum size of a client's statement in a batch, in bytes. A longer one gains little, and must
/// not be pushed over `max_allowed_packet`.
const CLIENT_SQL_BYTES_MAX: usize = 64 * 1024;

/// Statements that have not been sent yet.
#[derive(Debug, Default)]
pub struct StatementBatch {
    sql: Vec<u8>,
    count: usize,
    savepoints: Vec<SavepointPlace>,
}

/// Where a batch has a `SAVEPOINT` statement.
#[derive(Clone, Copy, Debug)]
struct SavepointPlace {
    /// The number of statements before it.
    index: usize,
    /// The end of its text.
    end: usize,
}

/// A batch whose responses have not been read yet.
#[derive(Debug)]
#[must_use]
pub struct SentBatch {
    /// COM_SET_OPTION precedes it.
    enables_several: bool,
    /// The sequence id of its first response packet.
    sequence: u8,
    count: usize,
    /// The statements, if a savepoint is among them.
    kept: Option<Box<StatementBatch>>,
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

    /// Like [`Self::push`], but if `sql` sets a savepoint that the server does not support, the
    /// statements after it still run.
    pub fn push_preamble(&mut self, sql: &[u8]) {
        self.push(sql);
        if sql.starts_with(b"SAVEPOINT ") {
            self.savepoints.push(SavepointPlace { index: self.count - 1, end: self.sql.len() });
        }
    }

    /// Returns the statements after the one at `index`, if that is a savepoint and some follow.
    fn after_savepoint(&self, index: usize) -> Option<Self> {
        let at = self.savepoints.iter().position(|it| it.index == index)?;
        let (start, skipped) = (self.savepoints[at].end + 1, index + 1);
        let shift =
            |it: &SavepointPlace| SavepointPlace { index: it.index - skipped, end: it.end - start };
        Some(Self {
            sql: self.sql.get(start..)?.to_vec(),
            count: self.count - skipped,
            savepoints: self.savepoints[at + 1..].iter().map(shift).collect(),
        })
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
        let count = batch.count;
        let kept = (!batch.savepoints.is_empty()).then(|| Box::new(batch));
        Ok(SentBatch { enables_several, sequence, count, kept })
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
        for index in 0..sent.count.saturating_sub(unread) {
            match self.read_one_result(&mut RemainingLimits::new(TextLimits::default())).await {
                Ok((_, ok)) => self.response_ended(ok.status.difference(Status::MORE_RESULTS)),
                Err(BackendError::Server { name, error }) => {
                    // The transaction has used an engine without savepoints, such as Aria.
                    if error.code == er::CHECK_NOT_IMPLEMENTED
                        && let Some(rest) = sent.kept.and_then(|it| it.after_savepoint(index))
                    {
                        return Box::pin(async {
                            let sent = self.send_batch(rest).await?;
                            self.read_batch(sent, unread).await
                        })
                        .await;
                    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_continues_only_after_a_savepoint_of_its_preamble() {
        let mut batch = StatementBatch::default();
        for sql in ["BEGIN", "SAVEPOINT a", "SAVEPOINT b"] {
            batch.push_preamble(sql.as_bytes());
        }
        assert!(batch.after_savepoint(2).is_none());
        batch.push(b"SAVEPOINT c");
        assert!(batch.after_savepoint(0).is_none());

        let rest = batch.after_savepoint(1).unwrap();
        assert_eq!((&rest.sql[..], rest.count), (&b"SAVEPOINT b;SAVEPOINT c"[..], 2));
        assert_eq!(rest.after_savepoint(0).unwrap().sql, b"SAVEPOINT c");
        assert!(rest.after_savepoint(1).is_none());
    }
}
