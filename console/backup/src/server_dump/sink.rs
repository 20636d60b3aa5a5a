//! Where the statements of a dump go: to another server, or into a script.

use crate::client_script::for_client;
use shardline_admin::error::OperationError;
use shardline_mysql::connection::Connection;
use shardline_router::lexer::SqlMode;
use std::io::{self, Write};

/// Receives statements in order, for one session.
pub trait Sink {
    /// Takes one statement, which has no delimiter.
    fn execute(&mut self, sql: &[u8]) -> impl Future<Output = Result<(), OperationError>> + Send;
}

impl Sink for Connection {
    async fn execute(&mut self, sql: &[u8]) -> Result<(), OperationError> {
        let ran = self.run(sql).await.map(drop);
        ran.map_err(|error| {
            OperationError::failed("load", format!("cannot load the dump: {error}"))
        })
    }
}

/// A script for the command-line client with `--binary-mode --comments`. Writing blocks the thread.
pub(super) struct Script<W> {
    pub(super) out: W,
    /// What the statements so far have set.
    mode: SqlMode,
}

impl<W: Write> Script<W> {
    pub(super) fn new(out: W) -> Self {
        Self { out, mode: SqlMode { server_version: 999_999, ..SqlMode::default() } }
    }

    fn write(&mut self, sql: &[u8]) -> io::Result<()> {
        let has = |name: &str| sql.windows(name.len()).any(|it| it == name.as_bytes());
        if sql.starts_with(b"SET ") && !sql.starts_with(b"SET @") && has("sql_mode = '") {
            self.mode.ansi_quotes = has("ANSI_QUOTES");
            self.mode.no_backslash_escapes = has("NO_BACKSLASH_ESCAPES");
        }
        // Only the text of a stored object can hold semicolons, or end in a comment.
        if !sql.starts_with(b"CREATE") || sql.starts_with(b"CREATE TABLE IF NOT EXISTS ") {
            self.out.write_all(sql)?;
            return self.out.write_all(b";\n");
        }
        self.out.write_all(b"DELIMITER ;;\n")?;
        self.out.write_all(&for_client(&[sql, b"\n"].concat(), self.mode))?;
        self.out.write_all(b";;\nDELIMITER ;\n")
    }
}

impl<W: Write> Sink for Script<W> {
    fn execute(&mut self, sql: &[u8]) -> impl Future<Output = Result<(), OperationError>> + Send {
        let disk =
            |error| OperationError::failed("disk", format!("cannot write the dump: {error}"));
        std::future::ready(self.write(sql).map_err(disk))
    }
}
