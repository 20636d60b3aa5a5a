//! Finds the row that a new one duplicates, and runs ON DUPLICATE KEY UPDATE on it.

use crate::{
    Host, Outcome, Run, Value,
    change::Assignments,
    constraints::{is_about_row, is_failed_check, null_error},
    new_row::{NewRow, insert_sql, new_rows},
    row::{Row, TableInfo, key_of},
    sql::{Expression, with_new_row},
};
use shardline_error::SqlError;
use shardline_model::{catalog::Table, details::RowEvent, er};
use shardline_programs::value::{DataType, TypedValue};
use shardline_router::{
    lexer::SqlMode,
    shared_locks::with_shared_locks,
    write_plan::positions,
    write_statement::{Insert, Sql},
};
use std::collections::BTreeMap;

/// The columns of a unique key, each with its prefix length or 0.
type UniqueKey = Vec<(usize, u32)>;

/// Returns the columns of the new row that ON DUPLICATE KEY UPDATE reads.
pub(crate) fn new_values_read(insert: &Insert, mode: SqlMode) -> impl Iterator<Item = usize> {
    let mut read = Vec::new();
    for (_, sql) in &insert.on_duplicate {
        with_new_row(sql, (&insert.table, insert.row_alias.as_deref()), mode, |at| {
            read.push(at);
            Sql::new()
        });
    }
    read.into_iter()
}

impl<H: Host> Run<'_, H> {
    /// Returns the table's unique keys, the primary key first.
    pub(crate) fn unique_keys(&self, info: &TableInfo) -> Vec<UniqueKey> {
        let table = &info.table;
        let prefixes = table.details.iter().flat_map(|it| &it.constraints.prefixes);
        let local = table.unique_keys.iter().map(|key| {
            let lengths = prefixes
                .clone()
                .find(|(name, _)| *name == key.name)
                .into_iter()
                .flat_map(|it| &it.1);
            positions(table, &key.columns)
                .into_iter()
                .zip(lengths.copied().chain(std::iter::repeat(0)))
                .collect()
        });
        let global =
            self.catalog.unique_global_indexes(table.id).filter(|index| !index.is_primary());
        let global = global.map(|index| {
            positions(table, &index.columns)
                .into_iter()
                .zip((0..).map(|at| index.part(at).prefix()))
                .collect()
        });
        local.chain(global).collect()
    }

    /// Locks the first existing row that has one of the new row's unique keys. Locking a key that
    /// does not exist would lock its gap, so only a retry locks without looking first.
    pub(crate) async fn conflict(
        &mut self,
        info: &TableInfo,
        keys: &[UniqueKey],
        row: &NewRow,
        is_retry: bool,
    ) -> Result<Option<Row>, H::Failure> {
        for condition in self.key_conditions(info, keys, row).await? {
            if (is_retry || !self.read(info, &condition, "").await?.is_empty())
                && let Some(old) = self.read(info, &condition, " FOR UPDATE").await?.pop()
            {
                return Ok(Some(old));
            }
        }
        Ok(None)
    }

    /// Returns the condition for each unique key in which the new row has no NULL.
    async fn key_conditions(
        &mut self,
        info: &TableInfo,
        keys: &[UniqueKey],
        row: &NewRow,
    ) -> Result<Vec<String>, H::Failure> {
        let mut known = self.known(info, row);
        if keys.iter().flatten().any(|part| info.table.columns[part.0].generated) {
            self.generate(info, &mut known).await?;
        }
        let mut conditions = Vec::new();
        for key in keys {
            let columns: Vec<usize> = key.iter().map(|part| part.0).collect();
            self.convert(info, &mut known, &columns).await?;
            let Some(values) = key_of(&known, &columns) else { continue };
            let equal = key.iter().zip(values).map(|((at, prefix), value)| match prefix {
                0 => format!("{}={}", info.quoted(*at), value.sql()),
                _ => format!("LEFT({},{prefix})=LEFT({},{prefix})", info.quoted(*at), value.sql()),
            });
            conditions.push(equal.collect::<Vec<_>>().join(" AND "));
        }
        Ok(conditions)
    }

    /// Returns conditions for the rows that an upsert may change, without writing any. `None` if
    /// only running it would tell.
    pub(crate) async fn upserted_rows(
        &mut self,
        insert: &Insert,
    ) -> Result<Option<Vec<String>>, H::Failure> {
        let info = self.info(&insert.table);
        let mode = self.settings.mode;
        let keys = self.unique_keys(&info);
        let mut columns = Vec::from_iter(keys.iter().flatten().map(|part| part.0));
        if columns.iter().any(|at| info.table.columns[*at].generated) {
            columns = (0..info.table.columns.len()).collect();
        }
        columns.sort_unstable();
        if insert.has_side_effects
            || info.used(true, RowEvent::Insert).iter().any(|at| columns.contains(at))
        {
            return Ok(None);
        }

        let mut rows = match &insert.query {
            Some(query) => {
                let rows = self
                    .query_new_values(&with_shared_locks(query, mode, None))
                    .await?
                    .into_iter()
                    .map(Vec::into_iter);
                new_rows(insert, rows, |value, column| value.assigned_to(column).into())?
            }
            None => {
                let rows = insert.rows.iter().map(|row| row.iter());
                new_rows(insert, rows, |sql, column| Expression::for_column(sql, column, mode))?
            }
        };
        for row in &mut rows {
            self.evaluate_in_order(insert, row).await?;
        }
        self.resolve(insert, &mut rows, &columns).await?;
        let mut conditions = Vec::new();
        for row in &rows {
            conditions.extend(self.key_conditions(&info, &keys, row).await?);
        }
        Ok(Some(conditions))
    }

    /// Has a server check the values of a row whose duplicate is locked, and keeps nothing. Returns false
    /// if IGNORE skips the row.
    pub(crate) async fn check_duplicate(
        &mut self,
        info: &TableInfo,
        row: &NewRow,
    ) -> Result<bool, H::Failure> {
        let mut row = row.clone();
        self.omit_server_ids(info, std::slice::from_mut(&mut row));
        let mut error = self.try_insert(info, &row, false).await?;
        // A value that IGNORE adjusts must not hide a failed check.
        let is_adjusted = |it: &SqlError| it.number != er::DUP_ENTRY && !is_failed_check(it);
        if self.ignores && error.as_ref().is_some_and(|it| is_adjusted(it) && is_about_row(it)) {
            error = self.try_insert(info, &row, true).await?;
        }

        let Some(error) = error.filter(|it| it.number != er::DUP_ENTRY) else { return Ok(true) };
        if is_failed_check(&error) {
            if !self.skips_failed_checks {
                return Err(error.into());
            }
            self.host.warn(&error);
            return Ok(false);
        }
        if self.ignores && is_about_row(&error) { Ok(true) } else { Err(error.into()) }
    }

    /// Inserts a row and undoes that. Returns the error, or with `ignores` the warning of a failed check.
    async fn try_insert(
        &mut self,
        info: &TableInfo,
        row: &NewRow,
        ignores: bool,
    ) -> Result<Option<SqlError>, H::Failure> {
        self.host.savepoint()?;
        let tried =
            self.host.write(&insert_sql(info, false, ignores, std::slice::from_ref(row))).await;
        let error = match tried {
            Ok(outcome) if outcome.affected == 0 => {
                outcome.warnings.into_iter().find(is_failed_check)
            }
            // The row belongs on another shard than its duplicate.
            Ok(_) if self.host.can_roll_back(&info.table).await => None,
            Ok(outcome) => {
                let written = self.inserted_row(info, row, &outcome).await?;
                self.delete_locked(info, &[&written]).await?;
                None
            }
            Err(failure) => Some(H::error_of(&failure).cloned().ok_or(failure)?),
        };
        self.host.end_savepoint(true).await?;
        Ok(error)
    }

    /// Returns SQL that reads like `VALUES(column)`. `target` is the column that gets just this value.
    async fn new_value(
        &mut self,
        table: &Table,
        at: usize,
        given: &Expression,
        target: Option<usize>,
    ) -> Result<Sql, H::Failure> {
        // A column that only gets its own new value needs no type.
        if target == Some(at) {
            return Ok(given.sql.clone());
        }
        let column = &table.columns[at];
        match (&given.value, target) {
            (Some(value), Some(target)) => {
                let typed =
                    TypedValue::of_column(value.clone(), column, self.settings.mode.is_mariadb());
                let storage = DataType::of(&table.columns[target].column_type).storage();
                if let Some(converted) = typed.converted(storage) {
                    return Ok(converted.sql().into_bytes());
                }
            }
            (Some(text @ Value::Text(_)), None) if self.host.is_document(table, column).await? => {
                return Ok(TypedValue::from(text.clone())
                    .into_document()
                    .json_argument()
                    .into_bytes());
            }
            _ => {}
        }
        Ok(self.as_stored(given, column, true).await)
    }

    /// Rejects NULL for a `NOT NULL` foreign key, before the value that replaces it can lack a parent.
    async fn check_null_keys(
        &mut self,
        info: &TableInfo,
        old: &Row,
        assignments: &mut Assignments,
    ) -> Result<(), H::Failure> {
        let columns = &info.table.columns;
        let keys = info.parents.iter().flat_map(|it| it.columns.iter().copied());
        let keys = Vec::from_iter(keys.filter(|at| !columns[*at].nullable));
        let new = self.assign(info, None, old, assignments, &keys).await?;
        let null = keys.into_iter().find(|at| new[*at] == Some(Value::Null));
        null.map_or(Ok(()), |at| Err(null_error(&columns[at]).into()))
    }

    /// Runs ON DUPLICATE KEY UPDATE on an existing row.
    pub(crate) async fn update_duplicate(
        &mut self,
        insert: &Insert,
        info: &TableInfo,
        old: &Row,
        row: &NewRow,
    ) -> Result<Outcome, H::Failure> {
        let (mode, names) =
            (self.settings.mode, (info.table.as_ref(), insert.row_alias.as_deref()));
        let mut new = self.known(info, row);
        let is_given = |at: &usize| {
            !info.table.columns[*at].generated && info.table.auto_increment != Some(*at)
        };
        for at in new_values_read(insert, mode).filter(is_given) {
            new[at].get_or_insert(Value::Null);
        }
        self.convert(info, &mut new, &Vec::from_iter(new_values_read(insert, mode))).await?;
        if new_values_read(insert, mode).any(|at| info.table.columns[at].generated) {
            self.generate(info, &mut new).await?;
        }
        let given = |at: usize| Expression::from(new[at].clone().unwrap_or(Value::Null));

        let mut assignments = Vec::new();
        for (target, sql) in &insert.on_duplicate {
            let mut values = BTreeMap::new();
            let rest = with_new_row(sql, names, mode, |at| {
                values.insert(at, given(at).sql);
                Sql::new()
            });
            for (at, sql) in &mut values {
                let target = rest.trim_ascii().is_empty().then_some(*target);
                *sql = self.new_value(&info.table, *at, &given(*at), target).await?;
            }
            let sql = with_new_row(sql, names, mode, |at| values[&at].clone());
            assignments
                .push((*target, Expression::for_column(&sql, &info.table.columns[*target], mode)));
        }
        // Unlike an UPDATE, an INSERT of one row or from a query rejects NULL in every mode.
        let rejects_null = insert.rows.len() <= 1 && !self.ignores;
        if rejects_null && info.triggers(true, RowEvent::Update).next().is_none() {
            self.check_null_keys(info, old, &mut assignments).await?;
        }
        let (done, updated) = self.update(info, (None, false), old, assignments).await?;
        let null = done.warnings.iter().find(|it| it.number == er::BAD_NULL_ERROR);
        if let Some(error) = null.filter(|_| rejects_null) {
            return Err(error.clone().into());
        }
        if done.has_failed_check() {
            return Ok(Outcome { counts: Some((1, 0)), ..Outcome::default() });
        }

        self.return_row(info, updated.as_ref()).await?;
        let changed = done.counts.unwrap_or_default().1;
        let id = info
            .table
            .auto_increment
            .and_then(|id| updated.as_ref()?[id].as_ref()?.integer())
            .filter(|_| changed > 0);
        let insert_id =
            Some(done.insert_id).filter(|it| *it > 0).or(id.map(|id| id as u64)).unwrap_or(0);
        Ok(Outcome {
            affected: done.affected + changed,
            insert_id,
            counts: Some((1, done.affected)),
            ..done
        })
    }
}
