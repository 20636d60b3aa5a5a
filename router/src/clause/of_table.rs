//! The sharding clause that would declare an existing table.

use crate::plan::{ListClauseUnit, RangeClauseUnit, ShardingClause, TableName};
use shardline_model::{
    catalog::{Catalog, ColocationGroup, Table, TableKind},
    id::ShardId,
    key::{KeyPart, KeyType},
    placement::Placement,
    predicate,
    sql::quote_standard_string,
};
use std::collections::BTreeMap;

/// Returns the clause that reproduces the table's sharding; `None` if no clause is needed.
pub fn clause_of(table: &Table, catalog: &Catalog) -> Option<ShardingClause> {
    let sharding = match &table.kind {
        TableKind::Broadcast => return Some(ShardingClause::Broadcast),
        TableKind::Single { shard } => {
            let home = catalog.databases.get(&table.database).map(|database| database.home);
            let name = catalog.shards.get(shard).map(|shard| shard.name.clone());
            return (home != Some(*shard)).then_some(ShardingClause::Single { shard: name });
        }
        TableKind::Sharded(sharding) => sharding,
    };
    let group = catalog.groups.get(&sharding.group)?;
    let columns: Vec<String> = table.key_column_names().into_iter().map(str::to_owned).collect();
    let first = catalog
        .tables()
        .filter(|other| other.sharding().is_some_and(|other| other.group == sharding.group))
        .min_by_key(|other| other.id)?;
    let colocate = (first.id != table.id)
        .then(|| TableName { database: first.database.clone(), table: first.name.clone() });
    let own_units = colocate.is_none();
    Some(match &group.placement {
        Placement::Hash(_) => ShardingClause::Hash { columns, colocate },
        Placement::Range(units) => {
            let units = units.iter().filter(|_| own_units).map(|unit| RangeClauseUnit {
                less_than: unit.less_than.as_ref().map(|key| literals(key, group)),
                shard: catalog.shard_name(unit.shard),
            });
            ShardingClause::Range { columns, units: units.collect(), colocate }
        }
        Placement::List(map) => {
            let mut by_shard: BTreeMap<ShardId, Vec<Vec<String>>> = BTreeMap::new();
            for (key, shard) in map.values.iter().filter(|_| own_units) {
                by_shard.entry(*shard).or_default().push(literals(key, group));
            }
            let units = by_shard
                .into_iter()
                .map(|(shard, values)| ListClauseUnit { values, shard: catalog.shard_name(shard) });
            let default = map.default.filter(|_| own_units);
            let default = default.map(|shard| catalog.shard_name(shard));
            ShardingClause::List { columns, units: units.collect(), default, colocate }
        }
    })
}

/// The parts of a key as SQL literals of the group's key types.
pub fn literals(key: &[KeyPart], group: &ColocationGroup) -> Vec<String> {
    key.iter().zip(&group.key_types).map(|(part, key_type)| literal(part, key_type)).collect()
}

/// Renders a key part as a literal of a sharding clause.
pub fn literal(part: &KeyPart, key_type: &KeyType) -> String {
    match part {
        KeyPart::Text(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => quote_standard_string(text),
            Err(_) => predicate::literal_sql(part, key_type),
        },
        KeyPart::Integer(position @ 1..) if let KeyType::Enum(_, values) = key_type => {
            let value = usize::try_from(position - 1).ok().and_then(|at| values.get(at));
            value.map_or_else(|| position.to_string(), |value| quote_standard_string(value))
        }
        KeyPart::Collated(_, value) => quote_standard_string(&value.text),
        KeyPart::Integer(_) | KeyPart::Decimal(_) | KeyPart::Bytes(_) | KeyPart::Temporal(_) => {
            predicate::literal_sql(part, key_type)
        }
    }
}

/// Returns a table's sharding clause as in CREATE TABLE; `None` for the default placement.
pub fn clause_text(table: &Table, catalog: &Catalog) -> Option<String> {
    let clause = clause_of(table, catalog)?;
    Some(super::render(&clause, &table.database))
}

/// Returns a table's clause for people, with quoted strings.
pub fn readable_clause(table: &Table, catalog: &Catalog) -> Option<String> {
    Some(super::render_readable(&clause_of(table, catalog)?, &table.database))
}
