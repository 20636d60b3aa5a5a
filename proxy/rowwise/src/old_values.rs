//! Writes to tables whose stored generated columns may have been computed in another time zone. Such
//! values are read first, because MariaDB's binary log would lose them. Usually there are none.
//!
//! A staged write computes the columns again before it runs, and so does MariaDB's single-table DELETE.
//! Neither is used where that could change the result.

use crate::{
    BATCH_ROWS, Host, Run, Settings, Value,
    change::{column_prefix, split_limit},
    row::TableInfo,
    sql::substitute,
};
use shardline_error::SqlError;
use shardline_model::{
    catalog::{Catalog, Column, Table},
    generated::FingerprintSql,
    sql::quote_identifier,
};
use shardline_router::{
    lexer::{Lexer, SqlMode},
    write_statement::{Change, Insert, Sql, WriteBody, WriteStatement},
};

/// The number of rows whose fingerprints one query returns, on average.
const PAGE_ROWS: u64 = 50_000;
/// Errors of a query that its write may not get: an unknown or ambiguous column, the syntax,
/// `max_join_size`, the number of values, a limit of the proxy, and the rows of a scalar subquery.
const QUERY_ONLY_ERRORS: [u16; 7] = [1052, 1054, 1064, 1104, 1136, 1235, 1242];

/// Whether the binary log may lack the values that an UPDATE or DELETE of the table replaces.
pub(crate) fn are_omitted(table: &Table, mode: SqlMode) -> bool {
    mode.is_mariadb() && table.depends_on_time_zone()
}

/// Whether SQL may name a generated column of a table that depends on the time zone.
pub(crate) fn are_read(table: &Table, sql: &[u8], mode: SqlMode) -> bool {
    table.depends_on_time_zone() && has_name(sql, mode, |name| is_generated(table, name))
}

fn has_name(sql: &[u8], mode: SqlMode, matches: impl Fn(&str) -> bool) -> bool {
    Lexer::tokenize(sql, mode).is_ok_and(|tokens| {
        (0..tokens.len()).filter_map(|at| tokens.identifier(at)).any(|name| matches(&name))
    })
}

/// The condition that the session would compute other values than a row has.
pub fn differs(table: &Table, prefix: &str, mode: SqlMode) -> String {
    let printed = SqlMode { no_backslash_escapes: false, utf8: true, ..mode };
    let equal = table.generated_columns().map(|(column, expression)| {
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
    format!("NOT({})", equal.collect::<Vec<_>>().join(" AND "))
}

/// The fingerprints of a row, as bytes with commas between them.
fn fingerprints(table: &Table, prefix: &str) -> String {
    let is_timestamp = |column: &Column| column.type_name() == "timestamp";
    let mut sql = FingerprintSql::new(&table.database, &table.name, prefix);
    for column in table.columns.iter().filter(|it| !it.generated) {
        sql.add_column(&column.name, is_timestamp(column));
    }
    let each =
        Vec::from_iter(table.generated_columns().map(|(it, _)| sql.of(&it.name, is_timestamp(it))));
    format!("CAST(CONCAT_WS(x'2c',{}) AS BINARY)", each.join(","))
}

/// A write whose old values are kept.
#[derive(Debug)]
pub struct PreparedWrite {
    /// The statement to run.
    pub sql: Sql,
    /// Whether a staged write would give the same result.
    pub may_be_staged: bool,
}

/// Keeps the old values that a write replaces. `None` if it must run row by row.
///
/// # Errors
/// The host's.
pub async fn prepare<H: Host>(
    host: &mut H,
    catalog: &Catalog,
    settings: Settings,
    statement: &WriteStatement,
    sql: &[u8],
) -> Result<Option<PreparedWrite>, H::Failure> {
    let mut run = Run::new(host, catalog, settings, statement);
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

fn is_generated(table: &Table, name: &str) -> bool {
    table.column(name).is_some_and(|it| it.generated)
}

fn has_generated_index(table: &Table, catalog: &Catalog) -> bool {
    catalog
        .global_indexes_of(table.id)
        .any(|index| index.columns.iter().any(|it| is_generated(table, it)))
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
        if !insert.replaces && insert.on_duplicate.is_empty() {
            return Ok(may_be_staged.then(|| PreparedWrite { sql: sql.to_vec(), may_be_staged }));
        }
        let mut sources = insert.query.iter().chain(insert.rows.iter().flatten());
        let conditions = if sources.any(|sql| self.opens_snapshot(sql)) {
            Vec::new()
        } else {
            self.upserted_rows(insert).await?.unwrap_or_default()
        };

        let differs = self.needs_fingerprint(&info, "");
        for conditions in conditions.chunks(BATCH_ROWS / 5) {
            let condition = conditions.join(" OR ");
            if self
                .host
                .may_have_row(&format!("{} WHERE ({condition}) AND {differs}", info.name))
                .await?
            {
                // MariaDB's own upsert computes the old row again too.
                may_be_staged &=
                    info.omits_old_values && !has_generated_index(&info.table, self.catalog);
                self.keep_old_values(&info, &condition).await?;
            }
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

    /// The condition that neither this session nor a compensation is sure to compute a row's values.
    fn needs_fingerprint(&mut self, info: &TableInfo, prefix: &str) -> String {
        if !info.omits_old_values || self.host.is_in_undo_zone() {
            differs(&info.table, prefix, self.settings.mode)
        } else {
            "TRUE".to_owned()
        }
    }

    /// Like [`prepare`], for an UPDATE or DELETE.
    pub(crate) async fn prepare_change(
        &mut self,
        change: &Change,
        sql: &[u8],
    ) -> Result<Option<PreparedWrite>, H::Failure> {
        let mut prepared = PreparedWrite { sql: sql.to_vec(), may_be_staged: true };
        for target in &change.targets {
            if !target.table.depends_on_time_zone() {
                continue;
            }
            let info = self.info(&target.table);
            let prefix = column_prefix(&info, target);
            if target.assignments.is_empty()
                && info.omits_old_values
                && !change.reads_others
                && are_read(&info.table, &change.selection, self.settings.mode)
            {
                if !self.ignores && self.returning.is_none() && change.order_and_limit.is_empty() {
                    let head = format!("DELETE {} FROM ", prefix.trim_end_matches('.'));
                    prepared.sql = [head.as_bytes(), &change.selection].concat();
                } else if self.catalog.global_indexes_of(info.table.id).next().is_some() {
                    return Ok(None);
                }
            }

            let first = [&change.selection[..], &change.order_and_limit].join(&b' ');
            let differing = match split_limit(&change.order_and_limit) {
                _ if !change.is_repeatable || self.opens_snapshot(&first) => 0,
                Some((_, limit)) if limit <= PAGE_ROWS => {
                    let is_kept = self.needs_fingerprint(&info, &prefix);
                    self.keep_page(
                        &info,
                        &format!("IF({is_kept},{},NULL)", fingerprints(&info.table, &prefix)),
                        &first,
                    )
                    .await?
                }
                _ => self.keep_selected_values(&info, &prefix, &change.selection).await?,
            };
            prepared.may_be_staged &= differing == 0;
        }
        Ok(Some(prepared))
    }

    /// Fails if a staged UPDATE would look for a row or its index entries under other generated keys.
    pub(crate) async fn check_generated_keys(
        &mut self,
        info: &TableInfo,
        condition: &str,
        assigns_key: bool,
    ) -> Result<(), H::Failure> {
        let table = &info.table;
        if !table.depends_on_time_zone()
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

    /// Keeps the old values of the rows that match a condition.
    pub(crate) async fn keep_old_values(
        &mut self,
        info: &TableInfo,
        condition: &str,
    ) -> Result<(), H::Failure> {
        if !info.omits_old_values {
            return Ok(());
        }
        let selection = format!("{} WHERE {condition}", info.name);
        self.keep_selected_values(info, "", selection.as_bytes()).await.map(drop)
    }

    /// The same for table references with a WHERE clause, in which `prefix` qualifies the columns.
    /// Returns the number of rows that may have other values than the session would compute.
    async fn keep_selected_values(
        &mut self,
        info: &TableInfo,
        prefix: &str,
        selection: &[u8],
    ) -> Result<u64, H::Failure> {
        let is_kept = self.needs_fingerprint(info, prefix);
        let query = self.selecting(&format!("COUNT(IF({is_kept},1,NULL))"), selection);
        let count = self.host.query(&query).await?;
        let count = count.iter().flatten().find_map(Value::integer).unwrap_or(0) as u64;

        let pages = if info.omits_old_values { count.div_ceil(PAGE_ROWS) } else { 0 };
        for page in 0..pages {
            let row = fingerprints(&info.table, prefix);
            let item =
                format!("DISTINCT IF(({is_kept}) AND CRC32({row})%{pages}={page},{row},NULL)");
            self.keep_page(info, &item, selection).await?;
        }
        Ok(count)
    }

    /// Keeps the [`fingerprints`] that `item` selects, and counts the rows that have some.
    async fn keep_page(
        &mut self,
        info: &TableInfo,
        item: &str,
        selection: &[u8],
    ) -> Result<u64, H::Failure> {
        let mut count = 0;
        let query = self.selecting(item, selection);
        for value in self.host.query(&query).await?.iter().flatten() {
            let Value::Binary(list) = value else { continue };
            count += 1;
            if info.omits_old_values {
                list.split(|byte| *byte == b',').for_each(|it| self.host.keep_old_value(it));
            }
        }
        Ok(count)
    }

    /// A query for the current rows that waits for no row which their write would skip.
    fn selecting(&self, item: &str, selection: &[u8]) -> Sql {
        let lock: &[u8] = if self.host.locks_scanned_rows() { b" FOR UPDATE" } else { b"" };
        [b"SELECT ", item.as_bytes(), b" FROM ", selection, lock].concat()
    }
}
