//! Global index maintenance for staged writes: the index changes are derived from the same two
//! copies as the table's own changes.

use super::{StagedCopies, WriteKind, WriteTarget};
use crate::{
    plan::{FetchColumn, KeyColumn, Refusal, RowDelta, TableName},
    planner::compute::columns,
};
use shardline_model::{
    catalog::{Catalog, Table},
    global_index::GlobalIndex,
    predicate,
    sql::quote_identifier,
};
use std::sync::Arc;

/// A global index of a target table.
#[derive(Debug)]
pub(super) struct TargetIndex {
    /// Position of the indexed table among the targets.
    pub(super) target: usize,
    /// The table that stores the index.
    pub(super) own: Arc<Table>,
    index: Arc<GlobalIndex>,
}

impl TargetIndex {
    /// Collects the global indexes of all targets.
    pub(super) fn of(catalog: &Catalog, targets: &[WriteTarget]) -> Result<Vec<Self>, Refusal> {
        let mut found = Vec::new();
        if catalog.global_indexes.is_empty() {
            return Ok(found);
        }
        for (target, changed) in targets.iter().enumerate() {
            for index in catalog.global_indexes_of(changed.table.id) {
                let own = catalog.table_by_id(index.table).cloned().ok_or_else(missing)?;
                found.push(Self { target, own, index: index.clone() });
            }
        }
        Ok(found)
    }

    /// Builds the queries that find the index's row changes.
    pub(super) fn outcome(
        &self,
        changed: &WriteTarget,
        catalog: &Catalog,
    ) -> Result<RowDelta, Refusal> {
        let table = changed.table.as_ref();
        let all = columns::all(table)?;
        let copies = StagedCopies::of(table, self.target, &all);
        let first = quote_identifier(table.primary_key().first().ok_or_else(missing)?);
        let key = copies.key.as_ref().ok_or_else(missing)?;
        let (a, b) = (self.entry(table, "a.", catalog)?, self.entry(table, "b.", catalog)?);
        // Values that are equal only by collation are rewritten.
        let same: Vec<_> =
            a.reads.iter().zip(&b.reads).map(|(a, b)| format!("{a}<=>{b}")).collect();
        let (own, kept, same) = (&copies.own, &copies.kept, same.join(" AND "));
        let gone = format!(
            "SELECT {},{} FROM {kept} b LEFT JOIN {own} a ON {key} WHERE {} AND (a.{first}<=>NULL OR NOT ({same}))",
            b.owner,
            b.reads[..self.index.identifying_column_count()].join(","),
            self.present("b."),
        );
        let new = format!(
            "SELECT {},{} FROM {own} a LEFT JOIN {kept} b ON {key} WHERE {} AND (b.{first}<=>NULL OR NOT ({same}))",
            a.owner,
            a.reads.join(","),
            self.present("a."),
        );
        Ok(RowDelta {
            gone: (!changed.how.only_adds()).then_some(gone),
            new: (changed.how != WriteKind::Delete).then_some(new),
            ..self.base_delta(a.columns, catalog)?
        })
    }

    /// Describes how index rows are written, and returns their query's `SELECT .. FROM ` prefix.
    pub(super) fn maintenance_query(
        &self,
        table: &Table,
        catalog: &Catalog,
    ) -> Result<(RowDelta, String), Refusal> {
        let Entry { owner, reads, columns } = self.entry(table, "", catalog)?;
        Ok((
            self.base_delta(columns, catalog)?,
            format!("SELECT {owner},{} FROM ", reads.join(",")),
        ))
    }

    /// The number of indexed columns.
    pub(super) fn indexed(&self) -> usize {
        self.index.columns.len()
    }

    /// The base table's primary key columns, which follow the indexed columns.
    pub(super) fn found_by(&self, table: &Table) -> Result<Vec<KeyColumn>, Refusal> {
        Ok(super::key_columns(table, table.primary_key(), &columns::all(table)?))
    }

    /// Builds the SQL for a row's entry, over base columns qualified by `prefix`.
    fn entry(&self, table: &Table, prefix: &str, catalog: &Catalog) -> Result<Entry, Refusal> {
        let group = self.own.group(catalog).ok_or_else(missing)?;
        let types = self.own.key_types().map_err(|_| missing())?;
        let values = self.index.entry(table, prefix).ok_or_else(missing)?;
        let keys: Vec<String> = values.iter().take(types.len()).map(|it| it.1.clone()).collect();
        let owner = predicate::owner_sql(&group.placement, &types, &keys);
        let mut entry = Entry { owner, reads: Vec::new(), columns: Vec::new() };
        for (column, value) in values {
            let fetched = columns::fetch_column(table, &column)?;
            entry.reads.push(fetched.codec.fetch(&value));
            entry.columns.push(fetched);
        }
        Ok(entry)
    }

    /// Describes how index rows are written, without the queries that find the changes.
    fn base_delta(
        &self,
        columns: Vec<FetchColumn>,
        catalog: &Catalog,
    ) -> Result<RowDelta, Refusal> {
        let group = self.own.group(catalog).ok_or_else(missing)?;
        let key = columns.iter().take(self.index.identifying_column_count());
        let key: Vec<String> = key.map(|column| column.name.clone()).collect();
        Ok(RowDelta {
            recompute: None,
            table: TableName { database: self.own.database.clone(), table: self.own.name.clone() },
            id: self.own.id,
            shards: group.placement.shards().into_iter().collect(),
            key: super::key_columns(&self.own, &key, &columns),
            columns,
            ids: None,
            keep: None,
            gone: None,
            changed: None,
            new: None,
            index: Some(self.index.name.clone()),
            partial: self.index.filling,
            moves: false,
        })
    }

    /// SQL condition that a row has an index entry: no indexed column is NULL.
    fn present(&self, prefix: &str) -> String {
        let names = self.index.columns.iter();
        let each: Vec<String> =
            names.map(|name| format!("{prefix}{} IS NOT NULL", quote_identifier(name))).collect();
        format!("({})", each.join(" AND "))
    }
}

/// The SQL for the index entry of a base table row.
struct Entry {
    /// The number of the shard that owns the entry.
    owner: String,
    /// The value of each of `columns`.
    reads: Vec<String>,
    columns: Vec<FetchColumn>,
}

fn missing() -> Refusal {
    Refusal::not_supported("the table that stores a global index is missing", "retry")
}
