//! Whether a server's binary log goes back far enough to seed a replica, or to compensate a branch.

use crate::{
    log_events::FIRST_EVENT,
    member::{Member, MemberError},
};
use shardline_admin::dialect::Dialect;
use shardline_binlog::{
    Decoder, EventBody, Position,
    control::Checksum,
    gtid::{
        GtidSet,
        executed::{ExecutedGtids, Gtid},
    },
    request::DumpFlags,
};
use shardline_mysql::{
    account::{Endpoint, endpoint},
    connection::{Connection, Error},
    stream::BinlogStream,
};

const FIRST_FILE: &str = "CONCAT(SUBSTRING_INDEX(@@log_bin_basename, '/', -1), '.000001')";
/// When the first proxy set the shard up.
const SHARD_CREATED: &str = "SELECT UNIX_TIMESTAMP(create_time) DIV 1 FROM information_schema.tables \
     WHERE table_schema = '_shardline' AND table_name = 'incarnation'";

impl Member {
    /// Whether a branch was prepared before this server was seeded, so that only the binlogs of other
    /// servers have its changes.
    ///
    /// # Errors
    /// A query fails.
    pub async fn may_lack_undo_data(&mut self) -> Result<bool, MemberError> {
        let table = |database: &str, name: &str| {
            format!(
                "information_schema.tables WHERE table_schema = '{database}' AND table_name = '{name}'"
            )
        };
        let branches = table("_shardline", "branch");
        if !self.is_busy(&format!("SELECT 1 FROM {branches}")).await?
            || self.has_whole_log().await?
        {
            return Ok(false);
        }
        let has_clones = format!("SELECT 1 FROM {}", table("performance_schema", "clone_status"));
        let mut seeded = format!("create_time + INTERVAL 1 SECOND FROM {branches}");
        if self.is_busy(&has_clones).await? {
            // A server with the plugin need not be a clone.
            seeded = format!(
                "IFNULL(MAX(end_time), (SELECT {seeded})) FROM performance_schema.clone_status"
            );
        }
        let older = format!(
            "SELECT 1 FROM _shardline.branch WHERE state = 1 \
             AND prepared_at < CONVERT_TZ((SELECT {seeded}), @@time_zone, '+00:00') LIMIT 1"
        );
        self.is_busy(&older).await
    }

    /// Whether the binlog goes back to the server's first transaction.
    async fn has_whole_log(&mut self) -> Result<bool, MemberError> {
        self.connect().await?;
        if self.dialect == Dialect::Mysql {
            let gone = self.value("SELECT @@global.gtid_purged").await?;
            return Ok(gone.is_none_or(|gone| gone.is_empty()));
        }
        // SHOW BINARY LOGS would hang while commits wait for an acknowledgement.
        let start = format!("SELECT BINLOG_GTID_POS({FIRST_FILE}, 4)");
        Ok(self.value(&start).await?.is_some_and(|before| before.is_empty()))
    }

    /// Whether an empty server would get all transactions from the binlog. This reads all of it, because
    /// replication does not notice a file that has lost its end.
    ///
    /// # Errors
    /// A query fails.
    pub async fn can_seed_from_log(&mut self) -> Result<bool, MemberError> {
        if !self.has_whole_log().await? {
            return Ok(false);
        }
        let file = self.value(&format!("SELECT {FIRST_FILE}")).await?.unwrap_or_default();
        let read = is_contiguous(&endpoint(&self.address, &self.account), file).await;
        let read = read.inspect_err(
            |error| tracing::warn!(%error, "cannot read the binlog; seeding from a copy"),
        );
        Ok(read.unwrap_or(false))
    }
}

/// Whether the log has its history's first transaction, and all that each file lists as earlier ones.
async fn is_contiguous(server: &Endpoint, file: String) -> Result<bool, Error> {
    let flags = DumpFlags { non_blocking: true, ..DumpFlags::default() };
    let from = Position { file, offset: FIRST_EVENT };
    let mut connection = Connection::open(server).await?;
    let created = connection.one(SHARD_CREATED).await?.text(0);
    let mut created_unix_s = created.and_then(|it| it.parse::<u32>().ok());
    let mut stream = BinlogStream::open(connection, flags, &from).await?;
    let mut decoder = Decoder::new(Checksum::Crc32);
    let mut seen = ExecutedGtids::default();
    while let Some(event) = stream.next().await? {
        if let Some(gtid) = Gtid::of_event(&event) {
            // After RESET MASTER, a replica's log begins in the middle of its primary's history.
            if matches!(gtid, Gtid::Mariadb(it) if it.sequence > 1)
                && seen == ExecutedGtids::default()
            {
                return Ok(false);
            }
            seen.reach(gtid);
        }
        // A replica stops at a damaged event.
        let Ok(event) = decoder.decode(event) else { continue };
        let has_earlier = match event.body {
            // A primary's own numbers begin at 1 again, so only its age reveals a new log.
            EventBody::MariadbGtid(_) | EventBody::MysqlGtid(_) => {
                created_unix_s.take().is_none_or(|it| event.header.timestamp <= it)
            }
            EventBody::MariadbGtidList(list) => {
                seen.has(&ExecutedGtids::Mariadb(list.into_iter().collect()))
            }
            EventBody::PreviousGtids(set) => {
                GtidSet::decode(set).is_ok_and(|it| seen.has(&ExecutedGtids::Mysql(it)))
            }
            _ => true,
        };
        if !has_earlier {
            return Ok(false);
        }
    }
    Ok(created_unix_s.is_none())
}
