//! Waits for the transactions that are open on a server.
//!
//! InnoDB serves `innodb_trx` from a cache, which it refreshes only after 100 ms without a reader.
//! While a monitor keeps it stale, the transactions' ages in the engine's status decide instead.

use crate::{error::MoveError, session::Session};
use shardline_binlog::Family;
use shardline_codec::Row;
use std::{
    collections::BTreeSet,
    time::{Duration, Instant, SystemTime},
};

const LISTING: &str = "listing open transactions";
/// The first pause is just above the cache's lifetime.
const FIRST_PAUSE: Duration = Duration::from_millis(110);
const PAUSE_MAX: Duration = Duration::from_millis(700);

/// Waits until all transactions that are open on the server now have ended. The session must have none.
pub(crate) async fn wait(session: &mut Session) -> Result<(), MoveError> {
    let (begun, mut pause) = (Instant::now(), FIRST_PAUSE);
    let mut open: Option<BTreeSet<Row>> = None;
    loop {
        let has_ended = match list(session).await? {
            Some(now) => {
                let open = open.get_or_insert_with(|| now.clone());
                open.retain(|it| now.contains(it));
                open.is_empty()
            }
            None => {
                let waited_s = begun.elapsed().as_secs();
                let status = session.one(LISTING, "SHOW ENGINE INNODB STATUS").await?.text(2);
                status.is_some_and(|it| are_all_younger(&it, session.family(), waited_s))
            }
        };
        if has_ended {
            return Ok(());
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Lists the other sessions' transactions by thread and start, since an id changes at the first write.
/// `None` if the list is stale: it then lacks the query that asks for it.
async fn list(session: &mut Session) -> Result<Option<BTreeSet<Row>>, MoveError> {
    let mark = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
    let sql = format!(
        "SELECT trx_mysql_thread_id, trx_started, trx_mysql_thread_id = CONNECTION_ID() \
         AND INSTR(trx_query, '{mark}') > 0 FROM information_schema.innodb_trx"
    );
    session.one(LISTING, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
    let mut listed = session.one(LISTING, &sql).await?.rows;
    session.one(LISTING, "COMMIT").await?;

    let count = listed.len();
    listed.retain_mut(|row| row.pop().flatten().is_none_or(|is_own| is_own != b"1"[..]));
    Ok((listed.len() < count).then(|| BTreeSet::from_iter(listed)))
}

/// Whether InnoDB's status is complete, and has no transaction of this many seconds or more. MySQL
/// lists only those that have written, so none may have a snapshot there.
fn are_all_younger(status: &str, family: Family, seconds: u64) -> bool {
    let headers = status.lines().filter_map(|line| line.strip_prefix("---TRANSACTION "));
    let mut active = headers.filter_map(|line| Some(line.split_once(", ACTIVE ")?.1));
    let age = |text: &str| text.split(' ').find_map(|word| word.parse::<u64>().ok());
    status.trim_end_matches(['=', '\n']).ends_with("END OF INNODB MONITOR OUTPUT")
        && !status.contains("\n... truncated...\n")
        && (family == Family::Mariadb || status.contains("\n0 read views open inside InnoDB"))
        && active.all(|text| age(text).is_some_and(|age| age < seconds))
}

#[cfg(test)]
mod tests {
    use super::are_all_younger;
    use shardline_binlog::Family::{Mariadb, Mysql};

    #[test]
    fn only_a_complete_status_without_older_transactions_ends_the_wait() {
        let list = "---TRANSACTION (0x7f01), not started\n\
                    ---TRANSACTION 31, ACTIVE (PREPARED) 4 sec\n\
                    ---TRANSACTION (0x7f02), ACTIVE 2 sec fetching rows\n";
        let status = format!("{list}END OF INNODB MONITOR OUTPUT\n=====\n");
        assert!(are_all_younger(&status, Mariadb, 5));
        assert!(!are_all_younger(&status, Mariadb, 4));
        assert!(!are_all_younger(&status, Mysql, 5));
        assert!(!are_all_younger(list, Mariadb, 5));
        assert!(!are_all_younger(&format!("TRANSACTIONS\n... truncated...\n{status}"), Mariadb, 5));
    }
}
