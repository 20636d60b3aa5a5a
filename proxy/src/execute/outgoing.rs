//! A client's statement as sent to a shard: a text query or a prepared statement execution.

use shardline_backend::{BackendConnection, BackendError};
use shardline_results::answer::Protocol;
use shardline_wire::{
    command::Command,
    statement::{CURSOR_NONE, LongData, Parameter, ParameterType, encode_execute},
};

/// The command that carries a statement to a shard.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Outgoing<'a> {
    /// COM_QUERY with this text.
    Query(&'a [u8]),
    /// COM_STMT_EXECUTE, after preparing the statement on the connection if necessary.
    Execute {
        /// The SQL text, with `?` placeholders.
        sql: &'a [u8],
        /// The parameters; empty if they were replaced by literals.
        parameters: Parameters<'a>,
    },
}

/// Parameters of an execution.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Parameters<'a> {
    pub(crate) types: &'a [ParameterType],
    pub(crate) values: &'a [Parameter<'a>],
    /// Long data, sent before the execution.
    pub(crate) long: Option<&'a LongData>,
}

impl<'a> Outgoing<'a> {
    /// Wraps SQL without parameters so that its rows come back in `protocol`. A statement that
    /// returns no rows is not prepared: its response is the same in both protocols.
    pub(crate) fn literal(sql: &'a [u8], protocol: Protocol, returns_rows: bool) -> Self {
        match protocol {
            Protocol::Binary if returns_rows => {
                Outgoing::Execute { sql, parameters: Parameters::default() }
            }
            Protocol::Binary | Protocol::Text => Outgoing::Query(sql),
        }
    }

    /// Returns the SQL text.
    pub(crate) fn sql(&self) -> &'a [u8] {
        match self {
            Outgoing::Query(sql) | Outgoing::Execute { sql, .. } => sql,
        }
    }

    /// Replaces the SQL text, keeping the parameters.
    pub(crate) fn with_sql(self, sql: &'a [u8]) -> Self {
        match self {
            Outgoing::Query(_) => Outgoing::Query(sql),
            Outgoing::Execute { parameters, .. } => Outgoing::Execute { sql, parameters },
        }
    }

    /// Returns the text sent with COM_QUERY; empty for a prepared statement.
    pub(crate) fn text(&self) -> &'a [u8] {
        match self {
            Outgoing::Query(sql) => sql,
            Outgoing::Execute { .. } => b"",
        }
    }

    /// Returns the SQL to prepare before [`Outgoing::queue`], if any.
    pub(crate) fn needs_preparation(&self) -> Option<&'a [u8]> {
        match self {
            Outgoing::Query(_) => None,
            Outgoing::Execute { sql, .. } => Some(sql),
        }
    }

    /// Queues the statement. `prepared` is its statement id on the connection.
    pub(crate) fn queue(
        &self,
        connection: &mut BackendConnection,
        prepared: u32,
    ) -> Result<(), BackendError> {
        match self {
            Outgoing::Query(sql) => {
                connection.response_begins().queue_with(|out| Command::Query(sql).encode(out));
            }
            Outgoing::Execute { parameters, .. } => {
                for (parameter, data) in parameters.long.iter().flat_map(|long| long.iter()) {
                    let statement_id = prepared;
                    let command = Command::StmtSendLongData { statement_id, parameter, data };
                    connection.response_begins().queue_with(|out| command.encode(out));
                }
                let Parameters { types, values, .. } = *parameters;
                let mut encoded = Ok(());
                connection.response_begins().queue_with(|out| {
                    encoded = encode_execute(prepared, CURSOR_NONE, types, values, out);
                });
                // A partly queued command is never sent, because the connection is closed.
                encoded.map_err(|error| connection.unreadable(error))?;
            }
        }
        Ok(())
    }
}
