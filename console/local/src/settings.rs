//! The command line of one server. It is the whole configuration: no option file is read.

use crate::Programs;
use serde::{Deserialize, Serialize};
use std::{ffi::OsString, net::SocketAddr, path::PathBuf};

/// Everything that one server is started with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerSettings {
    /// Its data folder.
    pub data_dir: PathBuf,
    /// Its unix socket; at most 107 bytes long.
    pub socket: PathBuf,
    /// Where it listens.
    pub listen: SocketAddr,
    /// Where it writes its error log.
    pub error_log: PathBuf,
    /// Unique among the servers of a cluster.
    pub server_id: u32,
    /// Whether it is one of several servers of a shard, any of which may be the primary.
    pub replicated: bool,
    /// Its limits and caches.
    pub tuning: ServerTuning,
}

/// The settings that a cluster's owner may want to change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerTuning {
    /// InnoDB's cache, in MiB.
    pub buffer_pool_mib: u32,
    /// Connections that a server takes.
    pub connections_max: u32,
    /// More options, as the server spells them; they win over ours.
    pub options: Vec<String>,
}

impl Default for ServerTuning {
    fn default() -> Self {
        Self { buffer_pool_mib: 64, connections_max: 1_000, options: Vec::new() }
    }
}

/// The size of the redo log that the template is made with and servers run with.
pub const REDO_LOG_MIB: u32 = 48;

impl ServerSettings {
    /// Where it keeps temporary files: its own, since a starting server removes all
    /// temporary tables that it finds.
    pub fn temporary_dir(&self) -> PathBuf {
        self.data_dir.with_file_name("tmp")
    }

    /// The server's arguments. Commits and the binlog are durable before they are
    /// acknowledged, and the binlog has what change streams need.
    pub fn arguments(&self, programs: &Programs) -> Vec<OsString> {
        let mut arguments: Vec<OsString> = vec!["--no-defaults".into()];
        let mut path = |name: &str, value: &std::path::Path| {
            let mut argument = OsString::from(format!("--{name}="));
            argument.push(value);
            arguments.push(argument);
        };
        path("datadir", &self.data_dir);
        path("tmpdir", &self.temporary_dir());
        path("socket", &self.socket);
        path("log-error", &self.error_log);
        path("pid-file", &self.data_dir.join("server.pid"));
        if let Some(base) = programs.base_folder() {
            path("basedir", base);
        }
        let tuning = &self.tuning;
        arguments.extend(
            [
                format!("--port={}", self.listen.port()),
                format!("--server-id={}", self.server_id),
                format!("--innodb-buffer-pool-size={}M", tuning.buffer_pool_mib),
                format!("--max-connections={}", tuning.connections_max),
                format!("--bind-address={}", self.listen.ip()),
                "--skip-name-resolve".to_owned(),
                "--innodb-flush-log-at-trx-commit=1".to_owned(),
                "--sync-binlog=1".to_owned(),
                "--log-bin=binlog".to_owned(),
                "--binlog-format=ROW".to_owned(),
                "--binlog-row-image=FULL".to_owned(),
                "--binlog-row-metadata=FULL".to_owned(),
                "--max-binlog-size=128M".to_owned(),
                "--binlog-expire-logs-seconds=259200".to_owned(),
                "--character-set-server=utf8mb4".to_owned(),
                "--collation-server=utf8mb4_general_ci".to_owned(),
                "--max-allowed-packet=256M".to_owned(),
            ]
            .map(OsString::from),
        );
        arguments.extend(family_arguments(programs).into_iter().map(OsString::from));
        let (replication, of_a_group) = match programs.is_mariadb() {
            true => (&REPLICATION[..], &OF_A_GROUP),
            false => (&MYSQLS_REPLICATION[..], &OF_MYSQLS_GROUP),
        };
        arguments.extend(replication.iter().map(OsString::from));
        if self.replicated {
            arguments.extend(of_a_group.iter().map(OsString::from));
        }
        if crate::template::running_as_root() {
            arguments.push("--user=root".into());
        }
        arguments.extend(tuning.options.iter().map(OsString::from));
        arguments
    }
}

/// What a server needs that replicates, or is replicated: it logs what it applies, so that any of
/// a group can be the primary. A replica that hears nothing for a second, not even one of four
/// heartbeats, takes the primary for gone. One that was copied may have an account already whose statement comes later:
/// it passes over that (1396).
///
/// `rpl_semi_sync_slave_enabled` is set when a replica is started, never here: as a startup option it
/// makes crash recovery truncate acknowledged commits before MariaDB 10.6.19, 10.11.9 and 11.4.3.
const REPLICATION: [&str; 6] = [
    "--log-slave-updates=ON",
    "--gtid-strict-mode=ON",
    "--slave-net-timeout=1",
    "--slave-skip-errors=1396",
    "--slave-parallel-threads=4",
    "--relay-log=relay",
];

/// A server of a replica group, whatever its part was, begins as one that nobody writes on:
/// read-only, replicating from nobody, and with commits that wait for a replica's
/// acknowledgement for ever. Who supervises it says what its part is.
const OF_A_GROUP: [&str; 5] = [
    "--read-only=ON",
    "--rpl-semi-sync-master-enabled=ON",
    "--rpl-semi-sync-master-timeout=31536000000",
    "--rpl-semi-sync-master-wait-point=AFTER_SYNC",
    "--rpl-semi-sync-master-wait-no-slave=ON",
];

/// The same for MySQL's servers.
const MYSQLS_REPLICATION: [&str; 8] = [
    "--plugin-load-add=mysql_clone.so",
    "--plugin-load-add=semisync_source.so",
    "--plugin-load-add=semisync_replica.so",
    "--log-replica-updates=ON",
    "--rpl-semi-sync-replica-enabled=ON",
    "--replica-net-timeout=1",
    "--relay-log=relay",
    "--relay-log-recovery=ON",
];
const OF_MYSQLS_GROUP: [&str; 5] = [
    "--super-read-only=ON",
    "--rpl-semi-sync-source-enabled=ON",
    "--rpl-semi-sync-source-timeout=4294967295",
    "--rpl-semi-sync-source-wait-point=AFTER_SYNC",
    "--rpl-semi-sync-source-wait-no-replica=ON",
];

/// What MySQL's `performance_schema` has no room for. Who waits for whose lock, and what the server logs of a full disk, is
/// nowhere else; all the rest would take 250 MB of each server's memory.
const UNSEEN: [&str; 22] = [
    "accounts-size",
    "digests-size",
    "error-size",
    "events-stages-history-long-size",
    "events-stages-history-size",
    "events-statements-history-long-size",
    "events-statements-history-size",
    "events-transactions-history-long-size",
    "events-transactions-history-size",
    "events-waits-history-long-size",
    "events-waits-history-size",
    "hosts-size",
    "max-digest-length",
    "max-file-instances",
    "max-memory-classes",
    "max-mutex-instances",
    "max-rwlock-instances",
    "max-sql-text-length",
    "max-table-handles",
    "max-table-instances",
    "session-connect-attrs-size",
    "users-size",
];

/// Options that only one of the two families of servers knows.
fn family_arguments(programs: &Programs) -> Vec<String> {
    if programs.is_mariadb() {
        vec![
            format!("--innodb-log-file-size={REDO_LOG_MIB}M"),
            "--skip-slave-start".to_owned(),
            "--performance-schema=OFF".to_owned(),
        ]
    } else {
        let unseen = UNSEEN.map(|what| format!("--performance-schema-{what}=0"));
        let seen = ["--performance-schema=ON", "--performance-schema-instrument=%=OFF"];
        let seen = seen.map(str::to_owned).into_iter().chain(unseen);
        let own = vec![
            format!("--innodb-redo-log-capacity={REDO_LOG_MIB}M"),
            "--gtid-mode=ON".to_owned(),
            "--enforce-gtid-consistency=ON".to_owned(),
            "--skip-replica-start".to_owned(),
            "--mysqlx=OFF".to_owned(),
        ];
        own.into_iter().chain(seen).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::Installer;

    #[test]
    fn durability_and_loopback_are_never_left_to_chance() {
        let programs = Programs {
            server: "/usr/sbin/mariadbd".into(),
            installer: Installer::ServerItself,
            version: "10.11.19-MariaDB".into(),
        };
        let settings = ServerSettings {
            data_dir: "/d".into(),
            socket: "/d.sock".into(),
            listen: SocketAddr::from(([127, 0, 0, 1], 4311)),
            error_log: "/d.log".into(),
            server_id: 1,
            replicated: false,
            tuning: ServerTuning {
                options: vec!["--tmp-table-size=1M".into()],
                ..Default::default()
            },
        };
        let arguments = settings.arguments(&programs);
        assert_eq!(arguments[0], "--no-defaults");
        for wanted in ["--innodb-flush-log-at-trx-commit=1", "--bind-address=127.0.0.1"] {
            assert!(arguments.iter().any(|argument| argument == wanted), "{wanted}");
        }
        let truncates = |argument: &OsString| argument.to_string_lossy().contains("slave-enabled");
        assert!(!arguments.iter().any(truncates));
        assert_eq!(arguments.last().expect("some"), "--tmp-table-size=1M");
    }
}
