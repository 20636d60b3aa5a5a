//! Reads the copy of a table that stays, before another is deleted. A server that serves may still have
//! lost the table's file, or have a damaged page.

use crate::{error::MoveError, session::Session};
use shardline_replicate::chunk::{Chunker, KeyedTable};

/// Rows read per statement.
const ROWS: u64 = 20_000;

/// Reads the primary key's pages, in at most `chunks_max` statements. Values stored off those are not read.
pub(crate) async fn read(
    session: &mut Session,
    table: &str,
    rows: &KeyedTable,
    chunks_max: u64,
) -> Result<(), MoveError> {
    let mut chunker = Chunker::new(rows, Vec::new());
    for _ in 0..chunks_max {
        match chunker.next(session, ROWS).await {
            Ok(Some(_)) => {}
            Ok(None) => break,
            Err(error) if error.is_retryable() => return Err(error),
            Err(error) => return Err(unreadable(table, &error)),
        }
    }
    Ok(())
}

/// The error for a surviving copy that cannot be read.
pub(crate) fn unreadable(table: &str, cause: &dyn std::fmt::Display) -> MoveError {
    let reason = format!(
        "the serving copy cannot be read ({cause}), so the job's other copy may be the last; \
         repair the table directly on its server with those rows, then resume the job"
    );
    MoveError::Row { table: table.to_owned(), reason }
}
