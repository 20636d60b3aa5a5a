//! Reading and identifying the rows of a table.

use crate::{BATCH_ROWS, Host, Run, Settings, TypedValue, Value, sql::columns_read};
use shardline_codec::ColumnCodec;
use shardline_error::SqlError;
use shardline_model::{
    catalog::{Catalog, Column, Table},
    details::{ForeignKey, RowEvent, Trigger},
    sql::{FLOAT_NEGATIVE_ZERO, quote_identifier, quote_qualified},
};
use shardline_programs::trigger::TriggerProgram;
use shardline_router::{
    lexer::SqlMode,
    plan::ExactMatch,
    write_plan::{generated_values::is_filtered_by_generated_key, positions},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum number of expressions that one query evaluates.
const EXPRESSIONS_MAX: usize = 500;

/// The values of a row, by column; `None` for those that were not read.
pub(crate) type Row = Vec<Option<Value>>;

/// A foreign key, seen from one of its tables.
pub(crate) struct Reference {
    pub(crate) key: ForeignKey,
    /// This table's columns of it.
    pub(crate) columns: Vec<usize>,
    /// The other table; `None` for a parent that does not exist.
    pub(crate) other: Option<Arc<Table>>,
}

/// What a write needs to know of one table.
pub(crate) struct TableInfo {
    pub(crate) table: Arc<Table>,
    /// The quoted, qualified name.
    pub(crate) name: String,
    /// The columns that identify and route a row: all of them if there is no primary key.
    pub(crate) locator: Vec<usize>,
    /// The columns that rows are read with.
    pub(crate) needed: Vec<usize>,
    /// The key columns that are read with a number too, as their text may denote several values.
    ambiguous: Vec<usize>,
    /// The key columns whose invalid dates the servers do not compare with a literal.
    rejected_dates: Vec<usize>,
    mode: SqlMode,
    /// The foreign keys to enforce: its own, and those that reference it.
    pub(crate) parents: Vec<Reference>,
    pub(crate) children: Vec<Reference>,
    /// The AUTO_INCREMENT column, if its explicit values must be checked across shards.
    pub(crate) checked_id: Option<usize>,
    programs: Vec<TriggerProgram>,
}

/// Returns a row's values of some columns; `None` if one is NULL or unknown.
pub(crate) fn key_of(row: &Row, columns: &[usize]) -> Option<Vec<Value>> {
    columns.iter().map(|at| row[*at].clone().filter(|value| *value != Value::Null)).collect()
}

/// Builds the condition that the columns have one of these keys.
pub(crate) fn any_key<N: AsRef<str>>(columns: &[N], keys: &[Vec<Value>]) -> String {
    if let [column] = columns
        && !keys.iter().flatten().any(Value::is_ambiguous)
    {
        let values: Vec<String> = keys.iter().flatten().map(Value::sql).collect();
        return format!("{} IN ({})", quote_identifier(column.as_ref()), values.join(","));
    }
    let one = |key: &Vec<Value>| {
        let equal = |(name, value): (&N, &Value)| value.condition(&quote_identifier(name.as_ref()));
        format!("({})", columns.iter().zip(key).map(equal).collect::<Vec<_>>().join(" AND "))
    };
    keys.iter().map(one).collect::<Vec<_>>().join(" OR ")
}

impl TableInfo {
    pub(crate) fn of(table: &Arc<Table>, catalog: &Catalog, settings: Settings) -> Self {
        let (mut parents, mut children) = (Vec::new(), Vec::new());
        if settings.checks_foreign_keys {
            parents.extend(table.foreign_keys().iter().map(|key| Reference {
                key: key.clone(),
                columns: positions(table, &key.columns),
                other: catalog.parent_of(key).cloned(),
            }));
            children.extend(catalog.children_of(table).into_iter().map(|(child, key)| Reference {
                key: key.clone(),
                columns: positions(table, &key.parent_columns),
                other: Some(child.clone()),
            }));
        }
        let is_stored = |at: &usize| !table.columns[*at].generated;
        let mut locator = positions(table, table.primary_key());
        match locator.is_empty() {
            true => locator.extend((0..table.columns.len()).filter(is_stored)),
            false => {
                let others = positions(table, &table.key_column_names()).into_iter();
                locator.extend(
                    others.filter(|at| is_stored(at) && !locator.contains(at)).collect::<Vec<_>>(),
                );
            }
        }
        let compile = |trigger: &Trigger| TriggerProgram::of(trigger, table, settings.mode);
        let programs: Vec<_> = table.triggers().iter().map(compile).collect();
        let mut needed: BTreeSet<usize> =
            locator.iter().copied().chain(table.auto_increment).collect();
        needed.extend(parents.iter().chain(&children).flat_map(|it| &it.columns));
        let keys_of_type = |types: [&str; 3]| -> Vec<usize> {
            let has_type = |at: &usize| types.contains(&table.columns[*at].type_name());
            needed.iter().copied().filter(has_type).collect()
        };
        let mut ambiguous = keys_of_type(["timestamp", "enum", "set"]);
        let mut rejected_dates = keys_of_type(["date", "datetime", "timestamp"]);
        rejected_dates.retain(|_| !settings.mode.is_mariadb());

        // MariaDB's values carry their Unix time already.
        for program in
            programs.iter().filter(|it| !settings.mode.is_mariadb() && it.reads_unix_time())
        {
            for at in program.variables.iter().map(|it| it.column) {
                if table.columns[at].type_name() == "timestamp" && !ambiguous.contains(&at) {
                    ambiguous.push(at);
                }
            }
        }

        needed.extend(programs.iter().flat_map(|it| &it.variables).map(|it| it.column));
        let mut variables = programs.iter().flat_map(|it| &it.variables);
        if variables.any(|it| it.is_new && table.columns[it.column].generated) {
            needed.extend((0..table.columns.len()).filter(is_stored));
        }
        Self {
            name: quote_qualified(&table.database, &table.name),
            needed: needed.into_iter().collect(),
            checked_id: table
                .auto_increment
                .filter(|_| settings.checks_ids && table.relies_on_generated_ids()),
            table: table.clone(),
            locator,
            ambiguous,
            rejected_dates,
            mode: settings.mode,
            parents,
            children,
            programs,
        }
    }

    pub(crate) fn has_primary_key(&self) -> bool {
        !self.table.primary_key().is_empty()
    }

    /// Returns the clause that limits a write to one of several equal rows.
    pub(crate) fn limit(&self) -> &'static str {
        if self.has_primary_key() { "" } else { " LIMIT 1" }
    }

    /// Returns the triggers with this timing, in the order in which they fire.
    pub(crate) fn triggers(
        &self,
        is_before: bool,
        event: RowEvent,
    ) -> impl Iterator<Item = (&Trigger, &TriggerProgram)> {
        let all = self.table.triggers().iter().zip(&self.programs);
        all.filter(move |(trigger, _)| trigger.is_before == is_before && trigger.event == event)
    }

    /// Returns the trigger at this position of the table's.
    pub(crate) fn trigger_at(&self, position: usize) -> (&Trigger, &TriggerProgram) {
        (&self.table.triggers()[position], &self.programs[position])
    }

    /// How many rows one [condition](Self::locate) may name.
    pub(crate) fn located_rows_max(&self) -> usize {
        if self.listed_column().is_some() { BATCH_ROWS } else { BATCH_ROWS / 5 }
    }

    /// The locator, if it is one column whose values can stand in an IN list.
    fn listed_column(&self) -> Option<usize> {
        let [at] = self.locator[..] else { return None };
        (self.has_primary_key() && self.table.columns[at].type_name().ends_with("int"))
            .then_some(at)
    }

    pub(crate) fn has_triggers(&self, event: RowEvent) -> bool {
        self.table.triggers().iter().any(|trigger| trigger.event == event)
    }

    /// Returns the columns of the new row that the BEFORE or the AFTER triggers use.
    pub(crate) fn used(&self, is_before: bool, event: RowEvent) -> Vec<usize> {
        let variables = self.triggers(is_before, event).flat_map(|(_, program)| &program.variables);
        variables.filter(|it| it.is_new).map(|it| it.column).collect()
    }

    pub(crate) fn references_itself(&self) -> bool {
        self.parents.iter().any(|parent| parent.key.references(&self.table))
    }

    pub(crate) fn quoted(&self, column: usize) -> String {
        quote_identifier(&self.table.columns[column].name)
    }

    /// Returns the select list of the needed columns, whose text converts back exactly.
    pub(crate) fn select_list(&self, prefix: &str) -> String {
        let read = |at: &usize| {
            let column = &self.table.columns[*at];
            let name = format!("{prefix}{}", self.quoted(*at));
            match ColumnCodec::of_type(
                &column.column_type,
                column.collation.as_deref().unwrap_or_default(),
            ) {
                // Routes and triggers need the names of members, and their numbers follow from those.
                Some(ColumnCodec::Ordinal | ColumnCodec::Set | ColumnCodec::Json) | None => name,
                Some(codec) => codec.select(&name),
            }
        };
        let identity = |at: &usize| {
            let name = format!("{prefix}{}", self.quoted(*at));
            match self.table.columns[*at].type_name() {
                "timestamp" => ExactMatch::select_instant(&name),
                _ => format!("CAST({name} AS UNSIGNED)"),
            }
        };
        let identities = self.ambiguous.iter().map(identity);
        self.needed.iter().map(read).chain(identities).collect::<Vec<_>>().join(",")
    }

    /// Takes the values of [`Self::select_list`] from a result row.
    pub(crate) fn row(&self, values: &mut impl Iterator<Item = Value>) -> Row {
        let mut row = vec![None; self.table.columns.len()];
        let ambiguous = |printed: Value, exact| Value::Ambiguous { printed: printed.into(), exact };
        for (at, value) in self.needed.iter().zip(values.by_ref()) {
            row[*at] = Some(match (value, self.table.columns[*at].collation.as_deref()) {
                (Value::Binary(bytes), Some(collation)) if collation != "binary" => {
                    Value::of_bytes(collation, &bytes).for_mode(self.mode)
                }
                (Value::Number(text), _)
                    if text == FLOAT_NEGATIVE_ZERO
                        && self.table.columns[*at].type_name() == "float" =>
                {
                    Value::negative_zero()
                }
                (Value::Text(text), _) if self.rejected_dates.contains(at) => {
                    match ExactMatch::of_date(text.as_bytes()) {
                        Some(exact) => ambiguous(Value::Text(text), exact),
                        None => Value::Text(text),
                    }
                }
                (value, _) => value,
            });
        }

        for (at, identity) in self.ambiguous.iter().zip(values) {
            let (column, Value::Number(number)) = (&self.table.columns[*at], identity) else {
                continue;
            };
            let exact = match column.type_name() {
                "timestamp" => ExactMatch::of_timestamp(number.as_bytes()),
                _ if number == "0" || column.column_type.contains("''") => {
                    number.parse().ok().map(ExactMatch::Member)
                }
                _ => None,
            };
            if let Some(exact) =
                exact.filter(|_| !matches!(row[*at], Some(Value::Instant(_) | Value::EnumError)))
            {
                row[*at] = row[*at].take().map(|printed| ambiguous(printed, exact));
            }
        }
        row
    }

    /// Builds the condition that matches these rows.
    pub(crate) fn locate(&self, rows: &[&Row]) -> String {
        if let Some(at) = self.listed_column().filter(|_| rows.len() > 1)
            && let Some(keys) =
                rows.iter().map(|row| key_of(row, &[at])).collect::<Option<Vec<_>>>()
        {
            return any_key(&[&self.table.columns[at].name], &keys);
        }

        let equal = |(at, value): (usize, &Value)| {
            let (name, column) = (self.quoted(at), &self.table.columns[at]);
            match value {
                Value::Null => format!("{name}<=>NULL"),
                Value::Text(text) if column.type_name() == "json" => {
                    format!("{name}={}", Value::Json(text.clone()).sql())
                }
                // Rows that are equal only by collation are different rows.
                Value::Text(text) if !self.has_primary_key() && column.collation.is_some() => {
                    let bytes = Value::Binary(text.clone().into_bytes()).sql();
                    format!(
                        "{name}={} AND CAST(CONVERT({name} USING utf8mb4) AS BINARY)={bytes}",
                        value.sql()
                    )
                }
                Value::Encoded { .. } if !self.has_primary_key() => {
                    let literal = value.sql();
                    format!("{name}={literal} AND CAST({name} AS BINARY)=CAST({literal} AS BINARY)")
                }
                _ => value.condition(&name),
            }
        };
        let one = |row: &&Row| {
            let known = self.locator.iter().filter_map(|at| Some((*at, row[*at].as_ref()?)));
            format!("({})", known.map(equal).collect::<Vec<_>>().join(" AND "))
        };
        rows.iter().map(one).collect::<Vec<_>>().join(" OR ")
    }

    /// Deletes the rows that match. In the multiple-table form, MariaDB tests stored generated values.
    pub(crate) fn delete_sql(&self, catalog: &Catalog, condition: &str) -> String {
        match self.has_primary_key() && is_filtered_by_generated_key(&self.table, catalog) {
            true => format!("DELETE {0} FROM {0} WHERE {condition}", self.name),
            false => format!("DELETE FROM {} WHERE {condition}", self.name),
        }
    }

    /// The error for a duplicate that IGNORE must not skip, because it is only a shard's unowned row.
    pub(crate) fn key_taken_by_copy(&self) -> SqlError {
        SqlError::internal(format!(
            "a key of '{}' is still taken by a copy that a move has made; retry the transaction, \
             or wait for the job",
            self.table.name
        ))
    }

    /// The error for a locked row that a statement has not found again.
    pub(crate) fn row_not_found(&self) -> SqlError {
        SqlError::internal(format!(
            "a locked row of '{}' was not found again by its key; retry the statement",
            self.table.name
        ))
    }

    /// Approximates [`Self::key_order`]: it does not know collations.
    pub(crate) fn sort_key(&self, row: &Row) -> Vec<(Option<i128>, Value)> {
        let part = |at: usize| match row[at].as_ref().map_or(&Value::Null, Value::printed) {
            Value::Number(text) => {
                (text.split('.').next().and_then(|it| it.parse().ok()), Value::Number(text.clone()))
            }
            Value::Text(text) => (None, Value::Text(text.to_uppercase())),
            other => (None, other.clone()),
        };
        positions(&self.table, self.table.primary_key()).into_iter().map(part).collect()
    }

    /// Returns ` ORDER BY` and the primary key, the order in which a server scans the table.
    pub(crate) fn key_order(&self, prefix: &str) -> String {
        let names = self
            .table
            .primary_key()
            .iter()
            .map(|name| format!("{prefix}{}", quote_identifier(name)));
        let names: Vec<String> = names.collect();
        if names.is_empty() { String::new() } else { format!(" ORDER BY {}", names.join(",")) }
    }
}

impl<H: Host> Run<'_, H> {
    /// Reads the rows that match a condition. `end` follows it.
    pub(crate) async fn read(
        &mut self,
        info: &TableInfo,
        condition: &str,
        end: &str,
    ) -> Result<Vec<Row>, H::Failure> {
        let sql =
            format!("SELECT {} FROM {} WHERE {condition}{end}", info.select_list(""), info.name);
        let rows = self.host.query(sql.as_bytes()).await?;
        Ok(rows.into_iter().map(|values| info.row(&mut values.into_iter())).collect())
    }

    /// Reads a row again; `None` if it is gone.
    pub(crate) async fn reread(
        &mut self,
        info: &TableInfo,
        row: &Row,
    ) -> Result<Option<Row>, H::Failure> {
        let end = format!("{} FOR UPDATE", info.limit());
        Ok(self.read(info, &info.locate(&[row]), &end).await?.pop())
    }

    /// Reads rows again that are locked, or have just been written, and returns them in the same order.
    pub(crate) async fn reread_all(
        &mut self,
        info: &TableInfo,
        rows: &[Row],
    ) -> Result<Vec<Row>, H::Failure> {
        let mut all = Vec::with_capacity(rows.len());
        for rows in rows.chunks(info.located_rows_max()) {
            // A scan of another index would lock other rows too.
            let (items, condition) = (info.select_list(""), info.locate(&Vec::from_iter(rows)));
            let sql = format!(
                "SELECT {items} FROM {} FORCE INDEX (PRIMARY) WHERE {condition} FOR UPDATE",
                info.name
            );
            let found = self
                .host
                .query(sql.as_bytes())
                .await?
                .into_iter()
                .map(|it| info.row(&mut it.into_iter()));
            let mut found = BTreeMap::from_iter(
                found.filter_map(|row| Some((key_of(&row, &info.locator)?, row))),
            );

            for row in rows {
                // The server may print a key in another form.
                let current = match key_of(row, &info.locator).and_then(|key| found.remove(&key)) {
                    Some(current) => Some(current),
                    None => self.reread(info, row).await?,
                };
                all.push(current.ok_or_else(|| info.row_not_found())?);
            }
        }
        Ok(all)
    }

    /// Returns a row as it was stored, given the values of its locator, of which some were `assigned`.
    pub(crate) async fn stored(
        &mut self,
        info: &TableInfo,
        mut row: Row,
        assigned: &[usize],
    ) -> Result<Row, H::Failure> {
        self.convert(info, &mut row, assigned).await?;
        match self.reread(info, &row).await? {
            Some(stored) => Ok(stored),
            None if !info.has_primary_key() => Ok(row),
            None => Err(SqlError::not_supported(
                format!(
                    "cannot find the row just written to '{}' to check its foreign keys and fire its \
                     triggers, because the server converted a key value",
                    info.table.name
                ),
                "give the key columns values of their own types",
            )
            .into()),
        }
    }

    /// Converts some of a row's new values to their columns' types, or fails as the statement would.
    pub(crate) async fn convert(
        &mut self,
        info: &TableInfo,
        row: &mut Row,
        columns: &[usize],
    ) -> Result<(), H::Failure> {
        for at in columns {
            let Some(value) = row[*at].take() else { continue };
            let column = &info.table.columns[*at];
            row[*at] = Some(self.convert_value(value, column, self.ignores).await?);
        }
        Ok(())
    }

    /// Fails if one of these values does not fit its column. A server finds that before a trigger can fail.
    pub(crate) async fn check_values(
        &mut self,
        info: &TableInfo,
        mut row: Row,
        columns: &[usize],
    ) -> Result<(), H::Failure> {
        let copies = self.host.invalid_copies();
        let is_new = |at: &usize| !copies.has(&info.table.columns[*at]);
        let columns = Vec::from_iter(columns.iter().copied().filter(is_new));
        self.convert(info, &mut row, &columns).await
    }

    /// Returns what a column stores for a value. With `is_lenient`, one that does not fit is adjusted.
    pub(crate) async fn convert_value(
        &mut self,
        value: Value,
        column: &Column,
        is_lenient: bool,
    ) -> Result<Value, H::Failure> {
        match value.stored_in(column).filter(|it| !it.may_exceed_charset(column)) {
            Some(stored) => Ok(stored),
            None if value == Value::Null => Ok(Value::implicit_default(column)),
            // MySQL may not read a document that it has printed as the same one.
            None if column.type_name() == "json" => Ok(value),
            None => self.host.convert(value, column, is_lenient).await,
        }
    }

    /// Computes a new row's generated columns from its other values.
    pub(crate) async fn generate(
        &mut self,
        info: &TableInfo,
        row: &mut Row,
    ) -> Result<(), H::Failure> {
        let table = &info.table;
        let mode = SqlMode { no_backslash_escapes: false, utf8: true, ..self.settings.mode };
        for (name, expression) in table.details.iter().flat_map(|it| &it.constraints.generated) {
            let Some(at) = table.column_index(name) else { continue };
            let names = (&**table, table.name.as_str());
            let mut inputs = BTreeMap::new();
            for input in columns_read(expression.as_bytes(), names, mode) {
                let value = row[input].as_ref().map_or(&Value::Null, Value::printed).clone();
                inputs.insert(input, self.convert_value(value, &table.columns[input], true).await?);
            }

            let value = |at: usize| inputs.get(&at).cloned().map(Into::into);
            let sql = self
                .after_assignments(expression.as_bytes(), (table, &table.name, mode), value, true)
                .await;
            // A BEFORE trigger may yet replace a divisor of zero.
            let sql = [b"SELECT ", &self.unrounded(sql, &table.columns[at]).await[..]].concat();
            let value = self.host.query_exactly(&sql).await?.into_iter().flatten().next();
            let value = value.map_or(Value::Null, |it| it.assigned_to(&table.columns[at]));
            row[at] = Some(self.convert_value(value, &table.columns[at], true).await?);
        }
        Ok(())
    }

    /// Evaluates expressions. `from` is empty, or a FROM clause that selects one row.
    pub(crate) async fn evaluate(
        &mut self,
        expressions: &[Vec<u8>],
        from: &str,
    ) -> Result<Vec<TypedValue>, H::Failure> {
        let mut values = Vec::with_capacity(expressions.len());
        for chunk in expressions.chunks(EXPRESSIONS_MAX) {
            let sql = [b"SELECT ", &chunk.join(&b',')[..], from.as_bytes()].concat();
            let row =
                self.query_new_values(&sql).await?.pop().filter(|row| row.len() == chunk.len());
            values
                .extend(row.ok_or_else(|| SqlError::internal("an expression returned no value"))?);
        }
        Ok(values)
    }
}
