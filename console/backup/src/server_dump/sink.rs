//! Where the statements of a dump go: to another server, or into a script.

use shardline_admin::error::OperationError;
use shardline_mysql::connection::Connection;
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
pub(super) struct Script<W>(pub(super) W);

impl<W: Write> Script<W> {
    fn write(&mut self, sql: &[u8]) -> io::Result<()> {
        // Only the text of a stored object can hold semicolons, or end in a comment.
        if !sql.starts_with(b"CREATE") || sql.starts_with(b"CREATE TABLE IF NOT EXISTS ") {
            self.0.write_all(sql)?;
            return self.0.write_all(b";\n");
        }
        self.0.write_all(b"DELIMITER ;;\n")?;
        self.0.write_all(sql)?;
        self.0.write_all(b"\n;;\nDELIMITER ;\n")
    }
}

impl<W: Write> Sink for Script<W> {
    fn execute(&mut self, sql: &[u8]) -> impl Future<Output = Result<(), OperationError>> + Send {
        let disk =
            |error| OperationError::failed("disk", format!("cannot write the dump: {error}"));
        std::future::ready(self.write(sql).map_err(disk))
    }
}
