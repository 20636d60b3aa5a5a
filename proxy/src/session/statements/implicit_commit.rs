//! The commit before a definition. A server parses the statement first, so a syntax error leaves the
//! transaction open.

use crate::session::Session;
use shardline_error::failure::Failure;

/// The errors that a server raises while it parses: syntax, names, types, character sets, variables
/// and the structure of a stored program.
fn is_parse_error(number: u16) -> bool {
    matches!(
        number,
        1064 | 1102 | 1103 | 1115 | 1149 | 1193 | 1253 | 1273 | 1303 | 1308..=1310 | 1313 | 1314
            | 1319 | 1320 | 1324 | 1327 | 1330..=1333 | 1336..=1338 | 1362 | 1363 | 1407 | 1413
            | 1415 | 1422 | 1582 | 1800 | 1801 | 4161
    )
}

/// Commits the open transaction, unless a server cannot parse `sql`.
pub(super) async fn commit_before(session: &mut Session, sql: &[u8]) -> Result<(), Failure> {
    if session.exec.transaction.is_open() {
        let catalog = session.exec.catalog();
        match Box::pin(session.prepare_on_shard(sql, &catalog)).await {
            // The statement itself reports this, unless it only cannot be prepared.
            Err(Failure::Sql(error))
                if !is_parse_error(error.number) && session.exec.transaction.is_open() => {}
            prepared => drop(prepared?),
        }
    }
    session.commit_implicitly().await
}

impl Session {
    /// Commits before a statement. No hold waits for the transaction afterwards, so the statement's own
    /// job does not either.
    pub(super) async fn commit_implicitly(&mut self) -> Result<(), Failure> {
        self.exec.commit_implicitly().await?;
        self.sync_entered_shards_within(true);
        Ok(())
    }
}
