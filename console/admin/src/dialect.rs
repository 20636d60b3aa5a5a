//! MariaDB's and MySQL's words for replication. What is said here is in MariaDB's; MySQL has the same with others for
//! most of it.

use crate::{error::OperationError, server::Server};

/// Whose servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// MariaDB's.
    #[default]
    Mariadb,
    /// MySQL's, since 8.4.
    Mysql,
}

/// MariaDB's words, and MySQL's.
const WORDS: [(&str, &str); 7] = [
    ("CHANGE MASTER", "CHANGE REPLICATION SOURCE"),
    ("MASTER", "SOURCE"),
    ("Master", "Source"),
    ("master", "source"),
    ("SLAVE", "REPLICA"),
    ("Slave", "Replica"),
    ("slave", "replica"),
];

/// How many writes wait for room on a server's disk.
const WAIT_FOR_ROOM: &str = "SELECT COUNT(*) FROM information_schema.processlist WHERE state IN \
     ('Waiting for someone to free space', 'Waiting for disk space')";
/// MySQL's commits only say that they wait. Its log says for what, every ten minutes.
const MYSQLS_WAIT_FOR_ROOM: &str = "SELECT IF(COUNT(*) = 0, 0, (SELECT COUNT(*) FROM \
     performance_schema.error_log WHERE error_code = 'MY-000035' AND logged > NOW() - INTERVAL 11 MINUTE)) \
     FROM information_schema.processlist WHERE state = 'waiting for handler commit' AND time >= 1";

impl Dialect {
    /// That of a server that says this version.
    pub fn of(version: &str) -> Self {
        if version.contains("MariaDB") { Self::Mariadb } else { Self::Mysql }
    }

    /// That of a server.
    pub async fn of_server(server: &mut Server) -> Result<Self, OperationError> {
        let version = server.texts("SELECT VERSION()").await?.concat().concat();
        Ok(Self::of(&version))
    }

    /// Asks for a server's number, and for all that its log has.
    pub fn reached(self) -> &'static str {
        match self {
            Self::Mariadb => "SELECT @@global.server_id, @@global.gtid_binlog_pos",
            Self::Mysql => "SELECT @@global.server_id, @@global.gtid_executed",
        }
    }

    /// A text of ours in its words. Names and secrets of others are no texts of ours.
    pub fn says(self, text: &str) -> String {
        match self {
            Self::Mariadb => text.to_owned(),
            Self::Mysql => {
                WORDS.iter().fold(text.to_owned(), |text, (one, other)| text.replace(one, other))
            }
        }
    }

    /// Asks for who the server is, whether it takes no writes, `rpl_semi_sync_master_enabled`, `.._timeout`,
    /// `.._wait_point`, `.._wait_no_slave`, all that it has, `rpl_semi_sync_slave_enabled`, and how many writes wait for
    /// room on its disk.
    pub fn state(self) -> String {
        let (writer, history, waiting) = match self {
            Self::Mariadb => ("server_id", "gtid_binlog_state", WAIT_FOR_ROOM),
            Self::Mysql => ("server_uuid", "global.gtid_executed", MYSQLS_WAIT_FOR_ROOM),
        };
        self.says(
            "SELECT CAST(@@WRITER AS CHAR), CONCAT(@@read_only), @@rpl_semi_sync_master_enabled, \
                   @@rpl_semi_sync_master_timeout, @@rpl_semi_sync_master_wait_point, \
                   @@rpl_semi_sync_master_wait_no_slave, @@HISTORY, @@rpl_semi_sync_slave_enabled, (ROOM)",
        )
        .replace("ROOM", waiting)
        .replace("WRITER", writer)
        .replace("HISTORY", history)
    }

    /// Which connections of the process list may still tell a client something. A killed one of MySQL's cannot, and may
    /// stay for as long as its commit waits.
    pub fn alive(self) -> &'static str {
        match self {
            Self::Mariadb => "",
            Self::Mysql => " AND command <> 'Killed'",
        }
    }

    /// Has the server take no writes, from nobody.
    pub fn refuse_writes(self) -> &'static str {
        match self {
            Self::Mariadb => "SET GLOBAL read_only = ON",
            Self::Mysql => "SET GLOBAL super_read_only = ON",
        }
    }

    /// How a replica goes on from what it has.
    pub fn by_gtid(self) -> &'static str {
        match self {
            Self::Mariadb => "MASTER_USE_GTID = slave_pos",
            Self::Mysql => "SOURCE_AUTO_POSITION = 1",
        }
    }

    /// How it goes on from a place that it is told.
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
        let says = |text| Dialect::Mysql.says(text);
        assert_eq!(
            says("CHANGE MASTER TO MASTER_PORT"),
            "CHANGE REPLICATION SOURCE TO SOURCE_PORT"
        );
        assert_eq!(says("Slave_SQL_Running"), "Replica_SQL_Running");
        assert_eq!(Dialect::of("10.11.19-MariaDB-log").says("STOP SLAVE"), "STOP SLAVE");
        let state = Dialect::Mysql.state();
        assert!(state.contains("@@rpl_semi_sync_source_wait_no_replica, @@global.gtid_executed"));
    }
}
