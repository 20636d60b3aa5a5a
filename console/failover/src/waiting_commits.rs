//! Ends the wait of commits that no replica will acknowledge, without an OK for any client.
//!
//! A semisynchronous replica that requests a position acknowledges everything before it. `KILL` is
//! no alternative: MySQL goes on waiting, and so does MariaDB once the connection is closed.

use crate::member::{Member, MemberError, ORDER_MAX};
use shardline_binlog::{EventHeader, EventKind, Family, Position, request::DumpFlags};
use shardline_mysql::{
    account::{Endpoint, endpoint},
    connection::{Connection, Error, text},
    stream::BinlogStream,
    version::status_statement,
};
use std::time::Duration;

/// MariaDB's dump thread can hang if it ends before the ack receiver thread has seen it.
const STREAM_TIME: Duration = Duration::from_millis(100);
/// The offset of the first event in a binlog file.
const FIRST_EVENT: u64 = 4;
/// The end of MariaDB's last visible commit. `SHOW MASTER STATUS` would queue behind the others, and
/// a status query without `LIKE` behind an account statement.
const COMMITTED_END: &str = "SHOW STATUS LIKE 'binlog_snapshot_%'";

impl Member {
    /// Closes the connections of the commits that are logged so far, and lets them complete.
    pub(super) async fn abandon_commits(&mut self) -> Result<(), MemberError> {
        let abandoned = tokio::time::timeout(ORDER_MAX, self.acknowledge_log()).await;
        abandoned.map_err(|_| self.error("timed out ending the commits that wait for a replica"))?
    }

    async fn acknowledge_log(&mut self) -> Result<(), MemberError> {
        let server = endpoint(&self.address, &self.account);
        let prepared = async {
            // Opened first, so that it cannot reach a later process than the position is from.
            let mut replica = Connection::open(&server).await?;
            replica.one("SET @rpl_semi_sync_replica = 1, @rpl_semi_sync_slave = 1").await?;
            let id = replica.one("SELECT CONNECTION_ID()").await?.text(0).unwrap_or_default();
            Ok::<_, Error>((replica, id, binlog_end(&server).await?))
        };
        let (replica, id, end) = prepared.await.map_err(|error| self.error(error))?;
        // The position was read before this, so no commit up to it has a client afterwards.
        self.close_committing_connections().await?;
        let stream = BinlogStream::open(replica, DumpFlags::default(), &end).await;
        let _stream = stream.map_err(|error| self.error(error))?;
        tokio::time::sleep(STREAM_TIME).await;
        self.close_connection(&id).await
    }
}

/// The end of the binary log, including the commits that wait.
async fn binlog_end(server: &Endpoint) -> Result<Position, Error> {
    let mut connection = Connection::open(server).await?;
    let is_mysql = connection.family() == Family::Mysql;
    let query = if is_mysql { status_statement(connection.version()) } else { COMMITTED_END };
    let rows = connection.one(query).await?.rows;
    let cells = if is_mysql { [(0, 0), (0, 1)] } else { [(0, 1), (1, 1)] };
    let [file, offset] = cells.map(|(row, column): (usize, usize)| text(rows.get(row)?, column));
    let end = file.zip(offset.and_then(|offset| offset.parse().ok()));
    let (file, offset) = end.ok_or_else(|| Error::Binlog("it has no position".to_owned()))?;
    let end = Position { file, offset };
    if is_mysql {
        return Ok(end);
    }
    match read_to_end(connection, end.clone()).await {
        // After a rotation, the server may pair the new file with an offset in the old one.
        Err(Error::Purged(_) | Error::Binlog(_)) => {
            tracing::info!(
                file = end.file,
                "the binlog position is invalid; reading the whole file"
            );
            read_to_end(Connection::open(server).await?, Position { offset: FIRST_EVENT, ..end })
                .await
        }
        read => read,
    }
}

/// Advances a position to the end of MariaDB's binary log.
async fn read_to_end(connection: Connection, mut end: Position) -> Result<Position, Error> {
    let flags = DumpFlags { non_blocking: true, ..DumpFlags::default() };
    let mut events = BinlogStream::open(connection, flags, &end).await?;
    while let Some(event) = events.next().await? {
        let starts_file = EventHeader::decode(&event).is_ok_and(|header| {
            EventKind::from_byte(header.kind) == Some(EventKind::Rotate) && header.end == 0
        });
        if starts_file {
            end.file = shardline_mysql::log_reader::rotation(event)?.file;
        }
        end.offset = events.offset();
    }
    Ok(end)
}
