//! Converts between sharding clauses and their catalog representation. No I/O.

use shardline_error::SqlError;
use shardline_model::{
    catalog::{Catalog, Column, Table, TableKind},
    id::ShardId,
    key::{Key, KeyPart, KeyType},
    placement::{Placement, RangeUnit},
    table_definition::{ColocateWith, ListUnit, ShardingFunction, TableSharding},
};
use shardline_router::{
    clause::literal_value,
    plan::{ListClauseUnit, RangeClauseUnit, ShardingClause},
};
use shardline_syntax::ddl::{AttributeKind, ShownTable};

/// Converts a clause to a table's sharding declaration.
///
/// # Errors
/// A shard or column does not exist, or a bound is not a valid key value.
pub fn sharding_from_clause(
    clause: &ShardingClause,
    definition: &[Column],
    catalog: &Catalog,
) -> Result<TableSharding, SqlError> {
    let (columns, function, colocate) = match clause {
        ShardingClause::Broadcast => return Ok(TableSharding::Broadcast),
        ShardingClause::Single { shard } => {
            let shard = shard.as_deref().map(|name| shard_id(name, catalog)).transpose()?;
            return Ok(TableSharding::Single { shard });
        }
        ShardingClause::Hash { columns, colocate } => (columns, ShardingFunction::Hash, colocate),
        ShardingClause::Range { columns, units, colocate } => {
            let units = units
                .iter()
                .map(|unit| range_unit(unit, columns, definition, catalog))
                .collect::<Result<_, _>>()?;
            (columns, ShardingFunction::Range { units }, colocate)
        }
        ShardingClause::List { columns, units, default, colocate } => {
            let units = units
                .iter()
                .map(|unit| list_unit(unit, columns, definition, catalog))
                .collect::<Result<_, _>>()?;
            let default = default.as_deref().map(|name| shard_id(name, catalog)).transpose()?;
            (columns, ShardingFunction::List { units, default }, colocate)
        }
    };
    let colocate = colocate
        .as_ref()
        .map(|other| ColocateWith { database: other.database.clone(), table: other.table.clone() });
    Ok(TableSharding::Sharded { columns: columns.clone(), function, colocate })
}

/// Refuses a shard key that does not suit `text`, the table's SHOW CREATE TABLE.
///
/// # Errors
/// A column of `key` has ON UPDATE, or is missing from a key WITHOUT OVERLAPS.
pub fn check_key(key: &[impl AsRef<str>], text: &str) -> Result<(), SqlError> {
    let table = ShownTable::parse(text);
    let names = Vec::from_iter(key.iter().map(AsRef::as_ref));
    let is_period = |name: &str| !name.is_empty() && table.column_line(name).is_none();
    let mut global_keys = table.keys().into_iter().filter(|it| it.is_unique && !it.covers(&names));
    if text.contains(" WITHOUT OVERLAPS)")
        && !names.is_empty()
        && let Some(found) = global_keys.find(|key| key.parts.iter().any(|it| is_period(&it.0)))
    {
        let reason = format!("key '{}' is WITHOUT OVERLAPS, and lacks the shard key", found.name);
        return Err(SqlError::not_supported(reason, "shard the table by a column of that key"));
    }

    let changes = |name: &&str| {
        table.columns().any(|it| it.name == *name && it.has(&AttributeKind::OnUpdate))
    };
    let Some(name) = key.iter().map(AsRef::as_ref).find(changes) else { return Ok(()) };
    let reason = format!(
        "shard key column '{name}' has ON UPDATE, which would leave updated rows on the wrong shard"
    );
    Err(SqlError::not_supported(reason, "remove ON UPDATE"))
}

/// Like [`check_key`], for a table that does not have this shard key yet.
///
/// # Errors
/// Also if each session could give its rows another shard.
pub fn check_new_key(key: &[impl AsRef<str>], text: &str) -> Result<(), SqlError> {
    let names = Vec::from_iter(key.iter().map(AsRef::as_ref));
    let Some(name) = ShownTable::parse(text).session_dependent_virtual_column(&names) else {
        return check_key(key, text);
    };
    let reason = format!(
        "shard key column '{name}' is VIRTUAL, and depends on a session variable such as time_zone"
    );
    Err(SqlError::not_supported(reason, "use a STORED column"))
}

/// Refuses a MERGE table that would not find its members' rows on its own shards.
///
/// # Errors
/// A member in its definition `shown` has another distribution than `table`.
pub fn check_members(
    catalog: &Catalog,
    table: &Table,
    shown: &ShownTable<'_>,
) -> Result<(), SqlError> {
    let members = shown.members(&table.database);
    let mut members = members.iter().filter_map(|(database, name)| catalog.table(database, name));
    let Some(member) = members.find(|it| it.kind != table.kind) else { return Ok(()) };
    let reason = format!(
        "MERGE table '{}' would be on other shards than its member '{}'",
        table.name, member.name
    );
    Err(SqlError::not_supported(reason, "create both with SINGLE ON the same shard, or use a view"))
}

/// Qualifies the COLOCATE table of a rule's clause with `database`, if it names none.
pub fn in_database(mut clause: ShardingClause, database: &str) -> ShardingClause {
    let colocate = match &mut clause {
        ShardingClause::Hash { colocate, .. }
        | ShardingClause::Range { colocate, .. }
        | ShardingClause::List { colocate, .. } => colocate.as_mut(),
        ShardingClause::Broadcast | ShardingClause::Single { .. } => None,
    };
    if let Some(other) = colocate.filter(|other| other.database.is_empty()) {
        database.clone_into(&mut other.database);
    }
    clause
}

/// Returns the sharding for CREATE TABLE .. LIKE: the new table shares the other's placement.
pub fn declared_like(other: &Table, catalog: &Catalog) -> TableSharding {
    match &other.kind {
        TableKind::Broadcast => TableSharding::Broadcast,
        TableKind::Single { shard } => TableSharding::Single { shard: Some(*shard) },
        TableKind::Sharded(_) => {
            let function = match other.group(catalog).map(|group| &group.placement) {
                Some(Placement::Range(_)) => ShardingFunction::Range { units: Vec::new() },
                Some(Placement::List(_)) => {
                    ShardingFunction::List { units: Vec::new(), default: None }
                }
                Some(Placement::Hash(_)) | None => ShardingFunction::Hash,
            };
            let columns = other.key_column_names().into_iter().map(str::to_owned).collect();
            let colocate =
                Some(ColocateWith { database: other.database.clone(), table: other.name.clone() });
            TableSharding::Sharded { columns, function, colocate }
        }
    }
}

fn shard_id(name: &str, catalog: &Catalog) -> Result<ShardId, SqlError> {
    catalog.shard_named(name).map(|shard| shard.id).ok_or_else(|| {
        let names: Vec<_> = catalog.shards.values().map(|shard| shard.name.as_str()).collect();
        SqlError::invalid_sharding(format!(
            "unknown shard '{name}' in the sharding clause. Hint: the shards are {}",
            names.join(", ")
        ))
    })
}

fn range_unit(
    unit: &RangeClauseUnit,
    columns: &[String],
    definition: &[Column],
    catalog: &Catalog,
) -> Result<RangeUnit, SqlError> {
    let bound = unit.less_than.as_ref().map(|bound| key(bound, columns, definition));
    Ok(RangeUnit { less_than: bound.transpose()?, shard: shard_id(&unit.shard, catalog)? })
}

fn list_unit(
    unit: &ListClauseUnit,
    columns: &[String],
    definition: &[Column],
    catalog: &Catalog,
) -> Result<ListUnit, SqlError> {
    let keys = unit.values.iter().map(|value| key(value, columns, definition));
    Ok(ListUnit { keys: keys.collect::<Result<_, _>>()?, shard: shard_id(&unit.shard, catalog)? })
}

fn key(literals: &[String], columns: &[String], definition: &[Column]) -> Result<Key, SqlError> {
    if literals.len() != columns.len() {
        return Err(SqlError::invalid_sharding(format!(
            "the sharding clause has {} values, but the shard key has {} columns",
            literals.len(),
            columns.len()
        )));
    }
    literals.iter().zip(columns).map(|(text, name)| key_part(text, name, definition)).collect()
}

fn key_part(text: &str, name: &str, definition: &[Column]) -> Result<KeyPart, SqlError> {
    let found = definition.iter().find(|column| column.name.eq_ignore_ascii_case(name));
    let column = found.ok_or_else(|| {
        SqlError::invalid_sharding(format!("unknown column '{name}' in the sharding clause"))
    })?;
    let key_type = KeyType::of_shard_key(column)
        .map_err(|error| SqlError::invalid_sharding(error.to_string()))?;
    let literal = literal_value(text).ok_or_else(|| {
        SqlError::invalid_sharding(format!("{text} in the sharding clause is not a literal value"))
    })?;
    if literal == shardline_model::key::Literal::Null && column.nullable {
        return Ok(key_type.null_substitute());
    }
    key_type.canonical_in_utc(&literal).map_err(|error| {
        SqlError::invalid_sharding(format!(
            "{text} in the sharding clause is not a valid value for column '{name}': {error}"
        ))
    })
}
