//! Defines the MySQL error number, SQLSTATE, retry class and metric label of every error that the
//! proxy itself returns. Backend errors pass through unchanged ([`SqlError::from_server`]).
//!
//! Every message says what failed, where, why, and what to do.

mod accounts;
mod cluster;
pub mod failure;
mod guard;
mod objects;
mod policy;
mod prepared;
mod reads;

use shardline_model::er;
use shardline_router::plan::Refusal;

/// Whether and how a client may retry after an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryClass {
    /// The statement is invalid or impossible; a retry fails the same way.
    Never,
    /// The statement had no effect and can be retried.
    Statement,
    /// The transaction was rolled back and can be retried from the start.
    Transaction,
    /// The outcome is unknown; check whether the change was applied before retrying.
    Unknown,
}

/// An error in the form of an ERR packet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{number} ({}): {}", self.state_text(), self.message_text())]
pub struct SqlError {
    /// MySQL's error number.
    pub number: u16,
    /// SQLSTATE.
    pub state: [u8; 5],
    /// The message, encoded in the session's character set.
    pub message: Vec<u8>,
    /// Whether and how the client may retry.
    pub retry: RetryClass,
    /// The value of the `error` label of `shardline_proxy_errors_total`.
    pub metric: &'static str,
}

impl SqlError {
    /// Wraps an error from a backend, unchanged.
    pub fn from_server(number: u16, state: [u8; 5], message: Vec<u8>) -> Self {
        let retry =
            if state.starts_with(b"40") { RetryClass::Transaction } else { RetryClass::Never };
        SqlError { number, state, message, retry, metric: "backend" }
    }

    /// Whether the error came from a backend.
    pub fn is_from_server(&self) -> bool {
        self.metric == "backend"
    }

    fn new(
        number: u16,
        state: &[u8; 5],
        metric: &'static str,
        retry: RetryClass,
        message: String,
    ) -> Self {
        SqlError { number, state: *state, message: message.into_bytes(), retry, metric }
    }

    fn state_text(&self) -> String {
        String::from_utf8_lossy(&self.state).into_owned()
    }

    /// The message for logs.
    pub fn message_text(&self) -> String {
        String::from_utf8_lossy(&self.message).into_owned()
    }
}

/// Errors about the connection and its commands.
impl SqlError {
    /// The proxy's limit of client connections is reached.
    pub fn too_many_connections(limit: usize) -> Self {
        Self::new(
            1040,
            b"08004",
            "too_many_connections",
            RetryClass::Statement,
            format!(
                "Too many connections: this proxy accepts at most {limit} clients. Close idle \
                 connections, or raise limits.sessions_max"
            ),
        )
    }

    /// SHOW GRANTS for an account that does not exist.
    pub fn no_such_grant(user: &str, host: &str) -> Self {
        Self::new(
            1141,
            b"42000",
            "no_such_grant",
            RetryClass::Never,
            format!("There is no such grant defined for user '{user}' on host '{host}'"),
        )
    }

    /// The named database is not in the catalog.
    pub fn unknown_database(name: &str) -> Self {
        Self::new(
            1049,
            b"42000",
            "unknown_database",
            RetryClass::Never,
            format!("Unknown database '{name}'"),
        )
    }

    /// A statement needs a default database and none is selected.
    pub fn no_database() -> Self {
        Self::new(1046, b"3D000", "no_database", RetryClass::Never, "No database selected".into())
    }

    /// An unknown or unsupported protocol command.
    pub fn unknown_command(command: u8) -> Self {
        Self::new(
            1047,
            b"08S01",
            "unknown_command",
            RetryClass::Never,
            format!("Unknown command: 0x{command:02x} is not supported by this proxy"),
        )
    }

    /// A packet that cannot be decoded.
    pub fn malformed_packet(what: &str) -> Self {
        Self::new(
            1835,
            b"HY000",
            "malformed_packet",
            RetryClass::Never,
            format!("Malformed communication packet: {what}"),
        )
    }

    /// The name of a new database, table or view has a character that servers cannot store in one.
    pub fn invalid_name(name: &str) -> Self {
        Self::new(
            1300,
            b"HY000",
            "invalid_characters",
            RetryClass::Never,
            format!(
                "Invalid utf8mb4 character string: '{name}'. Use a name without 4-byte characters"
            ),
        )
    }

    /// SQL text contains bytes that are invalid in the client's character set.
    pub fn invalid_characters(charset: &str) -> Self {
        Self::new(
            1300,
            b"HY000",
            "invalid_characters",
            RetryClass::Never,
            format!(
                "Invalid {charset} character string. Send binary data as a hexadecimal literal \
                 (x'..') or a binary parameter, or use SET NAMES utf8mb4"
            ),
        )
    }

    /// A packet has an unexpected sequence number.
    pub fn packets_out_of_order() -> Self {
        Self::new(
            1156,
            b"08S01",
            "packets_out_of_order",
            RetryClass::Never,
            "Got packets out of order".into(),
        )
    }

    /// A command longer than the limit.
    pub fn packet_too_large(limit: usize) -> Self {
        Self::new(
            1153,
            b"08S01",
            "packet_too_large",
            RetryClass::Never,
            format!(
                "Got a packet bigger than 'max_allowed_packet' bytes: this proxy's limit is \
                 {limit} bytes. Send less data at a time, or raise limits.packet_bytes_max"
            ),
        )
    }

    /// LOAD DATA LOCAL INFILE is disabled in the cluster or the client.
    pub fn local_infile_off() -> Self {
        Self::new(
            4166,
            b"HY000",
            "local_infile_off",
            RetryClass::Never,
            "The used command is not allowed: LOCAL INFILE is disabled in the cluster or the \
             client. Set settings.local_infile to true in cluster.yaml, and enable it in the \
             client (for example, --local-infile=1 or allowLoadLocalInfile=true)"
                .into(),
        )
    }

    /// A line of a LOAD DATA file exceeds the packet size limit.
    pub fn line_too_long(limit: usize) -> Self {
        Self::new(
            1153,
            b"08S01",
            "line_too_long",
            RetryClass::Never,
            format!(
                "A line in the file is longer than {limit} bytes. Check LINES TERMINATED BY, or \
                 raise limits.packet_bytes_max"
            ),
        )
    }

    /// An empty statement.
    pub fn empty_query() -> Self {
        Self::new(1065, b"42000", "empty_query", RetryClass::Never, "Query was empty".into())
    }

    /// KILL of a connection id that does not exist.
    pub fn unknown_thread(id: u64) -> Self {
        Self::new(
            1094,
            b"HY000",
            "unknown_thread",
            RetryClass::Never,
            format!("Unknown thread id: {id}"),
        )
    }

    /// KILL of another user's connection.
    pub fn not_owner(id: u64) -> Self {
        Self::new(
            1095,
            b"HY000",
            "kill_denied",
            RetryClass::Never,
            format!("You are not owner of thread {id}"),
        )
    }

    /// The statement was killed.
    pub fn interrupted() -> Self {
        Self::new(
            er::QUERY_INTERRUPTED,
            b"70100",
            "interrupted",
            RetryClass::Statement,
            "Query execution was interrupted".into(),
        )
    }

    /// The connection was killed.
    pub fn connection_killed() -> Self {
        Self::new(
            1927,
            b"70100",
            "connection_killed",
            RetryClass::Transaction,
            "Connection was killed".into(),
        )
    }

    /// The proxy is shutting down.
    pub fn shutting_down() -> Self {
        Self::new(
            1053,
            b"08S01",
            "shutdown",
            RetryClass::Statement,
            "Server shutdown in progress: this proxy is draining. Reconnect and retry".into(),
        )
    }

    /// No prepared statement of that id or name.
    pub fn unknown_statement(id: impl std::fmt::Display, operation: &str) -> Self {
        Self::new(
            1243,
            b"HY000",
            "unknown_statement",
            RetryClass::Never,
            format!("Unknown prepared statement handler ({id}) given to {operation}"),
        )
    }

    /// An EXECUTE whose parameters do not match the statement.
    pub fn wrong_arguments(operation: &str) -> Self {
        Self::new(
            1210,
            b"HY000",
            "wrong_arguments",
            RetryClass::Never,
            format!("Incorrect arguments to {operation}"),
        )
    }
}

const EXPLICIT_ID: &str = "this statement cannot check explicit values of column";
const UNRESERVED_IDS: &str = "this cross-shard statement cannot generate the values of column";

/// Errors about statements.
impl SqlError {
    /// Converts a planner refusal, appending its hint to the message.
    pub fn refused(refusal: &Refusal) -> Self {
        let message = if refusal.hint.is_empty() {
            refusal.reason.clone()
        } else {
            format!("{}. Hint: {}", refusal.reason.trim_end_matches('.'), refusal.hint)
        };
        Self::new(refusal.code, sqlstate_of(refusal.code), "refused", RetryClass::Never, message)
    }

    /// A staged write found explicit AUTO_INCREMENT values, which it cannot check across shards.
    pub fn explicit_id(column: &str) -> Self {
        Self::not_supported(
            format!("{EXPLICIT_ID} '{column}' across shards"),
            "omit the column or RETURNING",
        )
    }

    /// A staged write would generate ids that a single table's server may give to other rows.
    pub fn unreserved_ids(column: &str) -> Self {
        Self::not_supported(format!("{UNRESERVED_IDS} '{column}'"), "do not name that column")
    }

    /// Whether this is [`SqlError::unreserved_ids`].
    pub fn is_unreserved_ids(&self) -> bool {
        !self.is_from_server() && self.message.starts_with(UNRESERVED_IDS.as_bytes())
    }

    /// Whether this is [`SqlError::explicit_id`].
    pub fn is_explicit_id(&self) -> bool {
        !self.is_from_server() && self.message.starts_with(EXPLICIT_ID.as_bytes())
    }

    /// A trigger or function writes the table of the statement that invoked it.
    pub fn table_in_use(table: &str) -> Self {
        let text = format!(
            "Can't update table '{table}' in stored function/trigger because it is already used by \
             statement which invoked this stored function/trigger"
        );
        Self::of_program(1442, b"HY000", &text)
    }

    /// A table's foreign keys or triggers changed while a statement was waiting to write it.
    pub fn table_definition_changed() -> Self {
        Self::of_program(1412, b"HY000", "Table definition has changed, please retry transaction")
    }

    /// An unsupported statement, with the reason and a workaround.
    pub fn not_supported(reason: impl Into<String>, hint: impl Into<String>) -> Self {
        let refusal = Refusal::new(er::NOT_SUPPORTED_YET, reason, hint);
        Self::refused(&refusal)
    }

    /// A row whose shard key maps to no shard.
    pub fn no_owner(table: &str) -> Self {
        Self::refused(&Refusal::new(
            1526,
            format!("Table '{table}' has no shard for a row's shard key value"),
            "add a range or list (or DEFAULT) that covers the value to the table's placement",
        ))
    }

    /// A database that belongs to the server or to Shardline.
    pub fn protected_database(name: &str) -> Self {
        Self::new(
            1044,
            b"42000",
            "protected_database",
            RetryClass::Never,
            format!("Access denied to database '{name}': it is a system database"),
        )
    }

    /// A sharding declaration that the catalog rejects.
    pub fn invalid_sharding(reason: String) -> Self {
        Self::new(1235, b"42000", "invalid_sharding", RetryClass::Never, reason)
    }

    /// A variable that cannot be set to this value.
    pub fn wrong_value(variable: &str, value: &str) -> Self {
        Self::new(
            1231,
            b"42000",
            "wrong_value",
            RetryClass::Never,
            format!("Variable '{variable}' can't be set to the value of '{value}'"),
        )
    }

    /// An error that a server would raise while running a stored procedure.
    pub fn of_program(number: u16, state: &[u8; 5], text: &str) -> Self {
        Self::new(number, state, "procedure", RetryClass::Never, text.to_owned())
    }

    /// Statements or procedure calls are nested too deeply; reported as a server's stack overrun.
    pub fn nested_too_deeply(limit: u16) -> Self {
        let text = format!(
            "Thread stack overrun: more than {limit} nested statements and procedure calls; \
             check for a block or procedure that calls itself"
        );
        Self::of_program(1436, b"HY000", &text)
    }

    /// A variable that does not exist.
    pub fn unknown_variable(variable: &str) -> Self {
        Self::new(
            1193,
            b"HY000",
            "unknown_variable",
            RetryClass::Never,
            format!("Unknown system variable '{variable}'"),
        )
    }

    /// SET GLOBAL, which the proxy does not support.
    pub fn global_variable(variable: &str) -> Self {
        Self::not_supported(
            format!("SET GLOBAL {variable} would change only one server, not the cluster"),
            "set it in the configuration of every shard's server, or use SET SESSION",
        )
    }

    /// A savepoint that does not exist.
    pub fn no_such_savepoint(name: &str) -> Self {
        Self::new(
            1305,
            b"42000",
            "no_such_savepoint",
            RetryClass::Never,
            format!("SAVEPOINT {name} does not exist"),
        )
    }

    /// SET TRANSACTION inside a transaction.
    pub fn transaction_in_progress() -> Self {
        Self::new(
            1568,
            b"25001",
            "transaction_in_progress",
            RetryClass::Never,
            "Transaction characteristics can't be changed while a transaction is in progress"
                .into(),
        )
    }

    /// A result larger than the memory that one statement may use.
    pub fn result_too_large(reason: String) -> Self {
        Self::new(1038, b"HY001", "result_too_large", RetryClass::Never, reason)
    }

    /// A plan was abandoned before it had any effect, so the statement can run on a compute node.
    pub fn needs_fallback(reason: String) -> Self {
        Self { metric: "unmerged", ..Self::result_too_large(reason) }
    }

    /// Whether this error was created by [`SqlError::needs_fallback`].
    pub fn is_fallback(&self) -> bool {
        self.metric == "unmerged"
    }

    /// An unexpected condition aborted the statement.
    pub fn internal(reason: impl Into<String>) -> Self {
        Self::new(1105, b"HY000", "internal", RetryClass::Unknown, reason.into())
    }
}

/// Returns the SQLSTATE for an error number chosen by the planner or the model.
fn sqlstate_of(number: u16) -> &'static [u8; 5] {
    match number {
        167 => b"22003",
        1046 => b"3D000",
        1048 | 1062 => b"23000",
        1049 | 1144 | 1064 | 1065 | 1066 | 1072 | 1110 | 1115 | 1231 | 1235 | 1305 | 1044
        | 1075 | 1068 => b"42000",
        1050 => b"42S01",
        1051 | 1146 | 1109 | 4090 => b"42S02",
        1054 => b"42S22",
        1052 => b"23000",
        1136 => b"21S01",
        1213 => b"40001",
        1317 => b"70100",
        _ => b"HY000",
    }
}

#[cfg(test)]
mod tests;
