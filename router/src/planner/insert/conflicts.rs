//! Finds the existing rows that an INSERT may conflict with, from its unique key values.

use super::{ColumnSource, Row, listed_columns, place_of, row_value, syntax};
use crate::{bind::column_index, parse::Pieces, route::Values, splice::utf8_literal};
use shardline_model::{
    catalog::{Catalog, Table},
    key::{KeyType, KeyUse, Literal},
    predicate::literal_sql,
    sql::quote_identifier,
};
use std::sync::Arc;

/// The source of each unique key value in the rows of an INSERT.
#[derive(Debug)]
pub(crate) struct ConflictKeys {
    table: Arc<Table>,
    rows: Vec<Row>,
    keys: Vec<Vec<(ColumnSource, KeyType)>>,
}

impl ConflictKeys {
    /// Locates the key values; `None` if the SQL text does not determine the conflicting rows.
    pub(crate) fn of(pieces: &Pieces<'_>, catalog: &Catalog, table: &Arc<Table>) -> Option<Self> {
        let head = syntax::head(pieces).filter(|head| !head.query)?;
        let columns = listed_columns(&head, table).ok()?;
        let (_, rows) = syntax::body(pieces, &head, columns.len())?;
        let place = |name: &String| {
            let place = place_of(table, &columns, &rows, column_index(table, name)?);
            let key_type = KeyType::of_column(&table.columns[place.column]).ok()?;
            Some((place, key_type))
        };
        let own = table.unique_keys.iter().map(|key| &key.columns);
        let over_shards = catalog.unique_global_indexes(table.id).map(|index| &index.columns);
        let keys = own.chain(over_shards).map(|names| names.iter().map(place).collect());
        let keys = keys.collect::<Option<_>>()?;
        Some(Self { table: table.clone(), rows, keys })
    }

    /// The SQL condition that matches the conflicting rows; `None` if any row may conflict.
    pub(crate) fn condition(&self, values: &Values<'_>) -> Option<String> {
        let mut terms = Vec::new();
        for row in &self.rows {
            for key in &self.keys {
                terms.extend(self.term(row, key, values)?);
            }
        }
        match terms.is_empty() {
            true => Some("FALSE".into()),
            false => Some(format!("({})", terms.join(" OR "))),
        }
    }

    /// The condition for one row and key; `Some(None)` if the key has a NULL or a generated id.
    fn term(
        &self,
        row: &Row,
        key: &[(ColumnSource, KeyType)],
        values: &Values<'_>,
    ) -> Option<Option<String>> {
        let mut equal = Vec::with_capacity(key.len());
        for (place, key_type) in key {
            let is_numbered = self.table.auto_increment == Some(place.column);
            let literal = match row_value(&self.table, row, place, values) {
                Ok(literal) => literal,
                Err(_) if is_numbered && place.position.is_none() => return Some(None),
                Err(_) => return None,
            };
            let is_new = is_numbered
                && (literal == Literal::Null
                    || (literal == Literal::Integer(0) && !values.mode.no_auto_value_on_zero));
            let column = &self.table.columns[place.column];
            if is_new || (literal == Literal::Null && column.nullable) {
                return Some(None);
            }
            let value = match (key_type, &literal) {
                // The server does the comparison, so no cached weights are needed.
                (KeyType::Collated(_, string), Literal::Text(text))
                    if (text.is_ascii() || string.collation.charset() == "utf8mb4")
                        && !text.ends_with(' ')
                        && text.chars().count() <= string.chars_max as usize =>
                {
                    utf8_literal(text.as_bytes())
                }
                _ => literal_sql(&key_type.canonical(&literal, KeyUse::Store).ok()?, key_type),
            };
            equal.push(format!("{}={value}", quote_identifier(&column.name)));
        }
        Some(Some(format!("({})", equal.join(" AND "))))
    }
}
