//! Reads values with what their text does not show: the types inside MySQL's JSON, the moment of a
//! `TIMESTAMP` in a repeated hour, an `ENUM`'s error value, and the sign of a zero. Only a result shows
//! which values need that, so such a query runs a second time, unless it has side effects.

use super::ProcedureStepError;
use crate::{execute::statement_context::StatementContext, session::Session};
use bytes::Bytes;
use shardline_backend::TextResult;
use shardline_ddl::memo::SchemaVersion;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{er, sql::quote_qualified};
use shardline_programs::value::{Instant, ResultFormat, TypedValue, Value};
use shardline_router::{
    lexer::SqlMode,
    plan::ExactMatch,
    procedure::{
        Detail, DetailedColumn, derived_with_details, has_builtin_side_effects, with_details,
    },
};
use shardline_rowwise::calls::has_calls;
use shardline_wire::{column::ColumnDefinition, value::ColumnType};
use std::collections::{BTreeSet, HashMap, VecDeque};

/// The errors of an item that cannot stand in a subquery, such as a window function.
const REWRITE_ERRORS: [u16; 9] = [
    er::NON_UNIQ_ERROR,
    er::BAD_FIELD_ERROR,
    er::WRONG_FIELD_WITH_GROUP,
    er::PARSE_ERROR,
    er::INVALID_GROUP_FUNC_USE,
    er::MIX_OF_GROUP_FUNC_AND_FIELDS,
    er::WRONG_ARGUMENTS,
    er::NOT_SUPPORTED_YET,
    er::WINDOW_INVALID_WINDOW_FUNC_USE,
];

/// Runs a query. Its JSON values are as [`shardline_model::sql::select_json`] returns them, and its
/// ambiguous timestamps as [`Instant::encode`] does.
pub(crate) async fn read_typed(
    session: &mut Session,
    sql: &[u8],
    format: ResultFormat,
    context: StatementContext,
) -> Result<TextResult, ProcedureStepError> {
    let exec = &session.exec;
    let runs_once = has_builtin_side_effects(sql, exec.mode)
        || has_calls(sql, exec.mode, exec.state.database(), &exec.catalog());
    let mut result = if runs_once {
        Box::pin(read_once(session, sql, format, context)).await?
    } else {
        let mut plain = session.rows_in(sql, format, context).await?;
        let columns = ambiguous_columns(session, &plain).await?;
        if !columns.is_empty() {
            Box::pin(read_again(session, (sql, format), context, &mut plain, &columns)).await?;
        }
        plain
    };

    for at in 0..result.columns.len() {
        let column = &result.columns[at];
        let is_clock = column.kind == ColumnType::DateTime
            && column.org_name.is_empty()
            && Instant::is_current_time(&column.name);
        if is_clock && session.exec.mode.is_mariadb() {
            Box::pin(resolve_clock(session, &mut result, at)).await?;
        }
    }
    Ok(result)
}

/// Whether a result of table columns needs nothing that [`read_typed`] would add to it.
pub(crate) async fn has_exact_text(
    session: &mut Session,
    plain: &TextResult,
) -> Result<bool, ProcedureStepError> {
    Ok(plain.rows.is_empty() || ambiguous_columns(session, plain).await?.is_empty())
}

/// Returns what the text of a column's values may not show.
fn hidden_detail(
    session: &Session,
    at: usize,
    column: &ColumnDefinition,
) -> Option<DetailedColumn> {
    let (is_mariadb, is_column) = (session.exec.mode.is_mariadb(), !column.org_name.is_empty());
    let detail = match column.kind {
        ColumnType::Json => Detail::JsonTypes,
        ColumnType::String if TypedValue::has_empty_member(column, &session.exec.catalog()) => {
            Detail::EnumError
        }
        ColumnType::Float if is_mariadb && is_column => Detail::NegativeZero,
        ColumnType::Timestamp if (is_mariadb || is_column) && uses_instants(session) => {
            Detail::UnixTime
        }
        _ => return None,
    };
    Some(DetailedColumn { at, name: qualified_name(column), detail })
}

/// Returns the columns in which a value's text may stand for another value.
async fn ambiguous_columns(
    session: &mut Session,
    plain: &TextResult,
) -> Result<Vec<DetailedColumn>, ProcedureStepError> {
    let mut columns = Vec::new();
    for (at, column) in plain.columns.iter().enumerate() {
        let Some(column) = hidden_detail(session, at, column) else { continue };
        let mut values = plain.rows.iter().filter_map(|row| row[at].as_ref());
        let is_ambiguous = match column.detail {
            Detail::JsonTypes => values.next().is_some(),
            Detail::EnumError => values.any(Bytes::is_empty),
            Detail::NegativeZero => values.any(|it| it.as_ref() == b"0e0"),
            Detail::UnixTime => {
                let days = values.filter_map(|it| Instant::year_and_day(it)).collect();
                Box::pin(may_repeat(session, days)).await?
                    && Box::pin(copies_unix_time(session)).await?
            }
        };
        columns.extend(is_ambiguous.then_some(column));
    }
    Ok(columns)
}

/// Runs a query with side effects. A shard describes its result first, so that the details of table
/// columns are read at once. An expression would be evaluated again for its detail.
async fn read_once(
    session: &mut Session,
    sql: &[u8],
    format: ResultFormat,
    context: StatementContext,
) -> Result<TextResult, ProcedureStepError> {
    let mut columns = Vec::new();
    if sql.windows(4).any(|it| it.eq_ignore_ascii_case(b"FROM")) {
        let catalog = session.exec.catalog();
        match session.prepare_on_shard(sql, &catalog).await {
            Ok(statement) => columns.extend(
                (statement.columns.iter().enumerate())
                    .filter(|(_, column)| TypedValue::is_table_column(column, &catalog))
                    .filter_map(|(at, column)| hidden_detail(session, at, column)),
            ),
            // The query itself reports its error.
            Err(Failure::Sql(_)) => {}
            Err(failure) => return Err(ProcedureStepError::Ended(failure)),
        }
    }

    let mode = session.exec.mode;
    if !columns.is_empty() && with_details(sql, mode, &columns).is_none() {
        columns.retain(|it| it.detail.affects_equality());
    }
    let detailed = with_details(sql, mode, &columns).filter(|_| !columns.is_empty());
    if detailed.is_none() {
        columns.clear();
    }

    let mut result = session.rows_in(detailed.as_deref().unwrap_or(sql), format, context).await?;
    merge_details(session, &mut result, &columns).await?;
    for at in (0..result.columns.len()).filter(|at| columns.iter().all(|it| it.at != *at)) {
        Box::pin(refuse_repeated_times(session, &result, at)).await?;
    }
    Ok(result)
}

/// Fails if a column was read without its Unix time, and has a local time that occurs twice.
async fn refuse_repeated_times(
    session: &mut Session,
    result: &TextResult,
    at: usize,
) -> Result<(), ProcedureStepError> {
    if hidden_detail(session, at, &result.columns[at])
        .is_none_or(|it| it.detail != Detail::UnixTime)
    {
        return Ok(());
    }
    for time in BTreeSet::from_iter(result.rows.iter().filter_map(|row| row[at].as_ref())) {
        let day = BTreeSet::from_iter(Instant::year_and_day(time));
        if !may_repeat(session, day).await? || !copies_unix_time(session).await? {
            continue;
        }
        let time = String::from_utf8_lossy(time);
        let found = session.query_any_shard(Instant::select_if_repeated(&time).as_bytes()).await;
        if !found.map_err(ProcedureStepError::Ended)?.rows.is_empty() {
            let what = format!(
                "a query with side effects computed the TIMESTAMP '{time}', which occurs twice in \
                 the session's time zone"
            );
            let instead = "set time_zone to an offset, or select that value in a query of its own";
            return Err(SqlError::not_supported(what, instead).into());
        }
    }
    Ok(())
}

/// Moves the last columns of a result, which have the details of `columns`, into their values.
pub(super) async fn merge_details(
    session: &mut Session,
    result: &mut TextResult,
    columns: &[DetailedColumn],
) -> Result<(), ProcedureStepError> {
    let width = result.columns.len().saturating_sub(columns.len());
    let is_instant = |(column, found): (&DetailedColumn, &Option<Bytes>)| {
        column.detail == Detail::UnixTime && found.is_some()
    };
    let has_instants =
        result.rows.iter().any(|row| columns.iter().zip(&row[width..]).any(is_instant))
            && Box::pin(copies_unix_time(session)).await?;
    if has_instants {
        Box::pin(prepare_functions(session)).await;
    }

    result.columns.truncate(width);
    for row in &mut result.rows {
        for (column, found) in columns.iter().zip(row.split_off(width)) {
            let found = found.filter(|_| has_instants || column.detail != Detail::UnixTime);
            if let Some((value, found)) = row[column.at].as_mut().zip(found) {
                *value = with_detail(value, column.detail, &found, session.exec.mode);
            }
        }
    }
    Ok(())
}

/// Whether a server would copy a `TIMESTAMP` as Unix time in this session.
async fn copies_unix_time(session: &mut Session) -> Result<bool, ProcedureStepError> {
    if session.exec.mode.is_mariadb() {
        return Ok(true);
    }
    let sql = b"SELECT 1 FROM DUAL WHERE NOT LOCATE('NO_ZERO_DATE', @@sql_mode) LIMIT 1";
    let found = session.query_any_shard(sql).await.map_err(ProcedureStepError::Ended)?;
    Ok(!found.rows.is_empty())
}

fn with_detail(value: &[u8], detail: Detail, found: &[u8], mode: SqlMode) -> Bytes {
    match detail {
        Detail::JsonTypes => [value, found].join(&0).into(),
        Detail::UnixTime => Instant::encode(value, found, mode).into(),
        Detail::EnumError => Bytes::from_static(TypedValue::ENUM_ERROR),
        Detail::NegativeZero => Value::negative_zero().sql().into(),
    }
}

/// Whether the session may need the Unix time of a `TIMESTAMP`, and can write one.
fn uses_instants(session: &Session) -> bool {
    let zone = session.exec.state.variable("time_zone");
    !zone.is_some_and(|it| it.as_str().starts_with("'+")) && session.has_conversions()
}

async fn prepare_functions(session: &Session) {
    if session.exec.mode.is_mariadb() {
        session.prepare_conversions(&Vec::from_iter(Instant::functions().map(Some))).await;
    }
}

/// Adds the Unix time to the values of a column that shows the current time, if that is ambiguous.
async fn resolve_clock(
    session: &mut Session,
    plain: &mut TextResult,
    at: usize,
) -> Result<(), ProcedureStepError> {
    let first = plain.rows.first().and_then(|row| Instant::year_and_day(row[at].as_ref()?));
    if !may_repeat(session, first.into_iter().collect()).await? {
        return Ok(());
    }
    let now = format!("SELECT {} LIMIT 1", ExactMatch::if_repeated("(@@timestamp DIV 1)"));
    let now = session.query_any_shard(now.as_bytes()).await.map_err(ProcedureStepError::Ended)?;
    let Some(now) = now.rows.concat().pop().flatten() else { return Ok(()) };
    prepare_functions(session).await;
    for value in plain.rows.iter_mut().filter_map(|row| row[at].as_mut()) {
        if let Some(time) = Instant::unix_time_near(value, &now) {
            *value = Instant::encode(value, time.as_bytes(), session.exec.mode).into();
        }
    }
    Ok(())
}

async fn read_again(
    session: &mut Session,
    (sql, format): (&[u8], ResultFormat),
    context: StatementContext,
    plain: &mut TextResult,
    columns: &[DetailedColumn],
) -> Result<(), ProcedureStepError> {
    let exec = &session.exec;
    let width = plain.columns.len();
    let queries = [
        with_details(sql, exec.mode, columns),
        derived_with_details(sql, exec.mode, width, columns),
    ];
    if columns.iter().any(|it| it.detail == Detail::UnixTime) {
        prepare_functions(session).await;
    }
    for query in queries.into_iter().flatten() {
        let diagnostics = session.exec.diagnostics.clone();
        let detailed = Box::pin(session.rows_in(&query, format, context)).await;
        session.exec.diagnostics = diagnostics;
        match detailed {
            Err(ProcedureStepError::Raised(it)) if REWRITE_ERRORS.contains(&it.error.number) => {}
            detailed => {
                add_details(plain, &detailed?, columns, session.exec.mode);
                break;
            }
        }
    }
    Ok(())
}

/// Whether the session's zone repeats an hour around one of these days, each given with its year.
async fn may_repeat(
    session: &mut Session,
    days: BTreeSet<(i16, i64)>,
) -> Result<bool, ProcedureStepError> {
    if days.is_empty() || !uses_instants(session) {
        return Ok(false);
    }
    let zone = session.exec.state.variable("time_zone").map_or("", |it| it.as_str()).to_owned();
    let (version, shared) =
        (SchemaVersion::of(&session.exec.catalog()), session.exec.shared.clone());

    for year in BTreeSet::from_iter(days.iter().map(|it| it.0)) {
        let key = (zone.clone(), year);
        let repeating = match shared.memos.repeating_days.get(version, &key) {
            Some(known) => known,
            None => {
                let sql = Instant::select_repeating_days(year);
                let found = session.query_any_shard(sql.as_bytes()).await;
                let found = found.map_err(ProcedureStepError::Ended)?.rows.concat();
                let parse = |day: Option<Bytes>| str::from_utf8(&day?).ok()?.parse().ok();
                let found = Vec::from_iter(found.into_iter().filter_map(parse));
                shared.memos.repeating_days.put(version, key, found.clone());
                found
            }
        };
        // Those are days in UTC.
        if repeating
            .iter()
            .any(|day| days.range((year, day - 1)..=(year, day + 1)).next().is_some())
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Adds the details to the values of `columns`. `detailed` has them after the query's own columns.
fn add_details(
    plain: &mut TextResult,
    detailed: &TextResult,
    columns: &[DetailedColumn],
    mode: SqlMode,
) {
    // The rows may be in another order, and those with volatile values such as UUID() have changed.
    let width = plain.columns.len();
    let mut equal: HashMap<_, VecDeque<_>> = HashMap::new();
    detailed
        .rows
        .iter()
        .for_each(|row| equal.entry(row[..width].to_vec()).or_default().push_back(row));
    let partners = Vec::from_iter(plain.rows.iter().map(|row| equal.get_mut(row)?.pop_front()));

    let is_single = plain.rows.len() == 1;
    for (number, &DetailedColumn { at, detail, .. }) in columns.iter().enumerate() {
        let by_text: HashMap<_, _> = detailed.rows.iter().map(|row| (&row[at], row)).collect();
        // A single document may have other values now, but of the same types.
        let is_free = is_single && detail == Detail::JsonTypes;
        for (position, row) in plain.rows.iter_mut().enumerate() {
            let partner = partners[position]
                .or_else(|| detailed.rows.get(position).filter(|it| is_free || it[at] == row[at]))
                .or_else(|| by_text.get(&row[at]).copied());
            let found = partner.and_then(|it| it[width + number].as_ref());
            let Some((value, found)) = row[at].as_mut().zip(found) else { continue };
            *value = with_detail(value, detail, found, mode);
        }
    }
}

fn qualified_name(column: &ColumnDefinition) -> Option<String> {
    let table = str::from_utf8(&column.table).ok().filter(|it| !it.is_empty())?;
    Some(quote_qualified(table, str::from_utf8(&column.name).ok()?))
}
