//! Reads what `shardline advise --from` needs from a running server: definitions, estimated sizes
//! and statement digests. It reads no rows of the application and changes nothing.

use super::advise_arguments::AdviseArguments;
use crate::up::nodes;
use mysql_async::{Conn, Row, prelude::Queryable};
use shardline_admin::{
    exit::{ExitReason, Failure},
    server::login,
};
use shardline_advisor::{Schema, TABLES_MAX, TableName, Workload};
use shardline_config::{environment::password_in, seed::server_address};
use shardline_model::sql::{quote_identifier, quote_string};
use shardline_mysql::account::Account;
use std::time::Duration;

/// Timeout for connecting and logging in.
const LOGIN_MAX: Duration = Duration::from_secs(5);
/// Timeout for one query.
const QUERY_MAX: Duration = Duration::from_secs(120);
/// The most frequent digests that are read.
const DIGESTS_MAX: usize = 10_000;

/// Returns the schema of the chosen database. If `workload` is empty, it gets the digests.
pub(super) async fn read(
    address: &str,
    arguments: &AdviseArguments,
    workload: &mut Workload,
) -> Result<Schema, Failure> {
    let database = arguments.database.as_deref().unwrap_or_default();
    let mut source = Source::connect(address, database, arguments).await?;
    let schema = source.schema(database).await?;
    // A slow query log has the same executions, which must not count twice.
    if workload.is_empty()
        && let Err(failure) = source.digests(database, workload).await
    {
        eprintln!("note: statement digests are not used: {}", failure.message);
    }
    source.connection.disconnect().await.ok();
    Ok(schema)
}

struct Source<'a> {
    address: &'a str,
    connection: Conn,
}

impl<'a> Source<'a> {
    async fn connect(
        address: &'a str,
        database: &str,
        arguments: &AdviseArguments,
    ) -> Result<Self, Failure> {
        let server =
            server_address(address, None).map_err(|why| Failure::new(ExitReason::Usage, why))?;
        let unavailable = |message: String| Failure::new(ExitReason::Unavailable, message);
        let password = match &arguments.password_file {
            Some(path) => std::fs::read_to_string(path)
                .map_err(|error| unavailable(format!("cannot read {}: {error}", path.display())))?,
            None => String::new(),
        };
        let account = Account {
            user: arguments.user.clone().unwrap_or_default(),
            password: password_in(&password).to_owned(),
            roots: arguments.tls_ca.as_deref().map(nodes::roots).transpose()?,
        };
        let options = login(&server, &account).db_name(Some(database));
        let connection = match tokio::time::timeout(LOGIN_MAX, Conn::new(options)).await {
            Ok(outcome) => outcome.map_err(|error| cause(&error)),
            Err(_) => Err(format!("no response within {} s", LOGIN_MAX.as_secs())),
        };
        let connection =
            connection.map_err(|why| unavailable(format!("cannot connect to {address}: {why}")))?;
        let mut source = Self { address, connection };
        // Other modes leave options out of SHOW CREATE TABLE, or change its quotes.
        source.rows("SET NAMES utf8mb4, sql_mode = '', sql_quote_show_create = 1").await?;
        Ok(source)
    }

    /// Returns the rows of a query as text. NULL is the empty string.
    async fn rows(&mut self, sql: &str) -> Result<Vec<Vec<String>>, Failure> {
        let rows = match tokio::time::timeout(QUERY_MAX, self.connection.query(sql)).await {
            Ok(outcome) => outcome.map_err(|error| cause(&error)),
            Err(_) => Err(format!("no response within {} s", QUERY_MAX.as_secs())),
        };
        let failed = |why| Failure::new(ExitReason::Failed, format!("{}: {why}", self.address));
        let rows: Vec<Row> = rows.map_err(failed)?;
        let text = |value| match value {
            mysql_async::Value::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            _ => String::new(),
        };
        Ok(rows.into_iter().map(|row| row.unwrap().into_iter().map(text).collect()).collect())
    }

    async fn schema(&mut self, database: &str) -> Result<Schema, Failure> {
        let mut schema = Schema::default();
        schema.use_database(database);
        let (address, limit) = (self.address, TABLES_MAX + 1);
        let apply = |schema: &mut Schema, sql: &str| {
            let failed = |why| Failure::new(ExitReason::Failed, format!("{address}: {why}"));
            schema.apply(sql.as_bytes()).map_err(failed)
        };
        let tables = format!(
            "SELECT TABLE_NAME, TABLE_ROWS, DATA_LENGTH FROM information_schema.TABLES \
             WHERE TABLE_SCHEMA = DATABASE() \
             AND TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED') LIMIT {limit}"
        );
        for row in self.rows(&tables).await? {
            let [table, rows, bytes] = row.as_slice() else { continue };
            let shown =
                self.rows(&format!("SHOW CREATE TABLE {}", quote_identifier(table))).await?;
            apply(
                &mut schema,
                shown.first().and_then(|row| row.get(1)).map_or("", String::as_str),
            )?;
            let name = TableName { database: database.to_owned(), table: table.clone() };
            schema.set_size(&name, rows.parse().unwrap_or(0), bytes.parse().unwrap_or(0));
        }
        let triggers = format!(
            "SELECT TRIGGER_NAME, EVENT_OBJECT_TABLE, ACTION_STATEMENT \
             FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = DATABASE() LIMIT {limit}"
        );
        for row in self.rows(&triggers).await? {
            let [name, table, body] = row.as_slice() else { continue };
            let (name, table) = (quote_identifier(name), quote_identifier(table));
            apply(&mut schema, &format!("CREATE TRIGGER {name} ON {table} FOR EACH ROW {body}"))?;
        }
        let views = format!(
            "SELECT TABLE_NAME, VIEW_DEFINITION FROM information_schema.VIEWS \
             WHERE TABLE_SCHEMA = DATABASE() LIMIT {limit}"
        );
        for row in self.rows(&views).await? {
            let [name, query] = row.as_slice() else { continue };
            apply(&mut schema, &format!("CREATE VIEW {} AS {query}", quote_identifier(name)))?;
        }
        Ok(schema)
    }

    async fn digests(&mut self, database: &str, workload: &mut Workload) -> Result<(), Failure> {
        let digests = format!(
            "SELECT SCHEMA_NAME, DIGEST_TEXT, COUNT_STAR \
             FROM performance_schema.events_statements_summary_by_digest \
             WHERE SCHEMA_NAME = {} OR (SCHEMA_NAME IS NULL AND DIGEST_TEXT IS NOT NULL) \
             ORDER BY COUNT_STAR DESC LIMIT {DIGESTS_MAX}",
            quote_string(database)
        );
        for row in self.rows(&digests).await? {
            let [database, text, count] = row.as_slice() else { continue };
            workload.add(database, text.as_bytes(), count.parse().unwrap_or(0));
        }
        Ok(())
    }
}

/// Returns the innermost cause, which the outer ones only repeat.
fn cause(error: &(dyn std::error::Error + 'static)) -> String {
    std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error).to_string()
}
