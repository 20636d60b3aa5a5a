//! Reads values with what their text does not show: the types inside MySQL's JSON, the moment of a
//! `TIMESTAMP` in a repeated hour, an `ENUM`'s error value, and the sign of a zero. Only a result shows
//! which values need that, so such a query runs a second time, unless it has side effects.

use super::Interpreter;
use crate::{
    Host, StepError,
    calls::has_calls,
    value::{Instant, ResultFormat, TypedValue, Value},
};
use bytes::Bytes;
use shardline_backend::TextResult;
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::memo::SchemaVersion;
use shardline_model::{er, sql::quote_qualified};
use shardline_results::held::RowStream;
use shardline_router::{
    lexer::SqlMode,
    plan::ExactMatch,
    procedure::{
        Detail, DetailedColumn, derived_with_details, has_builtin_side_effects, with_details,
    },
};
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

/// The unread rows of a query.
pub struct Pages {
    first: Option<TextResult>,
    rest: RowStream,
    /// The columns whose details follow the query's own.
    details: Vec<DetailedColumn>,
    runs_once: bool,
}

impl<H: Host> Interpreter<'_, H> {
    /// Runs a query. Its JSON values are as [`shardline_model::sql::select_json`] returns them, and its
    /// ambiguous timestamps as [`Instant::encode`] does.
    pub async fn read_typed(
        &mut self,
        sql: &[u8],
        format: ResultFormat,
        context: H::Context,
    ) -> Result<TextResult, StepError> {
        let mut result;
        if self.has_side_effects(sql) {
            let (query, details) = Box::pin(self.with_column_details(sql)).await?;
            result = self.host.query(&query, Some(format), context).await?;
            Box::pin(self.finish_single_read(&mut result, &details)).await?;
        } else {
            result = self.host.query(sql, Some(format), context).await?;
            self.read_again((sql, format), context, &mut result).await?;
        }
        self.resolve_clocks(&mut result).await?;
        Ok(result)
    }

    /// Like [`Self::read_typed`], for a result of any size. A large one is read again with all details
    /// that its columns can have, since its first rows do not tell which it needs.
    pub async fn open_pages(
        &mut self,
        sql: &[u8],
        context: H::Context,
    ) -> Result<Pages, StepError> {
        let (format, runs_once) = (self.exact_format(sql), self.has_side_effects(sql));
        if runs_once {
            let (query, details) = Box::pin(self.with_column_details(sql)).await?;
            let rest = self.host.open_rows(&query, format, context).await?;
            return Ok(Pages { first: None, rest, details, runs_once });
        }
        let mut rest = self.host.open_rows(sql, format, context).await?;
        let mut first = rest.next_page().await?;
        if rest.has_ended() {
            self.read_again((sql, format), context, &mut first).await?;
            return Ok(Pages { first: Some(first), rest, details: Vec::new(), runs_once });
        }

        let columns = first.columns.iter().enumerate();
        let details = Vec::from_iter(columns.filter_map(|(at, it)| self.hidden_detail(at, it)));
        let queries = detailed_queries(sql, self.mode(), &first, &details);
        let mut queries = queries.iter().peekable();
        while let Some(query) = queries.next() {
            let diagnostics = self.host.diagnostics().clone();
            let detailed = Box::pin(self.host.open_rows(query, format, context)).await;
            *self.host.diagnostics() = diagnostics;
            if !is_rewrite_error(&detailed) || queries.peek().is_none() {
                return Ok(Pages { first: None, rest: detailed?, details, runs_once });
            }
        }
        Ok(Pages { first: Some(first), rest, details: Vec::new(), runs_once })
    }

    /// Returns some rows, and none only at the end.
    pub async fn next_page(&mut self, pages: &mut Pages) -> Result<TextResult, StepError> {
        let mut page = match pages.first.take() {
            Some(first) => first,
            None => pages.rest.next_page().await?,
        };
        if pages.runs_once {
            Box::pin(self.finish_single_read(&mut page, &pages.details)).await?;
        } else {
            self.merge_details(&mut page, &pages.details).await?;
        }
        self.resolve_clocks(&mut page).await?;
        Ok(page)
    }

    fn has_side_effects(&self, sql: &[u8]) -> bool {
        has_builtin_side_effects(sql, self.mode())
            || has_calls(sql, self.mode(), self.state().database(), &self.host.catalog())
    }

    async fn resolve_clocks(&mut self, result: &mut TextResult) -> Result<(), StepError> {
        for at in 0..result.columns.len() {
            let column = &result.columns[at];
            let is_clock = column.kind == ColumnType::DateTime
                && column.org_name.is_empty()
                && Instant::is_current_time(&column.name);
            if is_clock && self.mode().is_mariadb() {
                Box::pin(self.resolve_clock(result, at)).await?;
            }
        }
        Ok(())
    }

    /// Returns what the text of a column's values may not show.
    fn hidden_detail(&self, at: usize, column: &ColumnDefinition) -> Option<DetailedColumn> {
        let (is_mariadb, is_column) = (self.mode().is_mariadb(), !column.org_name.is_empty());
        let detail = match column.kind {
            ColumnType::Json => Detail::JsonTypes,
            ColumnType::String if TypedValue::has_empty_member(column, &self.host.catalog()) => {
                Detail::EnumError
            }
            ColumnType::Float if is_mariadb && is_column => Detail::NegativeZero,
            ColumnType::Timestamp if (is_mariadb || is_column) && self.uses_instants() => {
                Detail::UnixTime
            }
            _ => return None,
        };
        Some(DetailedColumn { at, name: qualified_name(column), detail })
    }

    /// Returns the columns in which a value's text may stand for another value.
    async fn ambiguous_columns(
        &mut self,
        plain: &TextResult,
    ) -> Result<Vec<DetailedColumn>, StepError> {
        let mut columns = Vec::new();
        for (at, column) in plain.columns.iter().enumerate() {
            let Some(column) = self.hidden_detail(at, column) else { continue };
            let mut values = plain.rows.iter().filter_map(|row| row[at].as_ref());
            let is_ambiguous = match column.detail {
                Detail::JsonTypes => values.next().is_some(),
                Detail::EnumError => values.any(Bytes::is_empty),
                Detail::NegativeZero => values.any(|it| it.as_ref() == b"0e0"),
                Detail::UnixTime => {
                    let days = values.filter_map(|it| Instant::year_and_day(it)).collect();
                    Box::pin(self.may_repeat(days)).await?
                        && Box::pin(self.copies_unix_time()).await?
                }
            };
            columns.extend(is_ambiguous.then_some(column));
        }
        Ok(columns)
    }

    /// Adds the details of table columns to a query with side effects, whose result a shard describes.
    /// An expression would be evaluated again for its detail.
    async fn with_column_details(
        &mut self,
        sql: &[u8],
    ) -> Result<(Vec<u8>, Vec<DetailedColumn>), StepError> {
        let mut columns = Vec::new();
        if sql.windows(4).any(|it| it.eq_ignore_ascii_case(b"FROM")) {
            let catalog = self.host.catalog();
            match self.host.describe(sql).await {
                Ok(described) => columns.extend(
                    (described.iter().enumerate())
                        .filter(|(_, column)| TypedValue::is_table_column(column, &catalog))
                        .filter_map(|(at, column)| self.hidden_detail(at, column)),
                ),
                // The query itself reports its error.
                Err(Failure::Sql(_)) => {}
                Err(failure) => return Err(StepError::Ended(failure)),
            }
        }

        let mode = self.mode();
        if !columns.is_empty() && with_details(sql, mode, &columns).is_none() {
            columns.retain(|it| it.detail.affects_equality());
        }
        let detailed = with_details(sql, mode, &columns).filter(|_| !columns.is_empty());
        Ok(detailed.map_or_else(|| (sql.to_vec(), Vec::new()), |query| (query, columns)))
    }

    async fn finish_single_read(
        &mut self,
        result: &mut TextResult,
        columns: &[DetailedColumn],
    ) -> Result<(), StepError> {
        self.merge_details(result, columns).await?;
        for at in (0..result.columns.len()).filter(|at| columns.iter().all(|it| it.at != *at)) {
            Box::pin(self.refuse_repeated_times(result, at)).await?;
        }
        Ok(())
    }

    /// Fails if a column was read without its Unix time, and has a local time that occurs twice.
    async fn refuse_repeated_times(
        &mut self,
        result: &TextResult,
        at: usize,
    ) -> Result<(), StepError> {
        if self
            .hidden_detail(at, &result.columns[at])
            .is_none_or(|it| it.detail != Detail::UnixTime)
        {
            return Ok(());
        }
        for time in BTreeSet::from_iter(result.rows.iter().filter_map(|row| row[at].as_ref())) {
            let day = BTreeSet::from_iter(Instant::year_and_day(time));
            if !self.may_repeat(day).await? || !self.copies_unix_time().await? {
                continue;
            }
            let time = String::from_utf8_lossy(time);
            let found =
                self.host.query_any_shard(Instant::select_if_repeated(&time).as_bytes()).await;
            if !found.map_err(StepError::Ended)?.rows.is_empty() {
                let what = format!(
                    "a query with side effects computed the TIMESTAMP '{time}', which occurs twice in \
                 the session's time zone"
                );
                let instead =
                    "set time_zone to an offset, or select that value in a query of its own";
                return Err(SqlError::not_supported(what, instead).into());
            }
        }
        Ok(())
    }

    /// Moves the last columns of a result, which have the details of `columns`, into their values.
    pub(super) async fn merge_details(
        &mut self,
        result: &mut TextResult,
        columns: &[DetailedColumn],
    ) -> Result<(), StepError> {
        let width = result.columns.len().saturating_sub(columns.len());
        let is_instant = |(column, found): (&DetailedColumn, &Option<Bytes>)| {
            column.detail == Detail::UnixTime && found.is_some()
        };
        let has_instants =
            result.rows.iter().any(|row| columns.iter().zip(&row[width..]).any(is_instant))
                && Box::pin(self.copies_unix_time()).await?;
        if has_instants {
            Box::pin(self.prepare_functions()).await;
        }

        result.columns.truncate(width);
        for row in &mut result.rows {
            for (column, found) in columns.iter().zip(row.split_off(width)) {
                let found = found.filter(|_| has_instants || column.detail != Detail::UnixTime);
                if let Some((value, found)) = row[column.at].as_mut().zip(found) {
                    *value = with_detail(value, column.detail, &found, self.mode());
                }
            }
        }
        Ok(())
    }

    /// Whether a server would copy a `TIMESTAMP` as Unix time in this session.
    async fn copies_unix_time(&mut self) -> Result<bool, StepError> {
        if self.mode().is_mariadb() {
            return Ok(true);
        }
        let sql = b"SELECT 1 FROM DUAL WHERE NOT LOCATE('NO_ZERO_DATE', @@sql_mode) LIMIT 1";
        let found = self.host.query_any_shard(sql).await.map_err(StepError::Ended)?;
        Ok(!found.rows.is_empty())
    }

    /// Whether the session may need the Unix time of a `TIMESTAMP`, and can write one.
    fn uses_instants(&self) -> bool {
        let zone = self.state().variable("time_zone");
        !zone.is_some_and(|it| it.as_str().starts_with("'+")) && self.has_conversions()
    }

    async fn prepare_functions(&self) {
        if self.mode().is_mariadb() {
            self.prepare_conversions(&Vec::from_iter(Instant::functions().map(Some))).await;
        }
    }

    /// Adds the Unix time to the values of a column that shows the current time, if that is ambiguous.
    async fn resolve_clock(&mut self, plain: &mut TextResult, at: usize) -> Result<(), StepError> {
        let first = plain.rows.first().and_then(|row| Instant::year_and_day(row[at].as_ref()?));
        if !self.may_repeat(first.into_iter().collect()).await? {
            return Ok(());
        }
        let now = format!("SELECT {} LIMIT 1", ExactMatch::if_repeated("(@@timestamp DIV 1)"));
        let now = self.host.query_any_shard(now.as_bytes()).await.map_err(StepError::Ended)?;
        let Some(now) = now.rows.concat().pop().flatten() else { return Ok(()) };
        self.prepare_functions().await;
        for value in plain.rows.iter_mut().filter_map(|row| row[at].as_mut()) {
            if let Some(time) = Instant::unix_time_near(value, &now) {
                *value = Instant::encode(value, time.as_bytes(), self.mode()).into();
            }
        }
        Ok(())
    }

    /// Adds the details that a result's values need, from a second run of its query.
    async fn read_again(
        &mut self,
        (sql, format): (&[u8], ResultFormat),
        context: H::Context,
        plain: &mut TextResult,
    ) -> Result<(), StepError> {
        let columns = self.ambiguous_columns(plain).await?;
        if columns.iter().any(|it| it.detail == Detail::UnixTime) {
            Box::pin(self.prepare_functions()).await;
        }
        for query in detailed_queries(sql, self.mode(), plain, &columns) {
            let diagnostics = self.host.diagnostics().clone();
            let detailed = Box::pin(self.host.query(&query, Some(format), context)).await;
            *self.host.diagnostics() = diagnostics;
            if !is_rewrite_error(&detailed) {
                add_details(plain, &detailed?, &columns, self.mode());
                break;
            }
        }
        Ok(())
    }

    /// Whether the session's zone repeats an hour around one of these days, each given with its year.
    async fn may_repeat(&mut self, days: BTreeSet<(i16, i64)>) -> Result<bool, StepError> {
        if days.is_empty() || !self.uses_instants() {
            return Ok(false);
        }
        let zone = self.state().variable("time_zone").map_or("", |it| it.as_str()).to_owned();
        let (version, cache) = (SchemaVersion::of(&self.host.catalog()), self.host.cache().clone());

        for year in BTreeSet::from_iter(days.iter().map(|it| it.0)) {
            let key = (zone.clone(), year);
            let repeating = match cache.repeating_days.get(version, &key) {
                Some(known) => known,
                None => {
                    let sql = Instant::select_repeating_days(year);
                    let found = self.host.query_any_shard(sql.as_bytes()).await;
                    let found = found.map_err(StepError::Ended)?.rows.concat();
                    let parse = |day: Option<Bytes>| str::from_utf8(&day?).ok()?.parse().ok();
                    let found = Vec::from_iter(found.into_iter().filter_map(parse));
                    cache.repeating_days.put(version, key, found.clone());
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
}

/// Returns the forms of a query that also select details, best first.
fn detailed_queries(
    sql: &[u8],
    mode: SqlMode,
    plain: &TextResult,
    columns: &[DetailedColumn],
) -> Vec<Vec<u8>> {
    if columns.is_empty() {
        return Vec::new();
    }
    let derived = derived_with_details(sql, mode, plain.columns.len(), columns);
    with_details(sql, mode, columns).into_iter().chain(derived).collect()
}

fn is_rewrite_error<T>(done: &Result<T, StepError>) -> bool {
    matches!(done, Err(StepError::Raised(it)) if REWRITE_ERRORS.contains(&it.error.number))
}

fn with_detail(value: &[u8], detail: Detail, found: &[u8], mode: SqlMode) -> Bytes {
    match detail {
        Detail::JsonTypes => [value, found].join(&0).into(),
        Detail::UnixTime => Instant::encode(value, found, mode).into(),
        Detail::EnumError => Bytes::from_static(TypedValue::ENUM_ERROR),
        Detail::NegativeZero => Value::negative_zero().sql().into(),
    }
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
