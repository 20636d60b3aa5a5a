//! The parts of a table definition: columns, keys, constraints and options, and the `ALTER TABLE`
//! operations on them.

use super::{Column, ForeignKey, Index, IndexKind, Table, TableName, same_name};
use crate::tokens::Cursor;
use shardline_lexer::TokenKind;

/// Maximum number of columns, of indexes and of foreign keys in one table, as in a server.
const PARTS_MAX: usize = 4_096;

/// Reads a table name, which belongs to `database` unless it is qualified.
pub(super) fn table_name(cursor: &mut Cursor<'_>, database: &str) -> Option<TableName> {
    let (qualifier, table) = cursor.qualified_name()?;
    Some(TableName { database: qualifier.unwrap_or_else(|| database.to_owned()), table })
}

impl Table {
    /// Adds a column, key or constraint. `None` if it is malformed or there are too many.
    pub(super) fn add(&mut self, mut cursor: Cursor<'_>, database: &str) -> Option<()> {
        let mut name = String::new();
        if cursor.eat("CONSTRAINT") {
            cursor.eat("IF NOT EXISTS");
            if !cursor.is_any("PRIMARY UNIQUE FOREIGN CHECK") {
                name = cursor.name()?;
            }
        }
        if cursor.eat("FOREIGN KEY") {
            cursor.eat("IF NOT EXISTS");
            let name = cursor.name().filter(|_| name.is_empty()).unwrap_or(name);
            let columns = key_parts(cursor.group()?).0;
            cursor.eat("REFERENCES").then_some(())?;
            self.add_foreign_key(name, columns, cursor, database)?;
        } else if let Some(kind) = index_kind(&mut cursor) {
            cursor.eat("IF NOT EXISTS");
            if !cursor.is_any("USING") {
                name = cursor.name().unwrap_or(name);
            }
            self.add_index(name, kind, cursor)?;
        } else if !(cursor.is_any("CHECK") || cursor.eat("PERIOD FOR")) {
            self.put_column(None, cursor, database)?;
        }
        let most = self.columns.len().max(self.indexes.len()).max(self.foreign_keys.len());
        (most <= PARTS_MAX).then_some(())
    }

    /// Adds the index whose parts are in the next parentheses.
    pub(super) fn add_index(
        &mut self,
        name: String,
        kind: IndexKind,
        mut cursor: Cursor<'_>,
    ) -> Option<()> {
        cursor.until(|at| at.kind() == Some(TokenKind::LeftParen));
        let (columns, prefixed) = key_parts(cursor.group()?);
        self.push_index(Index { name, kind, columns, prefixed });
        (self.indexes.len() <= PARTS_MAX).then_some(())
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
        name: String,
        columns: Vec<String>,
        mut cursor: Cursor<'_>,
        database: &str,
    ) -> Option<()> {
        let parent = table_name(&mut cursor, database)?;
        let parent_columns = cursor.group().map(|parts| key_parts(parts).0).unwrap_or_default();
        self.foreign_keys.push(ForeignKey { name, columns, parent, parent_columns });
        Some(())
    }

    /// Adds a column, or replaces the one called `old`, with the keys in its definition.
    fn put_column(
        &mut self,
        old: Option<&str>,
        mut cursor: Cursor<'_>,
        database: &str,
    ) -> Option<()> {
        let column = Column::parse(cursor)?;
        let name = column.name.clone();
        if let Some(old) = old {
            self.rename_column(old, &name);
        }
        match self.position(&name) {
            Some(position) => self.columns[position] = column,
            None => self.columns.push(column),
        }
        cursor.skip();
        while !cursor.is_empty() {
            let kind = if cursor.eat("UNIQUE KEY") || cursor.eat_any("UNIQUE SERIAL") {
                IndexKind::Unique
            } else if cursor.eat("PRIMARY KEY") || cursor.eat("KEY") {
                IndexKind::Primary
            } else if cursor.eat("REFERENCES") {
                return self.add_foreign_key(String::new(), vec![name], cursor, database);
            } else {
                self.is_system_versioned |= cursor.eat("WITH SYSTEM");
                cursor.skip();
                continue;
            };
            let columns = vec![name.clone()];
            self.push_index(Index { name: String::new(), kind, columns, prefixed: Vec::new() });
        }
        Some(())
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

    /// Reads table options, up to the partitions or the query.
    pub(super) fn read_options(&mut self, mut cursor: Cursor<'_>) {
        while !cursor.is_empty() && !cursor.is_any("PARTITION SELECT") {
            if cursor.eat_any("ENGINE TYPE") {
                self.engine = Some(cursor.option_value());
            } else if cursor.eat("AUTO_INCREMENT") {
                self.next_id = cursor.option_value().parse().ok();
            } else if cursor.eat("CHARACTER SET") || cursor.eat_any("CHARSET COLLATE") {
                self.collation = cursor.option_value();
            } else if cursor.eat("SYSTEM VERSIONING") {
                self.is_system_versioned = true;
            } else if cursor.eat("COMMENT") {
                self.has_sharding_clause |= cursor.option_value().contains("shardline:");
            } else {
                self.has_sharding_clause |= cursor.is_any("SHARD BROADCAST SINGLE");
                cursor.skip();
            }
        }
    }

    /// Applies one operation of `ALTER TABLE`. `None` if it is malformed.
    pub(super) fn alter(&mut self, mut cursor: Cursor<'_>, database: &str) -> Option<()> {
        if cursor.eat("ADD") {
            if cursor.is_any("PARTITION") || { cursor }.eat("SYSTEM VERSIONING") {
                self.read_options(cursor);
                return Some(());
            }
            cursor.eat("COLUMN");
            cursor.eat("IF NOT EXISTS");
            let parts = cursor.group().map_or_else(|| vec![cursor], Cursor::items);
            return parts.into_iter().try_for_each(|part| self.add(part, database));
        }
        if cursor.is_any("MODIFY CHANGE") {
            let renames = cursor.is_any("CHANGE");
            cursor.skip();
            cursor.eat("COLUMN");
            cursor.eat("IF EXISTS");
            let old = if renames { Some(cursor.name()?) } else { None };
            return self.put_column(old.as_deref(), cursor, database);
        }
        if cursor.eat("RENAME COLUMN") {
            cursor.eat("IF EXISTS");
            let old = cursor.name()?;
            cursor.skip();
            self.rename_column(&old, &cursor.name()?);
        } else if cursor.eat("DROP") {
            self.drop_part(cursor)?;
        } else if !cursor.is_any("ALTER RENAME ORDER") {
            self.read_options(cursor);
        }
        Some(())
    }

    fn drop_part(&mut self, mut cursor: Cursor<'_>) -> Option<()> {
        if cursor.eat("PRIMARY KEY") {
            self.indexes.retain(|index| index.kind != IndexKind::Primary);
            return Some(());
        }
        if cursor.eat("SYSTEM VERSIONING") {
            self.is_system_versioned = false;
            return Some(());
        }
        if cursor.is_any("PARTITION CHECK") || cursor.eat("PERIOD FOR") {
            return Some(());
        }
        let is_constraint = cursor.eat("CONSTRAINT");
        let is_foreign_key = cursor.eat("FOREIGN KEY") || is_constraint;
        let is_index = cursor.eat_any("INDEX KEY") || is_constraint;
        cursor.eat("COLUMN");
        cursor.eat("IF EXISTS");
        let name = cursor.name()?;
        self.foreign_keys.retain(|key| !(is_foreign_key && same_name(&key.name, &name)));
        self.indexes.retain(|index| !(is_index && same_name(&index.name, &name)));
        if !is_foreign_key && !is_index {
            self.columns.retain(|column| !same_name(&column.name, &name));
            for index in &mut self.indexes {
                index.columns.retain(|column| !same_name(column, &name));
            }
            self.indexes.retain(|index| !index.columns.is_empty());
        }
        Some(())
    }
}

/// Takes the keywords that start an index definition.
pub(super) fn index_kind(cursor: &mut Cursor<'_>) -> Option<IndexKind> {
    let kind = if cursor.eat("PRIMARY") {
        IndexKind::Primary
    } else if cursor.eat("UNIQUE") {
        IndexKind::Unique
    } else if cursor.eat("FULLTEXT") {
        IndexKind::FullText
    } else if cursor.eat("SPATIAL")
        || cursor.is_any("KEY INDEX")
        || cursor.eat("VECTOR KEY")
        || cursor.eat("VECTOR INDEX")
    {
        IndexKind::Plain
    } else {
        return None;
    };
    cursor.eat_any("KEY INDEX");
    Some(kind)
}

/// Returns the columns of a key, and those of them that have a prefix length.
fn key_parts(parts: Cursor<'_>) -> (Vec<String>, Vec<String>) {
    let (mut columns, mut prefixed) = (Vec::new(), Vec::new());
    for mut part in parts.items() {
        let name = part.name().unwrap_or_default();
        if part.group().is_some() {
            prefixed.push(name.clone());
        }
        columns.push(name);
    }
    (columns, prefixed)
}
