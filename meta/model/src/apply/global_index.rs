//! The steps of global indexes: each stands for a table that is there, and the columns that it holds stay.

use super::{limit, unknown};
use crate::{
    catalog::{Catalog, Column, Table},
    change::ChangeError,
    global_index::{GLOBAL_INDEXES_MAX, GlobalIndex, can_be_indexed, kept_columns},
    id::TableId,
    key::KeyType,
    placement::Placement,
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
        limit("global indexes of a table", count + 1, GLOBAL_INDEXES_MAX)?;
        let wrong = |reason: &str| Err(index_error(&table, &index.name, reason));
        if self.is_global_index(of) {
            return wrong("it is one itself");
        }
        if table.sharding().is_none() {
            return wrong("the table is not sharded; a plain index finds its rows");
        }
        if self.global_index(&table, &index.name).is_some() {
            return wrong("there is one of that name");
        }
        if kept_columns(&table).as_ref() != Some(&index.kept) {
            return wrong("its primary key or its shard key is another one by now");
        }
        if !is_new && own.group(self).map(|group| &group.placement) != Some(expected) {
            return wrong("its place is another one by now; try again");
        }
        for name in index.columns.iter().chain(&index.kept) {
            let key_type = table.column(name).and_then(|column| KeyType::of_column(column).ok());
            self.check_collations_supported(&table, key_type.as_slice())?;
            if !table.column(name).is_some_and(can_be_indexed) {
                return wrong(&format!("column '{name}' is not of a type that can be in one"));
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

    /// A table is gone: so are its indexes, whose own tables are plain ones from now on.
    pub(super) fn forget_global_indexes(&mut self, table: TableId) {
        self.global_indexes.retain(|own, index| *own != table && index.of != table);
    }

    /// Refuses another definition of columns that an index holds.
    pub(super) fn check_indexed_columns(
        &self,
        old: &Table,
        columns: &[Column],
        new: &Table,
    ) -> Result<(), ChangeError> {
        if self.is_global_index(old.id) {
            return Err(index_error(old, &old.name, "its definition is the cluster's"));
        }
        for index in self.global_indexes_of(old.id) {
            let wrong = |reason: &str| Err(index_error(old, &index.name, reason));
            for name in index.columns.iter().chain(&index.kept) {
                let is = |column: &&Column| column.name.eq_ignore_ascii_case(name);
                let now = columns.iter().find(is);
                let same = now.zip(old.column(name)).is_some_and(|(now, before)| {
                    now.column_type == before.column_type
                        && now.collation == before.collation
                        && now.generated == before.generated
                });
                if !same {
                    return wrong(&format!("it holds column '{name}'; drop the index first"));
                }
            }
            if kept_columns(new).as_ref() != Some(&index.kept) {
                return wrong("it holds the primary key; drop the index first");
            }
        }
        Ok(())
    }

    /// Refuses to take a table with global indexes to another database.
    pub(super) fn check_index_stays(&self, table: &Table, to: &str) -> Result<(), ChangeError> {
        let index = self.global_indexes_of(table.id).next();
        match index {
            Some(index) if table.database != to => Err(index_error(
                table,
                &index.name,
                "it stays in its database; drop the index first",
            )),
            Some(_) | None if self.is_global_index(table.id) => {
                Err(index_error(table, &table.name, "its definition is the cluster's"))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The global indexes of a whole catalog.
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
