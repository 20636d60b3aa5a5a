//! Builds a database server's command line, its entire configuration: no option file is read.

use crate::ServerBinaries;
use serde::{Deserialize, Serialize};
use std::{ffi::OsString, net::SocketAddr, path::PathBuf};

/// The startup settings of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerSettings {
    /// Data directory.
    pub data_dir: PathBuf,
    /// Unix socket path; at most 107 bytes.
    pub socket: PathBuf,
    /// TCP listen address.
    pub listen: SocketAddr,
    /// Path of the error log.
    pub error_log: PathBuf,
    /// The `server_id`, unique in the cluster.
    pub server_id: u32,
    /// Whether the server is in a replica group, any member of which may be the primary.
    pub replicated: bool,
    /// User-adjustable settings.
    pub tuning: ServerTuning,
}

/// The server settings that a user may change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerTuning {
    /// InnoDB buffer pool size in MiB.
    pub buffer_pool_mib: u32,
    /// Value of `max_connections`.
    pub connections_max: u32,
    /// Additional server options, which override Shardline's.
    pub options: Vec<String>,
}

impl Default for ServerTuning {
    fn default() -> Self {
        Self { buffer_pool_mib: 64, connections_max: 1_000, options: Vec::new() }
    }
}

/// Redo log size in MiB, both for initializing the template and for running servers.
pub const REDO_LOG_MIB: u32 = 48;

impl ServerSettings {
    /// Returns the server's own `tmpdir`. It cannot be shared, because a starting server deletes
    /// all temporary tables that it finds there.
    pub fn temporary_dir(&self) -> PathBuf {
        self.data_dir.with_file_name("tmp")
    }

    /// Returns the server's arguments. Commits and the binlog are flushed to disk before they are
    /// acknowledged, and the binlog contains what change streams need.
    pub fn arguments(&self, programs: &ServerBinaries) -> Vec<OsString> {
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
                // Row events replicate any function correctly.
                "--log-bin-trust-function-creators=ON".to_owned(),
                "--max-binlog-size=128M".to_owned(),
                format!("--binlog-expire-logs-seconds={}", crate::binlog_expiry::RETENTION_S),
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

/// MariaDB replication options. Every server logs what it applies, so any member of a group can
/// become the primary. A replica considers the primary gone after 1 s (4 heartbeats) of silence. A
/// cloned replica may already have an account that a later event creates, so it skips error 1396.
///
/// `rpl_semi_sync_slave_enabled` is set when a replica is started, never here: as a startup option
/// it makes crash recovery truncate acknowledged commits before MariaDB 10.6.19, 10.11.9 and
/// 11.4.3.
const REPLICATION: [&str; 6] = [
    "--log-slave-updates=ON",
    "--gtid-strict-mode=ON",
    "--slave-net-timeout=1",
    "--slave-skip-errors=1396",
    "--slave-parallel-threads=4",
    "--relay-log=relay",
];

/// MariaDB options for a member of a replica group. Whatever its earlier role, it starts read-only,
/// does not replicate, and makes commits wait indefinitely for a replica's acknowledgement. The
/// supervisor then assigns its role.
const OF_A_GROUP: [&str; 5] = [
    "--read-only=ON",
    "--rpl-semi-sync-master-enabled=ON",
    "--rpl-semi-sync-master-timeout=31536000000",
    "--rpl-semi-sync-master-wait-point=AFTER_SYNC",
    "--rpl-semi-sync-master-wait-no-slave=ON",
];

/// MySQL's equivalent of `REPLICATION`.
const MYSQLS_REPLICATION: [&str; 8] = [
    "--plugin-load-add=mysql_clone.so",
    "--plugin-load-add=semisync_source.so",
    "--plugin-load-add=semisync_replica.so",
    "--log-replica-updates=ON",
    "--rpl-semi-sync-replica-enabled=ON",
    "--replica-net-timeout=1",
    "--relay-log=relay",
    // Recovery would discard acknowledged commits that the replica had not applied.
    "--relay-log-recovery=OFF",
];
const OF_MYSQLS_GROUP: [&str; 5] = [
    "--super-read-only=ON",
    "--rpl-semi-sync-source-enabled=ON",
    "--rpl-semi-sync-source-timeout=4294967295",
    "--rpl-semi-sync-source-wait-point=AFTER_SYNC",
    "--rpl-semi-sync-source-wait-no-replica=ON",
];

/// MySQL `performance_schema` buffers that are sized to 0, saving 250 MB per server. The schema
/// stays on because it is the only source of lock waits and of logged disk-full errors.
const DISABLED_PERFORMANCE_SCHEMA_BUFFERS: [&str; 22] = [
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

/// Returns the options that are specific to MariaDB or to MySQL.
fn family_arguments(programs: &ServerBinaries) -> Vec<String> {
    if programs.is_mariadb() {
        vec![
            format!("--innodb-log-file-size={REDO_LOG_MIB}M"),
            "--skip-slave-start".to_owned(),
            // INSERT DELAYED would return OK before its rows are written.
            "--max-delayed-threads=0".to_owned(),
            "--performance-schema=OFF".to_owned(),
        ]
    } else {
        let unseen = DISABLED_PERFORMANCE_SCHEMA_BUFFERS
            .map(|what| format!("--performance-schema-{what}=0"));
        let seen = ["--performance-schema=ON", "--performance-schema-instrument=%=OFF"];
        let seen = seen.map(str::to_owned).into_iter().chain(unseen);
        let own = vec![
            format!("--innodb-redo-log-capacity={REDO_LOG_MIB}M"),
            "--gtid-mode=ON".to_owned(),
            "--enforce-gtid-consistency=ON".to_owned(),
            "--skip-replica-start".to_owned(),
            "--mysqlx=OFF".to_owned(),
            // As on MariaDB. The proxies have their own setting for clients.
            "--local-infile=ON".to_owned(),
            // A shard has a globally unique key as a plain index. MySQL 8.0 lacks the option.
            "--loose-restrict-fk-on-non-standard-key=OFF".to_owned(),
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
        let programs = ServerBinaries {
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
