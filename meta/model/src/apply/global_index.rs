//! Catalog changes for global indexes. The base table must exist, and its indexed columns must fit
//! the index table.

use super::{check_limit, unknown};
use crate::details::DETAILS_VERSION;
use crate::{
    catalog::{Catalog, Column, Table},
    change::ChangeError,
    global_index::{GLOBAL_INDEXES_MAX, GlobalIndex},
    id::TableId,
    key::KeyType,
    placement::Placement,
    renames::{KEY_CHANGES_VERSION, Renames},
    validate,
};
use std::sync::Arc;

impl Catalog {
    pub(super) fn add_global_index(
        &mut self,
        (database, name, of): (&str, &str, TableId),
        index: &GlobalIndex,
        expected: &Placement,
    ) -> Result<(), ChangeError> {
        let own = self.table(database, name).cloned().ok_or_else(|| unknown("table", name))?;
        let is_new = of == TableId(0);
        let of = if is_new { TableId(self.last_ids.table) } else { of };
        let table =
            self.table_by_id(of).cloned().ok_or_else(|| unknown("table", &of.to_string()))?;
        let count = self.global_indexes_of(of).count();
        check_limit("global indexes on one table", count + 1, GLOBAL_INDEXES_MAX)?;
        let wrong = |reason: &str| Err(index_error(&table, &index.name, reason));
        if self.is_global_index(of) {
            return wrong("the table is itself a global index");
        }
        if table.sharding().is_none() && self.version < DETAILS_VERSION {
            return wrong("the table is not sharded; use an ordinary index");
        }
        if self.global_index(&table, &index.name).is_some() {
            return wrong("a global index with this name already exists");
        }
        if !has_primary_key(index, &table) {
            return wrong("the table's primary key has changed");
        }
        if !is_new && own.group(self).map(|group| &group.placement) != Some(expected) {
            return wrong("the index placement has changed; try again");
        }
        for name in index.columns.iter().chain(&index.kept) {
            let key_type = table.column(name).and_then(|column| KeyType::of_column(column).ok());
            self.check_collations_supported(&table, key_type.as_slice())?;
            let Some(column) = table.column(name) else {
                return wrong(&format!("the table has no column '{name}'"));
            };
            let is_basic = !column.generated
                && key_type
                    .is_some_and(|it| !matches!(it, KeyType::Enum(..) | KeyType::Timestamp(_)));
            if !is_basic && self.version < DETAILS_VERSION {
                return wrong(&format!(
                    "column '{name}' needs cluster version 4; run `shardline cluster finalize`"
                ));
            }
        }
        let made = GlobalIndex { table: own.id, of, ..index.clone() };
        self.global_indexes.insert(own.id, Arc::new(made));
        Ok(())
    }

    pub(super) fn drop_global_index(&mut self, table: TableId) -> Result<(), ChangeError> {
        let found = self.global_indexes.remove(&table);
        found.map(|_| ()).ok_or_else(|| unknown("global index", &table.to_string()))
    }

    /// Removes what refers to a dropped table. Its global index tables become ordinary tables.
    pub(super) fn forget_table(&mut self, table: TableId) {
        self.rebuilt.remove(&table);
        self.global_indexes.retain(|own, index| *own != table && index.of != table);
    }

    pub(super) fn rename_in_table(
        &mut self,
        (database, name): (&str, &str),
        renames: &Renames,
    ) -> Result<(), ChangeError> {
        let old = self.table(database, name).ok_or_else(|| unknown("table", name))?;
        let table = renames.table(old);
        validate::definition(&table)?;
        for index in self.global_indexes.values_mut().filter(|index| index.of == table.id) {
            *index = Arc::new(renames.global_index(index));
        }
        self.database_mut(database)?.tables.insert(name.to_owned(), Arc::new(table));
        Ok(())
    }

    /// Rejects a definition whose values would not fit the table of a global index.
    pub(super) fn check_indexed_columns(
        &self,
        old: &Table,
        columns: &[Column],
        new: &Table,
    ) -> Result<(), ChangeError> {
        let may_change = self.version >= KEY_CHANGES_VERSION;
        let covers = |(wide, other): (&Column, &Column)| {
            (&wide.name, wide.nullable) == (&other.name, other.nullable) && wide.covers(other)
        };
        let is_widened = columns != old.columns
            && (columns.len(), &new.unique_keys) == (old.columns.len(), &old.unique_keys)
            && columns.iter().zip(&old.columns).all(covers);
        if self.is_global_index(old.id) && !(may_change && is_widened) {
            return Err(index_error(old, &old.name, "index tables cannot be altered"));
        }
        for index in self.global_indexes_of(old.id) {
            let wrong = |reason: &str| Err(index_error(old, &index.name, reason));
            let own = self.table_by_id(index.table).filter(|_| may_change);
            let fits = own.zip(index.entry(new, "")).is_some_and(|(own, entry)| {
                own.columns.iter().zip(&entry).all(|(stored, (value, _))| stored.covers(value))
            });
            for name in index.columns.iter().chain(&index.kept).filter(|_| !fits) {
                let is = |column: &&Column| column.name.eq_ignore_ascii_case(name);
                let now = columns.iter().find(is);
                let same = now.zip(old.column(name)).is_some_and(|(now, before)| {
                    now.column_type == before.column_type
                        && now.collation == before.collation
                        && now.generated == before.generated
                });
                if !same {
                    return wrong(&format!("it contains column '{name}'; drop the index first"));
                }
            }
            if !has_primary_key(index, new) {
                return wrong("it contains the primary key; drop the index first");
            }
        }
        Ok(())
    }

    /// Rejects renaming an index table, or moving an indexed table to another database.
    pub(super) fn check_index_stays(&self, table: &Table, to: &str) -> Result<(), ChangeError> {
        let index = self.global_indexes_of(table.id).next();
        match index {
            Some(index) if table.database != to => Err(index_error(
                table,
                &index.name,
                "the table cannot move to another database; drop the index first",
            )),
            Some(_) | None if self.is_global_index(table.id) => {
                Err(index_error(table, &table.name, "index tables cannot be renamed"))
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(crate) fn validate_global_indexes(&self) -> Result<(), ChangeError> {
        for (id, index) in &self.global_indexes {
            let known = |table| self.table_by_id(table).is_some();
            if index.table != *id || !known(*id) || !known(index.of) {
                return Err(unknown("global index", &index.name));
            }
        }
        Ok(())
    }
}

fn index_error(table: &Table, index: &str, reason: &str) -> ChangeError {
    ChangeError::GlobalIndex {
        table: format!("{}.{}", table.database, table.name),
        index: index.to_owned(),
        reason: reason.to_owned(),
    }
}

fn has_primary_key(index: &GlobalIndex, table: &Table) -> bool {
    !table.primary_key().is_empty() && index.kept.starts_with(table.primary_key())
}
