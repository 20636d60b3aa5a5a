//! Runs an undo as a coordinator would: in one transaction, checking each statement.

use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_binlog::undo::{self, TableDefinition, UndoStatement};
use shardline_binlog::{RowChange, Transaction};
use shardline_tests::sql;

/// Maximum size of an undo statement, in bytes.
const STATEMENT_MAX: usize = 16 << 20;

/// Plans the undo of a transaction that changed only one table.
pub(crate) fn plan(
    transaction: &Transaction,
    table: &TableDefinition,
) -> Result<Vec<UndoStatement>> {
    Ok(plan_of(&transaction.changes, table)?)
}

/// Plans the undo of changes to one table.
pub(crate) fn plan_of(
    changes: &[RowChange],
    table: &TableDefinition,
) -> Result<Vec<UndoStatement>, undo::UndoError> {
    undo::plan(changes, &|_, _| Some(table), STATEMENT_MAX)
}

/// Prepares a session for running an undo.
pub(crate) async fn prepare(connection: &mut Conn) -> Result<()> {
    sql::run(connection, &undo::SESSION).await
}

/// Runs all statements atomically in one transaction.
pub(crate) async fn run(connection: &mut Conn, statements: &[UndoStatement]) -> Result<()> {
    connection.query_drop("START TRANSACTION").await?;
    for statement in statements {
        for variable in &statement.variables {
            for assignment in variable.assignments(STATEMENT_MAX / 4) {
                connection.query_drop(assignment).await?;
            }
        }
        connection.query_drop(&statement.sql).await?;
        let affected = connection.affected_rows();
        ensure!(affected == 1, "{affected} rows affected by {}", statement.sql);
        let Some(verify) = &statement.verify else { continue };
        let count = sql::value(connection, verify).await?;
        ensure!(count == "1", "{count} rows are as before, by {verify}");
    }
    Ok(connection.query_drop("COMMIT").await?)
}
