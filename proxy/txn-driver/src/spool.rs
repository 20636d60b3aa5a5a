//! Holds a large branch's changes in an unnamed temporary file, because the binlog can only be read
//! forwards and the undo runs backwards. The file disappears with the process.

use crate::undo::CompensationError;
use shardline_base::chain;
use shardline_binlog::{
    RowChange,
    change_log::{ChangeLog, ReverseReader, ReverseStep},
    row_spool::{directory, temporary_file},
};
use std::{fs::File, io, ops::Range, os::unix::fs::FileExt, sync::Arc};

/// Size of a chunk, in bytes. A smaller branch needs no file.
pub(super) const CHUNK_BYTES: usize = 4 << 20;

/// The stored chunks of one transaction.
#[derive(Default)]
pub(super) struct Spool {
    file: Option<Arc<File>>,
    chunks: Vec<Range<u64>>,
    /// Why a chunk was not stored. That matters only if the transaction is the branch.
    error: Option<io::Error>,
}

impl Spool {
    /// Stores the next chunk. Index 0 starts another transaction.
    pub(super) async fn put(&mut self, index: usize, chunk: Vec<u8>) {
        if index == 0 {
            *self = Self::default();
        }
        if self.error.is_some() {
            return;
        }
        let (file, start) = (self.file.take(), self.chunks.last().map_or(0, |last| last.end));
        self.chunks.push(start..start + chunk.len() as u64);
        let written = tokio::task::spawn_blocking(move || {
            let file = file.map_or_else(|| temporary_file().map(Arc::new), Ok)?;
            file.write_all_at(&chunk, start).map(|()| file)
        });
        match written.await.unwrap_or_else(|error| Err(error.into())) {
            Ok(file) => self.file = Some(file),
            Err(error) => self.error = Some(error),
        }
    }

    async fn get(&mut self, index: usize) -> io::Result<Vec<u8>> {
        let Some((file, range)) = self.file.clone().zip(self.chunks.get(index).cloned()) else {
            return Err(self.error.take().unwrap_or_else(|| io::ErrorKind::NotFound.into()));
        };
        let read = tokio::task::spawn_blocking(move || {
            let mut chunk = vec![0; (range.end - range.start) as usize];
            file.read_exact_at(&mut chunk, range.start).map(|()| chunk)
        });
        read.await?
    }
}

/// A branch's changes, in batches from the last to the first.
pub(super) struct BranchChanges {
    reader: ReverseReader,
    spool: Spool,
}

impl BranchChanges {
    pub(super) fn new(log: ChangeLog, spool: Spool) -> Result<Self, CompensationError> {
        let reader = log.reverse().map_err(undecodable)?;
        Ok(Self { reader, spool })
    }

    /// Returns the next batch, whose own changes are in binlog order.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<RowChange>>, CompensationError> {
        loop {
            let index = match self.reader.step().map_err(undecodable)? {
                ReverseStep::Batch(changes) => return Ok(Some(changes)),
                ReverseStep::End => return Ok(None),
                ReverseStep::Load(index) => index,
            };
            let chunk = self.spool.get(index).await.map_err(|error| {
                CompensationError::Never(format!(
                    "cannot buffer the branch's changes in {}: {error}; free space there or set \
                     TMPDIR for the proxy, which retries every minute",
                    directory().display()
                ))
            })?;
            self.reader.load(chunk).map_err(undecodable)?;
        }
    }
}

fn undecodable(error: impl std::error::Error + 'static) -> CompensationError {
    CompensationError::Never(format!("cannot decode the branch's changes: {}", chain(&error)))
}
