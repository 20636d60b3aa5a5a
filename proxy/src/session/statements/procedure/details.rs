//! Reads values with what their text does not show: the types inside MySQL's JSON, the moment of a
//! `TIMESTAMP` in a repeated hour, an `ENUM`'s error value, and the sign of a zero. Only a result shows
//! which values need that, so such a query runs a second time.

use super::ProcedureStepError;
use crate::{cluster::memos::SchemaVersion, session::Session};
use bytes::Bytes;
use shardline_backend::TextResult;
use shardline_model::sql::quote_qualified;
use shardline_programs::value::{Instant, ResultFormat, TypedValue, Value};
use shardline_router::{
    plan::ExactMatch,
    procedure::{Detail, DetailedColumn, derived_with_details, with_details},
};
use shardline_rowwise::calls::has_calls;
use shardline_wire::{column::ColumnDefinition, value::ColumnType};
use std::collections::{BTreeSet, HashMap, VecDeque};

/// The errors of an item that cannot stand in a subquery, such as a window function.
const REWRITE_ERRORS: [u16; 9] = [1052, 1054, 1055, 1064, 1111, 1140, 1210, 1235, 3593];

/// Runs a query. Its JSON values are as [`shardline_model::sql::select_json`] returns them, and its
/// ambiguous timestamps as [`Instant::encode`] does.
pub(crate) async fn read_typed(
    session: &mut Session,
    sql: &[u8],
    format: ResultFormat,
) -> Result<TextResult, ProcedureStepError> {
    let mut plain = session.rows_in(sql, format).await?;
    let (mut columns, mut clocks) = (Vec::new(), Vec::new());
    for (at, column) in plain.columns.iter().enumerate() {
        let mut values = plain.rows.iter().filter_map(|row| row[at].as_ref());
        let detail = match column.kind {
            ColumnType::Json => values.next().map(|_| Detail::JsonTypes),
            ColumnType::String
                if values.any(Bytes::is_empty)
                    && TypedValue::has_empty_member(column, &session.exec.catalog()) =>
            {
                Some(Detail::EnumError)
            }
            _ if !session.exec.mode.is_mariadb() => None,
            ColumnType::Float if !column.org_name.is_empty() => {
                values.any(|it| it.as_ref() == b"0e0").then_some(Detail::NegativeZero)
            }
            ColumnType::Timestamp => {
                let days = values.filter_map(|it| Instant::year_and_day(it)).collect();
                Box::pin(may_repeat(session, days)).await?.then_some(Detail::UnixTime)
            }
            ColumnType::DateTime
                if column.org_name.is_empty() && Instant::is_current_time(&column.name) =>
            {
                clocks.push(at);
                None
            }
            _ => None,
        };
        columns.extend(detail.map(|detail| DetailedColumn {
            at,
            name: qualified_name(column),
            detail,
        }));
    }
    let exec = &session.exec;
    if !columns.is_empty() && !has_calls(sql, exec.mode, exec.state.database(), &exec.catalog()) {
        Box::pin(read_again(session, (sql, format), &mut plain, &columns)).await?;
    }
    for at in clocks {
        Box::pin(resolve_clock(session, &mut plain, at)).await?;
    }
    Ok(plain)
}

async fn prepare_functions(session: &Session) {
    session.prepare_conversions(&Vec::from_iter(Instant::functions().map(Some))).await;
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
            *value = Instant::encode(value, time.as_bytes()).into();
        }
    }
    Ok(())
}

async fn read_again(
    session: &mut Session,
    (sql, format): (&[u8], ResultFormat),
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
        let detailed = Box::pin(session.rows_in(&query, format)).await;
        session.exec.diagnostics = diagnostics;
        match detailed {
            Err(ProcedureStepError::Raised(it)) if REWRITE_ERRORS.contains(&it.error.number) => {}
            detailed => {
                add_details(plain, &detailed?, columns);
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
    let (catalog, state) = (session.exec.catalog(), &session.exec.state);
    let zone = state.variable("time_zone").map_or("", |it| it.as_str()).to_owned();
    // An import's source lacks the functions that write such a value.
    let passes_through =
        |name| catalog.import_routes().any(|(it, _)| it.is_passing() && it.has(name));
    if days.is_empty() || zone.starts_with("'+") || state.database().is_some_and(passes_through) {
        return Ok(false);
    }
    let (version, shared) = (SchemaVersion::of(&catalog), session.exec.shared.clone());
    drop(catalog);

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
fn add_details(plain: &mut TextResult, detailed: &TextResult, columns: &[DetailedColumn]) {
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
            *value = match detail {
                Detail::JsonTypes => [&value[..], found].join(&0).into(),
                Detail::UnixTime => Instant::encode(value, found).into(),
                Detail::EnumError => Bytes::from_static(TypedValue::ENUM_ERROR),
                Detail::NegativeZero => Value::negative_zero().sql().into(),
            };
        }
    }
}

fn qualified_name(column: &ColumnDefinition) -> Option<String> {
    let table = str::from_utf8(&column.table).ok().filter(|it| !it.is_empty())?;
    Some(quote_qualified(table, str::from_utf8(&column.name).ok()?))
}
