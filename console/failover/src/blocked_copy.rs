//! Breaks the deadlock between the copy for a shard's only replica and the commits that wait for it.
//!
//! While no replica is connected, no commit is acknowledged. MariaDB's dump may wait for such a
//! commit's metadata locks, and MySQL's clone waits for every prepared transaction. Abandoning the
//! commits ends the wait, and leaves their clients with an unknown outcome.

use crate::member::{Member, MemberError};
use shardline_admin::{dialect::Dialect, server::place};
use std::{convert::Infallible, time::Duration};

/// Short, because each poll ends only one of the statements that may be queued for a lock.
const POLL: Duration = Duration::from_millis(100);
/// Finds a read or read lock by the backend account, which the dump uses, that has waited
/// for 5 seconds.
const BLOCKED_DUMP: &str = "SELECT 1 FROM information_schema.processlist \
     WHERE (state LIKE 'Waiting for %lock' OR state IN ('checking permissions', 'Opening tables', 'Filling schema table')) \
     AND time >= 5 \
     AND user = SUBSTRING_INDEX(USER(), '@', 1) \
     AND (info LIKE 'SHOW %' OR info LIKE 'SELECT %' OR info LIKE 'USE %' OR info LIKE 'FLUSH TABLES %')";
/// A clone does not show what it waits for, so any commit that has waited for 5 seconds counts.
const BLOCKED_CLONE: &str = "SELECT 1 FROM information_schema.processlist \
     WHERE state LIKE 'Waiting for semi-sync ACK%' AND time >= 5 \
     AND EXISTS (SELECT 1 FROM information_schema.processlist WHERE command = 'clone')";
const COUNTERS: &str = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master_%'";

/// Watches the primary for as long as the copy runs.
pub(super) async fn break_deadlocks(mut primary: Member) -> Infallible {
    loop {
        tokio::time::sleep(POLL).await;
        // The copy itself reports a primary that does not respond.
        if !is_deadlocked(&mut primary).await.unwrap_or(false) {
            continue;
        }
        let abandoned = primary.abandon_commits().await;
        tracing::warn!(
            primary = place(&primary.address),
            error = abandoned.err().map(|error| error.reason),
            "killing the connections whose commits wait for a replica and block its rebuild"
        );
    }
}

async fn is_deadlocked(primary: &mut Member) -> Result<bool, MemberError> {
    primary.connect().await?;
    // A full probe would wait for an account statement.
    let counters = primary.texts(&primary.dialect.translate(COUNTERS)).await?;
    let is_zero = |suffix: &str| counters.iter().any(|it| it[0].ends_with(suffix) && it[1] == "0");
    let blocked = match primary.dialect {
        Dialect::Mariadb => BLOCKED_DUMP,
        Dialect::Mysql => BLOCKED_CLONE,
    };
    Ok(!is_zero("_wait_sessions") && is_zero("_clients") && primary.is_busy(blocked).await?)
}
