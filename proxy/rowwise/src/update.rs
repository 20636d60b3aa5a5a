//! Updates one locked row: evaluates what its triggers need, fires them, and enforces its constraints.

use crate::{
    Host, Outcome, Run, Value,
    change::{Assignments, UpdateForm, locked_row, update_sql},
    row::{Row, TableInfo},
    sql::{Expression, columns_read},
};
use shardline_error::SqlError;
use shardline_model::{details::RowEvent, er};
use shardline_router::{
    write_plan::{
        batching::{reads_shared_state, sets_insert_id},
        generated_values::are_read,
    },
    write_statement::Sql,
};
use std::collections::BTreeSet;

impl<H: Host> Run<'_, H> {
    /// Updates a locked row, firing its triggers. With `fires_if_skipped`, AFTER triggers fire even
    /// for a row that IGNORE skips. Also returns the new row, if its AFTER triggers have fired.
    pub(crate) async fn update(
        &mut self,
        info: &TableInfo,
        (alias, fires_if_skipped): (Option<&str>, bool),
        old: &Row,
        mut assignments: Assignments,
    ) -> Result<(Outcome, Option<Row>), H::Failure> {
        let mode = self.settings.mode;
        let sets_id = assignments.iter().any(|it| sets_insert_id(&it.1.sql, mode));
        let mut used = info.used(true, RowEvent::Update);
        let generates = used.iter().any(|at| info.table.columns[*at].generated);
        let fires_first = info.triggers(true, RowEvent::Update).next().is_some();
        for at in 0..assignments.len() {
            let sql = &assignments[at].1.sql;
            let reads_generated = are_read(&info.table, sql, mode);
            // A server evaluates the assignments before it fires a trigger.
            let is_exposed = (fires_first || self.plan.changed_state.is_some())
                && reads_shared_state(sql, mode, self.catalog);
            if !(self.settings.calls_functions || generates || reads_generated || is_exposed) {
                continue;
            }
            // A later expression may use this column, and must not repeat its calls.
            let (mut earlier, wanted) = (assignments[..=at].to_vec(), [assignments[at].0]);
            self.assign(info, alias, old, &mut earlier, &wanted).await?;
            assignments[at] = earlier.swap_remove(at);
        }
        if fires_if_skipped {
            used.extend(info.used(false, RowEvent::Update));
            if used.iter().any(|at| info.table.columns[*at].generated) {
                used.extend(assignments.iter().map(|it| it.0));
            }
        }
        let times = self.update_times(info, alias, old, &mut assignments).await?;
        let show_times =
            |row: &mut Row| times.iter().for_each(|(at, it)| row[*at] = Some(it.clone()));
        let mut wanted = self.assign(info, alias, old, &mut assignments, &used).await?;
        show_times(&mut wanted);
        if generates {
            self.generate(info, &mut wanted).await?;
        }
        let fired = self.fire(info, (true, RowEvent::Update), old, &mut wanted).await;
        if fired.as_ref().err().and_then(H::error_of).is_some() {
            let columns = Vec::from_iter(assignments.iter().map(|it| it.0));
            let new = self.assign(info, alias, old, &mut assignments, &columns).await?;
            self.check_values(info, new, &columns).await?;
        }
        for at in fired? {
            // A statement without the trigger would reject the NULL that this replaces.
            let replaces_null = !info.table.columns[at].nullable
                && assignments.iter().any(|it| it.0 == at && it.1.value == Some(Value::Null));
            if replaces_null {
                let columns = Vec::from_iter(assignments.iter().map(|it| it.0));
                self.assign(info, alias, old, &mut assignments, &columns).await?;
            }
            // This mode allows only one assignment to a column.
            assignments.retain(|it| !(mode.simultaneous_assignment || replaces_null) || it.0 != at);
            assignments.push((at, wanted[at].clone().unwrap_or(Value::Null).into()));
        }
        let keys = self.unique_keys(info).into_iter().flatten().map(|part| part.0);
        let may_be_duplicate = keys
            .chain(info.locator.iter().copied())
            .any(|at| info.table.columns[at].generated || assignments.iter().any(|it| it.0 == at));
        // MariaDB skips a duplicate key without a warning.
        let must_change = self.ignores
            && mode.is_mariadb()
            && may_be_duplicate
            && !fires_if_skipped
            && self.changes_row(info, alias, old, &mut assignments).await?;
        let is_rejected = |it: &Outcome| {
            (it.is_skipped && !it.is_adjusted) || (must_change && matches!(it.counts, Some((_, 0))))
        };
        let may_be_skipped = |it: &Outcome| {
            matches!(it.counts, Some((_, 0))) && (may_be_duplicate || is_rejected(it))
        };

        self.host.savepoint()?;
        self.updating = vec![Some(info.table.id)];
        let done = self.write_update(info, (alias, self.ignores), old, assignments).await;
        // MariaDB's UPDATE IGNORE does not warn about a key.
        let (outcome, mut new) = match self.end_row(done, !fires_if_skipped).await? {
            Some((outcome, _)) if outcome.has_failed_check() => return Ok((outcome, None)),
            done if fires_if_skipped && done.as_ref().is_none_or(|it| may_be_skipped(&it.0)) => {
                if used.iter().any(|at| info.table.columns[*at].generated) {
                    self.generate(info, &mut wanted).await?;
                }
                self.convert(info, &mut wanted, &used).await?;
                (done.map(|it| it.0).unwrap_or_default(), wanted)
            }
            Some((outcome, new)) if !(self.ignores && is_rejected(&outcome)) => (outcome, new),
            _ => return Ok((Outcome::default(), None)),
        };
        if matches!(outcome.counts, Some((_, 0))) {
            show_times(&mut new);
        }
        self.fire(info, (false, RowEvent::Update), old, &mut new).await?;
        // A query may have evaluated LAST_INSERT_ID(expr). After a trigger, a server does not report it.
        let has_fired = fires_first || info.triggers(false, RowEvent::Update).next().is_some();
        let insert_id = match sets_id && !has_fired {
            true => outcome.last_insert_id.unwrap_or(self.host.last_insert_id()),
            false => 0,
        };
        Ok((Outcome { insert_id, ..outcome }, Some(new)))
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
        if written.as_ref().err().and_then(H::error_of).is_some_and(|it| it.number == er::DUP_ENTRY)
        {
            self.check_restricted(info, old, &assigned).await?;
            // The statement itself skips a duplicate of an owned row.
            if self.ignores && self.catalog.has_unowned_rows(&info.table) {
                return Err(info.key_taken_by_copy().into());
            }
        }
        let outcome = written?;
        if outcome.counts.is_some_and(|(matched, _)| matched == 0) && !outcome.has_failed_check() {
            return Err(info.row_not_found().into());
        }
        if outcome.counts.is_some_and(|(_, changed)| changed == 0) {
            return Ok((outcome, old.clone()));
        }
        let changed_key = info.locator.iter().copied().filter(|at| old[*at] != assigned[*at]);
        let changed_key = Vec::from_iter(changed_key);
        let new = self.stored(info, assigned, &changed_key).await?;
        self.after_update(info, old, &new).await?;
        self.check_new(info, &[&new], std::slice::from_ref(old)).await?;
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
            let from = locked_row(info, alias, old);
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

    /// Rewrites each assignment's expression so that it can be evaluated before the UPDATE.
    pub(crate) async fn on_old_row(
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
}
