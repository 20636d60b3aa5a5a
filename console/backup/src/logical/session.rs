//! A session on a proxy or on a shard's server, which transfers values exactly as they are stored.

use super::{manifest::DatabaseEntry, part::SETTINGS, target::Target};
use mysql_async::{Conn, Error, OptsBuilder, Row, Value, prelude::Queryable};
use shardline_admin::{
    error::OperationError,
    server::{self, RowValues},
};
use shardline_base::chain;
use shardline_codec::{
    Query, ReadError,
    definition::{TableSchema, keeping_defaults, read_table},
    stopwords::Stopwords,
};
use shardline_ddl::inherited_collation::without_inherited_collations;
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    er,
    session_defaults::{UNRESTRICTED, assign_vector_defaults},
    sql::quote_identifier,
};
use shardline_mysql::account::{Account, Endpoint, endpoint};
use std::{
    fmt,
    time::{Duration, Instant},
};

const LOGIN_MAX: Duration = Duration::from_secs(10);
/// Timeout for a statement's response, and for each row.
const ANSWER_MAX: Duration = Duration::from_secs(1_800);
/// Maximum attempts for a statement that is rolled back.
const ATTEMPTS_MAX: u32 = 20;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(50);
/// Lock wait timeout and deadlock. The statement had no effect.
const ROLLED_BACK: [u16; 2] = [er::LOCK_WAIT_TIMEOUT, er::LOCK_DEADLOCK];

/// Address and credentials for a proxy.
#[derive(Clone)]
pub struct Login {
    /// Host name or IP address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// User name.
    pub user: String,
    /// Password; empty for none.
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}:{}", self.user, self.host, self.port)
    }
}

/// A logged-in session.
pub struct Session {
    connection: Conn,
    pub(super) is_proxy: bool,
    /// The cluster behind a proxy, if the session is to alter tables.
    cluster: Option<Box<Target>>,
    /// The server, unless it is a proxy.
    endpoint: Option<Box<Endpoint>>,
}

/// Waits until a consistent snapshot opens, which implies that earlier transactions are resolved.
///
/// # Errors
/// No snapshot opens within `patience`.
pub async fn wait_for_snapshot(login: &Login, patience: Duration) -> Result<(), OperationError> {
    let begun = Instant::now();
    loop {
        let shown = async {
            let mut session = Session::open(login).await?;
            session.run(super::snapshot::SNAPSHOT).await?;
            session.run("ROLLBACK").await
        };
        match shown.await {
            Err(error) if begun.elapsed() > patience => return Err(error),
            Err(_) => tokio::time::sleep(ATTEMPT_PAUSE).await,
            Ok(()) => return Ok(()),
        }
    }
}

/// Adds `NO_UNSIGNED_SUBTRACTION` to a session's SQL mode, and removes it.
pub(crate) const SIGNED_MODE: [&str; 2] = [
    "SET sql_mode = CONCAT(@@sql_mode, ',NO_UNSIGNED_SUBTRACTION')",
    "SET sql_mode = REPLACE(@@sql_mode, 'NO_UNSIGNED_SUBTRACTION', '')",
];

fn failed(sql: impl AsRef<[u8]>, reason: &str) -> OperationError {
    let sql = sql.as_ref();
    let start = String::from_utf8_lossy(&sql[..sql.len().min(200)]);
    OperationError::failed("statement", format!("{reason} (in: {start})"))
}

fn silent() -> Error {
    let text = format!("no response within {} s", ANSWER_MAX.as_secs());
    Error::Io(std::io::Error::new(std::io::ErrorKind::TimedOut, text).into())
}

impl Session {
    /// Connects to the proxy and applies the backup session settings.
    pub(super) async fn open(login: &Login) -> Result<Self, OperationError> {
        let options = OptsBuilder::default()
            .ip_or_hostname(login.host.clone())
            .tcp_port(login.port)
            .user(Some(&login.user))
            .pass(Some(&login.password))
            .prefer_socket(false)
            .stmt_cache_size(0);
        let mut session = Self::connect(options, "proxy", format!("{login:?}")).await?;
        // Restored rows keep their AUTO_INCREMENT values.
        session.run(&format!("{UNRESTRICTED}, shardline_allow_explicit_ids = 1")).await?;
        Ok(session)
    }

    /// Like [`Self::open`], for a session that calls [`Self::alter`].
    pub(super) async fn for_schema_changes(target: &Target) -> Result<Self, OperationError> {
        Ok(Self { cluster: Some(Box::new(target.clone())), ..Self::open(&target.login).await? })
    }

    /// Connects directly to a server.
    pub async fn on_server(
        address: &ServerAddress,
        account: &Account,
    ) -> Result<Self, OperationError> {
        let session =
            Self::connect(server::login(address, account), "shard", server::place(address));
        Ok(Self { endpoint: Some(Box::new(endpoint(address, account))), ..session.await? })
    }

    async fn connect(
        options: OptsBuilder,
        code: &'static str,
        name: String,
    ) -> Result<Self, OperationError> {
        let refused = |reason: String| {
            OperationError::unavailable(code, format!("cannot connect to {name}: {reason}"))
        };
        let login = tokio::time::timeout(LOGIN_MAX, Conn::new(options)).await;
        let connection = login
            .map_err(|_| refused(format!("no response within {} s", LOGIN_MAX.as_secs())))?
            .map_err(|error| refused(chain(&error)))?;
        let mut session =
            Self { connection, is_proxy: code == "proxy", cluster: None, endpoint: None };
        session.run(SETTINGS).await?;
        // Otherwise a TIMESTAMP without a default would get one, and ON UPDATE.
        let _ = session.run("SET explicit_defaults_for_timestamp = 1").await;
        // An existing table need not pass these checks. On MySQL, the account may lack the privilege.
        let _ =
            session.run(&format!("SET innodb_strict_mode = 0 {}", assign_vector_defaults())).await;
        Ok(session)
    }

    /// Reads a table's exact definition. The session must be on a server.
    pub async fn read_table(
        &mut self,
        database: &str,
        name: &str,
    ) -> Result<TableSchema, OperationError> {
        let schema = read_table(self, database, name).await.map_err(unreadable)?;
        Ok(TableSchema { create: without_inherited_collations(&schema.create), ..schema })
    }

    /// Returns the level, number and message of each warning of the last statement.
    pub(super) async fn warnings(&mut self) -> Result<Vec<Vec<String>>, OperationError> {
        if self.connection.get_warnings() == 0 {
            Ok(Vec::new())
        } else {
            self.texts("SHOW WARNINGS").await
        }
    }

    /// Whether the shards run MariaDB.
    pub(super) async fn is_mariadb(&mut self) -> Result<bool, OperationError> {
        Ok(!self.texts("SHOW VARIABLES LIKE 'check_constraint_checks'").await?.is_empty())
    }

    async fn run_with_timeout(&mut self, sql: &[u8]) -> Result<(), Error> {
        let run = async {
            if self.is_proxy {
                return self.connection.query_drop(sql).await;
            }
            server::execute_confirmed(&mut self.connection, sql).await.map(drop)
        };
        tokio::time::timeout(ANSWER_MAX, run).await.unwrap_or_else(|_| Err(silent()))
    }

    /// Runs a statement. MariaDB accepts DDL on some tables only in the [`SIGNED_MODE`].
    pub async fn run(&mut self, sql: &str) -> Result<(), OperationError> {
        let ran = async {
            match self.run_with_timeout(sql.as_bytes()).await {
                Err(Error::Server(it))
                    if it.code == er::GENERATED_COLUMN_FUNCTION_IS_NOT_ALLOWED => {}
                ran => return ran,
            }
            let [before, after] = SIGNED_MODE;
            self.run_with_timeout(before.as_bytes()).await?;
            let ran = self.run_with_timeout(sql.as_bytes()).await;
            ran.and(self.run_with_timeout(after.as_bytes()).await)
        };
        Box::pin(ran).await.map_err(|error| failed(sql, &chain(&error)))
    }

    /// Runs a statement that may build full-text indexes.
    pub(super) async fn run_with_stopwords(
        &mut self,
        sql: &str,
        stopwords: Option<&Stopwords>,
    ) -> Result<(), OperationError> {
        let mut ran = Ok(());
        for sql in Stopwords::around(stopwords, vec![sql.to_owned()]) {
            ran = ran.and(self.run(&sql).await);
        }
        ran
    }

    /// Gives an existing database the options of a backup's.
    pub(super) async fn redefine_database(
        &mut self,
        database: &DatabaseEntry,
    ) -> Result<(), OperationError> {
        let mut sql = database.create.replacen("CREATE", "ALTER", 1);
        let name = quote_identifier(&database.name);
        // MariaDB prints no empty comment.
        if self.is_mariadb().await? && !sql.replacen(&name, "", 1).contains(" COMMENT '") {
            sql += " COMMENT ''";
        }
        self.run(&sql).await
    }

    /// Runs an `ALTER TABLE` that keeps the table's defaults.
    pub(super) async fn alter(&mut self, sql: &str) -> Result<(), OperationError> {
        let sql = self.keeping_defaults(sql).await?;
        self.run(&sql).await
    }

    /// See [`keeping_defaults`]. Only a server can read them.
    pub(super) async fn keeping_defaults(&mut self, sql: &str) -> Result<String, OperationError> {
        let Some(cluster) = &self.cluster else {
            return Box::pin(keeping_defaults(self, sql)).await.map_err(unreadable);
        };
        let catalog = Catalog::clone(&cluster.meta.catalog());
        let mut server = Box::pin(cluster.server(&catalog, None)).await?;
        let sql = Box::pin(keeping_defaults(&mut server, sql)).await;
        server.close().await;
        sql.map_err(unreadable)
    }

    /// Returns the SHOW CREATE TABLE output for a quoted name.
    pub(super) async fn show_create(&mut self, table: &str) -> Result<String, OperationError> {
        let rows = self.texts(&format!("SHOW CREATE TABLE {table}")).await?;
        Ok(rows.into_iter().flatten().nth(1).unwrap_or_default())
    }

    /// Runs a statement. Returns false on a lock wait timeout or deadlock.
    pub(super) async fn run_unless_locked(
        &mut self,
        sql: impl AsRef<[u8]>,
    ) -> Result<bool, OperationError> {
        match self.run_with_timeout(sql.as_ref()).await {
            Ok(()) => Ok(true),
            Err(Error::Server(error)) if ROLLED_BACK.contains(&error.code) => Ok(false),
            Err(error) => Err(failed(sql, &chain(&error))),
        }
    }

    /// Runs an autocommit statement, retrying on lock wait timeouts and deadlocks.
    pub(super) async fn run_with_retries(&mut self, sql: &[u8]) -> Result<(), OperationError> {
        for attempt in 1..=ATTEMPTS_MAX {
            if self.run_unless_locked(sql).await? {
                return Ok(());
            }
            tokio::time::sleep(ATTEMPT_PAUSE * attempt).await;
        }
        Err(failed(sql, &format!("lock wait timeout or deadlock in all {ATTEMPTS_MAX} attempts")))
    }

    /// Streams the rows of a query to `each`.
    pub(super) async fn each(
        &mut self,
        sql: &[u8],
        mut each: impl FnMut(&Row) -> Result<(), OperationError>,
    ) -> Result<(), OperationError> {
        let wrong = |error: Error| {
            let advice = match &error {
                Error::Server(error) => crate::engines::advice(error.code),
                _ => "",
            };
            failed(sql, &(chain(&error) + advice))
        };
        let asked = tokio::time::timeout(ANSWER_MAX, self.connection.query_iter(sql)).await;
        let mut rows = asked.unwrap_or_else(|_| Err(silent())).map_err(wrong)?;
        loop {
            let next = tokio::time::timeout(ANSWER_MAX, rows.next()).await;
            match next.unwrap_or_else(|_| Err(silent())).map_err(wrong)? {
                Some(row) => each(&row)?,
                None => return Ok(()),
            }
        }
    }

    /// Collects a small result set.
    pub(super) async fn rows(
        &mut self,
        sql: impl AsRef<[u8]>,
    ) -> Result<Vec<RowValues>, OperationError> {
        let mut all = Vec::new();
        self.each(sql.as_ref(), |row| {
            all.push((0..row.len()).map(|at| bytes(row, at).map(<[u8]>::to_vec)).collect());
            Ok(())
        })
        .await?;
        Ok(all)
    }

    /// Collects a small result set as strings. NULL becomes the empty string.
    pub async fn texts(&mut self, sql: &str) -> Result<Vec<Vec<String>>, OperationError> {
        let text = |it: Option<Vec<u8>>| String::from_utf8_lossy(&it.unwrap_or_default()).into();
        Ok(self
            .rows(sql)
            .await?
            .into_iter()
            .map(|row| row.into_iter().map(text).collect())
            .collect())
    }

    /// Closes the session.
    pub(super) async fn close(self) {
        // The proxy detects the disconnect even if this fails.
        let _ = self.connection.disconnect().await;
    }
}

impl Query for Session {
    type Error = OperationError;

    async fn query(&mut self, sql: &[u8]) -> Result<Vec<shardline_codec::Row>, OperationError> {
        let rows = self.rows(sql).await?.into_iter();
        Ok(rows.map(|row| row.into_iter().map(|it| it.map(Into::into)).collect()).collect())
    }

    fn endpoint(&self) -> Option<Endpoint> {
        self.endpoint.as_deref().cloned()
    }
}

/// The value in column `place` of a text-protocol row; `None` for NULL.
pub(super) fn bytes(row: &Row, place: usize) -> Option<&[u8]> {
    match row.as_ref(place)? {
        Value::Bytes(bytes) => Some(bytes),
        // The text protocol returns only bytes and NULL.
        Value::NULL
        | Value::Int(_)
        | Value::UInt(_)
        | Value::Float(_)
        | Value::Double(_)
        | Value::Date(..)
        | Value::Time(..) => None,
    }
}

fn unreadable(error: ReadError<OperationError>) -> OperationError {
    error.into_error(|message| OperationError::failed("definition", message))
}
