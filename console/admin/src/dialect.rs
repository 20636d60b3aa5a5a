//! Replication syntax of MariaDB and MySQL. The supervisor's SQL is written in MariaDB's terms, and
//! most of it translates to MySQL by replacing keywords.

use crate::{error::OperationError, server::Server};

/// The server flavor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// MariaDB.
    #[default]
    Mariadb,
    /// MySQL 8.4 or later.
    Mysql,
}

/// The columns of the replica status that are empty unless the replica skips changes.
const REPLICATION_FILTERS: [&str; 10] = [
    "Replicate_Do_DB",
    "Replicate_Ignore_DB",
    "Replicate_Do_Table",
    "Replicate_Ignore_Table",
    "Replicate_Wild_Do_Table",
    "Replicate_Wild_Ignore_Table",
    "Replicate_Rewrite_DB",
    "Replicate_Ignore_Server_Ids",
    "Replicate_Do_Domain_Ids",
    "Replicate_Ignore_Domain_Ids",
];

/// Returns the column of the replica status that shows it to skip changes, if there is one.
pub fn replication_filter(mut column: impl FnMut(&str) -> String) -> Option<&'static str> {
    let counter = Some("Skip_Counter").filter(|name| crate::server::number(&column(name)) > 0);
    counter.or_else(|| REPLICATION_FILTERS.into_iter().find(|name| !column(name).is_empty()))
}

/// MariaDB terms and their MySQL equivalents.
const WORDS: [(&str, &str); 7] = [
    ("CHANGE MASTER", "CHANGE REPLICATION SOURCE"),
    ("MASTER", "SOURCE"),
    ("Master", "Source"),
    ("master", "source"),
    ("SLAVE", "REPLICA"),
    ("Slave", "Replica"),
    ("slave", "replica"),
];

/// Counts the writes that are waiting for disk space.
const WAIT_FOR_ROOM: &str = "SELECT COUNT(*) FROM information_schema.processlist WHERE state IN \
     ('Waiting for someone to free space', 'Waiting for disk space')";
/// MySQL's process list shows only that commits wait. Its error log says why, every 10 minutes.
/// The table also has the entries from before the server started.
const MYSQLS_WAIT_FOR_ROOM: &str = "SELECT IF(COUNT(*) = 0, 0, (SELECT COUNT(*) FROM \
     performance_schema.error_log WHERE error_code = 'MY-000035' AND logged > NOW() - INTERVAL \
     (SELECT LEAST(660, variable_value + 0) FROM performance_schema.global_status \
     WHERE variable_name = 'Uptime') SECOND)) \
     FROM information_schema.processlist WHERE state = 'waiting for handler commit' AND time >= 1";

impl Dialect {
    /// Derives the dialect from a server version string.
    pub fn of(version: &str) -> Self {
        if version.contains("MariaDB") { Self::Mariadb } else { Self::Mysql }
    }

    /// Queries a server for its dialect.
    pub async fn of_server(server: &mut Server) -> Result<Self, OperationError> {
        let version = server.texts("SELECT VERSION()").await?.concat().concat();
        Ok(Self::of(&version))
    }

    /// The query for a server's `server_id` and executed GTIDs. Gives no row if it may log without them.
    pub fn reached(self) -> &'static str {
        match self {
            Self::Mariadb => "SELECT @@global.server_id, @@global.gtid_binlog_pos",
            Self::Mysql => {
                "SELECT @@global.server_id, @@global.gtid_executed WHERE @@gtid_mode = 'ON'"
            }
        }
    }

    /// Translates MariaDB terms to this dialect. Never pass user-supplied names or secrets.
    pub fn translate(self, text: &str) -> String {
        match self {
            Self::Mariadb => text.to_owned(),
            Self::Mysql => {
                WORDS.iter().fold(text.to_owned(), |text, (one, other)| text.replace(one, other))
            }
        }
    }

    /// The query for a server's state: its id, `read_only`, `rpl_semi_sync_master_enabled`,
    /// `.._timeout`, `.._wait_point`, `.._wait_no_slave`, its executed GTIDs,
    /// `rpl_semi_sync_slave_enabled`, the number of writes waiting for disk space, whether its
    /// relay log is durable, and whether it logs what it replicates.
    pub fn state(self) -> String {
        let (writer, history, waiting) = match self {
            Self::Mariadb => ("server_id", "gtid_binlog_state", WAIT_FOR_ROOM),
            Self::Mysql => ("server_uuid", "global.gtid_executed", MYSQLS_WAIT_FOR_ROOM),
        };
        self.translate(
            "SELECT CAST(@@WRITER AS CHAR), CONCAT(@@read_only), @@rpl_semi_sync_master_enabled, \
                   @@rpl_semi_sync_master_timeout, @@rpl_semi_sync_master_wait_point, \
                   @@rpl_semi_sync_master_wait_no_slave, @@HISTORY, @@rpl_semi_sync_slave_enabled, (ROOM), \
                   @@sync_relay_log = 1 AND NOT @@relay_log_recovery AND @@sync_binlog = 1 \
                   AND @@innodb_flush_log_at_trx_commit = 1, @@log_bin AND @@log_slave_updates",
        )
        .replace("ROOM", waiting)
        .replace("WRITER", writer)
        .replace("HISTORY", history)
    }

    /// A process list filter for connections that can still reply to a client. A killed MySQL
    /// connection cannot, but may stay listed for as long as its commit waits.
    pub fn alive(self) -> &'static str {
        match self {
            Self::Mariadb => "",
            Self::Mysql => " AND command <> 'Killed'",
        }
    }

    /// The statement that makes the server read-only.
    pub fn refuse_writes(self) -> &'static str {
        match self {
            Self::Mariadb => "SET GLOBAL read_only = ON",
            Self::Mysql => "SET GLOBAL super_read_only = ON",
        }
    }

    /// The option that makes a replica resume from its GTID position.
    pub fn by_gtid(self) -> &'static str {
        match self {
            Self::Mariadb => "MASTER_USE_GTID = slave_pos",
            Self::Mysql => "SOURCE_AUTO_POSITION = 1",
        }
    }

    /// The option that makes a replica resume from explicit binlog coordinates.
    pub fn by_place(self) -> &'static str {
        match self {
            Self::Mariadb => "MASTER_USE_GTID = no",
            Self::Mysql => "SOURCE_AUTO_POSITION = 0",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_is_said_in_other_words() {
        let says = |text| Dialect::Mysql.translate(text);
        assert_eq!(
            says("CHANGE MASTER TO MASTER_PORT"),
            "CHANGE REPLICATION SOURCE TO SOURCE_PORT"
        );
        assert_eq!(says("Slave_SQL_Running"), "Replica_SQL_Running");
        assert_eq!(Dialect::of("10.11.19-MariaDB-log").translate("STOP SLAVE"), "STOP SLAVE");
        let state = Dialect::Mysql.state();
        assert!(state.contains("@@rpl_semi_sync_source_wait_no_replica, @@global.gtid_executed"));
    }
}
