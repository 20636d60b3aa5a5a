//! UPDATE and DELETE: the rows are locked and read first, then changed one at a time.

use crate::constraints::DUPLICATE;
use crate::{
    Host, Outcome, Run, TypedValue, Value, old_values,
    row::{Reference, Row, TableInfo},
    sql::{Expression, columns_read},
};
use shardline_error::SqlError;
use shardline_model::{
    details::{ReferentialAction, RowEvent},
    sql::quote_identifier,
};
use shardline_router::side_effects;
use shardline_router::write_statement::{Change, Sql, Target};
use std::collections::BTreeSet;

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
    let assign = |(at, value): &(usize, Expression)| {
        [info.quoted(*at).as_bytes(), b"=", &value.sql].concat()
    };
    let list = assignments.iter().map(assign).collect::<Vec<_>>().join(&b',');
    let head =
        format!("UPDATE {}{} SET ", if ignores { "IGNORE " } else { "" }, reference(info, alias));
    [head.as_bytes(), &list, b" WHERE ", condition.as_bytes()].concat()
}

impl<H: Host> Run<'_, H> {
    pub(crate) async fn change(
        &mut self,
        change: &Change,
        sql: &[u8],
    ) -> Result<Outcome, H::Failure> {
        if change.reads_others && self.settings.calls_functions {
            return Err(SqlError::refused(&side_effects::refusal()).into());
        }
        self.check_replayable(change).await?;
        if let Some(outcome) = self.update_at_once(change, sql).await? {
            return Ok(outcome);
        }
        let mut total = self.change_locked(change).await?;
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
            let more = self.change_locked(&Change { order_and_limit, ..change.clone() }).await?;
            total.affected += more.affected;
        }
    }

    async fn change_locked(&mut self, change: &Change) -> Result<Outcome, H::Failure> {
        let mut total = Outcome::default();
        for (target, rows) in change.targets.iter().zip(self.lock_rows(change).await?) {
            let info = self.info(&target.table);
            self.return_row(&info, None).await?;
            if target.assignments.is_empty() {
                let rows: Vec<Row> = rows.into_iter().map(|(row, _)| row).collect();
                total.affected += self.delete(&info, rows).await?;
                continue;
            }
            let fires_if_skipped = self.ignores && self.settings.mode.is_mariadb();
            let (matched, changed) = total.counts.get_or_insert_default();
            for (old, assignments) in rows {
                let Some(old) = self.current(&info, old).await? else { continue };
                let done = self
                    .update(&info, (target.alias.as_deref(), fires_if_skipped), &old, assignments)
                    .await?;
                (*matched, *changed) = (*matched + 1, *changed + done.counts.unwrap_or_default().1);
                total.affected += done.affected;
                total.insert_id = done.insert_id;
                total.last_insert_id = done.last_insert_id.or(total.last_insert_id);
            }
        }
        Ok(total)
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
            && !crate::effects::is_checked_in_order(change, self.catalog)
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
            _ => self.check_new(&info, &[&new], None).await,
        };
        // A missing parent is no error for rows that had this value before.
        let is_undone = checked
            .as_ref()
            .err()
            .and_then(H::error_of)
            .is_some_and(crate::constraints::is_violation);
        if !is_undone {
            checked?;
        }
        self.host.end_savepoint(is_undone).await?;
        Ok((!is_undone).then_some(outcome))
    }

    /// Locks each target's rows, and returns them with their assignments. Expressions are evaluated
    /// now if they may read other rows.
    async fn lock_rows(
        &mut self,
        change: &Change,
    ) -> Result<Vec<Vec<(Row, Assignments)>>, H::Failure> {
        let (mode, mut items, mut order) = (self.settings.mode, Vec::new(), String::new());
        let assignments = |target: &Target| -> Assignments {
            target
                .assignments
                .iter()
                .map(|(at, sql)| {
                    (*at, Expression::for_column(sql, &target.table.columns[*at], mode))
                })
                .collect()
        };
        let is_evaluated = |value: &Expression| {
            change.reads_others && value.value.is_none() && !value.is_default()
        };
        let mut sorts_here = false;
        for target in &change.targets {
            let info = self.info(&target.table);
            let prefix = column_prefix(&info, target);
            items.push(info.select_list(&prefix).into_bytes());
            let own = assignments(target);
            let on_old = self.on_old_row(&info, target.alias.as_deref(), &own).await?;
            items.extend(
                on_old.into_iter().zip(&own).filter(|(_, it)| is_evaluated(&it.1)).map(|it| it.0),
            );
            if change.targets.len() == 1
                && !change.order_and_limit.to_ascii_uppercase().starts_with(b"ORDER")
            {
                // To sort a join, a server would store the new values in columns of their own types,
                // which round or clip a DOUBLE.
                sorts_here =
                    change.order_and_limit.is_empty() && own.iter().any(|it| is_evaluated(&it.1));
                order = if sorts_here { String::new() } else { info.key_order(&prefix) };
            }
        }
        let sql = [
            b"SELECT ",
            &items.join(&b',')[..],
            b" FROM ",
            &change.selection,
            order.as_bytes(),
            b" ",
            &change.order_and_limit,
            b" FOR UPDATE",
        ];
        let mut found = vec![Vec::new(); change.targets.len()];
        let mut seen = BTreeSet::new();
        let templates: Vec<_> =
            change.targets.iter().map(|it| (self.info(&it.table), assignments(it))).collect();
        // MariaDB's strict mode does not apply to DELETE.
        let rows = if mode.is_mariadb() && change.targets.iter().all(|it| it.assignments.is_empty())
        {
            self.host.query_exactly(&sql.concat()).await?
        } else {
            self.query_new_values(&sql.concat()).await?
        };
        for values in rows {
            let mut values = values.into_iter();
            for ((info, template), found) in templates.iter().zip(&mut found) {
                let (row, mut assignments) = (
                    info.row(&mut values.by_ref().map(TypedValue::into_literal)),
                    template.clone(),
                );
                for (at, value) in assignments.iter_mut().filter(|it| is_evaluated(&it.1)) {
                    *value = values
                        .next()
                        .map_or(Value::Null, |it| it.assigned_to(&info.table.columns[*at]))
                        .into();
                }
                // A join may return a row several times, and an outer join may return none.
                let is_real = info.locator.iter().any(|at| row[*at] != Some(Value::Null));
                let is_first = !change.reads_others
                    || !info.has_primary_key()
                    || seen.insert((info.table.id, info.locate(&[&row])));
                if is_first && (is_real || !change.reads_others) {
                    found.push((row, assignments));
                }
            }
        }
        if sorts_here {
            found[0].sort_by_cached_key(|(row, _)| templates[0].0.sort_key(row));
        }
        Ok(found)
    }

    /// Rewrites each assignment's expression so that it can be evaluated before the UPDATE.
    async fn on_old_row(
        &mut self,
        info: &TableInfo,
        alias: Option<&str>,
        assignments: &Assignments,
    ) -> Result<Vec<Sql>, H::Failure> {
        let names = (&*info.table, alias.unwrap_or(&info.table.name), self.settings.mode);
        let (mut done, mut unrounded) = (Assignments::new(), Vec::new());
        for (at, value) in assignments {
            let column = &info.table.columns[*at];
            let mut on_old = value.clone();
            if value.is_default() {
                let default = self.default_of(&info.table, *at).await?;
                on_old = default.unwrap_or_else(|| Value::implicit_default(column).into());
            }
            if on_old.value.is_none() && !self.settings.mode.simultaneous_assignment {
                let earlier = |at| done.iter().rfind(|it| it.0 == at).map(|it| it.1.clone());
                on_old.sql =
                    self.after_assignments(&on_old.sql, names, earlier, self.ignores).await;
            }
            unrounded.push(match value.value {
                Some(_) => on_old.sql.clone(),
                None => self.unrounded(on_old.sql.clone(), column).await,
            });
            done.push((*at, on_old));
        }
        Ok(unrounded)
    }

    /// Returns a locked row as it is now, which a referential action may have changed.
    async fn current(&mut self, info: &TableInfo, row: Row) -> Result<Option<Row>, H::Failure> {
        let has_action = |it: &Reference| {
            [it.key.on_delete, it.key.on_update] != [ReferentialAction::Restrict; 2]
        };
        if self.cascaded.contains(&info.table.id)
            || (self.has_run_program && info.parents.iter().any(has_action))
        {
            return self.reread(info, &row).await;
        }
        Ok(Some(row))
    }

    /// Deletes locked rows, and returns their count.
    pub(crate) async fn delete(
        &mut self,
        info: &TableInfo,
        rows: Vec<Row>,
    ) -> Result<u64, H::Failure> {
        let is_singly =
            self.ignores || self.returning.is_some() || info.has_triggers(RowEvent::Delete);
        let mut count = 0;
        for rows in rows.chunks(if is_singly { 1 } else { self.batch_rows(info) }) {
            let mut current = Vec::new();
            for row in rows {
                current.extend(self.current(info, row.clone()).await?);
            }
            self.vanished += (rows.len() - current.len()) as u64;
            let Some(first) = current.first() else { continue };
            self.fire(info, (true, RowEvent::Delete), first, &mut Row::new()).await?;
            self.return_row(info, Some(first)).await?;
            self.host.savepoint()?;
            let done = self.write_delete(info, &current.iter().collect::<Vec<_>>()).await;
            if let Some(affected) = self.end_row(done).await? {
                count += affected;
                self.fire(info, (false, RowEvent::Delete), first, &mut Row::new()).await?;
            }
        }
        Ok(count)
    }

    async fn write_delete(&mut self, info: &TableInfo, rows: &[&Row]) -> Result<u64, H::Failure> {
        let condition = info.locate(rows);
        let sql = info.delete_sql(self.catalog, &condition) + info.limit();
        let affected = self.host.write(sql.as_bytes()).await?.affected;
        if affected < rows.len() as u64 {
            return Err(info.row_not_found().into());
        }
        self.updating = vec![None];
        self.after_delete(info, rows).await.map(|()| affected)
    }

    /// Updates a locked row, firing its triggers. With `fires_if_skipped`, AFTER triggers fire even
    /// for a row that IGNORE skips.
    pub(crate) async fn update(
        &mut self,
        info: &TableInfo,
        (alias, fires_if_skipped): (Option<&str>, bool),
        old: &Row,
        mut assignments: Assignments,
    ) -> Result<Outcome, H::Failure> {
        let mode = self.settings.mode;
        let mut used = info.used(true, RowEvent::Update);
        let generates = used.iter().any(|at| info.table.columns[*at].generated);
        for at in 0..assignments.len() {
            let reads_generated = old_values::are_read(&info.table, &assignments[at].1.sql, mode);
            if !(self.settings.calls_functions || generates || reads_generated) {
                continue;
            }
            // A later expression may use this column, and must not repeat its calls.
            let (mut earlier, wanted) = (assignments[..=at].to_vec(), [assignments[at].0]);
            self.assign(info, alias, old, &mut earlier, &wanted).await?;
            assignments[at] = earlier.swap_remove(at);
        }
        if fires_if_skipped {
            used.extend(info.used(false, RowEvent::Update));
        }
        let times = self.update_times(info, alias, old, &mut assignments).await?;
        let show_times =
            |row: &mut Row| times.iter().for_each(|(at, it)| row[*at] = Some(it.clone()));
        let mut wanted = self.assign(info, alias, old, &mut assignments, &used).await?;
        show_times(&mut wanted);
        if generates {
            self.generate(info, &mut wanted).await?;
        }
        for at in self.fire(info, (true, RowEvent::Update), old, &mut wanted).await? {
            assignments.push((at, wanted[at].clone().unwrap_or(Value::Null).into()));
        }
        self.host.savepoint()?;
        self.updating = vec![Some(info.table.id)];
        let done = self.write_update(info, (alias, self.ignores), old, assignments).await;
        let (outcome, mut new) = match self.end_row(done).await? {
            // MariaDB skips a duplicate key without a warning.
            done if fires_if_skipped
                && done.as_ref().is_none_or(|it| matches!(it.0.counts, Some((_, 0)))) =>
            {
                self.convert(info, &mut wanted, &used).await?;
                (done.map(|it| it.0).unwrap_or_default(), wanted)
            }
            Some((outcome, new)) if !(self.ignores && outcome.is_skipped) => (outcome, new),
            _ => return Ok(Outcome::default()),
        };
        if matches!(outcome.counts, Some((_, 0))) {
            show_times(&mut new);
        }
        self.fire(info, (false, RowEvent::Update), old, &mut new).await?;
        Ok(outcome)
    }

    /// Updates a locked row and enforces its constraints. Also returns the new row.
    pub(crate) async fn write_update(
        &mut self,
        info: &TableInfo,
        form: UpdateForm<'_>,
        old: &Row,
        mut assignments: Assignments,
    ) -> Result<(Outcome, Row), H::Failure> {
        let assigned = self.assign(info, form.0, old, &mut assignments, &info.locator).await?;
        let moves = info
            .table
            .sharding()
            .is_some_and(|it| it.key_columns.iter().any(|at| old[*at] != assigned[*at]));
        if moves && !info.has_primary_key() {
            let reason = format!(
                "cannot change the shard key of '{}', which has no primary key",
                info.table.name
            );
            return Err(SqlError::not_supported(reason, "add a primary key").into());
        }
        let condition = info.locate(&[old]);
        // After a reshard, an index may keep a column that is no longer part of a key.
        let is_kept = |at: &usize| {
            let mut kept = self.catalog.global_indexes_of(info.table.id).flat_map(|it| &it.kept);
            kept.any(|name| info.table.column_index(name) == Some(*at))
        };
        let assigns_key =
            assignments.iter().any(|(at, _)| info.locator.contains(at) || is_kept(at));
        self.check_generated_keys(info, &condition, assigns_key || self.ignores).await?;
        let sql = update_sql(info, form, &assignments, &(condition + info.limit()));
        let written = self.host.write(&sql).await;
        if written.as_ref().err().and_then(H::error_of).is_some_and(|it| it.number == DUPLICATE) {
            self.check_restricted(info, old, &assigned).await?;
            // The statement itself skips a duplicate of an owned row.
            if self.ignores && self.catalog.has_unowned_rows(&info.table) {
                return Err(info.key_taken_by_copy().into());
            }
        }
        let outcome = written?;
        if outcome.counts.is_some_and(|(matched, _)| matched == 0) {
            return Err(info.row_not_found().into());
        }
        if outcome.counts.is_some_and(|(_, changed)| changed == 0) {
            return Ok((outcome, old.clone()));
        }
        let changed_key = info.locator.iter().copied().filter(|at| old[*at] != assigned[*at]);
        let changed_key = Vec::from_iter(changed_key);
        let new = self.stored(info, assigned, &changed_key).await?;
        self.after_update(info, old, &new).await?;
        self.check_new(info, &[&new], Some(old)).await?;
        Ok((outcome, new))
    }

    /// Replaces the expressions for the `wanted` columns by their values. Returns the old row with
    /// the values that are known by then.
    pub(crate) async fn assign(
        &mut self,
        info: &TableInfo,
        alias: Option<&str>,
        old: &Row,
        assignments: &mut Assignments,
        wanted: &[usize],
    ) -> Result<Row, H::Failure> {
        // The literal of such a value could be another one.
        let is_kept = |(at, value): &(usize, Expression)| {
            let name = value.sql.trim_ascii();
            old[*at].as_ref().is_some_and(Value::is_ambiguous)
                && [&info.quoted(*at), &info.table.columns[*at].name]
                    .iter()
                    .any(|own| name.eq_ignore_ascii_case(own.as_bytes()))
        };
        let is_open = |it: &(usize, Expression)| {
            wanted.contains(&it.0) && it.1.value.is_none() && !is_kept(it)
        };
        let open = Vec::from_iter((0..assignments.len()).filter(|at| is_open(&assignments[*at])));

        // What they read is evaluated first, and only once: it may be random.
        let (names, mut inputs) =
            ((&*info.table, alias.unwrap_or(&info.table.name)), BTreeSet::new());
        for at in (0..assignments.len()).rev() {
            if !open.contains(&at) && !inputs.contains(&at) {
                continue;
            }
            for column in columns_read(&assignments[at].1.sql, names, self.settings.mode) {
                let latest = assignments[..at].iter().rposition(|it| it.0 == column);
                inputs.extend(latest.filter(|it| {
                    assignments[*it].1.value.is_none() && !is_kept(&assignments[*it])
                }));
            }
        }
        let rest = Vec::from_iter(open.into_iter().filter(|at| !inputs.contains(at)));
        for places in
            inputs.into_iter().map(|at| vec![at]).chain([rest]).filter(|it| !it.is_empty())
        {
            let on_old = self.on_old_row(info, alias, assignments).await?;
            let expressions = Vec::from_iter(places.iter().map(|at| on_old[*at].clone()));
            let from = format!(
                " FROM {} WHERE {}{} FOR UPDATE",
                reference(info, alias),
                info.locate(&[old]),
                info.limit()
            );
            for (at, value) in places.into_iter().zip(self.evaluate(&expressions, &from).await?) {
                assignments[at].1 =
                    value.assigned_to(&info.table.columns[assignments[at].0]).into();
            }
        }

        let mut new = old.clone();
        for (at, value) in assignments.iter().filter(|it| !is_kept(it)) {
            new[*at].clone_from(&value.value);
        }
        Ok(new)
    }
}
