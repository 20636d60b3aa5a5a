//! A plain server that replicates from the cluster binlog.

use crate::{Server, server, sql, wait};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, Row, prelude::Queryable};
use shardline_local::settings::ServerTuning;
use std::{ffi::OsStr, fs, path::PathBuf, process::Stdio, time::Duration};
use tokio::process::Command;

/// The statements that create the account with which a replica logs in to the cluster.
pub const ACCOUNT: [&str; 2] =
    ["CREATE USER replica IDENTIFIED BY 'follow'", "GRANT REPLICATION SLAVE ON *.* TO replica"];
const TOOL_MAX: Duration = Duration::from_secs(300);
const CATCH_UP_MAX: Duration = Duration::from_secs(120);

/// A plain server of the family under test.
#[derive(Debug)]
pub struct Replica {
    /// The server.
    pub server: Server,
}

/// Returns the tool of the server under test. An older `mariadb-binlog` rejects a newer server.
pub fn tool(mariadb: &str, mysql: &str) -> Result<PathBuf> {
    if server::is_mysql() {
        return server::mysql_tool(mysql);
    }
    let beside = server::chosen()
        .and_then(|server| Some(server.parent()?.with_file_name("bin").join(mariadb)));
    Ok(beside.filter(|path| path.is_file()).unwrap_or_else(|| mariadb.into()))
}

/// Runs a client program against a port of this machine, and returns its output.
pub async fn run_tool(
    program: impl AsRef<OsStr>,
    (port, user, password): (u16, &str, &str),
    arguments: &[&str],
    input: Stdio,
) -> Result<Vec<u8>> {
    let login = [format!("--port={port}"), format!("--user={user}")];
    let mut command = Command::new(program);
    command.args(["--no-defaults", "--host=127.0.0.1"]).args(login).args(arguments);
    let output = command.env("MYSQL_PWD", password).stdin(input).kill_on_drop(true).output();
    let output =
        tokio::time::timeout(TOOL_MAX, output).await.context("the tool does not end")??;
    ensure!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}

/// Translates a replication statement from MariaDB's words if the tests run against MySQL.
fn worded(sql: &str) -> String {
    match server::is_mysql() {
        true => sql
            .replace("CHANGE MASTER", "CHANGE REPLICATION SOURCE")
            .replace("MASTER STATUS", "BINARY LOG STATUS")
            .replace("MASTER_USE_GTID = slave_pos", "SOURCE_AUTO_POSITION = 1")
            .replace("MASTER_", "SOURCE_")
            .replace("SLAVE", "REPLICA"),
        false => sql.to_owned(),
    }
}

/// Returns the end of the cluster binlog, with everything that has been committed.
pub async fn position(cluster: &mut Conn) -> Result<(String, String)> {
    let row = sql::rows(cluster, &worded("SHOW MASTER STATUS")).await?.concat();
    Ok((row[0].clone(), row[1].clone()))
}

impl Replica {
    /// Starts a server, loads a dump of these databases from the proxy at `port`, and replicates
    /// from the dump's position: by GTID, or else by file and offset.
    pub async fn from_dump(port: u16, databases: &[&str], by_gtid: bool) -> Result<Self> {
        let tuning = ServerTuning { buffer_pool_mib: 32, ..ServerTuning::default() };
        let server = Server::start_with(tuning, 77).await?;
        let position = match server::is_mysql() {
            true => ["--source-data=2", "--set-gtid-purged=ON"],
            false => ["--master-data=2", "--gtid"],
        };
        let options =
            [&position, &["--single-transaction", "--routines", "--databases"][..], databases];
        let program = tool("mariadb-dump", "mysqldump")?;
        let dump = run_tool(program, (port, "root", ""), &options.concat(), Stdio::null()).await?;
        let (text, file) = (String::from_utf8_lossy(&dump), server.folder().join("dump.sql"));
        fs::write(&file, &dump)?;
        let (account, input) = (server::account(), Stdio::from(fs::File::open(file)?));
        let login = (server.port(), account.user.as_str(), account.password.as_str());
        run_tool(tool("mariadb", "mysql")?, login, &[], input).await.context("loading the dump")?;
        let comment = |word: &str| {
            let found =
                text.lines().filter_map(|it| it.strip_prefix("-- ")).find(|it| it.contains(word));
            found.with_context(|| format!("the dump has no {word}"))
        };
        let mut connection = server.connect().await?;
        let source = format!(
            "CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {port}, MASTER_USER = 'replica', \
             MASTER_PASSWORD = 'follow', MASTER_CONNECT_RETRY = 1, MASTER_HEARTBEAT_PERIOD = 1, MASTER_SSL = {}",
            // MySQL 8.4 gives up after 10 attempts by default.
            if server::is_mysql() { "1, MASTER_RETRY_COUNT = 600" } else { "0" }
        );
        sql::run(&mut connection, &[worded(&source)]).await?;
        if !by_gtid {
            sql::run(&mut connection, &[comment("_LOG_POS=")?]).await?;
        } else {
            if !server::is_mysql() {
                sql::run(&mut connection, &["RESET MASTER", comment("SET GLOBAL gtid_slave_pos")?])
                    .await?;
            }
            sql::run(&mut connection, &[worded("CHANGE MASTER TO MASTER_USE_GTID = slave_pos")])
                .await?;
        }
        let replica = Self { server };
        replica.run(&["START SLAVE"]).await?;
        Ok(replica)
    }

    /// Runs replication statements, which are given in MariaDB's words.
    pub async fn run(&self, statements: &[&str]) -> Result<()> {
        let statements: Vec<String> = statements.iter().map(|sql| worded(sql)).collect();
        sql::run(&mut self.server.connect().await?, &statements).await
    }

    /// Returns these columns of SHOW SLAVE STATUS, which are given in MariaDB's words.
    pub async fn status<const N: usize>(&self, columns: [&str; N]) -> Result<[String; N]> {
        let row: Option<Row> =
            self.server.connect().await?.query_first(worded("SHOW SLAVE STATUS")).await?;
        let row = row.context("it is no replica")?;
        let value = |name: &str| {
            let renamed = name.replace("Master", "Source").replace("Slave", "Replica");
            row.get(name).or_else(|| row.get(renamed.as_str())).unwrap_or_default()
        };
        Ok(columns.map(value))
    }

    /// Waits until the replica has applied everything that the cluster has committed.
    pub async fn catch_up(&self, cluster: &mut Conn) -> Result<()> {
        let (file, offset) = position(cluster).await?;
        let wanted = (file, offset.parse::<u64>()?);
        wait::until("the replica has caught up", CATCH_UP_MAX, || async {
            let columns = [
                "Relay_Master_Log_File",
                "Exec_Master_Log_Pos",
                "Slave_IO_Running",
                "Last_IO_Error",
                "Last_SQL_Error",
            ];
            let [file, offset, running, io_error, sql_error] = self.status(columns).await?;
            if !sql_error.is_empty() || (running == "No" && !io_error.is_empty()) {
                return Err(wait::Hopeless(format!("{sql_error} {io_error}")).into());
            }
            let reached = (file, offset.parse()?);
            ensure!(reached >= wanted, "at {reached:?} of {wanted:?} {io_error}");
            Ok(())
        })
        .await
    }

    /// Waits for the replica, and checks that it has the cluster's tables and views of a database
    /// with the same rows.
    pub async fn compare(&self, cluster: &mut Conn, database: &str) -> Result<()> {
        self.catch_up(cluster).await?;
        let mut own = self.server.connect().await?;
        let list = format!("SHOW TABLES FROM {database}");
        let tables = sql::rows(cluster, &list).await?.concat();
        let reads = tables.iter().map(|table| format!("SELECT * FROM {database}.`{table}`"));
        for query in reads.chain([list.clone()]) {
            let (mut expected, mut found) =
                (sql::rows(cluster, &query).await?, sql::rows(&mut own, &query).await?);
            expected.sort();
            found.sort();
            let differing = expected.iter().zip(&found).find(|(expected, found)| expected != found);
            ensure!(
                expected == found,
                "{query}: {} rows, on the replica {}: {differing:?}",
                expected.len(),
                found.len()
            );
        }
        Ok(())
    }
}
