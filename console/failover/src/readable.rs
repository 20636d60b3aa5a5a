//! Reads all of a primary's rows before a rebuild erases another copy. Its GTIDs do not show a damaged page.

use crate::member::Member;
use shardline_admin::error::OperationError;
use shardline_backup::server_dump::is_dumped;
use shardline_model::sql::quote_qualified;
use std::time::Duration;

const READ_MAX: Duration = Duration::from_secs(86_400);
/// The engine is NULL for a table that the server cannot open.
const TABLES: &str = "SELECT table_schema, table_name FROM information_schema.tables WHERE table_type <> 'VIEW' \
     AND IFNULL(engine, 'InnoDB') IN ('InnoDB', 'MyISAM', 'Aria')";
/// The errors for a table that DDL has dropped, renamed, rebuilt or locked. Such DDL may be waiting for the replica.
const CONCURRENT_DDL: [&str; 5] = ["1049", "1146", "1205", "1213", "1412"];

/// Which tables the primary has read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Coverage {
    Complete,
    /// DDL kept it from reading some.
    Partial,
}

/// Fails if the primary cannot read one of its tables.
pub(super) async fn check(mut primary: Member) -> Result<Coverage, OperationError> {
    let mut coverage = Coverage::Complete;
    primary.texts("SET SESSION lock_wait_timeout = 1 /*M! , max_statement_time = 0 */").await?;
    for row in primary.ask(TABLES, READ_MAX).await? {
        let [database, name] = [0, 1].map(|at| row.get::<String, _>(at).unwrap_or_default());
        if !is_dumped(&database) {
            continue;
        }
        let table = quote_qualified(&database, &name);
        let read = primary.ask(&format!("CHECKSUM TABLE {table} EXTENDED"), READ_MAX).await;
        if read.as_ref().is_ok_and(|rows| rows.iter().all(|it| it[1] != mysql_async::Value::NULL)) {
            continue;
        }
        let warnings = primary.texts("SHOW WARNINGS").await.unwrap_or_default().concat();
        if !warnings.iter().any(|it| CONCURRENT_DDL.contains(&it.as_str())) {
            let cause = read.map_or_else(|error| error.reason, |_| warnings.join(" "));
            let cause = if cause.is_empty() { "see its error log" } else { &cause };
            let text = format!(
                "the primary cannot read {table} ({cause}), so the replica may have the last copy; \
                 repair the table directly on the primary, with the rows of that copy"
            );
            return Err(OperationError::precondition("damaged", text));
        }
        coverage = Coverage::Partial;
    }
    Ok(coverage)
}
