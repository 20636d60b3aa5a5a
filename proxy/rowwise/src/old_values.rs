//! Writes to tables whose stored generated columns may have been computed in another time zone.
//!
//! A staged write computes the columns again before it runs, and so does MariaDB's single-table DELETE.
//! Neither is used where that could change the result.

use crate::{
    BATCH_ROWS, Host, Request, Run, Value,
    change::{column_prefix, split_limit},
    row::TableInfo,
};
use shardline_error::SqlError;
use shardline_model::{
    catalog::{Catalog, Column, Table},
    er,
    generated::FingerprintSql,
    replay,
    sql::{quote_identifier, quote_qualified},
};
use shardline_programs::tokens::substitute;
use shardline_router::{
    lexer::{Lexer, SqlMode},
    write_plan::generated_values::{
        are_read, has_name, is_generated, may_break_replay, needs_stored_values,
    },
    write_statement::{Change, Insert, Sql, Target, WriteBody},
};

/// The highest LIMIT under which only the first rows are looked at.
const LIMIT_MAX: u64 = 50_000;
/// Errors of a query that its write may not get: an unknown or ambiguous column, the syntax,
/// `max_join_size`, the number of values, a limit of the proxy, and the rows of a scalar subquery.
const QUERY_ONLY_ERRORS: [u16; 7] = [
    er::NON_UNIQ_ERROR,
    er::BAD_FIELD_ERROR,
    er::PARSE_ERROR,
    er::TOO_BIG_SELECT,
    er::WRONG_VALUE_COUNT_ON_ROW,
    er::NOT_SUPPORTED_YET,
    er::SUBQUERY_NO_1_ROW,
];

/// The condition that the session would compute other values than a row has.
pub fn differs(table: &Table, prefix: &str, mode: SqlMode) -> String {
    differs_in(table.generated_columns(), prefix, mode)
}

/// Like [`differs`], for some generated columns with their expressions.
pub fn differs_in<'t>(
    columns: impl Iterator<Item = (&'t Column, &'t str)>,
    prefix: &str,
    mode: SqlMode,
) -> String {
    let printed = SqlMode { no_backslash_escapes: false, utf8: true, ..mode };
    let equal = columns.map(|(column, expression)| {
        let qualified = substitute(expression.as_bytes(), printed, |tokens, at| {
            let text = &expression[tokens.get(at)?.span.range()];
            let sql = match text.as_bytes().first()? {
                b'`' => format!("{prefix}{text}"),
                b'\'' if text.contains('\\') => Value::of_literal(text.as_bytes(), printed)?.sql(),
                _ => return None,
            };
            Some((1, Some(sql.into_bytes())))
        });
        let computed = Value::cast(String::from_utf8_lossy(&qualified).into_owned(), column);
        let stored = format!("{prefix}{}", quote_identifier(&column.name));
        if column.collation.is_some() {
            format!("CAST({stored} AS BINARY)<=>CAST({computed} AS BINARY)")
        } else {
            format!("{stored}<=>({computed})")
        }
    });
    format!("NOT({})", equal.chain(["TRUE".to_owned()]).collect::<Vec<_>>().join(" AND "))
}

/// The query for the fingerprints of all rows, without a WHERE clause.
pub fn select_fingerprints(table: &Table) -> String {
    let is_timestamp = |column: &Column| column.type_name() == "timestamp";
    let mut sql = FingerprintSql::new(&table.database, &table.name);
    for column in table.columns.iter().filter(|it| !it.generated) {
        sql.add_column(&column.name, is_timestamp(column));
    }
    let each =
        Vec::from_iter(table.generated_columns().map(|(it, _)| sql.of(&it.name, is_timestamp(it))));
    format!("SELECT {} FROM {}", each.join(","), quote_qualified(&table.database, &table.name))
}

/// A write whose rows have been checked.
#[derive(Debug)]
pub struct PreparedWrite {
    /// The statement to run.
    pub sql: Sql,
    /// Whether a staged write would give the same result.
    pub may_be_staged: bool,
}

/// Looks for values from other zones in the rows of a write. `None` if it must run row by row.
///
/// # Errors
/// The host's.
pub async fn prepare<H: Host>(
    host: &mut H,
    request: Request<'_>,
) -> Result<Option<PreparedWrite>, H::Failure> {
    let Request { statement, sql, .. } = request;
    let mut run = Run::new(host, request);
    let prepared = match &statement.body {
        WriteBody::Change(change) => run.prepare_change(change, sql).await,
        WriteBody::Insert(insert) => run.prepare_upsert(insert, sql).await,
    };
    match prepared.as_ref().err().and_then(H::error_of) {
        Some(error) if QUERY_ONLY_ERRORS.contains(&error.number) => {
            Ok(Some(PreparedWrite { sql: sql.to_vec(), may_be_staged: true }))
        }
        _ => prepared,
    }
}

fn has_generated_index(table: &Table, catalog: &Catalog) -> bool {
    // After a reshard, an index may keep a former shard key.
    let mut columns =
        catalog.global_indexes_of(table.id).flat_map(|it| it.columns.iter().chain(&it.kept));
    columns.any(|it| is_generated(table, it))
}

impl<H: Host> Run<'_, H> {
    /// Locks on absent keys make concurrent upserts deadlock, so this first looks without locks.
    async fn prepare_upsert(
        &mut self,
        insert: &Insert,
        sql: &[u8],
    ) -> Result<Option<PreparedWrite>, H::Failure> {
        let info = self.info(&insert.table);
        let mut may_be_staged = !self.reads_other_zones(&info, insert).await?;
        // MariaDB's own upsert computes the old row again too.
        if (!insert.replaces && insert.on_duplicate.is_empty())
            || (self.settings.mode.is_mariadb() && !has_generated_index(&info.table, self.catalog))
        {
            return Ok(may_be_staged.then(|| PreparedWrite { sql: sql.to_vec(), may_be_staged }));
        }
        let mut sources = insert.query.iter().chain(insert.rows.iter().flatten());
        let conditions = if sources.any(|sql| self.opens_snapshot(sql)) {
            Vec::new()
        } else {
            self.upserted_rows(insert).await?.unwrap_or_default()
        };

        let differs = differs(&info.table, "", self.settings.mode);
        for conditions in conditions.chunks(BATCH_ROWS / 5) {
            let condition = conditions.join(" OR ");
            let selection = format!("{} WHERE ({condition}) AND {differs}", info.name);
            may_be_staged &= !self.host.may_have_row(&selection).await?;
        }
        Ok(Some(PreparedWrite { sql: sql.to_vec(), may_be_staged }))
    }

    /// Whether an INSERT .. SELECT may read generated values of its own table from another zone.
    async fn reads_other_zones(
        &mut self,
        info: &TableInfo,
        insert: &Insert,
    ) -> Result<bool, H::Failure> {
        let (table, mode) = (&info.table, self.settings.mode);
        let reads_table = |sql: &Sql| {
            are_read(table, sql, mode)
                && has_name(sql, mode, |it| it.eq_ignore_ascii_case(&table.name))
        };
        if !insert.query.iter().any(reads_table) {
            return Ok(false);
        }
        self.host.may_have_row(&format!("{} WHERE {}", info.name, differs(table, "", mode))).await
    }

    /// Whether a subquery in `sql`, which locks nothing outside a write, would open the snapshot.
    fn opens_snapshot(&self, sql: &[u8]) -> bool {
        self.host.would_open_snapshot()
            && Lexer::tokenize(sql, self.settings.mode)
                .is_ok_and(|tokens| (0..tokens.len()).any(|at| tokens.is_keyword(at, "SELECT")))
    }

    /// Like [`prepare`], for an UPDATE or DELETE.
    pub(crate) async fn prepare_change(
        &mut self,
        change: &Change,
        sql: &[u8],
    ) -> Result<Option<PreparedWrite>, H::Failure> {
        let mut prepared = PreparedWrite { sql: sql.to_vec(), may_be_staged: true };
        for target in &change.targets {
            if !target.table.depends_on_session() {
                continue;
            }
            let info = self.info(&target.table);
            let prefix = column_prefix(&info, target);
            if needs_stored_values(change, self.catalog, self.settings.mode) {
                if self.ignores || self.returning.is_some() || !change.order_and_limit.is_empty() {
                    return Ok(None);
                }
                let head = format!("DELETE {} FROM ", prefix.trim_end_matches('.'));
                prepared.sql = [head.as_bytes(), &change.selection].concat();
            }

            let has_other_zones = self.selects_other_zones(change, target).await?;
            if has_other_zones && self.is_replayed_without_key(target) {
                return Ok(None);
            }
            prepared.may_be_staged &= !has_other_zones;
        }
        Ok(Some(prepared))
    }

    /// Whether a statement is known to change a row for which this session computes other values.
    async fn selects_other_zones(
        &mut self,
        change: &Change,
        target: &Target,
    ) -> Result<bool, H::Failure> {
        let info = self.info(&target.table);
        let first = [&change.selection[..], &change.order_and_limit].join(&b' ');
        let differs = differs(&info.table, &column_prefix(&info, target), self.settings.mode);
        let query = match split_limit(&change.order_and_limit) {
            _ if !change.is_repeatable || self.opens_snapshot(&first) => return Ok(false),
            Some((_, limit)) if limit <= LIMIT_MAX => self.selecting(&differs, &first),
            _ => self.selecting(&format!("MAX({differs})"), &change.selection),
        };
        let rows = self.host.query(&query).await?;
        Ok(rows.iter().flatten().any(|it| it.integer() == Some(1)))
    }

    fn is_replayed_without_key(&self, target: &Target) -> bool {
        may_break_replay(target, self.settings.mode) && replay::is_in_use(self.catalog)
    }

    /// Fails if replicas and recoveries would not find a row that the statement changes.
    pub(crate) async fn check_replayable(&mut self, change: &Change) -> Result<(), H::Failure> {
        for target in &change.targets {
            if !self.settings.calls_functions
                && self.is_replayed_without_key(target)
                && self.selects_other_zones(change, target).await?
            {
                let reason = format!(
                    "'{}' has no primary key, so a replica could not find a row whose generated columns \
                     are from another time zone",
                    target.table.name
                );
                let hint = "add a primary key, or set time_zone to the one that wrote the row";
                return Err(SqlError::not_supported(reason, hint).into());
            }
        }
        Ok(())
    }

    /// Fails if a staged UPDATE would look for a row or its index entries under other generated keys.
    pub(crate) async fn check_generated_keys(
        &mut self,
        info: &TableInfo,
        condition: &str,
        assigns_key: bool,
    ) -> Result<(), H::Failure> {
        let table = &info.table;
        if !table.depends_on_session()
            || !(table.key_column_names().into_iter().any(|it| is_generated(table, it))
                || (assigns_key && has_generated_index(table, self.catalog)))
        {
            return Ok(());
        }

        let condition = format!("{condition} AND {}", differs(table, "", self.settings.mode));
        if self.read(info, &condition, " FOR UPDATE").await?.is_empty() {
            return Ok(());
        }
        let reason = format!(
            "a row of '{}' has a generated key that was computed in another time zone",
            table.name
        );
        Err(SqlError::not_supported(reason, "update it in that zone, or delete and insert it")
            .into())
    }

    /// A query for the current rows that waits for no row which their write would skip.
    fn selecting(&self, item: &str, selection: &[u8]) -> Sql {
        let lock: &[u8] = if self.host.locks_scanned_rows() { b" FOR UPDATE" } else { b"" };
        [b"SELECT ", item.as_bytes(), b" FROM ", selection, lock].concat()
    }
}
