//! Foreign key checks and referential actions, and the check of explicit AUTO_INCREMENT values.

use crate::{
    BATCH_ROWS, Host, Run, Value,
    row::{Reference, Row, TableInfo, any_key, key_of},
    sql::Expression,
};
use shardline_error::SqlError;
use shardline_model::{
    catalog::{Column, Table},
    details::ReferentialAction,
    er,
    sql::{quote_identifier, quote_qualified},
};
use shardline_programs::value::{Storage, TypedValue};
use shardline_router::write_plan::{batching::deletes_in_order, positions};
use std::collections::BTreeSet;

/// InnoDB's limit on nested referential actions, counting the statement's own change.
const DEPTH_MAX: usize = 15;

/// Whether IGNORE turns the error into a warning.
pub(crate) fn is_violation(error: &SqlError) -> bool {
    [er::DUP_ENTRY, er::ROW_IS_REFERENCED_2, er::NO_REFERENCED_ROW_2].contains(&error.number)
}

/// Whether a row's values cause the error.
pub fn is_about_row(error: &SqlError) -> bool {
    matches!(error.state, [b'2', b'2' | b'3', ..])
        || [er::WARN_DATA_TRUNCATED, er::NO_DEFAULT_FOR_FIELD, er::TRUNCATED_WRONG_VALUE_FOR_FIELD]
            .contains(&error.number)
}

pub(crate) fn is_failed_check(error: &SqlError) -> bool {
    [er::CONSTRAINT_FAILED, er::CHECK_CONSTRAINT_VIOLATED].contains(&error.number)
}

pub(crate) fn null_error(column: &Column) -> SqlError {
    SqlError::of_program(
        er::BAD_NULL_ERROR,
        b"23000",
        &format!("Column '{}' cannot be null", column.name),
    )
}

/// Returns error 1452 for a key of `child`.
pub fn no_parent(key: &shardline_model::details::ForeignKey, child: &Table) -> SqlError {
    let text = format!(
        "Cannot add or update a child row: a foreign key constraint fails ({})",
        key.describe(child)
    );
    SqlError::of_program(er::NO_REFERENCED_ROW_2, b"23000", &text)
}

fn referenced(reference: &Reference, child: &Table) -> SqlError {
    let key = reference.key.describe(child);
    let text =
        format!("Cannot delete or update a parent row: a foreign key constraint fails ({key})");
    SqlError::of_program(er::ROW_IS_REFERENCED_2, b"23000", &text)
}

/// Returns the distinct keys without NULL that the rows have in these columns.
fn keys_of(rows: &[&Row], columns: &[usize]) -> Vec<Vec<Value>> {
    let keys: BTreeSet<_> = rows.iter().filter_map(|row| key_of(row, columns)).collect();
    keys.into_iter().collect()
}

/// The condition that a string is too long for a column; `None` if it certainly fits.
fn exceeds_length(value: &Value, column: &Column) -> Option<String> {
    let length_max = match value {
        Value::Text(text) => text.chars().count(),
        Value::Binary(bytes) | Value::Encoded { bytes, .. } => bytes.len(),
        Value::Null
        | Value::Number(_)
        | Value::Json(_)
        | Value::Instant(_)
        | Value::EnumError
        | Value::Ambiguous { .. } => return None,
    };
    let is_string = ["char", "varchar", "binary", "varbinary"].contains(&column.type_name());
    let limit: usize = column.column_type.split(['(', ')']).nth(1)?.parse().ok()?;
    (is_string && length_max > limit).then(|| format!("CHAR_LENGTH({}) > {limit}", value.sql()))
}

/// Returns a foreign key's values in the `from` columns as the `to` columns have them. InnoDB compares
/// the numbers of `ENUM` and `SET` values, not their labels.
fn translated(key: &[Value], from: &[&Column], to: &[&Column]) -> Vec<Value> {
    let translate = |(value, (from, to)): (&Value, (&&Column, &&Column))| {
        let differs =
            ["enum", "set"].contains(&from.type_name()) && from.column_type != to.column_type;
        let typed = differs.then(|| TypedValue::of_column(value.clone(), from, true));
        typed.and_then(|it| it.converted(Storage::Number)).unwrap_or_else(|| value.clone())
    };
    key.iter().zip(from.iter().zip(to)).map(translate).collect()
}

fn named<'t>(table: &'t Table, names: &[String]) -> Vec<&'t Column> {
    names.iter().filter_map(|name| table.column(name)).collect()
}

/// Returns those keys of the rows that they did not have in `old`, which is empty for new rows.
fn changed_keys(rows: &[&Row], old: &[Row], columns: &[usize]) -> Vec<Vec<Value>> {
    let differs = |(at, row): &(usize, &&Row)| {
        old.get(*at).is_none_or(|old| columns.iter().any(|it| old[*it] != row[*it]))
    };
    keys_of(&Vec::from_iter(rows.iter().enumerate().filter(differs).map(|(_, row)| *row)), columns)
}

impl<H: Host> Run<'_, H> {
    /// Checks the constraints of rows that were inserted, or that were `old` before.
    pub(crate) async fn check_new(
        &mut self,
        info: &TableInfo,
        rows: &[&Row],
        old: &[Row],
    ) -> Result<(), H::Failure> {
        self.check_ids(info, rows, old).await?;
        self.check_parents(info, rows, old).await
    }

    /// Locks the parents of rows that were inserted, or that were `old` before.
    pub(crate) async fn check_parents(
        &mut self,
        info: &TableInfo,
        rows: &[&Row],
        old: &[Row],
    ) -> Result<(), H::Failure> {
        // A new primary key rewrites the row's entry in every index, for which InnoDB checks each parent again.
        let primary_key = positions(&info.table, info.table.primary_key());
        let is_rewritten =
            self.updating.len() == 1 && !changed_keys(rows, old, &primary_key).is_empty();
        for parent in &info.parents {
            let mut keys =
                changed_keys(rows, if is_rewritten { &[] } else { old }, &parent.columns);
            if old.is_empty() && rows.len() > 1 && parent.key.references(&info.table) {
                // The batch's own rows are locked already.
                let own = BTreeSet::from_iter(keys_of(
                    rows,
                    &positions(&info.table, &parent.key.parent_columns),
                ));
                keys.retain(|key| !own.contains(key));
            }
            for keys in keys.chunks(BATCH_ROWS) {
                self.lock_parents(info, parent, keys).await?;
            }
        }
        Ok(())
    }

    /// Whether each of these rows, which are not inserted yet, finds its parents in its own table: in an
    /// earlier one of them, in itself, or in a row that exists. It locks the last kind.
    pub(crate) async fn has_earlier_parents(
        &mut self,
        info: &TableInfo,
        rows: &[Row],
    ) -> Result<bool, H::Failure> {
        for parent in info.parents.iter().filter(|it| it.key.references(&info.table)) {
            let referenced = positions(&info.table, &parent.key.parent_columns);
            let (mut earlier, mut outside) = (BTreeSet::new(), BTreeSet::new());
            for row in rows {
                earlier.extend(key_of(row, &referenced));
                outside.extend(key_of(row, &parent.columns).filter(|key| !earlier.contains(key)));
            }
            if !outside.is_disjoint(&earlier) {
                return Ok(false);
            }

            for keys in Vec::from_iter(outside).chunks(BATCH_ROWS) {
                match self.lock_parents(info, parent, keys).await {
                    Err(failure) if H::error_of(&failure).is_some_and(is_violation) => {
                        return Ok(false);
                    }
                    locked => locked?,
                }
            }
        }
        Ok(true)
    }

    async fn lock_parents(
        &mut self,
        info: &TableInfo,
        parent: &Reference,
        keys: &[Vec<Value>],
    ) -> Result<(), H::Failure> {
        let missing = || no_parent(&parent.key, &info.table);
        let table = parent.other.as_ref().ok_or_else(missing)?;
        let names = &parent.key.parent_columns;
        let own = self.catalog.table(&info.table.database, &info.table.name).unwrap_or(&info.table);
        let (from, to) = (named(own, &parent.key.columns), named(table, names));
        let keys = &Vec::from_iter(keys.iter().map(|key| translated(key, &from, &to)));
        let list: Vec<String> = names.iter().map(|name| quote_identifier(name)).collect();
        let head = format!(
            "SELECT {} FROM {}",
            list.join(","),
            quote_qualified(&table.database, &table.name)
        );
        let query = |keys: &[Vec<Value>]| {
            format!("{head} WHERE {} LOCK IN SHARE MODE", any_key(names, keys))
        };
        let found: BTreeSet<_> =
            self.host.query(query(keys).as_bytes()).await?.into_iter().collect();
        if found.is_empty() {
            return Err(missing().into());
        }
        // A key that was not returned as it is may still equal one by its collation.
        for key in keys.iter().filter(|key| keys.len() > 1 && !found.contains(*key)) {
            if self.host.query(query(std::slice::from_ref(key)).as_bytes()).await?.is_empty() {
                return Err(missing().into());
            }
        }
        Ok(())
    }

    /// Fails if the explicit id that one of these rows has got is in two rows.
    pub(crate) async fn check_ids(
        &mut self,
        info: &TableInfo,
        rows: &[&Row],
        old: &[Row],
    ) -> Result<(), H::Failure> {
        let Some(column) = info.checked_id else { return Ok(()) };
        let ids = changed_keys(rows, old, &[column]);
        let ids: BTreeSet<i128> = ids.iter().flatten().filter_map(Value::integer).collect();
        let Some(highest) = ids.last() else { return Ok(()) };
        self.host.claim_ids(info.table.id, u64::try_from(*highest).unwrap_or(0)).await?;
        let mut runs: Vec<(i128, i128)> = Vec::new();
        for id in ids {
            match runs.last_mut() {
                Some((_, last)) if *last + 1 == id => *last = id,
                _ => runs.push((id, id)),
            }
        }
        let name = info.quoted(column);
        for runs in runs.chunks(BATCH_ROWS) {
            // With `=`, the planner would trust the key and stop at the first shard that has the id.
            let between =
                runs.iter().map(|(first, last)| format!("{name} BETWEEN {first} AND {last}"));
            let between = between.collect::<Vec<_>>().join(" OR ");
            let sql =
                format!("SELECT {name} FROM {} WHERE {between} LOCK IN SHARE MODE", info.name);
            let mut seen = BTreeSet::new();
            let mut found = self.host.query(sql.as_bytes()).await?.into_iter().flatten();
            if let Some(id) = found.find(|id| !seen.insert(id.clone())) {
                let mut keys = info.table.unique_keys.iter();
                let key = keys.find(|key| positions(&info.table, &key.columns) == [column]);
                let key = key.map_or("PRIMARY", |key| &key.name);
                let text = format!("Duplicate entry '{}' for key '{key}'", id.sql());
                return Err(SqlError::of_program(er::DUP_ENTRY, b"23000", &text).into());
            }
        }
        self.host.commit_after_lookup();
        Ok(())
    }

    /// Applies the ON DELETE actions for rows that were just deleted.
    pub(crate) async fn after_delete(
        &mut self,
        info: &TableInfo,
        rows: &[&Row],
    ) -> Result<(), H::Failure> {
        let outer = self.deleting.len();
        self.deleting.extend(rows.iter().map(|row| (info.table.id, (*row).clone())));
        let mut done = Ok(());
        for child in &info.children {
            if done.is_ok() {
                done = self
                    .act(child, child.key.on_delete, &keys_of(rows, &child.columns), None)
                    .await;
            }
        }
        self.deleting.truncate(outer);
        done
    }

    /// Applies the ON UPDATE actions for a row that was just updated.
    pub(crate) async fn after_update(
        &mut self,
        info: &TableInfo,
        old: &Row,
        new: &Row,
    ) -> Result<(), H::Failure> {
        for child in
            info.children.iter().filter(|it| it.columns.iter().any(|at| old[*at] != new[*at]))
        {
            let values = child.columns.iter().map(|at| new[*at].clone().unwrap_or(Value::Null));
            let keys = keys_of(&[old], &child.columns);
            let references_old_key = |row: &Row| {
                child.other.as_ref().is_some_and(|it| it.id == info.table.id)
                    && key_of(row, &positions(&info.table, &child.key.columns))
                        .is_some_and(|key| keys.contains(&key))
            };
            // InnoDB looks for children before it changes the row's own reference.
            if references_old_key(old) {
                return Err(referenced(child, &info.table).into());
            }
            if references_old_key(new) {
                return Err(no_parent(&child.key, &info.table).into());
            }
            self.act(child, child.key.on_update, &keys, Some(values.collect())).await?;
        }
        Ok(())
    }

    /// Fails if children restrict an update. InnoDB checks this before it finds a duplicate key.
    pub(crate) async fn check_restricted(
        &mut self,
        info: &TableInfo,
        old: &Row,
        new: &Row,
    ) -> Result<(), H::Failure> {
        let is_changed = |it: &&Reference| it.columns.iter().any(|at| old[*at] != new[*at]);
        for child in info.children.iter().filter(is_changed) {
            if child.key.on_update == ReferentialAction::Restrict {
                self.act(child, child.key.on_update, &keys_of(&[old], &child.columns), None)
                    .await?;
            }
        }
        Ok(())
    }

    /// Applies an action to the children of these keys, which became `new` or were deleted.
    async fn act(
        &mut self,
        reference: &Reference,
        action: ReferentialAction,
        keys: &[Vec<Value>],
        new: Option<Vec<Value>>,
    ) -> Result<(), H::Failure> {
        let Some(table) = reference.other.as_ref().filter(|_| !keys.is_empty()) else {
            return Ok(());
        };
        let parent = self.catalog.parent_of(&reference.key).unwrap_or(table);
        let (from, to) =
            (named(parent, &reference.key.parent_columns), named(table, &reference.key.columns));
        let keys = &Vec::from_iter(keys.iter().map(|key| translated(key, &from, &to)));
        let new = new.map(|key| translated(&key, &from, &to));

        let (child, condition) = (self.info(table), any_key(&reference.key.columns, keys));
        let new = match action {
            ReferentialAction::SetNull => Some(vec![Value::Null; reference.columns.len()]),
            ReferentialAction::Cascade | ReferentialAction::Restrict => new,
        };
        // InnoDB does not update a table again below an update of it.
        let is_cycle = new.is_some() && self.updating.contains(&Some(table.id));
        let is_restricted = action == ReferentialAction::Restrict || is_cycle;
        // For InnoDB, a row still references its parent until its own actions are complete.
        let columns = positions(table, &reference.key.columns);
        let mut deleting = self.deleting.iter().filter(|it| is_restricted && it.0 == table.id);
        if deleting.any(|it| key_of(&it.1, &columns).is_some_and(|key| keys.contains(&key))) {
            return Err(referenced(reference, table).into());
        }
        if is_restricted || self.updating.len() >= DEPTH_MAX {
            let sql = format!(
                "SELECT 1 FROM {} WHERE {condition} LIMIT 1 LOCK IN SHARE MODE",
                child.name
            );
            return match self.host.query(sql.as_bytes()).await?.is_empty() {
                true => Ok(()),
                false if is_restricted => Err(referenced(reference, table).into()),
                false => Err(self.too_deep(reference, table).into()),
            };
        }
        // InnoDB cuts no value, in any SQL mode.
        for (at, value) in columns.iter().zip(new.iter().flatten()) {
            let Some(is_too_long) = exceeds_length(value, &table.columns[*at]) else { continue };
            let sql = format!(
                "SELECT 1 FROM {} WHERE ({condition}) AND {is_too_long} LIMIT 1 LOCK IN SHARE MODE",
                child.name
            );
            if !self.host.query(sql.as_bytes()).await?.is_empty() {
                return Err(referenced(reference, table).into());
            }
        }
        self.changed.insert(table.id);
        self.updating.push(new.is_some().then_some(table.id));
        let done = match new {
            None => Box::pin(self.delete_children(&child, &condition)).await,
            Some(values) => {
                // An unchanged part of the key stays as the child has it.
                let assigned = columns.into_iter().zip(values).zip(&keys[0]);
                let assigned = assigned.filter(|((_, new), old)| new != *old).map(|it| it.0);
                Box::pin(self.update_without_checks(&child, &condition, assigned.collect())).await
            }
        };
        self.updating.pop();
        done.map_err(|failure| match H::error_of(&failure).map(|error| error.number) {
            Some(er::BAD_NULL_ERROR) => referenced(reference, table).into(),
            Some(er::DUP_ENTRY) => {
                let text = format!(
                    "Foreign key constraint for table '{}' would lead to a duplicate entry in table '{}'",
                    reference.key.parent_table, table.name
                );
                SqlError::of_program(1761, b"23000", &text).into()
            }
            _ => failure,
        })
    }

    fn too_deep(&self, reference: &Reference, child: &Table) -> SqlError {
        let key = reference.key.describe(child);
        let text =
            format!("Foreign key cascade delete/update exceeds max depth of {DEPTH_MAX} ({key})");
        SqlError::of_program(
            if self.settings.mode.is_mariadb() { er::GET_ERRMSG } else { er::FK_DEPTH_EXCEEDED },
            b"HY000",
            &text,
        )
    }

    async fn delete_children(
        &mut self,
        child: &TableInfo,
        condition: &str,
    ) -> Result<(), H::Failure> {
        let catalog = self.catalog;
        let delete = |condition: &str| child.delete_sql(catalog, condition);
        if child.children.is_empty() {
            return self.host.write(delete(condition).as_bytes()).await.map(drop);
        }
        let rows =
            self.read(child, condition, &format!("{} FOR UPDATE", child.key_order(""))).await?;
        let rows: Vec<&Row> = rows.iter().collect();
        let is_ordered = !child.has_primary_key() || deletes_in_order(&child.table, catalog);
        for rows in rows.chunks(if is_ordered { 1 } else { child.located_rows_max() }) {
            let sql = delete(&child.locate(rows)) + child.limit();
            if self.host.write(sql.as_bytes()).await?.affected > 0 {
                self.after_delete(child, rows).await?;
            }
        }
        Ok(())
    }

    /// A referential action ignores CHECK constraints. Only MariaDB allows one on such a column.
    async fn update_without_checks(
        &mut self,
        child: &TableInfo,
        condition: &str,
        assigned: Vec<(usize, Value)>,
    ) -> Result<(), H::Failure> {
        const CHECKS: &str = "check_constraint_checks";
        let done = self.update_children(child, condition, assigned.clone()).await;
        if !done
            .as_ref()
            .err()
            .and_then(H::error_of)
            .is_some_and(|it| it.number == er::CONSTRAINT_FAILED)
        {
            return done;
        }
        let own = self.host.replace_variable(CHECKS, Some("0".to_owned()));
        let done = self.update_children(child, condition, assigned).await;
        self.host.replace_variable(CHECKS, own);
        done
    }

    async fn update_children(
        &mut self,
        child: &TableInfo,
        condition: &str,
        assigned: Vec<(usize, Value)>,
    ) -> Result<(), H::Failure> {
        let has_times =
            assigned.iter().any(|it| child.table.columns[it.0].type_name() == "timestamp");
        let mut assignments: Vec<(usize, Expression)> =
            assigned.into_iter().map(|(at, value)| (at, value.into())).collect();
        let is_assigned = |at: &usize| assignments.iter().any(|(column, _)| column == at);
        let involved = |keys: &[Reference]| {
            keys.iter().filter(|it| it.columns.iter().any(is_assigned)).count()
        };
        let is_leaf = involved(&child.children) == 0 && involved(&child.parents) <= 1;
        // A referential action leaves ON UPDATE CURRENT_TIMESTAMP columns as they are.
        let clocks = child.table.columns.iter().enumerate().filter(|(at, column)| {
            ["datetime", "timestamp"].contains(&column.type_name())
                && !column.generated
                && !is_assigned(at)
                && !child.table.key_column_names().contains(&column.name.as_str())
        });
        let clocks: Vec<_> = clocks
            .map(|(at, _)| (at, Expression { sql: child.quoted(at).into_bytes(), value: None }))
            .collect();
        assignments.extend(clocks);
        if Box::pin(self.update_in_other_zones(child, condition, &assignments, has_times)).await? {
            return Ok(());
        }
        if is_leaf && child.has_primary_key() {
            let sql = crate::change::update_sql(child, (None, false), &assignments, condition);
            return self.host.write(&sql).await.map(drop);
        }
        self.update_each(child, condition, &assignments).await.map(drop)
    }
}
