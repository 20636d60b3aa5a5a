//! Global index lookups: the searched values determine which shards of the index to query, and the
//! index rows determine which shards hold the table's rows.

use crate::{
    bind::{BoundStatement, same_name},
    conjunct::{KeySlot, of_columns},
    parse::Pieces,
    plan::{IndexLookup, IndexRoute, KeyOwner, ShardStatement},
    route::{KeyPredicates, Values},
};
use shardline_model::{
    catalog::{Catalog, Column, Table},
    global_index::GlobalIndex,
    predicate,
    sql::{quote_identifier, quote_qualified},
};
use sqlparser::ast::Expr;
use std::{collections::BTreeMap, sync::Arc};

/// Maximum number of keys looked up per statement.
const KEYS_MAX: usize = 64;

/// Template of the global index lookup for a single-table query.
#[derive(Debug)]
pub(crate) struct LookupForm {
    table: Arc<Table>,
    own: Arc<Table>,
    index: Arc<GlobalIndex>,
    pins: KeyPredicates,
}

impl LookupForm {
    /// Picks the first usable index whose columns `condition` all constrains; `None` if none.
    pub(crate) fn of(
        catalog: &Catalog,
        facts: &BoundStatement,
        pieces: &Pieces<'_>,
        condition: Option<&Expr>,
    ) -> Option<Box<Self>> {
        let condition = condition.filter(|_| !catalog.global_indexes.is_empty())?;
        let [instance] = facts.instances.as_slice() else { return None };
        let table = instance.table.as_ref()?;
        let all = catalog.global_indexes_of(table.id);
        let mut indexes = all.filter(|index| !index.filling && index.is_whole()).peekable();
        indexes.peek()?;
        let predicates = of_columns(facts, pieces, condition);
        indexes.find_map(|index| {
            let own = catalog.table_by_id(index.table)?.clone();
            let of = |name: &String| {
                let column = table.columns.iter().position(|one| same_name(&one.name, name))?;
                let slot = KeySlot { instance: 0, index: column };
                let held = predicates.iter().filter(|(found, _)| *found == slot);
                let held: Vec<_> = held.map(|(_, predicate)| predicate.clone()).collect();
                (!held.is_empty()).then_some(held)
            };
            let keys = index.columns.iter().map(of).collect::<Option<_>>()?;
            let pins = KeyPredicates { key_types: own.key_types().ok()?.into(), keys };
            let form = Self { table: table.clone(), own, index: index.clone(), pins };
            Some(Box::new(form))
        })
    }

    /// Builds the lookup for one execution; `None` if these values cannot be routed.
    pub(crate) fn bind(&self, values: &Values<'_>, catalog: &Catalog) -> Option<Box<IndexLookup>> {
        let keys = self.pins.listed(values)?;
        if keys.len() > KEYS_MAX {
            return None;
        }
        let own = self.own.group(catalog)?;
        let query = shards_query(&self.table, &self.index, catalog)?;
        let mut conditions: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for key in &keys {
            let shard = own.placement.owner(key, &self.pins.key_types)?;
            let parts = key.iter().zip(&self.pins.key_types).enumerate();
            let equal: Vec<String> = parts
                .map(|(at, (part, key_type))| {
                    format!("`k{}`={}", at + 1, predicate::literal_sql(part, key_type))
                })
                .collect();
            conditions.entry(shard).or_default().push(format!("({})", equal.join(" AND ")));
        }
        let part = |(shard, conditions): (_, Vec<String>)| {
            let sql = format!("{query}{}", conditions.join(" OR "));
            ShardStatement { shard, sql: sql.into_bytes() }
        };
        let index = self.index.name.clone();
        Some(Box::new(IndexLookup { index, parts: conditions.into_iter().map(part).collect() }))
    }
}

impl IndexRoute {
    /// Returns the route through a global index on just this column, if there is one.
    pub(crate) fn of(table: &Table, column: &Column, catalog: &Catalog) -> Option<Arc<Self>> {
        let index = catalog.global_indexes_of(table.id).find(|index| {
            !index.filling
                && index.is_whole()
                && matches!(&index.columns[..], [name] if same_name(name, &column.name))
        })?;
        let own = catalog.table_by_id(index.table)?;
        let group = own.group(catalog)?.clone();
        Some(Arc::new(Self {
            name: index.name.clone(),
            query: shards_query(table, index, catalog)?,
            shards: group.placement.shards().into_iter().collect(),
            owner: KeyOwner { group, key_type: own.key_types().ok()?.pop()? },
        }))
    }
}

/// Builds the query for the shards of the rows that index entries point to, up to its condition.
fn shards_query(table: &Table, index: &GlobalIndex, catalog: &Catalog) -> Option<String> {
    let (own, placement) = (catalog.table_by_id(index.table)?, &table.group(catalog)?.placement);
    let there = |name: &str| {
        let found = index.pairs().find(|(source, _)| same_name(source, name));
        found.map(|(_, there)| quote_identifier(&there))
    };
    let names: Vec<String> =
        table.key_column_names().into_iter().map(there).collect::<Option<_>>()?;
    let types = table.key_types().ok()?;
    let mut owner = "CASE".to_owned();
    for shard in placement.shards() {
        let condition = predicate::sql_of(placement, &types, &names, shard);
        owner.push_str(&format!(" WHEN {condition} THEN {}", shard.0));
    }
    let name = quote_qualified(&own.database, &own.name);
    Some(format!("SELECT DISTINCT {owner} ELSE -1 END FROM {name} WHERE "))
}
