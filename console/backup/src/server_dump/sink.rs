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

/// A script for the command-line client with `--binary-mode --comments`. A comment before each
/// statement has its length, so that a recovery need not lex it. Writing blocks the thread.
pub(crate) struct Script<W>(pub(crate) W);

/// The length of the next statement, if this line of a [`Script`] states it.
pub(crate) fn stated_length(line: &[u8]) -> Option<usize> {
    str::from_utf8(line.strip_prefix(b"# ")?.strip_suffix(b" bytes\n")?).ok()?.parse().ok()
}

impl<W: Write> Script<W> {
    pub(crate) fn write(&mut self, sql: &[u8]) -> io::Result<()> {
        // Only the text of a stored object can hold semicolons, or end in a comment.
        let is_plain =
            !sql.starts_with(b"CREATE") || sql.starts_with(b"CREATE TABLE IF NOT EXISTS ");
        let (before, after) =
            if is_plain { ("", ";\n") } else { ("DELIMITER ;;\n", "\n;;\nDELIMITER ;\n") };
        self.0.write_all(format!("{before}# {} bytes\n", sql.len()).as_bytes())?;
        self.0.write_all(sql)?;
        self.0.write_all(after.as_bytes())
    }
}

impl<W: Write> Sink for Script<W> {
    fn execute(&mut self, sql: &[u8]) -> impl Future<Output = Result<(), OperationError>> + Send {
        let disk =
            |error| OperationError::failed("disk", format!("cannot write the dump: {error}"));
        std::future::ready(self.write(sql).map_err(disk))
    }
}
