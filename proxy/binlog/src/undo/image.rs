//! Maps row images to a table definition, for callers that apply the rows to another table.

use super::{
    UndoError,
    definition::{ColumnDefinition, Generated, TableDefinition},
    expression, plan,
};
use crate::{rows::Row, table_map::TableMap, value::Value};

/// The index of each definition column in the row images of one table map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnMapping(Vec<Option<usize>>);

impl ColumnMapping {
    /// Locates every column. A virtual generated one may be absent.
    ///
    /// # Errors
    /// The definition differs from the one in effect when the rows were logged.
    pub fn find(definition: &TableDefinition, map: &TableMap) -> Result<Self, UndoError> {
        plan::map_columns(definition, map).map(Self)
    }

    /// Returns one value per definition column. A generated column is NULL unless its index
    /// `is_needed`, because MariaDB 11.8 omits such columns from most images.
    ///
    /// # Errors
    /// The image lacks another column, or a value does not match its column's type.
    pub fn values(
        &self,
        definition: &TableDefinition,
        row: &Row,
        is_needed: impl Fn(usize) -> bool,
    ) -> Result<Vec<Value>, UndoError> {
        let columns = definition.columns.iter().zip(&self.0).enumerate();
        let each = columns.map(|(at, (column, place))| {
            match column.generated == Generated::No || is_needed(at) {
                true => value(definition, column, *place, row),
                false => Ok(Value::Null),
            }
        });
        each.collect()
    }
}

fn value(
    definition: &TableDefinition,
    column: &ColumnDefinition,
    place: Option<usize>,
    row: &Row,
) -> Result<Value, UndoError> {
    let value = place.and_then(|place| row.get(place)?.as_ref());
    let value = value.ok_or_else(|| {
        let (table, name) = (definition.full_name(), column.name.clone());
        match column.generated {
            Generated::No => UndoError::PartialImage { table, column: name },
            _ => UndoError::GeneratedKeyNotLogged { table, column: name },
        }
    })?;
    expression::normalize(value, &column.kind).map_err(|_| unfit(definition, column))
}

/// Formats a value as byte-exact SQL for a session with the [`super::SESSION`] settings. Comparing
/// the column with the result also matches the value.
///
/// # Errors
/// The value cannot be expressed in SQL.
pub fn written(
    definition: &TableDefinition,
    column: &ColumnDefinition,
    value: &Value,
) -> Result<String, UndoError> {
    expression::to_sql(column, value).map_err(|_| unfit(definition, column))
}

/// Like [`written`], for a value as it was logged; `None` if it does not match the column's type.
pub fn logged(column: &ColumnDefinition, value: &Value) -> Option<String> {
    expression::to_sql(column, &expression::normalize(value, &column.kind).ok()?).ok()
}

/// Builds the condition for exactly these [values](ColumnMapping::values) of the columns that
/// `is_wanted`. It can use the primary key. `None` if a value cannot be expressed in SQL.
pub fn condition(
    definition: &TableDefinition,
    values: &[Value],
    is_wanted: impl Fn(&ColumnDefinition) -> bool,
) -> Option<String> {
    let mut terms = Vec::new();
    for (column, value) in definition.columns.iter().zip(values).filter(|it| is_wanted(it.0)) {
        if definition.primary_key.contains(&column.name) {
            terms.extend(expression::index_predicate(column, value));
        }
        terms.push(expression::exact_predicate(column, value).ok()?);
    }
    Some(terms.join(" AND "))
}

fn unfit(definition: &TableDefinition, column: &ColumnDefinition) -> UndoError {
    UndoError::Value { table: definition.full_name(), column: column.name.clone() }
}
