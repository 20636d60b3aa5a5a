//! Global index maintenance for staged writes: the index changes are derived from the same two
//! copies as the table's own changes.

use super::{StagedCopies, WriteKind, WriteTarget};
use crate::{
    bind::{primary_key, same_name},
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
        let pairs = self.pairs(&all)?;
        let first = primary_key(table).and_then(|key| key.columns.first()).ok_or_else(missing)?;
        let first = quote_identifier(first);
        let key = copies.key.as_ref().ok_or_else(missing)?;
        let keyed = self.index.identifying_column_count();
        let same = self.same(table, &pairs);
        let (own, kept) = (&copies.own, &copies.kept);
        let gone = format!(
            "SELECT {},{} FROM {kept} b LEFT JOIN {own} a ON {key} WHERE {} AND (a.{first} IS NULL OR NOT {same})",
            self.owner(catalog, "b.")?,
            reads(table, &pairs[..keyed], "b."),
            self.present("b."),
        );
        let new = format!(
            "SELECT {},{} FROM {own} a LEFT JOIN {kept} b ON {key} WHERE {} AND (b.{first} IS NULL OR NOT {same})",
            self.owner(catalog, "a.")?,
            reads(table, &pairs, "a."),
            self.present("a."),
        );
        Ok(RowDelta {
            gone: (!changed.how.only_adds()).then_some(gone),
            new: (changed.how != WriteKind::Delete).then_some(new),
            ..self.base_delta(table, &pairs, catalog)?
        })
    }

    /// Describes how index rows are written, and returns their query's `SELECT .. FROM ` prefix.
    pub(super) fn maintenance_query(
        &self,
        table: &Table,
        catalog: &Catalog,
    ) -> Result<(RowDelta, String), Refusal> {
        let all = columns::all(table)?;
        let pairs = self.pairs(&all)?;
        let (owner, values) = (self.owner(catalog, "")?, reads(table, &pairs, ""));
        Ok((self.base_delta(table, &pairs, catalog)?, format!("SELECT {owner},{values} FROM ")))
    }

    /// The number of indexed columns.
    pub(super) fn indexed(&self) -> usize {
        self.index.columns.len()
    }

    /// The base table's primary key columns, which follow the indexed columns.
    pub(super) fn found_by(&self, table: &Table) -> Result<Vec<KeyColumn>, Refusal> {
        let all = columns::all(table)?;
        let primary = primary_key(table).map(|key| key.columns.len()).ok_or_else(missing)?;
        let pairs = self.pairs(&all)?;
        let keys = pairs.into_iter().skip(self.index.columns.len()).take(primary);
        Ok(keys
            .map(|(column, _)| KeyColumn {
                column: column.clone(),
                charset: charset(table, column),
            })
            .collect())
    }

    /// The base table's columns that the index stores, with their names in the index table.
    fn pairs<'c>(&self, all: &'c [FetchColumn]) -> Result<Vec<(&'c FetchColumn, String)>, Refusal> {
        let source = |name: &str| all.iter().find(|column| same_name(&column.name, name));
        let pairs = self.index.pairs();
        pairs.map(|(name, there)| Ok((source(name).ok_or_else(missing)?, there))).collect()
    }

    /// Describes how index rows are written, without the queries that find the changes.
    fn base_delta(
        &self,
        table: &Table,
        pairs: &[(&FetchColumn, String)],
        catalog: &Catalog,
    ) -> Result<RowDelta, Refusal> {
        let group = self.own.group(catalog).ok_or_else(missing)?;
        let there = |(column, name): &(&FetchColumn, String)| FetchColumn {
            name: name.clone(),
            carried: column.carried,
        };
        let key_columns = pairs.iter().take(self.index.identifying_column_count());
        Ok(RowDelta {
            table: TableName { database: self.own.database.clone(), table: self.own.name.clone() },
            id: self.own.id,
            shards: group.placement.shards().into_iter().collect(),
            columns: pairs.iter().map(there).collect(),
            key: key_columns
                .map(|pair| KeyColumn { column: there(pair), charset: charset(table, pair.0) })
                .collect(),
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

    /// SQL expression for an index row's shard, over base columns qualified by `prefix`.
    fn owner(&self, catalog: &Catalog, prefix: &str) -> Result<String, Refusal> {
        let group = self.own.group(catalog).ok_or_else(missing)?;
        let types = self.own.key_types().map_err(|_| missing())?;
        let names = self.index.columns.iter();
        let names: Vec<String> =
            names.map(|name| format!("{prefix}{}", quote_identifier(name))).collect();
        let mut text = "CASE".to_owned();
        for shard in group.placement.shards() {
            let condition = predicate::sql_of(&group.placement, &types, &names, shard);
            text.push_str(&format!(" WHEN {condition} THEN {}", shard.0));
        }
        Ok(text + " ELSE -1 END")
    }

    /// SQL condition that a row has an index entry: no indexed column is NULL.
    fn present(&self, prefix: &str) -> String {
        let names = self.index.columns.iter();
        let each: Vec<String> =
            names.map(|name| format!("{prefix}{} IS NOT NULL", quote_identifier(name))).collect();
        format!("({})", each.join(" AND "))
    }

    /// SQL condition that the index row is unchanged. Values equal only by collation are rewritten.
    fn same(&self, table: &Table, pairs: &[(&FetchColumn, String)]) -> String {
        let each = pairs.iter().map(|(column, _)| {
            let read = |prefix| columns::read(table, column, prefix);
            format!("{}<=>{}", read("a."), read("b."))
        });
        format!("({})", each.collect::<Vec<_>>().join(" AND "))
    }
}

/// The character set of a string column.
fn charset(table: &Table, column: &FetchColumn) -> Option<String> {
    let collation = table.column(&column.name)?.collation.as_deref()?;
    collation.split('_').next().map(str::to_owned)
}

fn reads(table: &Table, pairs: &[(&FetchColumn, String)], prefix: &str) -> String {
    let each = pairs.iter().map(|(column, _)| columns::read(table, column, prefix));
    each.collect::<Vec<_>>().join(",")
}

fn missing() -> Refusal {
    Refusal::not_supported("the table that stores a global index is missing", "retry")
}
