//! Translates one row change into its undo statement.

use super::{
    RowReport, SqlType, UndoError, UndoStatement,
    definition::{ColumnDefinition, Generated, TableDefinition},
    expression::{self, ExpressionError},
    long_values::{LONG_BYTES, LongValues},
};
use crate::{
    literal,
    rows::{ChangeKind, Row},
    table_map::TableMap,
    transaction::RowChange,
    value::Value,
};
use std::{collections::HashMap, rc::Rc, sync::Arc};

/// Name prefixes of the hidden columns that servers add for hash and functional indexes.
const HIDDEN_PREFIXES: [&str; 2] = ["DB_ROW_HASH_", "!hidden!"];

/// A cache that matches each table map of a transaction with its definition once.
pub(super) struct MappedTableCache<'a, 'f> {
    definition: &'f dyn Fn(&str, &str) -> Option<&'a TableDefinition>,
    known: HashMap<*const TableMap, Rc<MappedTable<'a>>>,
}

/// A table definition, with the index of each of its columns in the row images.
#[derive(Clone)]
pub(super) struct MappedTable<'a> {
    definition: &'a TableDefinition,
    /// `None` for virtual generated columns, which are ignored.
    places: Vec<Option<usize>>,
    /// Keeps the table map alive, because its address is the cache key.
    _map: Arc<TableMap>,
    /// The long values of the change at hand.
    long: LongValues,
}

impl<'a, 'f> MappedTableCache<'a, 'f> {
    pub(super) fn new(definition: &'f dyn Fn(&str, &str) -> Option<&'a TableDefinition>) -> Self {
        Self { definition, known: HashMap::new() }
    }

    /// Returns the table of `change`, for statements about that change.
    pub(super) fn of(&mut self, change: &RowChange) -> Result<Rc<MappedTable<'a>>, UndoError> {
        let mut table = self.table(&change.table)?;
        if let Some(long) = LongValues::of(change) {
            Rc::make_mut(&mut table).long = long;
        }
        Ok(table)
    }

    fn table(&mut self, map: &Arc<TableMap>) -> Result<Rc<MappedTable<'a>>, UndoError> {
        if let Some(found) = self.known.get(&Arc::as_ptr(map)) {
            return Ok(Rc::clone(found));
        }
        let definition = (self.definition)(&map.database, &map.table)
            .ok_or_else(|| UndoError::NoDefinition { table: map.full_name() })?;
        definition.check()?;
        let places = map_columns(definition, map)?.into_iter().zip(&definition.columns);
        let places = places
            .map(|(place, column)| place.filter(|_| column.generated != Generated::Virtual))
            .collect();
        let matched = Rc::new(MappedTable {
            definition,
            places,
            _map: Arc::clone(map),
            long: LongValues::default(),
        });
        self.known.insert(Arc::as_ptr(map), Rc::clone(&matched));
        Ok(matched)
    }
}

/// Locates each definition column in the table map, by name if logged, otherwise by position.
pub(super) fn map_columns(
    definition: &TableDefinition,
    map: &TableMap,
) -> Result<Vec<Option<usize>>, UndoError> {
    let altered = |difference: String| UndoError::Altered { table: map.full_name(), difference };
    let mut logged: HashMap<&str, usize> = HashMap::new();
    let named = map.columns.iter().all(|column| column.name.is_some());
    for (place, column) in map.columns.iter().enumerate() {
        let Some(name) = column.name.as_deref() else { continue };
        let may_be_hidden = HIDDEN_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        if !may_be_hidden || definition.columns.iter().any(|column| column.name == name) {
            logged.insert(name, place);
        }
    }
    if !named && map.columns.len() != definition.columns.len() {
        let (was, is) = (map.columns.len(), definition.columns.len());
        return Err(altered(format!("the column count changed from {was} to {is}")));
    }
    let mut places = Vec::with_capacity(definition.columns.len());
    for (place, column) in definition.columns.iter().enumerate() {
        let found = if named { logged.remove(column.name.as_str()) } else { Some(place) };
        let fits =
            |at: &usize| map.columns.get(*at).is_some_and(|logged| column.kind.fits(logged.kind));
        if column.generated == Generated::Virtual {
            places.push(found.filter(fits));
            continue;
        }
        let found = found.ok_or_else(|| altered(format!("column {} was added", column.name)))?;
        if !fits(&found) {
            return Err(altered(format!("column {} changed type", column.name)));
        }
        places.push(Some(found));
    }
    match logged.keys().min().filter(|_| named) {
        Some(gone) => Err(altered(format!("column {gone} was dropped"))),
        None => Ok(places),
    }
}

/// A row's non-virtual columns with their normalized values.
type NormalizedRow<'a> = Vec<(&'a ColumnDefinition, Value)>;

impl<'a> MappedTable<'a> {
    pub(super) fn undo(
        &self,
        place: usize,
        change: &RowChange,
    ) -> Result<Option<UndoStatement>, UndoError> {
        let (sql, verify) = match change.kind {
            ChangeKind::Insert => {
                let after = self.normalize_row(change.after.as_ref(), None)?;
                (self.delete(&after)?, None)
            }
            ChangeKind::Delete => {
                let before = self.normalize_row(change.before.as_ref(), None)?;
                (self.insert(&before)?, Some(self.count(&before)?))
            }
            ChangeKind::Update => {
                let mut before = self.normalize_row(change.before.as_ref(), None)?;
                // Columns missing from the after image are taken from the before image.
                let mut after =
                    self.normalize_row(change.after.as_ref(), change.before.as_ref())?;
                if before.len() != after.len() || before.iter().zip(&after).any(|(a, b)| a.0 != b.0)
                {
                    before.retain(|(column, _)| is_written(column));
                    after.retain(|(column, _)| is_written(column));
                }
                if same(&before, &after) {
                    return Ok(None);
                }
                (self.update(&before, &after)?, Some(self.count(&before)?))
            }
        };
        Ok(Some(UndoStatement { verify, ..self.statement(place, change, sql) }))
    }

    pub(super) fn statement(&self, place: usize, change: &RowChange, sql: String) -> UndoStatement {
        let variables = self.long.read_by(&sql);
        UndoStatement { change: place, kind: change.kind, variables, sql, verify: None }
    }

    fn normalize_row(
        &self,
        row: Option<&Row>,
        behind: Option<&Row>,
    ) -> Result<NormalizedRow<'a>, UndoError> {
        let columns = self.definition.columns.iter().zip(&self.places);
        columns
            .filter_map(|(column, place)| place.map(|place| (column, place)))
            // MariaDB 11.8 omits stored generated columns from some images.
            .filter(|(column, place)| {
                is_written(column)
                    || row.is_some_and(|row| matches!(row.get(*place), Some(Some(_))))
            })
            .map(|(column, place)| {
                let of = |row: Option<&Row>| row.and_then(|row| row.get(place)?.clone());
                let value = of(row).or_else(|| of(behind));
                let value = value.ok_or_else(|| UndoError::PartialImage {
                    table: self.definition.full_name(),
                    column: column.name.clone(),
                })?;
                let value = expression::normalize(&value, &column.kind);
                Ok((column, value.map_err(|unfit| self.unfit(column, unfit))?))
            })
            .collect()
    }

    fn table(&self) -> String {
        let (database, table) = (&self.definition.database, &self.definition.table);
        format!("{}.{}", literal::quote_identifier(database), literal::quote_identifier(table))
    }

    fn delete(&self, row: &NormalizedRow<'a>) -> Result<String, UndoError> {
        Ok(format!("DELETE FROM {} WHERE {}{}", self.table(), self.condition(row)?, self.limit()))
    }

    fn count(&self, row: &NormalizedRow<'a>) -> Result<String, UndoError> {
        let count = if self.limit().is_empty() { "COUNT(*)" } else { "LEAST(COUNT(*), 1)" };
        Ok(format!("SELECT {count} FROM {} WHERE {}", self.table(), self.condition(row)?))
    }

    /// Returns the clause that picks one of several equal rows.
    fn limit(&self) -> &'static str {
        if self.definition.primary_key.is_empty() { " LIMIT 1" } else { "" }
    }

    fn insert(&self, row: &NormalizedRow<'_>) -> Result<String, UndoError> {
        let (mut names, mut values, mut verb) = (Vec::new(), Vec::new(), "INSERT");
        for (column, value) in row.iter().filter(|(column, _)| is_written(column)) {
            names.push(literal::quote_identifier(&column.name));
            // Only this stores the value that ALTER TABLE gives a new spatial NOT NULL column.
            if column.kind == SqlType::Geometry
                && matches!(value, Value::Bytes(it) if it.is_empty())
            {
                verb = "INSERT IGNORE";
                values.push("NULL".to_owned());
            } else {
                values.push(self.to_sql(column, value)?);
            }
        }
        let (names, values) = (names.join(", "), values.join(", "));
        Ok(format!("{verb} INTO {} ({names}) VALUES ({values})", self.table()))
    }

    /// Builds an UPDATE that restores the changed columns and any `ON UPDATE` columns.
    fn update(
        &self,
        before: &NormalizedRow<'a>,
        after: &NormalizedRow<'a>,
    ) -> Result<String, UndoError> {
        // A write in another time zone may have changed a generated column alone, and MySQL
        // computes it again only if a column that it reads is assigned.
        let is_recomputed = (before.iter().zip(after))
            .any(|((column, old), (_, new))| !is_written(column) && !old.is_identical(new));
        let mut sets = Vec::new();
        for ((column, old), (_, new)) in before.iter().zip(after) {
            if is_written(column) && (column.on_update || !old.is_identical(new)) {
                let value = self.to_sql(column, old)?;
                sets.push(format!("{} = {value}", literal::quote_identifier(&column.name)));
            } else if is_written(column) && is_recomputed {
                sets.push(format!("{0} = {0}", literal::quote_identifier(&column.name)));
            }
        }
        let (sets, condition) = (sets.join(", "), self.condition(after)?);
        Ok(format!("UPDATE {} SET {sets} WHERE {condition}{}", self.table(), self.limit()))
    }

    pub(super) fn overwrite(&self, change: &RowChange) -> Result<Vec<String>, UndoError> {
        let mut statements = Vec::with_capacity(3);
        let mut removed = None;
        if change.after.is_some() {
            let after = self.normalize_row(change.after.as_ref(), change.before.as_ref())?;
            let key = self.key(&after)?;
            statements.push(format!("DELETE FROM {} WHERE {key}{}", self.table(), self.limit()));
            removed = Some(key);
        }
        if change.before.is_some() {
            let before = self.normalize_row(change.before.as_ref(), None)?;
            let key = self.key(&before)?;
            if removed.as_ref() != Some(&key) {
                statements.push(format!(
                    "DELETE FROM {} WHERE {key}{}",
                    self.table(),
                    self.limit()
                ));
            }
            statements.push(self.insert(&before)?);
        }
        Ok(statements)
    }

    pub(super) fn subject(&self, change: &RowChange) -> Result<RowReport, UndoError> {
        let row = match change.kind {
            ChangeKind::Delete => self.normalize_row(change.before.as_ref(), None)?,
            ChangeKind::Insert | ChangeKind::Update => {
                self.normalize_row(change.after.as_ref(), change.before.as_ref())?
            }
        };
        let is_key = |column: &ColumnDefinition| self.definition.primary_key.contains(&column.name);
        let readable = |row: &NormalizedRow<'_>, all: bool, between: &str| {
            let shown = row.iter().filter(|(column, _)| all || is_key(column));
            let pair = |(column, value): &(&ColumnDefinition, Value)| {
                format!("{}={}", column.name, expression::display_value(column, value))
            };
            shown.map(pair).collect::<Vec<_>>().join(between)
        };
        let expected = (change.kind != ChangeKind::Delete).then(|| readable(&row, true, ", "));
        let values = row.iter().map(|(column, value)| {
            let shown = expression::display_expression(column);
            match self.long.variable(value) {
                Some(_) => format!("LEFT({shown}, {LONG_BYTES})"),
                None => shown,
            }
        });
        let values = values.collect::<Vec<_>>().join(", ");
        let selection = format!("{} WHERE {}", self.table(), self.key(&row)?);
        Ok(RowReport {
            table: self.definition.full_name(),
            key: readable(&row, false, " AND "),
            expected,
            sql: format!("SELECT {values} FROM {selection} LIMIT 1"),
            selection,
            columns: row.iter().map(|(column, _)| column.name.clone()).collect(),
        })
    }

    /// Builds a predicate that matches on the primary key only, if there is one.
    fn key(&self, row: &NormalizedRow<'a>) -> Result<String, UndoError> {
        if self.definition.primary_key.is_empty() {
            return self.condition(row);
        }
        let mut conditions = Vec::with_capacity(self.definition.primary_key.len());
        for name in &self.definition.primary_key {
            let (column, value) = self.key_column(row, name)?;
            let condition = match expression::index_predicate(column, value) {
                Some(condition) => condition,
                None => expression::exact_predicate(column, value)
                    .map_err(|unfit| self.unfit(column, unfit))?,
            };
            conditions.push(condition);
        }
        Ok(conditions.join(" AND "))
    }

    fn key_column<'r>(
        &self,
        row: &'r NormalizedRow<'a>,
        name: &str,
    ) -> Result<&'r (&'a ColumnDefinition, Value), UndoError> {
        row.iter().find(|(column, _)| column.name == name).ok_or_else(|| UndoError::Altered {
            table: self.definition.full_name(),
            difference: format!("primary key column {name} is missing from the row images"),
        })
    }

    /// Builds a predicate that matches the whole row, led by index-friendly primary key terms.
    fn condition(&self, row: &NormalizedRow<'a>) -> Result<String, UndoError> {
        let mut conditions = Vec::with_capacity(row.len() + self.definition.primary_key.len());
        for name in &self.definition.primary_key {
            let (column, value) = self.key_column(row, name)?;
            conditions.extend(expression::index_predicate(column, value));
        }
        for (column, value) in row {
            let long = self.long.predicate(column, value);
            let exact = long.map_or_else(|| expression::exact_predicate(column, value), Ok);
            conditions.push(exact.map_err(|unfit| self.unfit(column, unfit))?);
        }
        Ok(conditions.join(" AND "))
    }

    fn to_sql(&self, column: &ColumnDefinition, value: &Value) -> Result<String, UndoError> {
        let long = self.long.to_sql(column, value);
        long.map_or_else(|| expression::to_sql(column, value), Ok)
            .map_err(|unfit| self.unfit(column, unfit))
    }

    fn unfit(&self, column: &ColumnDefinition, unfit: ExpressionError) -> UndoError {
        let table = self.definition.full_name();
        match unfit {
            ExpressionError::Json => UndoError::Value { table, column: column.name.clone() },
            ExpressionError::Type => UndoError::Altered {
                table,
                difference: format!("column {} changed type", column.name),
            },
        }
    }
}

fn is_written(column: &ColumnDefinition) -> bool {
    column.generated == Generated::No
}

fn same(before: &NormalizedRow<'_>, after: &NormalizedRow<'_>) -> bool {
    before.iter().zip(after).all(|((_, old), (_, new))| old.is_identical(new))
}
