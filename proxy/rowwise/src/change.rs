//! UPDATE and DELETE: the rows are locked and read first, then changed in batches or one at a time.

use crate::{
    Host, Outcome, Run, TypedValue, Value,
    batch::{Batch, Write},
    row::{Reference, Row, TableInfo},
    scan::Scan,
    sql::Expression,
    streaming::RowFilter,
};
use shardline_error::SqlError;
use shardline_model::{
    details::{ReferentialAction, RowEvent},
    sql::quote_identifier,
};
use shardline_programs::interpreter::InvalidCopies;
use shardline_router::{
    side_effects,
    write_plan::{batching::counts_rows, effects::is_checked_in_order, positions},
    write_statement::{Change, Sql, Target},
};
use std::{borrow::Cow, collections::BTreeSet};
use xxhash_rust::xxh3::xxh3_128;

/// Maximum number of rows of a statement with several targets.
const JOINED_ROWS_MAX: usize = 5_000_000;

/// Columns, and what is assigned to them from left to right.
pub(crate) type Assignments = Vec<(usize, Expression)>;

/// The table's alias in an UPDATE, and whether that has IGNORE.
pub(crate) type UpdateForm<'a> = (Option<&'a str>, bool);

/// Returns the table with its alias.
pub(crate) fn reference(info: &TableInfo, alias: Option<&str>) -> String {
    alias.map_or_else(
        || info.name.clone(),
        |alias| format!("{} AS {}", info.name, quote_identifier(alias)),
    )
}

/// Returns the clauses with which a query reads one locked row.
pub(crate) fn locked_row(info: &TableInfo, alias: Option<&str>, row: &Row) -> String {
    let (table, condition) = (reference(info, alias), info.locate(&[row]));
    format!(" FROM {table} WHERE {condition}{} FOR UPDATE", info.limit())
}

/// Returns what qualifies a target's columns, including the dot.
pub(crate) fn column_prefix(info: &TableInfo, target: &Target) -> String {
    target.alias.as_deref().map_or_else(|| info.name.clone(), quote_identifier) + "."
}

/// Splits `ORDER BY .. LIMIT n` before its LIMIT.
pub(crate) fn split_limit(clauses: &[u8]) -> Option<(&[u8], u64)> {
    let at = clauses.windows(5).rposition(|word| word.eq_ignore_ascii_case(b"LIMIT"))?;
    Some((&clauses[..at], std::str::from_utf8(&clauses[at + 5..]).ok()?.trim().parse().ok()?))
}

pub(crate) fn update_sql(
    info: &TableInfo,
    (alias, ignores): UpdateForm<'_>,
    assignments: &Assignments,
    condition: &str,
) -> Sql {
    let head = format!("UPDATE {}{}", if ignores { "IGNORE " } else { "" }, reference(info, alias));
    with_assignments(&head, info, assignments, condition)
}

/// Updates several locked rows. A scan of the table would lock other rows too.
pub(crate) fn batch_update_sql(
    info: &TableInfo,
    alias: Option<&str>,
    assignments: &[(usize, Expression)],
    rows: &[Row],
) -> Sql {
    let head = format!("UPDATE {} FORCE INDEX (PRIMARY)", reference(info, alias));
    with_assignments(&head, info, assignments, &info.locate(&Vec::from_iter(rows)))
}

fn with_assignments(
    head: &str,
    info: &TableInfo,
    assignments: &[(usize, Expression)],
    condition: &str,
) -> Sql {
    let assign = |(at, value): &(usize, Expression)| {
        [info.quoted(*at).as_bytes(), b"=", &value.sql].concat()
    };
    let list = assignments.iter().map(assign).collect::<Vec<_>>().join(&b',');
    [head.as_bytes(), b" SET ", &list, b" WHERE ", condition.as_bytes()].concat()
}

/// The query that locks a statement's rows. `order` applies if it has no ORDER BY.
fn locking_query(items: &[u8], change: &Change, order: &str) -> Sql {
    [
        b"SELECT ",
        items,
        b" FROM ",
        &change.selection,
        order.as_bytes(),
        b" ",
        &change.order_and_limit,
        b" FOR UPDATE",
    ]
    .concat()
}

/// Whether the locking query evaluates an assignment, which may read other rows.
fn is_evaluated(change: &Change, value: &Expression) -> bool {
    change.reads_others && value.value.is_none() && !value.is_default()
}

/// The error for an expression that [`counts_rows`], if the rows need several statements.
pub(crate) fn restarted_function() -> SqlError {
    SqlError::not_supported(
        "ROWNUM() and RAND() with a seed would start again for each row of a write that runs row by row",
        "count in a user variable, or use RAND() without a seed",
    )
}

/// A statement with several targets changes one table after the other, so it keeps all their rows.
fn check_joined_rows(count: usize) -> Result<(), SqlError> {
    if count <= JOINED_ROWS_MAX {
        return Ok(());
    }
    let what = format!(
        "a statement that changes several tables with cross-shard foreign keys or triggers matches over {JOINED_ROWS_MAX} rows"
    );
    Err(SqlError::not_supported(what, "change one table at a time, or narrow the WHERE clause"))
}

/// A row that is to be updated or deleted.
#[derive(Clone)]
struct LockedRow<'a> {
    old: Row,
    assignments: Cow<'a, [(usize, Expression)]>,
}

impl<'a> LockedRow<'a> {
    /// Takes one target's values from a row of the locking query; `None` if an outer join has found none.
    fn read(
        change: &Change,
        info: &TableInfo,
        own: &'a Assignments,
        values: &mut impl Iterator<Item = TypedValue>,
        copies: &mut InvalidCopies,
    ) -> Option<Self> {
        let old = info.row(&mut values.by_ref().map(TypedValue::into_literal));
        let mut assignments = Cow::Borrowed(&own[..]);
        for (number, (at, _)) in own.iter().enumerate().filter(|it| is_evaluated(change, &it.1.1)) {
            let column = &info.table.columns[*at];
            let value =
                values.next().inspect(|it| copies.add(column, it)).map(|it| it.assigned_to(column));
            assignments.to_mut()[number].1 = value.unwrap_or(Value::Null).into();
        }
        let is_real = info.locator.iter().any(|at| old[*at] != Some(Value::Null));
        (is_real || !change.reads_others).then_some(Self { old, assignments })
    }

    /// A join may return a row several times. `seen` has a hash of each earlier one.
    fn is_first(&self, change: &Change, info: &TableInfo, seen: &mut BTreeSet<u128>) -> bool {
        let hash = || xxh3_128(info.locate(&[&self.old]).as_bytes());
        !change.reads_others || !info.has_primary_key() || seen.insert(hash())
    }
}

impl Outcome {
    /// Adds the response to further rows of an UPDATE.
    pub(crate) fn add_update(&mut self, more: &Outcome) {
        let (matched, changed) = self.counts.get_or_insert_default();
        let (more_matched, more_changed) = more.counts.unwrap_or_default();
        *matched += more_matched;
        *changed += more_changed;
        self.affected += more.affected;
        self.insert_id = more.insert_id;
        self.last_insert_id = more.last_insert_id.or(self.last_insert_id);
    }
}

impl<H: Host> Run<'_, H> {
    pub(crate) async fn change(
        &mut self,
        change: &Change,
        sql: &[u8],
    ) -> Result<Outcome, H::Failure> {
        let streamed = Box::pin(self.streamed_change(change)).await?;
        if streamed.is_none() && change.reads_others && self.settings.calls_functions {
            return Err(SqlError::refused(&side_effects::refusal()).into());
        }
        self.check_replayable(change).await?;
        if let Some((change, mut filter)) = streamed.or_else(|| self.widened_delete(change)) {
            return self.change_limited(&change, &mut filter).await;
        }
        if let Some(outcome) = self.update_at_once(change, sql).await? {
            return Ok(outcome);
        }
        self.change_limited(change, &mut RowFilter::default()).await
    }

    /// Changes the rows, and for a DELETE with LIMIT as many further ones as have not counted.
    async fn change_limited(
        &mut self,
        change: &Change,
        filter: &mut RowFilter,
    ) -> Result<Outcome, H::Failure> {
        let mut total = self.change_locked(change, filter).await?;
        let is_delete = total.counts.is_none();
        let Some((order, limit)) = split_limit(&change.order_and_limit).filter(|_| is_delete)
        else {
            return Ok(total);
        };

        // The rows that a cascade has deleted first do not count towards the LIMIT. On MariaDB, nor do
        // those that IGNORE skips.
        let mut replaced = 0;
        loop {
            let ignored = if self.settings.mode.is_mariadb() { self.skipped } else { 0 };
            let (uncounted, counted) =
                (ignored + self.vanished, total.affected + self.skipped - ignored);
            if uncounted == replaced || counted >= limit {
                return Ok(total);
            }
            replaced = uncounted;
            let rest = format!("LIMIT {}, {}", self.skipped, limit - counted);
            let order_and_limit = [order, rest.as_bytes()].concat();
            let more =
                self.change_locked(&Change { order_and_limit, ..change.clone() }, filter).await?;
            total.affected += more.affected;
        }
    }

    /// Locks all rows, and then changes them. A single target has only one page in memory.
    async fn change_locked(
        &mut self,
        change: &Change,
        filter: &mut RowFilter,
    ) -> Result<Outcome, H::Failure> {
        let targets = Vec::from_iter(
            change.targets.iter().map(|it| (self.info(&it.table), self.assignments(it))),
        );
        let (mut locked, sorts_here) = self.lock_rows(change).await?;
        self.scan = Scan::of(change, self.settings.mode);
        let mut total = Outcome::default();
        let mut found = vec![Vec::new(); targets.len()];
        let mut seen = vec![BTreeSet::new(); targets.len()];
        self.return_row(&targets[0].0, None).await?;
        loop {
            let page = self.host.next_rows(&mut locked).await?;
            let is_last = page.is_empty();
            for values in page {
                let mut values = values.into_iter();
                for (((info, own), found), seen) in targets.iter().zip(&mut found).zip(&mut seen) {
                    let row =
                        LockedRow::read(change, info, own, &mut values, self.host.invalid_copies());
                    found.extend(row.filter(|it| it.is_first(change, info, seen)));
                }
            }
            if targets.len() > 1 && !is_last {
                check_joined_rows(found.iter().map(Vec::len).sum())?;
                continue;
            }

            for (((info, _), target), rows) in targets.iter().zip(&change.targets).zip(&mut found) {
                if sorts_here {
                    rows.sort_by_cached_key(|it| info.sort_key(&it.old));
                }
                let Some(condition) = filter.condition.clone() else {
                    self.change_rows(info, target, std::mem::take(rows), &mut total).await?;
                    // Another alias may have the same rows.
                    self.changed.extend((targets.len() > 1).then_some(info.table.id));
                    continue;
                };
                self.change_rows(info, target, Vec::new(), &mut total).await?;
                for row in rows.drain(..) {
                    let from = locked_row(info, target.alias.as_deref(), &row.old);
                    let is_strict = self.applies_strict_mode(change);
                    if self.passes(filter, Some(condition.clone()), &from, is_strict).await? {
                        self.change_rows(info, target, vec![row], &mut total).await?;
                    }
                }
            }
            if is_last || filter.is_done() {
                return Ok(total);
            }
        }
    }

    /// Runs the query that locks each target's rows, and evaluates the expressions that may read other
    /// rows. Also returns whether its rows lack the order of their key.
    async fn lock_rows(&mut self, change: &Change) -> Result<(H::Rows, bool), H::Failure> {
        let (mut items, mut order, mut sorts_here) = (Vec::new(), String::new(), false);
        for target in &change.targets {
            let info = self.info(&target.table);
            let prefix = column_prefix(&info, target);
            items.push(info.select_list(&prefix).into_bytes());
            let own = self.assignments(target);
            let evaluates = own.iter().any(|it| is_evaluated(change, &it.1));
            if evaluates {
                let on_old = self.on_old_row(&info, target.alias.as_deref(), &own).await?;
                let pairs = on_old.into_iter().zip(&own);
                items.extend(pairs.filter(|(_, it)| is_evaluated(change, &it.1)).map(|it| it.0));
            }
            if change.targets.len() == 1 && !change.is_ordered() {
                // To sort a join, a server would store the new values in columns of their own types,
                // which round or clip a DOUBLE.
                sorts_here = evaluates && change.order_and_limit.is_empty();
                order = if sorts_here { String::new() } else { info.key_order(&prefix) };
            }
        }
        let sql = locking_query(&items.join(&b','), change, &order);
        Ok((self.open_rows(&sql, self.applies_strict_mode(change)).await?, sorts_here))
    }

    /// Updates or deletes locked rows, and adds the response to `total`.
    async fn change_rows(
        &mut self,
        info: &TableInfo,
        target: &Target,
        rows: Vec<LockedRow<'_>>,
        total: &mut Outcome,
    ) -> Result<(), H::Failure> {
        let (rows, assignments): (Vec<_>, Vec<_>) =
            rows.into_iter().map(|it| (it.old, it.assignments)).unzip();
        if target.assignments.is_empty() {
            total.affected += self.delete(info, &rows).await?;
            return Ok(());
        }

        let alias = target.alias.as_deref();
        let fires_if_skipped = self.ignores && self.settings.mode.is_mariadb();
        total.counts.get_or_insert_default();
        let size = info.located_rows_max();
        let mut open =
            assignments.iter().take(1).flat_map(|it| it.iter()).filter(|it| it.1.value.is_none());
        let needs_one_statement = open.any(|it| counts_rows(&it.1.sql, self.settings.mode));
        let check_first = |total: &Outcome| match total.counts {
            Some((1.., _)) if needs_one_statement => Err(restarted_function()),
            _ => Ok(()),
        };
        for (old, assignments) in rows.chunks(size).zip(assignments.chunks(size)) {
            check_first(total)?;
            // A batch updates its rows in the order of their key.
            if (!needs_one_statement || old.is_sorted_by_key(|it| info.sort_key(it)))
                && let Some(change) = self.batched_change(info, RowEvent::Update, old.len()).await
            {
                let batch =
                    Batch { write: Write::Update { alias, assignments }, old, new: Vec::new() };
                if let Some(done) = self.run_batch(info, change, batch).await? {
                    total.add_update(&done);
                    continue;
                }
            }
            for (old, assignments) in old.iter().zip(assignments) {
                check_first(total)?;
                let Some(old) = self.current(info, old.clone()).await? else { continue };
                let (done, _) = self
                    .update(info, (alias, fires_if_skipped), &old, assignments.to_vec())
                    .await?;
                let (matched, changed) = done.counts.unwrap_or_default();
                let matched = if done.has_failed_check() { matched } else { 1 };
                total.add_update(&Outcome { counts: Some((matched, changed)), ..done });
            }
        }
        Ok(())
    }

    fn assignments(&self, target: &Target) -> Assignments {
        let assign = |(at, sql): &(usize, Sql)| {
            (*at, Expression::for_column(sql, &target.table.columns[*at], self.settings.mode))
        };
        target.assignments.iter().map(assign).collect()
    }

    /// MariaDB's strict mode does not apply to DELETE.
    fn applies_strict_mode(&self, change: &Change) -> bool {
        !self.settings.mode.is_mariadb()
            || change.targets.iter().any(|it| !it.assignments.is_empty())
    }

    /// Runs an UPDATE unchanged if it only assigns literals to whole foreign keys.
    async fn update_at_once(
        &mut self,
        change: &Change,
        sql: &[u8],
    ) -> Result<Option<Outcome>, H::Failure> {
        let [target] = change.targets.as_slice() else { return Ok(None) };
        let info = self.info(&target.table);
        let mut new: Row = vec![None; info.table.columns.len()];
        for (at, sql) in &target.assignments {
            let value = Value::of_literal(sql, self.settings.mode);
            new[*at] = value.and_then(|value| value.stored_in(&info.table.columns[*at]));
        }
        let is_assigned = |at: &usize| {
            info.table.columns[*at].generated || target.assignments.iter().any(|it| it.0 == *at)
        };
        let is_touched = |key: &Reference| key.columns.iter().any(is_assigned);
        let is_simple = !target.assignments.is_empty()
            && !self.ignores
            && !self.settings.calls_functions
            && !self.settings.keeps_earlier_rows
            && (info.parents.is_empty()
                || !positions(&info.table, info.table.primary_key()).iter().any(is_assigned))
            && !is_checked_in_order(change, self.catalog)
            && info.has_primary_key()
            && info.table.triggers().is_empty()
            && !info.checked_id.iter().any(is_assigned)
            && !info.children.iter().any(is_touched)
            && info
                .parents
                .iter()
                .filter(|it| is_touched(it))
                .flat_map(|it| &it.columns)
                .all(|at| new[*at].is_some());
        if !is_simple || !self.prepare_change(change, sql).await?.is_some_and(|it| it.may_be_staged)
        {
            return Ok(None);
        }
        self.host.savepoint()?;
        let outcome = self.host.write(sql).await?;
        let checked = match outcome.counts {
            Some((_, 0)) => Ok(()),
            _ => self.check_new(&info, &[&new], &[]).await,
        };
        // A missing parent is no error for rows that had this value before.
        self.end_attempt(checked.map(|()| outcome), crate::constraints::is_violation).await
    }

    /// Whether a referential action, or another target, may have changed the table's rows since they were locked.
    fn may_have_changed(&self, info: &TableInfo) -> bool {
        let has_action = |it: &Reference| {
            [it.key.on_delete, it.key.on_update] != [ReferentialAction::Restrict; 2]
        };
        self.changed.contains(&info.table.id)
            || (self.has_run_program && info.parents.iter().any(has_action))
    }

    /// Returns a locked row as it is now.
    async fn current(&mut self, info: &TableInfo, row: Row) -> Result<Option<Row>, H::Failure> {
        if self.may_have_changed(info) { self.reread(info, &row).await } else { Ok(Some(row)) }
    }

    /// Deletes locked rows, and returns their count.
    pub(crate) async fn delete(
        &mut self,
        info: &TableInfo,
        rows: &[Row],
    ) -> Result<u64, H::Failure> {
        let mut count = 0;
        for old in rows.chunks(info.located_rows_max()) {
            if let Some(change) = self.batched_change(info, RowEvent::Delete, old.len()).await {
                let batch = Batch { write: Write::Delete, old, new: Vec::new() };
                if let Some(done) = self.run_batch(info, change, batch).await? {
                    count += done.affected;
                    continue;
                }
            }
            for row in old {
                count += self.delete_row(info, row.clone()).await?;
            }
        }
        Ok(count)
    }

    /// Deletes a locked row, firing its triggers. Returns 0 if it is gone, or IGNORE skips it.
    async fn delete_row(&mut self, info: &TableInfo, row: Row) -> Result<u64, H::Failure> {
        let mut current = self.current(info, row.clone()).await?;
        if let Some(scan) = self.scan.clone().filter(|it| it.table == info.table.id)
            && current.as_ref().is_some_and(|it| *it != row)
        {
            let from = locked_row(info, scan.alias.as_deref(), &row);
            if !self.passes(&mut RowFilter::default(), Some(scan.condition), &from, false).await? {
                current = None;
            }
        }
        let Some(row) = current else {
            self.vanished += 1;
            return Ok(0);
        };
        self.fire(info, (true, RowEvent::Delete), &row, &mut Row::new()).await?;
        self.return_row(info, Some(&row)).await?;

        self.host.savepoint()?;
        let deleted = async {
            let affected = self.delete_locked(info, &[&row]).await?;
            self.updating = vec![None];
            self.after_delete(info, &[&row]).await.map(|()| affected)
        };
        let deleted = deleted.await;
        let Some(affected) = self.end_row(deleted, true).await? else { return Ok(0) };
        self.fire(info, (false, RowEvent::Delete), &row, &mut Row::new()).await?;
        Ok(affected)
    }

    /// Deletes locked rows, without their referential actions.
    pub(crate) async fn delete_locked(
        &mut self,
        info: &TableInfo,
        rows: &[&Row],
    ) -> Result<u64, H::Failure> {
        let sql = info.delete_sql(self.catalog, &info.locate(rows)) + info.limit();
        let affected = self.host.write(sql.as_bytes()).await?.affected;
        if affected < rows.len() as u64 {
            return Err(info.row_not_found().into());
        }
        Ok(affected)
    }
}
