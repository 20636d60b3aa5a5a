//! Finds foreign keys that have changed since a job began, and no longer fit it. The job has the catalog
//! changes and the checks of that time. No I/O.

use shardline_model::{
    catalog::{Catalog, Column, Table},
    change::Change,
    details::DetailsChange,
    shadow::RowMapping,
};
use shardline_syntax::ddl::{Key, ShownTable};

/// The version of a table that a cutover puts in place.
pub(super) struct Incoming<'a> {
    pub(super) shown: &'a ShownTable<'a>,
    pub(super) mapping: &'a RowMapping,
    /// What the cutover changes in the catalog.
    pub(super) changes: &'a [Change],
}

impl Incoming<'_> {
    /// Describes a foreign key from or to `table` that would get another meaning, and the way out.
    pub(super) fn conflict(&self, catalog: &Catalog, table: &Table) -> Option<String> {
        let recorded = self.changes.iter().rev().find_map(|change| {
            let Change::ChangeDetails(.., DetailsChange::Constraints(all)) = change else {
                return None;
            };
            Some(&all.foreign_keys)
        });
        if let Some(key) =
            table.foreign_keys().iter().find(|key| recorded.is_some_and(|it| !it.contains(key)))
        {
            return Some(format!(
                "the parent of foreign key '{}', or its column, was renamed after the job began; \
                 rename it back and resume the job",
                key.name
            ));
        }

        let (child, key) = catalog.children_of(table).into_iter().find(|(_, key)| {
            let columns = &key.parent_columns;
            let leads = |index: &Key| {
                index.parts.len() >= columns.len()
                    && index
                        .parts
                        .iter()
                        .zip(columns)
                        .all(|(part, name)| part.0.eq_ignore_ascii_case(name))
            };
            !columns.iter().all(|name| self.keeps(table, name))
                || !self.shown.keys().iter().any(leads)
        })?;
        Some(format!(
            "foreign key '{}' of table {} references a column or index that the job changes; drop the \
             key and resume the job",
            key.name, child.name
        ))
    }

    /// Whether a column keeps its name, its values and its type.
    fn keeps(&self, table: &Table, name: &str) -> bool {
        let Some(old) = table.column(name) else { return false };
        let is_copied =
            self.mapping.columns.iter().any(|(from, to)| *from == old.name && *to == old.name);
        let is_same = |new: &Column| {
            (&new.name, &new.column_type, &new.collation)
                == (&old.name, &old.column_type, &old.collation)
        };
        let has_type = self.changes.iter().all(|change| {
            let Change::ReplaceTable { columns, .. } = change else { return true };
            columns.iter().any(is_same)
        });
        (is_copied || old.generated) && has_type
    }
}
