//! The queries for a table's definition in `information_schema`, and the catalog's form of it.

use shardline_model::{
    catalog::{Column, UniqueKey},
    table_definition::TableDefinition,
};
use shardline_router::utf8_literal;

/// One row of a text result; None is NULL.
pub type TextRow = Vec<Option<String>>;

/// A table's definition as the catalog needs it.
#[derive(Clone, Debug, PartialEq)]
pub struct Definition {
    /// Columns in order.
    pub columns: Vec<Column>,
    /// The primary key first, then the other unique keys.
    pub unique_keys: Vec<UniqueKey>,
    /// Index of the AUTO_INCREMENT column in `columns`.
    pub auto_increment: Option<usize>,
}

impl Definition {
    /// Declares a base table with this definition.
    pub fn named(self, database: &str, table: &str) -> TableDefinition {
        TableDefinition {
            database: database.to_owned(),
            name: table.to_owned(),
            columns: self.columns,
            unique_keys: self.unique_keys,
            auto_increment: self.auto_increment,
            view: None,
            definer: None,
        }
    }
}

/// The query for a table's columns.
pub fn columns_sql(database: &str, table: &str) -> String {
    format!(
        "SELECT CONVERT(column_name USING utf8mb4), CONVERT(column_type USING utf8mb4), \
         collation_name, is_nullable, CONVERT(column_default USING utf8mb4), extra \
         FROM information_schema.columns WHERE table_schema = {} AND table_name = {} \
         ORDER BY ordinal_position",
        utf8_literal(database),
        utf8_literal(table)
    )
}

/// The query for a table's unique keys.
pub fn unique_keys_sql(database: &str, table: &str) -> String {
    format!(
        "SELECT CONVERT(index_name USING utf8mb4), CONVERT(column_name USING utf8mb4) \
         FROM information_schema.statistics \
         WHERE table_schema = {} AND table_name = {} AND non_unique = 0 \
         ORDER BY index_name <> 'PRIMARY', index_name, seq_in_index",
        utf8_literal(database),
        utf8_literal(table)
    )
}

/// The query for a database's default collation.
pub fn collation_sql(database: &str) -> String {
    format!(
        "SELECT default_collation_name FROM information_schema.schemata WHERE schema_name = {}",
        utf8_literal(database)
    )
}

/// The query for the `collation_connection` that a view was created with, in any result character set.
pub fn view_collation_sql(database: &str, view: &str) -> String {
    format!(
        "SELECT CAST(collation_connection AS BINARY) FROM information_schema.views \
         WHERE table_schema = {} AND table_name = {} LIMIT 1",
        utf8_literal(database),
        utf8_literal(view)
    )
}

/// Builds a definition from the rows of both queries; `None` if the table does not exist.
pub fn definition(columns: Vec<TextRow>, keys: Vec<TextRow>) -> Option<Definition> {
    if columns.is_empty() {
        return None;
    }
    let mut auto_increment = None;
    let mut found = Vec::with_capacity(columns.len());
    for (index, row) in columns.into_iter().enumerate() {
        let mut values = row.into_iter();
        let mut next = || values.next().flatten();
        let name = next()?;
        let column_type = next()?;
        let has_values = column_type.starts_with("enum(") || column_type.starts_with("set(");
        let column_type = if has_values { column_type } else { column_type.to_lowercase() };
        let collation = next();
        let nullable = next().is_some_and(|text| text == "YES");
        let default = next();
        let extra = next().unwrap_or_default().to_lowercase();
        if extra.contains("auto_increment") {
            auto_increment = Some(index);
        }
        let generated = extra.contains("generated") && !extra.contains("default_generated");
        let invisible = extra.contains("invisible");
        found.push(Column {
            name,
            column_type,
            collation,
            nullable,
            default,
            generated,
            invisible,
        });
    }
    let mut unique_keys: Vec<UniqueKey> = Vec::new();
    for row in keys {
        let mut values = row.into_iter();
        // A functional key part has no column name, so such a key is useless for routing.
        let (Some(name), column) = (values.next().flatten(), values.next().flatten()) else {
            continue;
        };
        let column = column.unwrap_or_default();
        match unique_keys.last_mut() {
            Some(last) if last.name == name => last.columns.push(column),
            _ => unique_keys.push(UniqueKey { name, columns: vec![column] }),
        }
    }
    Some(Definition { columns: found, unique_keys, auto_increment })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(values: &[Option<&str>]) -> TextRow {
        values.iter().map(|value| value.map(str::to_owned)).collect()
    }

    #[test]
    fn rows_become_a_definition() {
        let columns = vec![
            row(&[Some("Id"), Some("BIGINT(20)"), None, Some("NO"), None, Some("auto_increment")]),
            row(&[
                Some("name"),
                Some("varchar(10)"),
                Some("utf8mb4_bin"),
                Some("YES"),
                Some("NULL"),
                Some(""),
            ]),
            row(&[Some("g"), Some("int(11)"), None, Some("YES"), None, Some("STORED GENERATED")]),
        ];
        let keys = vec![
            row(&[Some("PRIMARY"), Some("Id")]),
            row(&[Some("u"), Some("Id")]),
            row(&[Some("u"), Some("name")]),
        ];
        let definition = definition(columns, keys).unwrap();
        assert_eq!(definition.auto_increment, Some(0));
        assert_eq!(definition.columns[0].column_type, "bigint(20)");
        assert!(definition.columns[1].nullable && !definition.columns[0].nullable);
        assert!(definition.columns[2].generated);
        assert_eq!(definition.unique_keys[1].columns, ["Id", "name"]);
    }

    #[test]
    fn no_columns_is_no_table() {
        assert_eq!(definition(Vec::new(), Vec::new()), None);
    }

    #[test]
    fn names_cannot_leave_their_quotes() {
        assert_eq!(utf8_literal("a'"), "_utf8mb4 x'6127'");
    }
}
