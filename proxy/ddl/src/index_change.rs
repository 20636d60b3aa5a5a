//! Builds the schema changes that add, backfill and drop a global index.

use crate::{
    index_table,
    information_schema::Definition,
    spec::{SchemaChangeSpec, full_name, name_of, object, of_table},
    unique,
};
use shardline_error::SqlError;
use shardline_model::{
    catalog::{Catalog, Table, UniqueKey},
    change::{Change, ChangeError},
    details::ReferentialAction,
    er,
    global_index::GlobalIndex,
    id::TableId,
    reserved_names::INDEX_PREFIX,
    schema::{ApplyDetection, SchemaFill},
    table_definition::{ShardingFunction, TableSharding},
};
use shardline_router::plan::TableName;
use shardline_syntax::ddl::{Key, ShownTable};
use std::sync::Arc;

/// Placeholder for the id of the table that the same schema change creates.
pub const LAST_MADE: TableId = TableId(0);

/// The table that stores a global index, and the catalog changes that add it.
struct IndexTable {
    table: Arc<Table>,
    sql: String,
    create: Change,
    add: Change,
}

impl IndexTable {
    /// Builds the index table for `index`, and applies its changes to the scratch catalog `trial`.
    fn of(trial: &mut Catalog, table: &Table, index: GlobalIndex) -> Result<Self, SqlError> {
        let mut names = (1..).map(|number| format!("{INDEX_PREFIX}{number}"));
        let name =
            names.find(|name| trial.table(&table.database, name).is_none()).unwrap_or_default();
        let (entry, sql) = index
            .entry(table, "")
            .zip(index_table::create_sql(&name, table, &index))
            .ok_or_else(missing)?;
        let columns: Vec<_> = entry.into_iter().map(|(column, _)| column).collect();
        let keys = columns.iter().take(index.columns.len()).map(|column| column.name.clone());
        let sharding = TableSharding::Sharded {
            columns: keys.collect(),
            function: ShardingFunction::Hash,
            colocate: None,
        };
        let unique_keys =
            vec![UniqueKey { name: "PRIMARY".to_owned(), columns: index.primary_key() }];
        let definition = Definition { columns, unique_keys, auto_increment: None };
        let create =
            Change::CreateTable { table: definition.named(&table.database, &name), sharding };
        let invalid = |error: ChangeError| SqlError::invalid_sharding(error.to_string());
        trial.apply(&create).map_err(invalid)?;
        let own = trial.table(&table.database, &name).cloned().ok_or_else(missing)?;
        let placement = own.group(trial).ok_or_else(missing)?.placement.clone();
        let add = Change::AddGlobalIndex {
            database: table.database.clone(),
            name,
            of: table.id,
            index,
            placement,
        };
        trial.apply(&add).map_err(invalid)?;
        Ok(Self { table: own, sql, create, add })
    }
}

/// Makes a schema change also build a global index. `trial` is the catalog after the change. A table
/// that `is_new` needs no backfill.
pub fn attach(
    wanted: &mut SchemaChangeSpec,
    trial: &mut Catalog,
    table: &Table,
    index: GlobalIndex,
    is_new: bool,
) -> Result<(), SqlError> {
    let IndexTable { table: own, sql, create, mut add } =
        IndexTable::of(trial, table, index.clone())?;
    match &mut add {
        Change::AddGlobalIndex { of, .. } if is_new => *of = LAST_MADE,
        _ => wanted.fills.push(fill(trial, table, &own, &index)?),
    }
    let name = name_of(&own);
    let mut first = of_table(&name, None, sql.as_bytes());
    first.back = Some(format!("DROP TABLE IF EXISTS {}", full_name(&name)));
    first.changes = vec![create];
    wanted.objects.insert(object(&name));
    wanted.changes.push(add);
    wanted.first.push((name, first));
    Ok(())
}

/// Builds the error for a statement that names a global index table.
pub fn is_one(name: &str, instead: &str) -> SqlError {
    SqlError::not_supported(format!("'{name}' is a global index"), instead)
}

/// Before cluster version 4, rejects cascading foreign keys: they would bypass a global index.
pub fn check_cascades(catalog: &Catalog, table: &TableName, text: &str) -> Result<(), SqlError> {
    let keys = ShownTable::parse(text).foreign_keys(&table.database);
    let mut actions = keys.iter().flat_map(|key| [key.on_delete, key.on_update]);
    if catalog.has_all_details() || actions.all(|action| action == ReferentialAction::Restrict) {
        return Ok(());
    }
    Err(SqlError::not_supported(
        format!(
            "table '{}' has a cascading foreign key, whose changes would bypass the global index",
            table.table
        ),
        "finish the upgrade with `shardline cluster finalize`",
    ))
}

/// Describes the global index for a key.
pub fn described(table: &Table, key: &Key, shard_key: &[&str]) -> Result<GlobalIndex, SqlError> {
    if let Some((name, _)) =
        key.parts.iter().find(|(name, _)| !name.is_empty() && table.column(name).is_none())
    {
        return Err(SqlError::no_such_key_column(name));
    }
    let hint = "give the table a primary key, and index only columns";
    unique::describe(table, key, shard_key).map_err(|reason| SqlError::not_supported(reason, hint))
}

/// Builds the schema change that adds an empty global index.
pub fn added(
    catalog: &Catalog,
    table: &Table,
    index: GlobalIndex,
) -> Result<SchemaChangeSpec, SqlError> {
    let one = IndexTable::of(&mut catalog.clone(), table, index)?;
    let mut wanted = of_table(&name_of(table), Some(table.id), one.sql.as_bytes());
    wanted.objects.insert(object(&name_of(&one.table)));
    wanted.back = Some(format!("DROP TABLE IF EXISTS {}", full_name(&name_of(&one.table))));
    wanted.changes = vec![one.create, one.add];
    Ok(wanted)
}

/// Builds the online schema change that backfills an index with the existing rows.
pub fn filled(
    catalog: &Catalog,
    name: &TableName,
    index: &str,
) -> Result<SchemaChangeSpec, SqlError> {
    let table = catalog.table(&name.database, &name.table);
    let table = table.ok_or_else(|| SqlError::no_such_table(&name.database, &name.table))?;
    let nothing = format!("DO 0 /* rows of {} for its index {index} */", name.table);
    let mut wanted = of_table(name, Some(table.id), nothing.as_bytes());
    wanted.online = true;
    wanted.told = ApplyDetection::Again(Vec::new());
    wanted.back = Some("DO 0".to_owned());
    attach_backfill(&mut wanted, catalog, name, index)?;
    Ok(wanted)
}

/// Makes a schema change also backfill an index. A duplicate rolls the whole change back.
pub fn attach_backfill(
    wanted: &mut SchemaChangeSpec,
    catalog: &Catalog,
    name: &TableName,
    index: &str,
) -> Result<(), SqlError> {
    let table = catalog.table(&name.database, &name.table).ok_or_else(missing)?;
    let index = catalog.global_index(table, index).ok_or_else(missing)?;
    let own = catalog.table_by_id(index.table).ok_or_else(missing)?;
    wanted.objects.insert(object(&name_of(own)));
    wanted.tables.insert(own.id);
    wanted.fills.push(fill(catalog, table, own, index)?);
    wanted.changes.push(Change::FillGlobalIndex { table: index.table });
    Ok(())
}

fn fill(
    catalog: &Catalog,
    table: &Table,
    own: &Table,
    index: &GlobalIndex,
) -> Result<SchemaFill, SqlError> {
    index_table::fill(catalog, table, own, index).ok_or_else(missing)
}

fn missing() -> SqlError {
    SqlError::internal("the global index no longer exists")
}

/// Builds the schema change that drops a global index.
pub fn dropped(
    catalog: &Catalog,
    table: &TableName,
    name: &str,
) -> Result<SchemaChangeSpec, SqlError> {
    let found = catalog.table(&table.database, &table.table);
    let found = found.ok_or_else(|| SqlError::no_such_table(&table.database, &table.table))?;
    let index = catalog.global_index(found, name).cloned();
    let own = index.as_ref().and_then(|index| catalog.table_by_id(index.table));
    let (Some(index), Some(own)) = (index, own) else {
        return Err(SqlError::internal("the global index no longer exists"));
    };
    let own_name = TableName { database: own.database.clone(), table: own.name.clone() };
    let sql = format!("DROP TABLE {}", full_name(&own_name));
    let mut wanted = of_table(table, Some(found.id), sql.as_bytes());
    wanted.objects.insert(object(&own_name));
    wanted.tables.insert(own.id);
    wanted.told = ApplyDetection::Again(vec![er::BAD_TABLE_ERROR]);
    wanted.changes = vec![
        Change::DropGlobalIndex { table: index.table },
        Change::DropTable { database: own_name.database, name: own_name.table },
    ];
    Ok(wanted)
}
