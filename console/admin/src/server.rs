//! Direct connections to the shards' servers, for status queries and schema changes.

use crate::error::OperationError;
use mysql_async::{Conn, OptsBuilder, Row, SslOpts, Value, prelude::Queryable};
use shardline_base::chain;
use shardline_model::swap::INTERNAL_DATABASE;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    er,
};
use shardline_mysql::binlog_filter::is_logged;
use shardline_mysql::{account::Account, version::unsupported_server};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::error::Elapsed;

/// Timeout for connecting and logging in.
const LOGIN_MAX: Duration = Duration::from_secs(5);
/// Query timeout. It is long because some queries scan whole tables.
const QUESTION_MAX: Duration = Duration::from_secs(600);
/// Session settings: return values as stored, and replay `SHOW CREATE` output faithfully.
const SETTINGS: &str = "SET NAMES utf8mb4, character_set_results = binary, \
     sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', foreign_key_checks = 0, time_zone = '+00:00'";
/// The errors for a missing definition, and for a missing or damaged tablespace.
const LOST_TABLE: [u16; 10] = [
    er::FILE_NOT_FOUND,
    er::GET_ERRNO,
    er::NOT_FORM_FILE,
    er::NOT_KEYFILE,
    er::NO_SUCH_TABLE,
    er::INDEX_CORRUPT,
    er::TABLESPACE_MISSING,
    er::TABLESPACE_DISCARDED,
    er::TABLE_CORRUPT,
    er::NO_SUCH_TABLE_IN_ENGINE,
];

/// A logged-in connection to one server.
pub struct Server {
    name: String,
    connection: Conn,
    /// Where it is connected.
    pub endpoint: Box<shardline_mysql::account::Endpoint>,
}

/// A result row; `None` is NULL.
pub type RowValues = Vec<Option<Vec<u8>>>;

/// Builds connection options: the Unix socket if it exists, otherwise TCP, with TLS if the account
/// has CA certificates.
pub fn login(address: &ServerAddress, account: &Account) -> OptsBuilder {
    let options = OptsBuilder::default()
        .user(Some(&account.user))
        .pass(Some(&account.password))
        .prefer_socket(false)
        .stmt_cache_size(0)
        .init(vec![
            shardline_model::session_defaults::internal_session()
                + ", NAMES utf8mb4 COLLATE utf8mb4_general_ci",
        ])
        .tcp_nodelay(true);
    let socket = address.socket.as_deref().filter(|path| std::path::Path::new(path).exists());
    if let Some(socket) = socket {
        return options.socket(Some(socket));
    }
    let tls = account.roots.as_ref().map(|roots| {
        let pem = roots.pem.to_vec().into();
        SslOpts::default().with_root_certs(vec![pem]).with_disable_built_in_roots(true)
    });
    options.ip_or_hostname(address.host.clone()).tcp_port(address.port).ssl_opts(tls)
}

/// Runs a statement, and returns the number of affected rows. A ping confirms its commit: a MySQL server that
/// shuts down sends OK for commits that no replica has, but answers nothing more.
pub async fn execute_confirmed(connection: &mut Conn, sql: &[u8]) -> mysql_async::Result<u64> {
    connection.query_drop(sql).await?;
    let affected = connection.affected_rows();
    connection.ping().await?;
    Ok(affected)
}

impl Server {
    /// Connects to a server. `name` identifies its shard in error messages.
    pub async fn connect(
        name: &str,
        address: &ServerAddress,
        account: &Account,
    ) -> Result<Self, OperationError> {
        let options = login(address, account);
        let failed = |reason: String| {
            OperationError::unavailable("shard", format!("shard {name} is unreachable: {reason}"))
        };
        let login = tokio::time::timeout(LOGIN_MAX, Conn::new(options)).await;
        let connection = login
            .map_err(|_| failed(format!("no response within {} s", LOGIN_MAX.as_secs())))?
            .map_err(|error| failed(chain(&error)))?;
        let endpoint = Box::new(shardline_mysql::account::endpoint(address, account));
        let mut server = Self { name: name.to_owned(), connection, endpoint };
        server.run(SETTINGS).await?;
        Ok(server)
    }

    async fn answer(&mut self, sql: &str) -> Result<Vec<Row>, OperationError> {
        let asked = tokio::time::timeout(QUESTION_MAX, self.connection.query::<Row, _>(sql)).await;
        self.label_error(sql, asked)
    }

    fn label_error<T>(
        &self,
        sql: &str,
        response: Result<mysql_async::Result<T>, Elapsed>,
    ) -> Result<T, OperationError> {
        match response {
            Ok(Ok(result)) => Ok(result),
            Ok(Err(error)) => Err(self.failed(sql, &chain(&error))),
            Err(_) => {
                let seconds = QUESTION_MAX.as_secs();
                Err(self.failed(sql, &format!("no response within {seconds} s")))
            }
        }
    }

    /// Refuses a server of a version or kind that is known not to work.
    pub async fn refuse_unsupported(&mut self) -> Result<(), OperationError> {
        let version = self.texts("SELECT VERSION()").await?.concat().concat();
        let engine = self.texts("SHOW GLOBAL VARIABLES LIKE 'binlog_storage_engine'").await?;
        let engine = engine.first().and_then(|row| row.get(1)).map(String::as_str);
        unsupported_server(&version, engine).map_or(Ok(()), |reason| {
            let message = format!("the server of shard {} is not supported: {reason}", self.name);
            Err(OperationError::precondition("unsupported_server", message))
        })
    }

    /// Returns the cluster's databases that `binlog_do_db` or `binlog_ignore_db` keeps out of the binlog.
    pub async fn unlogged_databases(
        &mut self,
        catalog: &Catalog,
    ) -> Result<Vec<String>, OperationError> {
        let status = match self.texts("SHOW MASTER STATUS").await {
            Ok(status) => status,
            Err(_) => self.texts("SHOW BINARY LOG STATUS").await?,
        };
        let [_, _, only, ignored, ..] = &status.concat()[..] else { return Ok(Vec::new()) };
        let all =
            [INTERNAL_DATABASE].into_iter().chain(catalog.databases.keys().map(String::as_str));
        Ok(all.filter(|name| !is_logged(only, ignored, name)).map(str::to_owned).collect())
    }

    /// Refuses a primary whose replicas or archive would lack a database's changes.
    pub async fn refuse_binlog_filter(&mut self, catalog: &Catalog) -> Result<(), OperationError> {
        if self.rows("SELECT 1 FROM DUAL WHERE @@log_bin").await?.is_empty() {
            let message =
                format!("a server of shard {} has no binlog; start it with log_bin", self.name);
            return Err(OperationError::precondition("no_log", message));
        }
        let Some(database) = self.unlogged_databases(catalog).await?.pop() else { return Ok(()) };
        let message = format!(
            "a server of shard {} does not log database {database}; remove binlog_do_db and binlog_ignore_db",
            self.name
        );
        Err(OperationError::precondition("no_log", message))
    }

    /// Connects to a shard's primary, provided that it serves. A read-only primary is fenced or not
    /// verified yet, and may lack data.
    pub async fn connect_primary(shard: &Shard, account: &Account) -> Result<Self, OperationError> {
        let mut server = Self::connect(&shard.name, &shard.primary, account).await?;
        let writable = "SELECT 1 FROM DUAL WHERE CONCAT(@@global.read_only) IN ('0', 'OFF')";
        if server.rows(writable).await?.is_empty() {
            let message = format!("the primary of shard {} is read-only or fenced", shard.name);
            return Err(OperationError::unavailable("shard", message));
        }
        Ok(server)
    }

    /// Runs a query and returns its rows.
    pub async fn rows(&mut self, sql: &str) -> Result<Vec<RowValues>, OperationError> {
        let rows = self.answer(sql).await?;
        Ok(rows.into_iter().map(|row| row.unwrap().into_iter().map(bytes).collect()).collect())
    }

    /// Runs a query and returns each row as a map from lowercase column name to text.
    pub async fn named(
        &mut self,
        sql: &str,
    ) -> Result<Vec<BTreeMap<String, Option<String>>>, OperationError> {
        let text = |value: Vec<u8>| String::from_utf8_lossy(&value).into_owned();
        let named = |row: Row| {
            let columns = row.columns();
            let names = columns.iter().map(|column| column.name_str().to_ascii_lowercase());
            names.zip(row.unwrap().into_iter().map(|value| bytes(value).map(text))).collect()
        };
        Ok(self.answer(sql).await?.into_iter().map(named).collect())
    }

    /// Runs a query and returns its rows as strings; NULL becomes the empty string.
    pub async fn texts(&mut self, sql: &str) -> Result<Vec<Vec<String>>, OperationError> {
        let text = |value: Option<Vec<u8>>| {
            String::from_utf8_lossy(&value.unwrap_or_default()).into_owned()
        };
        let rows = self.rows(sql).await?;
        Ok(rows.into_iter().map(|row| row.into_iter().map(text).collect()).collect())
    }

    /// Whether the table with this quoted name, its tablespace or its first page is missing or damaged.
    pub async fn has_lost(&mut self, table: &str) -> Result<bool, OperationError> {
        let sql = format!(
            "/*M! SET STATEMENT lock_wait_timeout = 0, max_statement_time = 0.2 FOR */ \
             SELECT /*+ MAX_EXECUTION_TIME(200) */ 1 FROM {table} LIMIT 1"
        );
        match tokio::time::timeout(LOGIN_MAX, self.connection.query_drop(&sql)).await {
            Ok(Ok(())) => Ok(false),
            // A table that is locked or slow exists.
            Ok(Err(mysql_async::Error::Server(error))) => Ok(LOST_TABLE.contains(&error.code)),
            Ok(Err(error)) => Err(self.failed(&sql, &chain(&error))),
            Err(_) => {
                Err(self.failed(&sql, &format!("no response within {} s", LOGIN_MAX.as_secs())))
            }
        }
    }

    /// Runs a statement.
    pub async fn run(&mut self, sql: &str) -> Result<(), OperationError> {
        self.execute(sql).await.map(drop)
    }

    /// Runs a statement, and returns the number of affected rows.
    pub async fn execute(&mut self, sql: &str) -> Result<u64, OperationError> {
        let executed = execute_confirmed(&mut self.connection, sql.as_bytes());
        let response = tokio::time::timeout(QUESTION_MAX, executed).await;
        self.label_error(sql, response)
    }

    fn failed(&self, sql: &str, reason: &str) -> OperationError {
        let cut = sql.floor_char_boundary(200);
        let message = format!("shard {}: {reason} (in: {})", self.name, &sql[..cut]);
        OperationError::failed("statement", message)
    }
}

fn bytes(value: Value) -> Option<Vec<u8>> {
    match value {
        Value::NULL => None,
        Value::Bytes(bytes) => Some(bytes),
        other @ (Value::Int(_)
        | Value::UInt(_)
        | Value::Float(_)
        | Value::Double(_)
        | Value::Date(..)
        | Value::Time(..)) => Some(other.as_sql(false).trim_matches('\'').as_bytes().to_vec()),
    }
}

/// Parses a number from a result value; 0 if it is not a number.
pub fn number(text: &str) -> u64 {
    text.parse().unwrap_or(0)
}

/// Formats an address as `host:port`.
pub fn place(address: &ServerAddress) -> String {
    format!("{}:{}", address.host, address.port)
}
