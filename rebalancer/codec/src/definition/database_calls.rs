//! MariaDB prints `DATABASE()` in a column's expression as NULL if the session that opened the table had
//! no default database. `information_schema` parses the stored text again for each query.

use super::{direct_connection, shown::PrintedTable};
use crate::{Query, ReadError, query::bytes};
use shardline_binlog::literal;
use shardline_lexer::{Lexer, SqlMode};
use shardline_model::sql::quote_qualified;
use shardline_mysql::connection::Error;
use shardline_syntax::ddl::Column;
use std::ops::Range;

const CALL: &str = "database()";

/// Returns `shown` with the calls in place of such NULLs. Most tables need no query for that.
pub(super) async fn with_database_calls<Q: Query>(
    server: &mut Q,
    (database, table): (&str, &str),
    shown: PrintedTable,
) -> Result<PrintedTable, ReadError<Q::Error>> {
    let inexact =
        |reason: String| ReadError::Inexact { table: quote_qualified(database, table), reason };
    let suspects = Vec::from_iter(shown.columns.iter().filter_map(|column| {
        let span = expression(column)?;
        (!nulls_and_calls(&shown.sql[span.clone()]).is_empty()).then_some((&column.name, span))
    }));
    let is_wanted = !suspects.is_empty() && !shown.is_temporary();
    let Some(endpoint) = is_wanted.then(|| server.endpoint()).flatten() else { return Ok(shown) };

    let read = async {
        let Some(mut connection) = direct_connection(&endpoint, database).await? else {
            return Ok(Vec::new());
        };
        let query = format!(
            "SELECT column_name, COALESCE(generation_expression, column_default) \
             FROM information_schema.columns WHERE table_schema = DATABASE() AND table_name = {}",
            literal::text("utf8mb4", table.as_bytes())
        );
        let rows = connection.one(&query).await;
        connection.quit();
        Ok(rows?.rows)
    };
    let parsed = Box::pin(read)
        .await
        .map_err(|error: Error| inexact(format!("cannot read its expressions: {error}")))?;

    let mut sql = shown.sql.clone();
    for (name, span) in suspects.into_iter().rev() {
        if let Some(row) = parsed.iter().find(|row| bytes(row, 0) == name.as_bytes()) {
            let exact =
                restore_calls(&shown.sql[span.clone()], bytes(row, 1)).ok_or_else(|| {
                    inexact(format!(
                        "cannot tell NULL from DATABASE() in the expression of column '{name}'"
                    ))
                })?;
            sql.splice(span, exact);
        }
    }
    PrintedTable::parse(sql).map_err(|error| inexact(error.to_string()))
}

fn expression(column: &Column) -> Option<Range<usize>> {
    column
        .expression()
        .or_else(|| column.default_value().filter(|_| column.has_default_expression()))
}

/// The place of each NULL and `DATABASE()` in an expression, and whether it is the call.
fn nulls_and_calls(sql: &[u8]) -> Vec<(Range<usize>, bool)> {
    let Ok(tokens) = Lexer::tokenize(sql, SqlMode::default()) else { return Vec::new() };
    let found = (0..tokens.len()).filter_map(|at| {
        let span = tokens[at].span.range();
        // The operator `is null` is printed in lower case.
        match tokens.text(at) {
            b"NULL" => Some((span, false)),
            _ => sql[span.start..].starts_with(CALL.as_bytes()).then_some((span, true)),
        }
    });
    found.collect()
}

/// Replaces each NULL of `printed` that is a call in `parsed`, another print of the same expression.
/// Returns `None` if that has a call whose place is unknown.
fn restore_calls(printed: &[u8], parsed: &[u8]) -> Option<Vec<u8>> {
    let (own, others) = (nulls_and_calls(printed), nulls_and_calls(parsed));
    let mut exact = printed.to_vec();
    if own.len() != others.len() {
        let calls =
            |all: &[(Range<usize>, bool)]| all.iter().filter(|(_, is_call)| *is_call).count();
        return (calls(&own) >= calls(&others)).then_some(exact);
    }
    for ((span, is_call), (_, was_call)) in own.into_iter().zip(others).rev() {
        if was_call && !is_call {
            exact.splice(span, CALL.bytes());
        }
    }
    Some(exact)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_nulls_that_were_calls_are_replaced() {
        let printed = b"(concat(NULL,'NULL',NULL,database(),`s` is null,NULL))";
        let parsed = b"concat(database(),'NULL',NULL,database(),`s` is null,database())";
        assert_eq!(restore_calls(printed, parsed), Some([b"(", &parsed[..], b")"].concat()));
        assert_eq!(restore_calls(b"concat(NULL,NULL)", b"concat(database())"), None);
    }
}
