//! REPAIR TABLE for a table whose collations the catalog recorded wrongly, as Shardline 0.2 and
//! earlier did for inherited ones. The schema change driver relocates the affected rows.

use super::{
    change::{self, SchemaChangeSpec, object},
    prepare,
};
use crate::{
    DdlExecutor,
    shard::{collations, triggers},
    spec::full_name,
    statement,
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::{Catalog, ColocationGroup, Column, Table},
    change::Change,
    id::TableId,
    key::{Key, KeyPart, KeyType, KeyUse, Literal},
    placement::Placement,
    schema::{ApplyDetection, CollationCorrection},
    version::Requires,
};
use shardline_router::plan::TableName;
use std::collections::{BTreeMap, BTreeSet};

/// Corrects a table and those colocated with it. Returns whether anything was wrong.
pub async fn repair_collations(
    exec: &mut impl DdlExecutor,
    name: &TableName,
) -> Result<bool, Failure> {
    let deadline = change::schema_deadline(exec);
    loop {
        let catalog = Catalog::clone(&exec.catalog());
        let tables = real_tables(exec, &catalog, name).await?;
        if tables
            .values()
            .all(|table| catalog.table_by_id(table.id).map(AsRef::as_ref) == Some(table))
        {
            return Ok(false);
        }
        let groups =
            collations::with_weights(exec.cluster(), || changed_groups(&catalog, &tables)).await?;
        let types: Vec<KeyType> = groups.iter().flat_map(|group| group.key_types.clone()).collect();
        collations::prepare(exec.cluster(), &types).await?;
        check_movable(exec, &catalog, &tables, &groups).await?;
        let sql = format!("DO 0 /* REPAIR TABLE {} */", full_name(name).replace("*/", "* /"));
        let objects = tables.values().map(|table| object(&name_of(table))).collect();
        let ids = tables.keys().copied().collect();
        let tables = tables.into_iter().map(|(id, table)| (id, table.columns)).collect();
        let wanted = SchemaChangeSpec {
            tables: ids,
            back: Some("DO 0".to_owned()),
            told: ApplyDetection::Again(Vec::new()),
            changes: vec![Change::CorrectCollations(
                Requires,
                CollationCorrection { tables, groups },
            )],
            ..prepare::of_objects(objects, sql.as_bytes())
        };
        if change::apply(exec, wanted, deadline).await? {
            return Ok(true);
        }
    }
}

/// The table's colocation group with the servers' collations, and its global indexes with the
/// collations that they should have.
async fn real_tables(
    exec: &mut impl DdlExecutor,
    catalog: &Catalog,
    name: &TableName,
) -> Result<BTreeMap<TableId, Table>, Failure> {
    let mut real = BTreeMap::new();
    let named = catalog.table(&name.database, &name.table);
    let is_base =
        |table: &&std::sync::Arc<Table>| !table.is_view() && !catalog.is_global_index(table.id);
    let Some(named) = named.filter(is_base) else { return Ok(real) };
    let group = |table: &Table| table.sharding().map(|sharding| sharding.group);
    let is_member = |table: &Table| {
        table.id == named.id || (group(table).is_some() && group(table) == group(named))
    };
    for table in catalog.tables().filter(|table| is_member(table)) {
        let definition =
            statement::read_definition(exec, prepare::first_shard(catalog)?, &name_of(table))
                .await?;
        let mut corrected = Table::clone(table);
        for column in &mut corrected.columns {
            let same = |other: &&Column| other.name == column.name;
            if let Some(found) = definition.columns.iter().find(same) {
                column.collation.clone_from(&found.collation);
            }
        }
        for index in catalog.global_indexes_of(table.id) {
            let Some(own) = catalog.table_by_id(index.table) else { continue };
            let mut own = Table::clone(own);
            for (column, (source, _)) in own.columns.iter_mut().zip(index.pairs()) {
                column.collation = corrected.column(source).and_then(|one| one.collation.clone());
            }
            real.insert(own.id, own);
        }
        real.insert(corrected.id, corrected);
    }
    Ok(real)
}

/// Checks that the tables whose rows move have a primary key to match them by, and no trigger.
async fn check_movable(
    exec: &impl DdlExecutor,
    catalog: &Catalog,
    tables: &BTreeMap<TableId, Table>,
    groups: &[ColocationGroup],
) -> Result<(), SqlError> {
    let moves = |table: &&Table| {
        table.sharding().is_some_and(|one| groups.iter().any(|group| group.id == one.group))
    };
    for table in tables.values().filter(moves) {
        let name = name_of(table);
        if catalog.has_binlog() {
            let reason = format!(
                "the cluster binlog would report the relocated rows of {}",
                full_name(&name)
            );
            return Err(SqlError::not_supported(reason, "run `shardline cdc disable` first"));
        }
        if table.unique_keys.first().is_none_or(|key| key.name != "PRIMARY") {
            return Err(SqlError::not_supported(
                format!("{} has no primary key, so its rows cannot be moved", full_name(&name)),
                "create a new table, and copy the rows with INSERT .. SELECT",
            ));
        }
        let why = "it would fire for the relocated rows";
        triggers::check_all_recorded(exec.cluster(), prepare::first_shard(catalog)?, &[&name], why)
            .await?;
    }
    Ok(())
}

fn name_of(table: &Table) -> TableName {
    TableName { database: table.database.clone(), table: table.name.clone() }
}

/// The groups whose key types change, with their bounds converted.
fn changed_groups(
    catalog: &Catalog,
    tables: &BTreeMap<TableId, Table>,
) -> Result<Vec<ColocationGroup>, SqlError> {
    let (mut groups, mut seen) = (Vec::new(), BTreeSet::new());
    for table in tables.values() {
        let Some(old) = table.group(catalog).filter(|group| seen.insert(group.id)) else {
            continue;
        };
        let mut types =
            table.key_types().map_err(|error| SqlError::invalid_sharding(error.to_string()))?;
        // If the members disagree now, the catalog refuses the correction and names the table.
        for other in tables.values().filter(|other| other.group(catalog) == Some(old)) {
            let pairs = types.iter().zip(other.key_types().unwrap_or_default());
            types = pairs.map(|(own, other)| own.covering(&other)).collect();
        }
        if types.iter().zip(&old.key_types).all(|(new, old)| new.colocates_with(old)) {
            continue;
        }
        let convert = |key: &Key| {
            key.iter()
                .zip(&types)
                .map(|(part, one)| converted(part, one))
                .collect::<Result<Key, _>>()
        };
        let mut placement = old.placement.clone();
        match &mut placement {
            Placement::Hash(_) => {}
            Placement::Range(units) => {
                for unit in units {
                    unit.less_than = unit.less_than.as_ref().map(convert).transpose()?;
                }
            }
            Placement::List(map) => {
                let values = map.values.iter().map(|(key, shard)| Ok((convert(key)?, *shard)));
                map.values = values.collect::<Result<_, SqlError>>()?;
            }
        }
        groups.push(ColocationGroup { id: old.id, key_types: types, placement });
    }
    Ok(groups)
}

fn converted(part: &KeyPart, key_type: &KeyType) -> Result<KeyPart, SqlError> {
    let KeyPart::Text(bytes) = part else { return Ok(part.clone()) };
    let bound = key_type.canonical(&Literal::Text(String::from_utf8_lossy(bytes)), KeyUse::Store);
    bound.map_err(|error| {
        SqlError::invalid_sharding(format!(
            "cannot convert a range bound or list value to the corrected collation: {error}"
        ))
    })
}
