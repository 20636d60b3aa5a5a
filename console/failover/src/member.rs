//! The supervisor's connection to one server of a replica group, used to query its status. Every
//! query has a timeout. Reconfiguring the server requires a [`crate::claim::Claim`].

use crate::{
    SupervisorError,
    gtid::{GtidHistory, GtidOrigin},
    probe::{
        ApplierTrace, ProbeOutcome, Replication, ServerInstance, ServerProbe, ServerStatus, Skips,
    },
    skipped::SkipWatch,
};
use mysql_async::{Conn, Row, Value, prelude::Queryable};
use shardline_admin::{
    dialect::{Dialect, replication_filter},
    error::OperationError,
    server::{login, number, place},
};
use shardline_base::chain;
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    er,
    swap::INTERNAL_DATABASE,
};
use shardline_mysql::{account::Account, binlog_filter::is_logged, version::status_statement};
use std::{collections::HashMap, io, time::Duration};

/// Timeout of a status probe.
pub const LOOK_MAX: Duration = Duration::from_millis(700);
/// Timeout of one administrative statement.
pub(super) const ORDER_MAX: Duration = Duration::from_secs(5);
/// Polling interval.
pub(super) const PAUSE: Duration = Duration::from_millis(5);
/// Holds a MariaDB server's data identity. It is neither replicated nor copied by a rebuild.
pub(super) const IDENTITY_TABLE: &str = "mysql.shardline_identity";
/// The shortest semi-synchronous timeout that counts as indefinite.
const WAIT_MIN_MS: u64 = 3_600_000;

// These statements use MariaDB's terms; [`Dialect`] translates them.
const COUNTERS: &str = "SHOW GLOBAL STATUS WHERE variable_name IN \
     ('Rpl_semi_sync_master_wait_sessions', 'Rpl_semi_sync_master_clients', \
     'Rpl_semi_sync_master_no_times', 'Rpl_semi_sync_slave_status', 'Com_start_slave', \
     'Com_change_master', 'Com_change_replication_source', 'Com_reset', 'Binlog_snapshot_file', 'Binlog_snapshot_position')";
const REPLICATION: &str = "SHOW SLAVE STATUS";

/// A failed operation on a server.
#[derive(Debug, thiserror::Error)]
#[error("{place}: {reason}")]
pub struct MemberError {
    place: String,
    pub(super) reason: String,
}

/// A server of a replica group.
pub struct Member {
    /// The server's address.
    pub address: ServerAddress,
    pub(super) account: Account,
    connection: Option<Conn>,
    /// What was read over this connection, which ends with the server process.
    instance: ServerInstance,
    /// The server's `binlog_do_db` and `binlog_ignore_db`, once this connection has read them.
    binlog_filter: Option<[String; 2]>,
    pub(super) skips: SkipWatch,
    /// Whether reconnecting is disabled.
    is_pinned: bool,
    /// The dialect of the connected server.
    pub(super) dialect: Dialect,
}

impl Member {
    /// Creates a handle that connects on first use.
    pub fn new(address: ServerAddress, account: Account) -> Self {
        Member {
            address,
            account,
            connection: None,
            instance: ServerInstance::default(),
            binlog_filter: None,
            skips: SkipWatch::default(),
            is_pinned: false,
            dialect: Dialect::default(),
        }
    }

    pub(super) fn error(&self, reason: impl std::fmt::Display) -> MemberError {
        MemberError { place: place(&self.address), reason: reason.to_string() }
    }

    async fn connected(&mut self) -> Result<&mut Conn, mysql_async::Error> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None if self.is_pinned => {
                return Err(io::Error::other("the claim on this server was lost").into());
            }
            None => {
                let mut connection = Conn::new(login(&self.address, &self.account)).await?;
                let version: Option<String> = connection.query_first("SELECT VERSION()").await?;
                self.dialect = Dialect::of(&version.unwrap_or_default());
                self.instance = ServerInstance::default();
                self.binlog_filter = None;
                connection
            }
        };
        Ok(self.connection.insert(connection))
    }

    /// The id of the open connection, if any.
    pub fn connection_id(&self) -> Option<u32> {
        self.connection.as_ref().map(Conn::id)
    }

    /// Disables reconnecting.
    pub(super) fn pin(&mut self) {
        self.is_pinned = true;
    }

    /// Runs a query with a timeout. Drops the connection on any failure other than an SQL error.
    pub(super) async fn ask(
        &mut self,
        sql: &str,
        limit: Duration,
    ) -> Result<Vec<Row>, MemberError> {
        let asked = async {
            let connection = self.connected().await?;
            connection.query::<Row, _>(sql).await
        };
        match tokio::time::timeout(limit, asked).await {
            Ok(Ok(rows)) => Ok(rows),
            Ok(Err(error)) => {
                if !matches!(error, mysql_async::Error::Server(_)) {
                    self.connection = None;
                }
                Err(self.error(chain(&error)))
            }
            Err(_) => {
                self.connection = None;
                Err(self.error(format!("no response within {limit:?}")))
            }
        }
    }

    /// Connects if necessary, which also detects the dialect.
    pub(super) async fn connect(&mut self) -> Result<(), MemberError> {
        if self.connection.is_some() { Ok(()) } else { self.ask("DO 0", ORDER_MAX).await.map(drop) }
    }

    /// Probes the server. Reconnects once if the existing connection is dead.
    pub async fn look(&mut self) -> ServerProbe {
        self.probe_within(LOOK_MAX).await
    }

    async fn probe_within(&mut self, timeout: Duration) -> ServerProbe {
        let had_connection = self.connection.is_some();
        let mut answer = self.look_once(timeout).await;
        if had_connection && matches!(answer, ProbeOutcome::Gone(_)) {
            self.connection = None;
            answer = self.look_once(timeout).await;
        }
        if !matches!(answer, ProbeOutcome::Status(_)) {
            self.connection = None;
        }
        ServerProbe { address: self.address.clone(), answer, near: false }
    }

    async fn look_once(&mut self, timeout: Duration) -> ProbeOutcome {
        let asked = async {
            self.connected().await?;
            let dialect = self.dialect;
            let known = &self.instance;
            let may_change =
                dialect == Dialect::Mariadb && known.stamp_unix_s < known.started_unix_s;
            if known.identity.is_none() || may_change {
                self.instance = read_instance(self.connected().await?, dialect).await?;
            }
            let connection = self.connected().await?;
            let state = connection.query_first::<Row, _>(dialect.state()).await?;
            let counters = dialect.translate(COUNTERS);
            let counters = connection.query::<(String, String), _>(counters).await?;
            let replication =
                connection.query_first::<Row, _>(dialect.translate(REPLICATION)).await?;
            Ok::<_, mysql_async::Error>((state, counters, replication))
        };
        match tokio::time::timeout(timeout, asked).await {
            Ok(Ok((Some(state), counters, replication))) => {
                match status_of(self.dialect, self.instance.clone(), state, counters, replication) {
                    Some(status) => ProbeOutcome::Status(Box::new(status)),
                    None => ProbeOutcome::Strange("cannot parse the server's status".to_owned()),
                }
            }
            Ok(Ok((None, ..))) => {
                ProbeOutcome::Strange("the status query returned no rows".to_owned())
            }
            Ok(Err(mysql_async::Error::Server(error))) if error.code == er::DISK_FULL => {
                ProbeOutcome::Full(error.to_string())
            }
            Ok(Err(error @ mysql_async::Error::Server(_))) => ProbeOutcome::Strange(chain(&error)),
            Ok(Err(error)) => ProbeOutcome::Gone(chain(&error)),
            Err(_) => ProbeOutcome::Silent(format!("no response within {timeout:?}")),
        }
    }

    /// Queries the server's current status as a step of an operation, which a busy server must not fail.
    ///
    /// # Errors
    /// The probe fails.
    pub async fn status(&mut self) -> Result<ServerStatus, MemberError> {
        self.status_within(ORDER_MAX).await
    }

    pub(super) async fn status_within(
        &mut self,
        timeout: Duration,
    ) -> Result<ServerStatus, MemberError> {
        match self.probe_within(timeout).await.answer {
            ProbeOutcome::Status(status) => Ok(*status),
            ProbeOutcome::Gone(reason)
            | ProbeOutcome::Silent(reason)
            | ProbeOutcome::Strange(reason)
            | ProbeOutcome::Full(reason) => Err(self.error(reason)),
        }
    }

    /// Reads only the writer, instance, history and `read_only`, which needs no replication plugin.
    pub(super) async fn standalone_status(&mut self) -> Result<ServerStatus, MemberError> {
        self.connect().await?;
        let state = match self.dialect {
            Dialect::Mariadb => "SELECT @@server_id, @@gtid_binlog_state, CONCAT(@@read_only)",
            Dialect::Mysql => "SELECT @@server_uuid, @@global.gtid_executed, CONCAT(@@read_only)",
        };
        let state = self.texts(state).await?.concat();
        let [writer, history, read_only] = &state[..] else {
            return Err(self.error("cannot parse the server's status"));
        };
        let exists = "SELECT 1 FROM information_schema.tables \
                      WHERE table_schema = 'mysql' AND table_name = 'shardline_identity'";
        let mut stored = Vec::new();
        if self.is_busy(exists).await? {
            stored =
                self.texts(&format!("SELECT uuid, stamp FROM {IDENTITY_TABLE}")).await?.concat();
        }
        if self.instance.started_unix_s == 0 {
            let started = self.value(&start_time_sql(self.dialect)).await?;
            self.instance.started_unix_s = number(&started.unwrap_or_default());
        }
        let instance = ServerInstance {
            identity: match self.dialect {
                Dialect::Mariadb => stored.first().cloned(),
                Dialect::Mysql => Some(writer.clone()),
            },
            started_unix_s: self.instance.started_unix_s,
            stamp_unix_s: stored.get(1).map_or(0, |stamp| number(stamp)),
        };
        Ok(ServerStatus {
            writer: GtidOrigin::parse(writer).unwrap_or_default(),
            instance,
            history: GtidHistory::parse(history).unwrap_or_default(),
            read_only: shardline_wire::variable::is_on(read_only),
            ..ServerStatus::default()
        })
    }

    /// A database of the cluster that the server is known not to log, so that no replica would get it.
    pub(super) async fn unlogged_database(
        &mut self,
        status: &ServerStatus,
        catalog: &Catalog,
    ) -> Option<String> {
        // The query would wait for such commits.
        if self.binlog_filter.is_none() && !status.has_waiting_commit && !status.disk_full {
            let version = self.value("SELECT VERSION()").await.ok()??;
            let mut row = self.ask(status_statement(&version), LOOK_MAX).await.ok()?.pop();
            self.binlog_filter =
                Some([2, 3].map(|at| text(row.as_mut().and_then(|it| it.take(at)))));
        }
        let [only, ignored] = self.binlog_filter.as_ref()?;
        let mut all = catalog.databases.keys().map(String::as_str).chain([INTERNAL_DATABASE]);
        all.find(|name| !is_logged(only, ignored, name)).map(str::to_owned)
    }

    /// Whether `sql` returns any rows.
    ///
    /// # Errors
    /// The query fails or times out.
    pub async fn is_busy(&mut self, sql: &str) -> Result<bool, MemberError> {
        Ok(!self.ask(sql, ORDER_MAX).await?.is_empty())
    }

    /// Runs a query and returns all values as strings.
    pub(super) async fn texts(&mut self, sql: &str) -> Result<Vec<Vec<String>>, MemberError> {
        let rows = self.ask(sql, ORDER_MAX).await?.into_iter();
        Ok(rows.map(|row| row.unwrap_raw().into_iter().map(text).collect()).collect())
    }

    /// Runs a query and returns the first value of the first row.
    pub(super) async fn value(&mut self, sql: &str) -> Result<Option<String>, MemberError> {
        let rows = self.ask(sql, ORDER_MAX).await?;
        Ok(rows.into_iter().next().and_then(|mut row| row.take(0)).flatten())
    }

    /// Reads two columns of `SHOW SLAVE STATUS`; empty strings if the server is not a replica.
    pub(super) async fn columns(&mut self, names: [&str; 2]) -> Result<[String; 2], MemberError> {
        self.connect().await?;
        let row =
            self.ask(&self.dialect.translate(REPLICATION), ORDER_MAX).await?.into_iter().next();
        let value = |name: &str| row.as_ref()?.get(&*self.dialect.translate(name));
        Ok(names.map(|name| text(value(name))))
    }
}

/// Both terms come from the statement's start time, so the difference never varies.
fn start_time_sql(dialect: Dialect) -> String {
    let schema = match dialect {
        Dialect::Mariadb => "information_schema",
        Dialect::Mysql => "performance_schema",
    };
    format!(
        "SELECT UNIX_TIMESTAMP() - CAST(variable_value AS SIGNED) FROM {schema}.global_status \
         WHERE variable_name = 'Uptime'"
    )
}

async fn read_instance(
    connection: &mut Conn,
    dialect: Dialect,
) -> Result<ServerInstance, mysql_async::Error> {
    let identity = match dialect {
        Dialect::Mariadb => format!("SELECT uuid, stamp FROM {IDENTITY_TABLE}"),
        Dialect::Mysql => "SELECT @@server_uuid, 0".to_owned(),
    };
    let started_unix_s = connection.query_first(start_time_sql(dialect)).await?.unwrap_or_default();
    let stored: Option<(String, u64)> = match connection.query_first(identity).await {
        Err(mysql_async::Error::Server(error)) if error.code == er::NO_SUCH_TABLE => None,
        stored => stored?,
    };
    let (identity, stamp) = stored.unzip();
    Ok(ServerInstance { identity, started_unix_s, stamp_unix_s: stamp.unwrap_or(0) })
}

fn status_of(
    dialect: Dialect,
    instance: ServerInstance,
    mut state: Row,
    counters: Vec<(String, String)>,
    replication: Option<Row>,
) -> Option<ServerStatus> {
    let counters: HashMap<String, String> =
        counters.into_iter().map(|(name, value)| (name.to_ascii_lowercase(), value)).collect();
    let named = |name: &str| counters.get(&dialect.translate(name));
    let counter = |name: &str| named(name).and_then(|text| text.parse::<u64>().ok());
    let trace = || {
        let file = named("binlog_snapshot_file").filter(|_| dialect == Dialect::Mariadb)?.clone();
        Some(ApplierTrace {
            resets: counter("com_reset")?,
            end: shardline_binlog::Position { file, offset: counter("binlog_snapshot_position")? },
        })
    };
    let timeout: u64 = state.take(3)?;
    let point: String = state.take(4)?;
    let alone: u8 = state.take(5)?;
    Some(ServerStatus {
        writer: GtidOrigin::parse(&state.take::<String, _>(0)?)?,
        instance,
        trace: trace(),
        restarts: match dialect {
            Dialect::Mariadb => ["com_start_slave", "com_change_master"],
            Dialect::Mysql => ["com_change_replication_source", "com_reset"],
        }
        .into_iter()
        .filter_map(counter)
        .sum(),
        was_restarted_by_hand: false,
        skips: Skips::None,
        durable_relay_log: state.take::<u8, _>(9)? != 0,
        has_waiting_commit: counter("rpl_semi_sync_master_wait_sessions").unwrap_or(0) > 0,
        read_only: shardline_wire::variable::is_on(state.take::<String, _>(1)?),
        disk_full: state.take::<u64, _>(8)? != 0,
        semi_sync: state.take::<u8, _>(2)? != 0,
        waits_for_replica: timeout >= WAIT_MIN_MS && point == "AFTER_SYNC" && alone != 0,
        semi_sync_stops: counter("rpl_semi_sync_master_no_times").unwrap_or(0),
        acknowledging: counter("rpl_semi_sync_master_clients").unwrap_or(0) as u32,
        // A replication connection keeps its initial mode even if the variable has changed.
        acknowledges: state.take::<u8, _>(7)? != 0
            || named("rpl_semi_sync_slave_status").is_some_and(|text| text == "ON"),
        history: GtidHistory::parse(&state.take::<String, _>(6)?)?,
        replication: match replication {
            Some(row) => Some(replication_of(dialect, row, state.take::<u8, _>(10)? != 0)?),
            None => None,
        },
    })
}

fn replication_of(dialect: Dialect, mut row: Row, logs_updates: bool) -> Option<Replication> {
    let mut text = |name: &str| text(row.take(&*dialect.translate(name)));
    let io = text("Slave_IO_Running");
    let (io_errno, sql_errno) = (text("Last_IO_Errno"), text("Last_SQL_Errno"));
    let (io_error, sql_error) = (text("Last_IO_Error"), text("Last_SQL_Error"));
    let apply_failed = !["", "0"].contains(&sql_errno.as_str());
    let broken = apply_failed || FATAL_READ.contains(&io_errno.as_str());
    let error = [sql_error, io_error].into_iter().find(|error| !error.is_empty());
    Some(Replication {
        source: format!("{}:{}", text("Master_Host"), text("Master_Port")),
        connected: io == "Yes",
        receiving: io != "No",
        applying: text("Slave_SQL_Running") == "Yes",
        is_idle: dialect == Dialect::Mariadb
            && text("Relay_Master_Log_File") == text("Master_Log_File")
            && text("Exec_Master_Log_Pos") == text("Read_Master_Log_Pos"),
        by_gtid: match dialect {
            Dialect::Mariadb => text("Using_Gtid") == "Slave_Pos",
            Dialect::Mysql => text("Auto_Position") == "1",
        },
        received: GtidHistory::parse(&match dialect {
            Dialect::Mariadb => text("Gtid_IO_Pos"),
            Dialect::Mysql => text("Retrieved_Gtid_Set"),
        })?,
        error,
        broken,
        apply_failed,
        is_delayed: number(&text("SQL_Delay")) > 0,
        is_filtered: !logs_updates || replication_filter(text).is_some(),
    })
}

/// Converts a value to a string. NULL becomes the empty string.
fn text(value: Option<Value>) -> String {
    match value {
        Some(Value::Bytes(bytes)) => String::from_utf8_lossy(&bytes).into_owned(),
        Some(Value::Int(number)) => number.to_string(),
        Some(Value::UInt(number)) => number.to_string(),
        Some(
            Value::NULL | Value::Float(_) | Value::Double(_) | Value::Date(..) | Value::Time(..),
        )
        | None => String::new(),
    }
}

/// MariaDB's and MySQL's error numbers for a primary that lacks the requested binlog events.
const FATAL_READ: [&str; 2] = ["1236", "13114"];

impl From<MemberError> for OperationError {
    fn from(error: MemberError) -> Self {
        SupervisorError::from(error).into()
    }
}
