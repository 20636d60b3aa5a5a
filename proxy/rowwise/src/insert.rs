//! INSERT and REPLACE. Rows are written together and then checked, unless triggers, duplicates or a
//! reference to a later row make their order matter.

use crate::{
    BATCH_ROWS, Host, Outcome, Run, Value,
    assigned_columns::read_by_default,
    batch::{Batch, Write},
    clauses::Clauses,
    constraints::{is_about_row, is_failed_check, is_violation, null_error},
    new_row::{NewRow, insert_sql, new_rows},
    row::{Row, TableInfo},
    sql::{Expression, columns_read},
    upsert::new_values_read,
};
use shardline_error::SqlError;
use shardline_model::{catalog::TableKind, details::RowEvent, er, sql::quote_identifier};
use shardline_router::write_plan::positions;
use shardline_router::write_statement::Insert;
use std::sync::Arc;

impl Outcome {
    /// Adds the response to further rows of an INSERT. `is_generated` says that it generated an id.
    fn add_rows(&mut self, more: &Outcome, rows: usize, is_generated: bool) {
        let (records, duplicates) = self.counts.get_or_insert_default();
        *records += rows as u64;
        *duplicates += more.counts.map_or(u64::from(more.affected != 1), |counts| counts.1);
        self.affected += more.affected;
        if self.last_insert_id.is_none() {
            self.insert_id = Some(more.insert_id).filter(|id| *id > 0).unwrap_or(self.insert_id);
            self.last_insert_id = (is_generated && more.affected > 0)
                .then_some(more.insert_id)
                .or(more.last_insert_id);
        }
    }
}

/// The AUTO_INCREMENT column of a single table.
fn server_id(info: &TableInfo) -> Option<usize> {
    info.table.auto_increment.filter(|_| matches!(info.table.kind, TableKind::Single { .. }))
}

/// Whether an expression of these rows, or of ON DUPLICATE KEY UPDATE, may have a subquery.
fn has_subquery(insert: &Insert, rows: &[NewRow]) -> bool {
    let open = rows.iter().flatten().flatten().filter(|it| it.value.is_none()).map(|it| &it.sql);
    let mut all = open.chain(insert.on_duplicate.iter().map(|it| &it.1));
    all.any(|sql| sql.windows(6).any(|word| word.eq_ignore_ascii_case(b"SELECT")))
}

impl<H: Host> Run<'_, H> {
    pub(crate) async fn insert(&mut self, insert: &Insert) -> Result<Outcome, H::Failure> {
        let (info, mode) = (self.info(&insert.table), self.settings.mode);
        let is_exact = Arc::ptr_eq(&info.table, &insert.table) || info.table == insert.table;
        let exact = (!is_exact).then(|| Insert { table: info.table.clone(), ..insert.clone() });
        let insert = exact.as_ref().unwrap_or(insert);
        if let Some(query) = &insert.query {
            return Box::pin(self.insert_selected(insert, &info, query)).await;
        }

        let rows = insert.rows.iter().map(|row| row.iter());
        let mut rows =
            new_rows(insert, rows, |sql, column| Expression::for_column(sql, column, mode))?;
        // A server reads the statement's own table before it writes a row.
        let reads_target = |it: &Expression| {
            Clauses::of(&[b"DO ", &it.sql[..]].concat(), mode)
                .is_some_and(|it| it.reads(&insert.table, false))
        };
        if rows.len() > 1 && has_subquery(insert, &rows) {
            let is_early =
                |at: &usize| rows.iter().any(|row| row[*at].as_ref().is_some_and(reads_target));
            let early = Vec::from_iter(insert.columns.iter().copied().filter(is_early));
            self.resolve(insert, &mut rows, &early).await?;
        }

        let mut total = Outcome::default();
        let is_serial = self.plan.changed_state.is_some();
        self.insert_rows(insert, &info, &mut rows, is_serial, &mut total).await?;
        Ok(Outcome { counts: total.counts.filter(|_| insert.rows.len() != 1), ..total })
    }

    /// Inserts at least one row, and adds the response to `total`. With `is_serial`, each is evaluated
    /// only once the previous one is complete.
    pub(crate) async fn insert_rows(
        &mut self,
        insert: &Insert,
        info: &TableInfo,
        rows: &mut [NewRow],
        is_serial: bool,
        total: &mut Outcome,
    ) -> Result<(), H::Failure> {
        let is_serial = is_serial || self.settings.keeps_earlier_rows;
        for row in rows.iter_mut().filter(|_| !is_serial) {
            self.evaluate_in_order(insert, row).await?;
        }
        let is_upsert = insert.replaces || !insert.on_duplicate.is_empty();
        let is_ordered = info.has_triggers(RowEvent::Insert)
            || (is_upsert && !info.table.triggers().is_empty())
            || (rows.len() > 1 && info.references_itself());
        let together = if is_serial {
            None
        } else if is_ordered {
            Box::pin(self.insert_batch(insert, info, rows)).await?
        } else {
            self.insert_together(insert, info, rows).await?
        };
        if let Some(outcome) = together {
            let is_generated =
                outcome.affected == rows.len() as u64 && self.generates_id(info, &rows[0]);
            total.add_rows(&outcome, rows.len(), is_generated);
            return Ok(());
        }
        self.return_row(info, None).await?;
        for row in rows {
            if is_serial {
                self.evaluate_in_order(insert, row).await?;
            }
            let (outcome, is_generated) = Box::pin(self.insert_row(insert, info, row)).await?;
            total.add_rows(&outcome, 1, is_generated);
            // The times in a query's rows are in the zone that has read them.
            if insert.query.is_none() {
                self.host.adopt_time_zone();
            }
        }
        Ok(())
    }

    /// Replaces the expressions and defaults for some columns by their values.
    pub(crate) async fn resolve(
        &mut self,
        insert: &Insert,
        rows: &mut [NewRow],
        columns: &[usize],
    ) -> Result<(), H::Failure> {
        let table = &*insert.table;
        let (mut places, mut expressions) = (Vec::new(), Vec::new());
        let columns = columns.iter().copied().filter(|at| !table.columns[*at].generated);
        for (number, row) in rows.iter_mut().enumerate() {
            for at in columns.clone() {
                if row[at].is_none() && table.auto_increment != Some(at) {
                    row[at] = self.default_of(table, at).await?;
                }
                self.resolve_inputs(insert, row, at).await?;
            }
            for at in columns.clone() {
                let Some(open) = row[at].as_ref().filter(|it| it.value.is_none()) else { continue };
                if places.last() != Some(&(number, at)) {
                    let names = (table, table.name.as_str(), self.settings.mode);
                    let input = |it| read_by_default(row, table, it);
                    let sql = self.after_assignments(&open.sql, names, input, self.ignores).await;
                    expressions.push(self.unrounded(sql, &table.columns[at]).await);
                    places.push((number, at));
                }
            }
        }
        for ((number, at), value) in places.into_iter().zip(self.evaluate(&expressions, "").await?)
        {
            rows[number][at] = Some(value.assigned_to(&table.columns[at]).into());
        }
        Ok(())
    }

    fn generates_id(&self, info: &TableInfo, row: &NewRow) -> bool {
        info.table.auto_increment.is_some_and(|id| match row[id].as_ref().map(|it| &it.value) {
            None | Some(Some(Value::Null)) => true,
            Some(value) => {
                !self.settings.mode.no_auto_value_on_zero
                    && value.as_ref().and_then(Value::integer) == Some(0)
            }
        })
    }

    /// Leaves out the ids that a single table's server generates, since a step that reads other shards
    /// can have those only if it does not name the column.
    pub(crate) fn omit_server_ids(&self, info: &TableInfo, rows: &mut [NewRow]) {
        let Some(id) = server_id(info) else { return };
        rows.iter_mut().filter(|row| self.generates_id(info, row)).for_each(|row| row[id] = None);
    }

    /// Returns the values that are known of a new row.
    pub(crate) fn known(&self, info: &TableInfo, row: &NewRow) -> Row {
        let is_generated = self.generates_id(info, row);
        let value = |(at, value): (usize, &Option<Expression>)| {
            let is_open = info.table.columns[at].generated
                || (is_generated && info.table.auto_increment == Some(at));
            value.as_ref().filter(|_| !is_open)?.value.clone()
        };
        row.iter().enumerate().map(value).collect()
    }

    /// Returns a new row's values of the columns that constraints check; `None` if they must be read
    /// back. A generated id needs no check.
    fn checked_values(&self, info: &TableInfo, row: &NewRow) -> Option<Row> {
        let mut known = self.known(info, row);
        let id = info.checked_id.filter(|_| !self.generates_id(info, row));
        for at in info.parents.iter().flat_map(|it| it.columns.iter().copied()).chain(id) {
            let column = &info.table.columns[at];
            known[at] = Some(
                known[at]
                    .as_ref()?
                    .stored_in(column)
                    .filter(|it| !it.may_exceed_charset(column))?,
            );
        }
        Some(known)
    }

    /// Passes rows with triggers or a self-reference through their steps together, if the plan and their
    /// values allow it.
    async fn insert_batch(
        &mut self,
        insert: &Insert,
        info: &TableInfo,
        rows: &mut [NewRow],
    ) -> Result<Option<Outcome>, H::Failure> {
        let Some(change) = self.batched_change(info, RowEvent::Insert, rows.len()).await else {
            return Ok(None);
        };
        // A subquery could read an earlier row, or what its triggers have appended.
        if has_subquery(insert, rows) {
            return Ok(None);
        }

        let own_keys = info.parents.iter().filter(|it| it.key.references(&info.table));
        let referenced =
            Vec::from_iter(own_keys.flat_map(|it| positions(&info.table, &it.key.parent_columns)));
        let parents = info.parents.iter().flat_map(|it| &it.columns);
        let mut needed = Vec::from_iter(
            parents
                .chain(&referenced)
                .chain(&info.locator)
                .chain(&info.table.auto_increment)
                .copied(),
        );
        needed.sort_unstable();
        needed.dedup();
        // An error must come in its row's turn.
        let mut rows = rows.to_vec();
        match self.resolve(insert, &mut rows, &needed).await {
            Err(failure) if H::error_of(&failure).is_some() => return Ok(None),
            resolved => resolved?,
        }

        // Only the proxy's own ids of a whole statement are known without reading them.
        let generated = rows.iter().filter(|row| self.generates_id(info, row)).count();
        let generated_id = info
            .table
            .auto_increment
            .filter(|_| generated == rows.len() && server_id(info).is_none());
        let is_known = |at: &usize| !info.table.columns[*at].generated;
        if (generated > 0 && generated_id.is_none()) || !needed.iter().all(is_known) {
            return Ok(None);
        }
        let new = rows.iter().map(|row| {
            let mut known = self.checked_values(info, row)?;
            for at in referenced.iter().filter(|at| Some(**at) != generated_id) {
                known[*at] = Some(known[*at].as_ref()?.stored_in(&info.table.columns[*at])?);
            }
            info.locator
                .iter()
                .all(|at| known[*at].is_some() || Some(*at) == generated_id)
                .then_some(known)
        });
        let Some(new) = new.collect::<Option<Vec<Row>>>() else { return Ok(None) };
        if !self.has_earlier_parents(info, &new).await? {
            return Ok(None);
        }

        let write = Write::Insert { sql: insert_sql(info, false, false, &rows), generated_id };
        self.run_batch(info, change, Batch { write, old: &[], new }).await
    }

    /// Writes the rows with one statement, if that gives the same result as one at a time.
    async fn insert_together(
        &mut self,
        insert: &Insert,
        info: &TableInfo,
        rows: &mut [NewRow],
    ) -> Result<Option<Outcome>, H::Failure> {
        let mut checked: Vec<usize> = info
            .parents
            .iter()
            .flat_map(|it| it.columns.iter().copied())
            .chain(info.checked_id)
            .collect();
        checked.sort_unstable();
        let is_constrained = |at: &usize| {
            checked.contains(at) || info.children.iter().any(|it| it.columns.contains(at))
        };
        let handles_duplicates = self.ignores || insert.replaces || !insert.on_duplicate.is_empty();
        // A duplicate primary key takes precedence, even on another shard than a duplicate unique key.
        let has_two_keys = info.checked_id.is_some()
            && !insert.on_duplicate.is_empty()
            && self.unique_keys(info).len() > 1
            && rows.iter().any(|row| !self.generates_id(info, row));
        if has_two_keys
            || (info.table.depends_on_session()
                && (insert.replaces || !insert.on_duplicate.is_empty()))
            || (insert.replaces && !info.children.is_empty())
            || insert.on_duplicate.iter().any(|(at, _)| is_constrained(at))
            || (handles_duplicates && (self.returning.is_some() || !info.has_primary_key()))
        {
            return Ok(None);
        }
        // A response with rows has no insert id.
        let loses_id = self.returning.is_some() && insert.query.is_some();
        if server_id(info).is_some() && (loses_id || has_subquery(insert, rows)) {
            return Ok(None);
        }
        self.omit_server_ids(info, rows);
        self.resolve(insert, rows, &checked).await?;
        let values: Option<Vec<Row>> =
            rows.iter().map(|row| self.checked_values(info, row)).collect();
        let Some(values) = values else { return Ok(None) };
        let mut sql = insert_sql(info, insert.replaces, self.ignores, rows);
        if let Some(alias) = &insert.row_alias {
            sql.extend(format!(" AS {}", quote_identifier(alias)).bytes());
        }
        for (number, (at, value)) in insert.on_duplicate.iter().enumerate() {
            let head = if number == 0 { " ON DUPLICATE KEY UPDATE " } else { "," };
            sql.extend([format!("{head}{}=", info.quoted(*at)).as_bytes(), value].concat());
        }
        sql.extend(self.returning.iter().flat_map(|list| [b" RETURNING ", *list].concat()));
        self.host.savepoint()?;
        let mut written = self.host.write(&sql).await;
        let mut may_undo = self.skips_failed_checks.then_some(is_failed_check as fn(&_) -> _);
        if let Ok(outcome) = written {
            // The row that violates a constraint may be skipped, or update another row instead.
            may_undo = handles_duplicates.then_some(is_violation);
            written = self.check_new(info, &Vec::from_iter(&values), &[]).await.map(|()| outcome);
        }
        // Of the errors of several rows, a server reports the first row's.
        let finds_first = written.is_err()
            && !insert.has_side_effects
            && (2..=BATCH_ROWS).contains(&rows.len())
            && self.host.can_roll_back(&info.table).await;
        let is_undone = |error: &SqlError| {
            may_undo.is_some_and(|it| it(error)) || (finds_first && is_about_row(error))
        };
        self.end_attempt(written, is_undone).await
    }

    /// Inserts one row, firing its triggers. Also returns whether it got a generated id.
    async fn insert_row(
        &mut self,
        insert: &Insert,
        info: &TableInfo,
        row: &mut NewRow,
    ) -> Result<(Outcome, bool), H::Failure> {
        let is_upsert = insert.replaces || !insert.on_duplicate.is_empty();
        let may_ignore_copy = self.ignores && self.catalog.has_unowned_rows(&info.table);
        let keys = if is_upsert || may_ignore_copy { self.unique_keys(info) } else { Vec::new() };
        let mut wanted = info.used(true, RowEvent::Insert);
        wanted.extend(
            info.locator
                .iter()
                .chain(&info.table.auto_increment)
                .chain(info.parents.iter().flat_map(|it| &it.columns)),
        );
        wanted.extend(keys.iter().flatten().map(|part| part.0));
        wanted.extend(new_values_read(insert, self.settings.mode));
        if !insert.on_duplicate.is_empty() {
            // A server evaluates and checks all values, even those of a duplicate.
            wanted.extend((0..row.len()).filter(|at| row[*at].is_some()));
        }
        if self.settings.mode.is_mariadb() && !info.used(true, RowEvent::Insert).is_empty() {
            // A default reads the other columns as they are before a trigger assigns them.
            let reads_columns = |at: &usize| {
                let default = info.table.columns[*at].default.as_deref().unwrap_or_default();
                !columns_read(
                    default.as_bytes(),
                    (&info.table, &info.table.name),
                    self.settings.mode,
                )
                .is_empty()
            };
            wanted.extend((0..row.len()).filter(|at| row[*at].is_none()).filter(reads_columns));
        }
        if wanted.iter().any(|at| info.table.columns[*at].generated)
            || (server_id(info).is_some() && has_subquery(insert, std::slice::from_ref(row)))
        {
            wanted = (0..row.len()).collect();
        }
        wanted.sort_unstable();
        let mut clocks = self.defaulted_clocks(info, row);
        self.resolve(insert, std::slice::from_mut(row), &wanted).await?;
        let fired = self.fire_before_insert(info, row).await;
        if fired.as_ref().err().and_then(H::error_of).is_some() {
            self.resolve(insert, std::slice::from_mut(row), &insert.columns).await?;
            self.check_values(info, self.known(info, row), &insert.columns).await?;
        }
        let assigned = fired?;
        clocks.retain(|at| !assigned.contains(at));
        self.check_nulls(insert, row).await?;

        let mut replaced = 0;
        for is_retry in [false, true] {
            while is_upsert && let Some(old) = self.conflict(info, &keys, row, is_retry).await? {
                if !insert.replaces {
                    if !is_retry && !self.check_duplicate(info, row).await? {
                        return Ok((Outcome::default(), false));
                    }
                    return Ok((self.update_duplicate(insert, info, &old, row).await?, false));
                }
                let returning = self.returning.take();
                let deleted = self.delete(info, &[old]).await;
                self.returning = returning;
                // A server rejects the new row's values before it deletes a duplicate.
                if deleted.as_ref().err().and_then(H::error_of).is_some_and(is_violation) {
                    self.check_duplicate(info, row).await?;
                }
                replaced += deleted?;
            }
            self.host.savepoint()?;
            let done = self.write_insert(info, row, &clocks).await;
            let is_duplicate = match &done {
                Ok((outcome, _)) => outcome.is_skipped,
                Err(failure) => {
                    H::error_of(failure).is_some_and(|error| error.number == er::DUP_ENTRY)
                }
            };
            if is_duplicate && is_upsert && !is_retry {
                self.host.end_savepoint(true).await?;
                continue;
            }
            if may_ignore_copy
                && is_duplicate
                && done.is_err()
                && self.conflict(info, &keys, row, true).await?.is_none()
            {
                return Err(info.key_taken_by_copy().into());
            }
            let Some((outcome, Some(mut new))) = self.end_row(done, true).await? else { break };
            self.fire(info, (false, RowEvent::Insert), &Row::new(), &mut new).await?;
            self.return_row(info, Some(&new)).await?;
            let outcome =
                Outcome { affected: 1 + replaced, counts: Some((1, replaced)), ..outcome };
            return Ok((outcome, self.generates_id(info, row)));
        }
        Ok((Outcome::default(), false))
    }

    /// Rejects NULL for a `NOT NULL` column. Without strict mode, a statement for several rows stores
    /// the implicit default instead, and a `TIMESTAMP` may get the current time.
    async fn check_nulls(&mut self, insert: &Insert, row: &mut NewRow) -> Result<(), H::Failure> {
        let table = &insert.table;
        for (at, column) in table.columns.iter().enumerate() {
            let is_null = row[at].as_ref().is_some_and(|it| it.value == Some(Value::Null));
            if !is_null || column.nullable || column.generated || table.auto_increment == Some(at) {
                continue;
            }
            let is_timestamp = column.type_name() == "timestamp";
            if is_timestamp && self.settings.mode.is_mariadb() {
                row[at] = Some(self.current_time(column).await?.into());
            }
            // On MySQL, `explicit_defaults_for_timestamp` decides.
            if is_timestamp || self.ignores {
                continue;
            }

            let error = null_error(column);
            if insert.rows.len() == 1 || self.host.is_strict().await? {
                return Err(error.into());
            }
            self.host.warn(&error);
            row[at] = Some(Value::implicit_default(column).into());
        }
        Ok(())
    }

    /// Returns the columns that get `DEFAULT CURRENT_TIMESTAMP` and do not identify the row. MySQL must
    /// fill them itself, as it would read their text in a repeated hour as either moment.
    fn defaulted_clocks(&self, info: &TableInfo, row: &NewRow) -> Vec<usize> {
        let is_clock = |at: &usize| {
            let default = info.table.columns[*at].default.as_deref().unwrap_or_default();
            row[*at].is_none()
                && default.starts_with("CURRENT_TIMESTAMP")
                && !info.locator.contains(at)
        };
        (0..row.len()).filter(|at| !self.settings.mode.is_mariadb() && is_clock(at)).collect()
    }

    /// Returns the columns that the triggers have assigned.
    async fn fire_before_insert(
        &mut self,
        info: &TableInfo,
        row: &mut NewRow,
    ) -> Result<Vec<usize>, H::Failure> {
        let mut new = self.known(info, row);
        // MariaDB shows an explicit NULL for the id as it is, and MySQL shows 0.
        if let Some(id) = info.table.auto_increment.filter(|_| self.settings.mode.is_mariadb()) {
            new[id] = row[id].as_ref().and_then(|it| it.value.clone());
        }
        for (at, column) in info.table.columns.iter().enumerate().filter(|it| !it.1.generated) {
            let is_null =
                info.table.auto_increment != Some(at) && self.settings.mode.shows_omitted_as_null();
            new[at].get_or_insert_with(|| {
                if is_null { Value::Null } else { Value::implicit_default(column) }
            });
        }
        if info.used(true, RowEvent::Insert).iter().any(|at| info.table.columns[*at].generated) {
            self.generate(info, &mut new).await?;
        }
        let assigned = self.fire(info, (true, RowEvent::Insert), &Row::new(), &mut new).await?;
        for at in &assigned {
            row[*at] = new[*at].take().map(Expression::from);
        }
        Ok(assigned)
    }

    /// Reads a row that has just been inserted.
    pub(crate) async fn inserted_row(
        &mut self,
        info: &TableInfo,
        row: &NewRow,
        outcome: &Outcome,
    ) -> Result<Row, H::Failure> {
        let mut known = self.known(info, row);
        if let Some(id) = info.table.auto_increment.filter(|_| self.generates_id(info, row)) {
            known[id] = Some(Value::Number(outcome.insert_id.to_string()));
        }
        self.stored(info, known, &info.locator).await
    }

    /// Inserts a row and checks its constraints. Also returns the row, unless IGNORE skipped it.
    async fn write_insert(
        &mut self,
        info: &TableInfo,
        row: &NewRow,
        defaulted: &[usize],
    ) -> Result<(Outcome, Option<Row>), H::Failure> {
        let mut written = row.clone();
        defaulted.iter().for_each(|at| written[*at] = None);
        self.omit_server_ids(info, std::slice::from_mut(&mut written));
        let sql = insert_sql(info, false, self.ignores, std::slice::from_ref(&written));
        let outcome = self.host.write(&sql).await?;
        if outcome.affected == 0 {
            return Ok((outcome, None));
        }
        let generated = info.table.auto_increment.filter(|_| self.generates_id(info, row));
        let is_read =
            self.returning.is_some() || info.triggers(false, RowEvent::Insert).next().is_some();
        let new = match self.checked_values(info, row).filter(|_| !is_read) {
            Some(known) => known,
            None => self.inserted_row(info, row, &outcome).await?,
        };
        let mut checked = new.clone();
        let is_foreign = |id: &usize| info.parents.iter().any(|it| it.columns.contains(id));
        generated.iter().filter(|id| !is_foreign(id)).for_each(|id| checked[*id] = None);
        self.check_new(info, &[&checked], &[]).await?;
        Ok((outcome, Some(new)))
    }
}
