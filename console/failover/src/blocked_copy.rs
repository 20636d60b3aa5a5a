//! Breaks the deadlock between the copy for a shard's only replica and the commits that wait for it.
//!
//! While no replica is connected, no commit is acknowledged. MariaDB's dump may wait for such a
//! commit's metadata locks, and MySQL's clone waits for every prepared transaction. Abandoning the
//! commits ends the wait, and leaves their clients with an unknown outcome.

use crate::member::{Member, MemberError, ORDER_MAX};
use shardline_admin::{dialect::Dialect, server::place};
use shardline_binlog::{Position, request::DumpFlags};
use shardline_mysql::{
    account::endpoint, connection::Connection, stream::BinlogStream, version::status_statement,
};
use std::{convert::Infallible, time::Duration};

/// Short, because each poll ends only one of the statements that may be queued for a lock.
const POLL: Duration = Duration::from_millis(100);
/// Finds a read by the backend account, which the dump uses, that has waited for a metadata lock
/// for 5 seconds.
const BLOCKED_DUMP: &str = "SELECT 1 FROM information_schema.processlist \
     WHERE state LIKE 'Waiting for %lock' AND time >= 5 \
     AND user = SUBSTRING_INDEX(USER(), '@', 1) \
     AND (info LIKE 'SHOW %' OR info LIKE 'SELECT %' OR info LIKE 'USE %')";
/// A clone does not show what it waits for, so any commit that has waited for 5 seconds counts.
const BLOCKED_CLONE: &str = "SELECT 1 FROM information_schema.processlist \
     WHERE state LIKE 'Waiting for semi-sync ACK%' AND time >= 5 \
     AND EXISTS (SELECT 1 FROM information_schema.processlist WHERE command = 'clone')";

/// Watches the primary for as long as the copy runs.
pub(super) async fn break_deadlocks(mut primary: Member) -> Infallible {
    loop {
        tokio::time::sleep(POLL).await;
        // The copy itself reports a primary that does not respond.
        if !is_deadlocked(&mut primary).await.unwrap_or(false) {
            continue;
        }
        let abandoned = match primary.dialect {
            Dialect::Mariadb => Ok(primary.abandon_commit_group().await),
            Dialect::Mysql => tokio::time::timeout(ORDER_MAX, abandon_commits(&mut primary)).await,
        };
        tracing::warn!(
            primary = place(&primary.address),
            succeeded = matches!(abandoned, Ok(Ok(()))),
            "killing the connections whose commits wait for a replica and block its rebuild"
        );
    }
}

async fn is_deadlocked(primary: &mut Member) -> Result<bool, MemberError> {
    let status = primary.status().await?;
    let blocked = match primary.dialect {
        Dialect::Mariadb => BLOCKED_DUMP,
        Dialect::Mysql => BLOCKED_CLONE,
    };
    Ok(status.has_waiting_commit && status.acknowledging == 0 && primary.is_busy(blocked).await?)
}

/// Ends the wait of the commits that MySQL has logged so far, which no `KILL` does.
///
/// A semisynchronous replica that requests a position acknowledges everything before it. The
/// position is read before the connections are closed, so no released commit has a client.
async fn abandon_commits(primary: &mut Member) -> Result<(), MemberError> {
    let opened = Connection::open(&endpoint(&primary.address, &primary.account)).await;
    let mut replica = opened.map_err(|error| primary.error(error))?;
    let semi_sync = "SET @rpl_semi_sync_replica = 1, @rpl_semi_sync_slave = 1";
    replica.one(semi_sync).await.map_err(|error| primary.error(error))?;
    let status = replica.one(status_statement(replica.version())).await;
    let status = status.map_err(|error| primary.error(error))?;
    let end = status.text(0).zip(status.text(1).and_then(|offset| offset.parse().ok()));
    let (file, offset) = end.ok_or_else(|| primary.error("it has no binary log"))?;

    primary.close_committing_connections().await?;
    let flags = DumpFlags { non_blocking: true, ..DumpFlags::default() };
    let requested = BinlogStream::open(replica, flags, &Position { file, offset }).await;
    requested.map(drop).map_err(|error| primary.error(error))
}
