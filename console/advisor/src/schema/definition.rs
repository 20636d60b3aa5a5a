//! The parts of a table definition: columns, keys, constraints and options, and the `ALTER TABLE`
//! operations on them.

use super::{Column, ForeignKey, Index, IndexKind, Table, TableName, same_name};
use shardline_syntax::ddl::{
    self, AlterSpec, AttributeKind, DropKind, Element, ElementKind, Name, Reference,
    SYSTEM_VERSIONING, TableOption,
};

/// Maximum number of columns, of indexes and of foreign keys in one table, as in a server.
const PARTS_MAX: usize = 4_096;

/// Returns a table's name, which belongs to `database` unless it is qualified.
pub(super) fn qualify(name: &Name, database: &str) -> TableName {
    TableName {
        database: name.database.as_deref().unwrap_or(database).to_owned(),
        table: name.table.clone(),
    }
}

impl Table {
    /// Adds an element of the statement `sql`. `None` if it is malformed or there are too many.
    pub(super) fn add(&mut self, element: &Element, sql: &[u8], database: &str) -> Option<()> {
        match &element.kind {
            ElementKind::Column(column) => self.put_column(column, sql, database),
            ElementKind::Index(index) => {
                let prefixed = index.parts.iter().filter(|(_, length)| *length > 0);
                self.push_index(Index {
                    name: index.name.clone(),
                    kind: index.kind,
                    columns: index.columns().cloned().collect(),
                    prefixed: prefixed.map(|(name, _)| name.clone()).collect(),
                });
            }
            ElementKind::ForeignKey(key) => {
                self.add_foreign_key(&key.name, key.columns.clone(), &key.reference, database)
            }
            ElementKind::Check { .. }
            | ElementKind::SystemPeriod
            | ElementKind::ApplicationPeriod => {}
            ElementKind::Malformed => return None,
        }
        let most = self.columns.len().max(self.indexes.len()).max(self.foreign_keys.len());
        (most <= PARTS_MAX).then_some(())
    }

    fn push_index(&mut self, mut index: Index) {
        if index.kind == IndexKind::Primary {
            "PRIMARY".clone_into(&mut index.name);
            for column in self.columns.iter_mut().filter(|column| index.contains(&column.name)) {
                column.is_not_null = true;
            }
        } else if index.name.is_empty() {
            index.name = index.columns.first().cloned().unwrap_or_default();
        }
        self.indexes.push(index);
    }

    fn add_foreign_key(
        &mut self,
        name: &str,
        columns: Vec<String>,
        reference: &Reference,
        database: &str,
    ) {
        let (parent, parent_columns) =
            (qualify(&reference.parent, database), reference.columns.clone());
        self.foreign_keys.push(ForeignKey {
            name: name.to_owned(),
            columns,
            parent,
            parent_columns,
        });
    }

    /// Adds or replaces a column, with the keys in its definition.
    fn put_column(&mut self, declared: &ddl::Column, sql: &[u8], database: &str) {
        let column = Column::of(declared, sql);
        match self.position(&declared.name) {
            Some(position) => self.columns[position] = column,
            None => self.columns.push(column),
        }
        let columns = || vec![declared.name.clone()];
        let index =
            |kind| Index { name: String::new(), kind, columns: columns(), prefixed: Vec::new() };
        if declared.type_name == "serial" {
            self.push_index(index(IndexKind::Unique));
        }
        for attribute in &declared.attributes {
            match &attribute.kind {
                AttributeKind::Unique => self.push_index(index(IndexKind::Unique)),
                AttributeKind::PrimaryKey => self.push_index(index(IndexKind::Primary)),
                AttributeKind::References(it) => self.add_foreign_key("", columns(), it, database),
                AttributeKind::Versioned => self.is_system_versioned = true,
                _ => {}
            }
        }
    }

    fn rename_column(&mut self, old: &str, new: &str) {
        let columns = self.columns.iter_mut().map(|column| &mut column.name);
        let indexed = self.indexes.iter_mut();
        let indexed = indexed.flat_map(|index| index.columns.iter_mut().chain(&mut index.prefixed));
        let referring = self.foreign_keys.iter_mut().flat_map(|key| &mut key.columns);
        for name in columns.chain(indexed).chain(referring).filter(|name| same_name(name, old)) {
            new.clone_into(name);
        }
    }

    pub(super) fn set_option(&mut self, TableOption { name, value, .. }: &TableOption) {
        match name.as_str() {
            "ENGINE" | "TYPE" => self.engine = Some(value.clone()),
            "AUTO_INCREMENT" => self.next_id = value.parse().ok(),
            "CHARSET" | "COLLATE" => self.collation.clone_from(value),
            SYSTEM_VERSIONING => self.is_system_versioned = true,
            "COMMENT" => self.has_sharding_clause |= value.contains("shardline:"),
            "SHARD" | "BROADCAST" | "SINGLE" => self.has_sharding_clause = true,
            _ => {}
        }
    }

    /// Applies one specification of the `ALTER TABLE` in `sql`. `None` if it is malformed.
    pub(super) fn alter(&mut self, spec: &AlterSpec, sql: &[u8], database: &str) -> Option<()> {
        match spec {
            AlterSpec::Add(element) => self.add(element, sql, database)?,
            AlterSpec::Change { from, to } => {
                self.rename_column(from, &to.column()?.name);
                self.add(to, sql, database)?;
            }
            AlterSpec::RenameColumn(from, to) => self.rename_column(from, to),
            AlterSpec::Drop { kind, name, .. } => self.drop_element(*kind, name),
            AlterSpec::DropVersioning => self.is_system_versioned = false,
            AlterSpec::Option(option) => self.set_option(option),
            AlterSpec::Malformed(_) => return None,
            _ => {}
        }
        Some(())
    }

    fn drop_element(&mut self, kind: DropKind, name: &str) {
        if matches!(kind, DropKind::ForeignKey | DropKind::Constraint) {
            self.foreign_keys.retain(|key| !same_name(&key.name, name));
        }
        if matches!(kind, DropKind::Index | DropKind::Constraint) {
            self.indexes.retain(|index| !same_name(&index.name, name));
        }
        if kind == DropKind::Column {
            self.columns.retain(|column| !same_name(&column.name, name));
            for index in &mut self.indexes {
                index.columns.retain(|column| !same_name(column, name));
            }
            self.indexes.retain(|index| !index.columns.is_empty());
        }
    }
}
