//! Waits for the transactions that are open on a server.
//!
//! InnoDB serves `innodb_trx` from a cache, which it refreshes only after 100 ms without a reader.
//! Any other reader can therefore make a list stale.

use crate::{error::MoveError, session::Session};
use shardline_codec::Row;
use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime},
};

const LISTING: &str = "listing open transactions";
/// Identifies each transaction. Its id does not, because that changes at its first write.
const TRANSACTION: &str = "trx_mysql_thread_id, trx_started";
/// Long enough for several waiting jobs to leave the cache a gap.
const POLL_INTERVAL: Duration = Duration::from_millis(700);
/// Just above the cache's lifetime. It grows with each stale list, up to [`POLL_INTERVAL`].
const FIRST_RETRY: Duration = Duration::from_millis(110);
/// Stale lists per warning.
const WARN_EVERY: u32 = 30;

/// Waits until all transactions that are open on the server now have ended. The session must have none.
pub(crate) async fn wait(session: &mut Session) -> Result<(), MoveError> {
    let mut open = list_current(session).await?;
    let mut pause = FIRST_RETRY;
    while !open.is_empty() {
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(POLL_INTERVAL);

        // A stale list only prolongs the wait.
        let sql = format!("SELECT {TRANSACTION} FROM information_schema.innodb_trx");
        let listed = session.one(LISTING, &sql).await?.rows;
        open = listed.into_iter().filter(|it| open.contains(it)).collect();
    }
    Ok(())
}

/// Lists the other sessions' transactions. A list is current if it shows the query that asks for it.
async fn list_current(session: &mut Session) -> Result<BTreeSet<Row>, MoveError> {
    let mut attempts = 0_u32;
    loop {
        let mark = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let sql = format!(
            "SELECT {TRANSACTION}, trx_mysql_thread_id = CONNECTION_ID() \
             AND INSTR(trx_query, '{mark}') > 0 FROM information_schema.innodb_trx"
        );
        session.one(LISTING, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
        let mut listed = session.one(LISTING, &sql).await?.rows;
        session.one(LISTING, "COMMIT").await?;

        let count = listed.len();
        listed.retain_mut(|row| row.pop().flatten().is_none_or(|is_own| is_own != b"1"[..]));
        if listed.len() < count {
            return Ok(BTreeSet::from_iter(listed));
        }

        attempts += 1;
        if attempts.is_multiple_of(WARN_EVERY) {
            tracing::warn!(
                "a job waits for a current list of transactions; poll information_schema.innodb_trx \
                 and the lock tables less often than every 100 ms"
            );
        }
        tokio::time::sleep((FIRST_RETRY * attempts).min(POLL_INTERVAL)).await;
    }
}
