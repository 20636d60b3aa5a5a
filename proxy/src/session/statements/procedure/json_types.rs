//! Reads MySQL's JSON values with the types inside them. Only a result shows which columns are JSON,
//! so such a query runs a second time.

use super::ProcedureStepError;
use crate::session::Session;
use shardline_backend::TextResult;
use shardline_model::sql::quote_qualified;
use shardline_programs::value::ResultFormat;
use shardline_router::procedure::{derived_with_json_types, with_json_types};
use shardline_rowwise::calls::has_calls;
use shardline_wire::{column::ColumnDefinition, value::ColumnType};
use std::collections::HashMap;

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

    let width = plain.columns.len();
    let queries = [
        with_json_types(sql, exec.mode, &columns),
        derived_with_json_types(sql, exec.mode, width, &columns),
    ];
    for query in queries.into_iter().flatten() {
        let diagnostics = session.exec.diagnostics.clone();
        let typed = Box::pin(session.rows_in(&query, format)).await;
        session.exec.diagnostics = diagnostics;
        match typed {
            Err(ProcedureStepError::Raised(it)) if REWRITE_ERRORS.contains(&it.error.number) => {}
            typed => {
                let places = Vec::from_iter(columns.iter().map(|(at, _)| *at));
                add_types(&mut plain, &typed?, &places);
                break;
            }
        }
    }
    Ok(plain)
}

/// Appends the types to the JSON values at `places`. `typed` has them after the query's columns.
fn add_types(plain: &mut TextResult, typed: &TextResult, places: &[usize]) {
    // A single row may have other values now, such as those of UUID(), but of the same types.
    let is_single = plain.rows.len() == 1;
    for (number, &at) in places.iter().enumerate() {
        let types_at = plain.columns.len() + number;
        let by_text: HashMap<_, _> =
            typed.rows.iter().map(|row| (&row[at], &row[types_at])).collect();
        for (position, row) in plain.rows.iter_mut().enumerate() {
            let same = typed.rows.get(position).filter(|it| is_single || it[at] == row[at]);
            let types = same.map(|it| &it[types_at]).or_else(|| by_text.get(&row[at]).copied());
            if let Some((value, types)) = row[at].as_mut().zip(types.and_then(Option::as_ref)) {
                *value = [&value[..], types].join(&0).into();
            }
        }
    }
}

fn qualified_name(column: &ColumnDefinition) -> Option<String> {
    let table = str::from_utf8(&column.table).ok().filter(|it| !it.is_empty())?;
    Some(quote_qualified(table, str::from_utf8(&column.name).ok()?))
}
