//! Foreign keys whose columns have other collations than their parent's. With `foreign_key_checks`
//! off, MySQL allows the change of a column that leads to this, but not the creation of such a key.

use shardline_codec::definition::{ColumnSchema, TableSchema};
use shardline_ddl::inherited_collation::without_inherited_collations;
use shardline_model::sql::quote_identifier;
use shardline_syntax::ddl::ShownTable;
use std::collections::BTreeMap;

/// Such a key.
pub(super) struct MismatchedKey<'a> {
    pub(super) child: &'a TableSchema,
    /// Its line in the child's definition.
    pub(super) line: String,
    /// The columns of both tables that differ.
    columns: Vec<(&'a TableSchema, &'a ColumnSchema)>,
}

/// Splits the type of a string column into the type proper and its collation.
fn split_type(column: &ColumnSchema) -> Option<(&str, &str)> {
    column.declared_type.split_once(' ').filter(|_| column.data_type.ends_with("char"))
}

fn column<'a>(table: &'a TableSchema, name: &str) -> Option<&'a ColumnSchema> {
    table.columns.iter().find(|it| it.name.to_lowercase() == name.to_lowercase())
}

pub(super) fn find<'a>(tables: &[&'a TableSchema]) -> Vec<MismatchedKey<'a>> {
    let by_name = BTreeMap::from_iter(tables.iter().map(|it| ((&it.database, &it.name), *it)));
    let mut found = Vec::new();
    for &child in tables {
        let shown = ShownTable::parse(&child.create);
        let lines = shown.lines(|it| it.foreign_key().is_some());
        for (key, line) in shown.foreign_keys(&child.database).iter().zip(lines) {
            let Some(&parent) = by_name.get(&(&key.parent_database, &key.parent_table)) else {
                continue;
            };
            let pairs = key.columns.iter().zip(&key.parent_columns).filter_map(|(own, other)| {
                let (own, other) = (column(child, own)?, column(parent, other)?);
                (split_type(own)?.1 != split_type(other)?.1)
                    .then_some([(child, own), (parent, other)])
            });
            let columns = Vec::from_iter(pairs.flatten());
            if !columns.is_empty() {
                found.push(MismatchedKey { child, line: line.to_owned(), columns });
            }
        }
    }
    found
}

impl MismatchedKey<'_> {
    /// The statements that add it to empty tables, while the columns of both are ASCII.
    pub(super) fn statements(&self) -> Vec<String> {
        let to_ascii = self.columns.iter().filter_map(|(table, column)| {
            let (name, kind) = (quote_identifier(&column.name), split_type(column)?.0);
            let null = if column.is_nullable { "" } else { " NOT NULL" };
            Some(format!(
                "ALTER TABLE {} MODIFY {name} {kind} CHARACTER SET ascii{null}{}",
                table.qualified(),
                table.kept_defaults()
            ))
        });
        let add = format!(
            "ALTER TABLE {} ADD {}{}",
            self.child.qualified(),
            self.line,
            self.child.kept_defaults()
        );
        let back = self.columns.iter().filter_map(|(table, column)| {
            let create = without_inherited_collations(&table.create);
            let line = ShownTable::parse(&create).column_line(&column.name)?;
            Some(format!(
                "ALTER TABLE {} MODIFY {line}{}",
                table.qualified(),
                table.kept_defaults()
            ))
        });
        to_ascii.chain([add]).chain(back).collect()
    }
}
