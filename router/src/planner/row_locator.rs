//! Plans the [`RowLocator`] of a single-table statement that locks rows by a unique key which does
//! not contain the shard key.

use super::{compute::lock::FetchLock, row_choice::key_of};
use crate::{
    bind::{BoundStatement, column_index},
    conjunct::{KeySlot, of_columns},
    parse::Pieces,
    plan::{KeyLiteral, RowLocator},
    route::{KeyPredicates, Values},
};
use shardline_model::{
    catalog::{Catalog, Column, UniqueKey},
    key::{Key, KeyType},
    predicate::literal_sql,
    sql::{quote_identifier, quote_qualified},
};
use sqlparser::ast::Expr;

/// Maximum number of keys that are located per statement.
const KEYS_MAX: usize = 64;

/// Template of a [`RowLocator`].
#[derive(Debug)]
pub(crate) struct LocatorForm {
    /// The table's quoted name.
    table: String,
    key: UniqueKey,
    /// See [`RowLocator::primary_key`].
    primary_key: Vec<(String, KeyLiteral)>,
    /// The select items that read it.
    items: String,
    pins: KeyPredicates,
    lock: FetchLock,
}

impl LocatorForm {
    /// Picks the first unique key whose columns `condition` all constrains.
    pub(crate) fn of(
        catalog: &Catalog,
        facts: &BoundStatement,
        pieces: &Pieces<'_>,
        condition: Option<&Expr>,
    ) -> Option<Box<Self>> {
        let [instance] = facts.instances.as_slice() else { return None };
        let (table, shard_key) = (instance.table.as_ref()?, &instance.sharding()?.key_columns);
        let is_local = |key: &UniqueKey| {
            let has = |column| key.columns.iter().any(|name| column_index(table, name) == column);
            shard_key.iter().all(|column| has(Some(*column)))
        };
        let own = table.unique_keys.iter().filter(|key| !is_local(key)).cloned();
        let global = catalog.unique_global_indexes(table.id).map(|index| index.key());
        let mut keys = own.chain(global).peekable();
        // The search could find a copy instead of the row.
        keys.peek().filter(|_| !catalog.has_unowned_rows(table) && !facts.reads_past)?;
        let predicates = of_columns(facts, pieces, condition?);
        keys.find_map(|key| {
            let part = |name: &String| {
                let index = column_index(table, name)?;
                let column = Column { nullable: false, ..table.columns[index].clone() };
                let own = predicates.iter().filter(|it| it.0 == KeySlot { instance: 0, index });
                let own: Vec<_> = own.map(|(_, predicate)| predicate.clone()).collect();
                Some((KeyType::of_column(&column).ok()?, own)).filter(|(_, own)| !own.is_empty())
            };
            let (types, keys): (Vec<_>, _) = key.columns.iter().map(part).collect::<Option<_>>()?;
            let is_global = table.unique_keys.iter().all(|own| own.columns != key.columns);
            let (primary_key, items) = key_of(table).filter(|_| is_global).unwrap_or_default();
            Some(Box::new(Self {
                primary_key,
                items,
                table: quote_qualified(&table.database, &table.name),
                key,
                pins: KeyPredicates { key_types: types.into(), keys },
                lock: FetchLock::of_query(pieces).unwrap_or(FetchLock::Update),
            }))
        })
    }

    /// Plans the step for one execution; `None` unless the values list a few keys.
    pub(crate) fn bind(&self, values: &Values<'_>) -> Option<Box<RowLocator>> {
        let keys = self.pins.listed(values).filter(|keys| (1..=KEYS_MAX).contains(&keys.len()))?;
        let condition = |key: &Key| {
            let parts = self.key.columns.iter().zip(key).zip(&self.pins.key_types);
            let equal = parts.map(|((name, part), key_type)| {
                format!("{}={}", quote_identifier(name), literal_sql(part, key_type))
            });
            format!("({})", equal.collect::<Vec<_>>().join(" AND "))
        };
        let mut conditions: Vec<String> = keys.iter().map(condition).collect();
        conditions.sort_unstable();
        conditions.dedup();
        Some(Box::new(RowLocator {
            key: self.key.name.clone(),
            count: conditions.len(),
            primary_key: self.primary_key.clone(),
            query: format!("{} FROM {} WHERE {}", self.items, self.table, conditions.join(" OR ")),
            lock: self.lock.sql().to_owned(),
        }))
    }
}
