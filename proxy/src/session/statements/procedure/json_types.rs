//! Reads MySQL's JSON values with the types inside them. Only a result shows which columns are JSON,
//! so such a query runs a second time.

use super::ProcedureStepError;
use crate::session::Session;
use shardline_backend::TextResult;
use shardline_model::sql::quote_qualified;
use shardline_programs::value::ResultFormat;
use shardline_router::procedure::with_json_types;
use shardline_rowwise::calls::has_calls;
use shardline_wire::{column::ColumnDefinition, value::ColumnType};

/// The errors of an item that cannot stand in a subquery, such as a window function.
const REWRITE_ERRORS: [u16; 9] = [1052, 1054, 1055, 1064, 1111, 1140, 1210, 1235, 3593];

/// Runs a query. Its JSON values are as [`shardline_model::sql::select_json`] returns them.
pub(crate) async fn read_typed(
    session: &mut Session,
    sql: &[u8],
    format: ResultFormat,
) -> Result<TextResult, ProcedureStepError> {
    let mut plain = session.rows_in(sql, format).await?;
    let has_value = |at: usize| plain.rows.iter().any(|row| row[at].is_some());
    let columns = plain.columns.iter().enumerate();
    let columns = columns.filter(|(at, it)| it.kind == ColumnType::Json && has_value(*at));
    let columns = Vec::from_iter(columns.map(|(at, it)| (at, qualified_name(it))));
    let exec = &session.exec;
    if columns.is_empty() || has_calls(sql, exec.mode, exec.state.database(), &exec.catalog()) {
        return Ok(plain);
    }
    let Some(extended) = with_json_types(sql, exec.mode, &columns) else { return Ok(plain) };

    let diagnostics = exec.diagnostics.clone();
    let typed = Box::pin(session.rows_in(&extended, format)).await;
    session.exec.diagnostics = diagnostics;
    let typed = match typed {
        Err(ProcedureStepError::Raised(it)) if REWRITE_ERRORS.contains(&it.error.number) => {
            return Ok(plain);
        }
        typed => typed?,
    };
    // A single row may have other values now, such as those of UUID(), but of the same types.
    let is_single = plain.rows.len() == 1;
    for (row, again) in plain.rows.iter_mut().zip(&typed.rows) {
        for (types, (at, _)) in again[plain.columns.len()..].iter().zip(&columns) {
            if (is_single || row[*at] == again[*at])
                && let Some((value, types)) = row[*at].as_mut().zip(types.as_ref())
            {
                *value = [&value[..], types].join(&0).into();
            }
        }
    }
    Ok(plain)
}

fn qualified_name(column: &ColumnDefinition) -> Option<String> {
    let table = str::from_utf8(&column.table).ok().filter(|it| !it.is_empty())?;
    Some(quote_qualified(table, str::from_utf8(&column.name).ok()?))
}
