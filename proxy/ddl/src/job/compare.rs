//! Compares the result of a schema change on the servers with its dry run's prediction, before the
//! catalog records it.

use super::shards;
use crate::{
    Cluster, information_schema,
    shard::definition::{show_create, texts},
};
use shardline_model::{
    catalog::{Catalog, Column},
    change::Change,
    details::{DETAILS_VERSION, DetailsChange},
    er,
    id::ShardId,
    schema::SchemaChange,
    version::Requires,
};
use shardline_syntax::ddl::ShownTable;
use shardline_txn_driver::control::{Control, ControlError};
use std::collections::BTreeSet;

/// Returns the changes that make the catalog match the servers. If the catalog rejects one, such as
/// a changed shard key type, the schema change is rolled back.
pub(super) async fn corrections(
    cluster: &Cluster,
    change: &SchemaChange,
) -> Result<Vec<Change>, ControlError> {
    let catalog = Catalog::clone(&cluster.meta.catalog());
    let control = &cluster.distributed.control;
    let Some(shard) = shards::open_shards(&catalog).first().copied() else { return Ok(Vec::new()) };
    let mut corrections = Vec::new();
    for name in shards::databases(change) {
        // There is no collation after DROP DATABASE.
        if let Some(collation) = shards::collation(control, shard, name).await? {
            corrections.push(Change::AlterDatabase { name: name.to_owned(), collation });
        }
    }
    for predicted in change.work.changes.iter().filter_map(as_replacement) {
        let Change::ReplaceTable { database, name, columns, unique_keys, auto_increment } =
            predicted
        else {
            continue;
        };
        let rows =
            texts(control.query(shard, &information_schema::columns_sql(&database, &name)).await?);
        let Some(real) = information_schema::definition(rows, Vec::new()) else {
            continue;
        };
        if real.columns.iter().map(shape).eq(columns.iter().map(shape)) {
            continue;
        }
        tracing::warn!(database, table = name, "the table differs from its dry run");
        let correction = Change::ReplaceTable {
            database,
            name,
            columns: real.columns,
            unique_keys,
            auto_increment,
        };
        let mut trial = catalog.clone();
        let applies =
            change.work.changes.iter().chain([&correction]).all(|one| trial.apply(one).is_ok());
        // Without an undo statement, a rejection would leave the change unfinished forever.
        if change.work.back.is_some() || applies {
            corrections.push(correction);
        }
    }
    corrections.extend(constraints(control, shard, &catalog, change).await?);
    corrections.extend(shards::sequence_restarts(cluster, change).await?);
    Ok(corrections)
}

/// Reads the foreign keys of the tables that the change defines or renames, and of their children.
async fn constraints(
    control: &Control,
    shard: ShardId,
    catalog: &Catalog,
    change: &SchemaChange,
) -> Result<Vec<Change>, ControlError> {
    let mut after = catalog.clone();
    if catalog.version < DETAILS_VERSION
        || change.work.changes.iter().any(|one| after.apply(one).is_err())
    {
        return Ok(Vec::new());
    }
    let mut tables = BTreeSet::new();
    for one in &change.work.changes {
        let (old, new) = match one {
            Change::CreateTable { table, .. } => (None, after.table(&table.database, &table.name)),
            Change::ReplaceTable { database, name, .. }
            | Change::RenameTable { database, name, .. } => {
                (catalog.table(database, name), after.table(database, name))
            }
            _ => continue,
        };
        tables.extend(old.iter().chain(&new).map(|table| table.id));
        tables
            .extend(old.iter().flat_map(|old| catalog.children_of(old)).map(|(child, _)| child.id));
    }
    let mut changes = Vec::new();
    for table in after.tables().filter(|table| tables.contains(&table.id) && !table.is_view()) {
        let text = match show_create(control, shard, table).await {
            Err(error) if error.number() == Some(er::WRONG_MRG_TABLE) => continue,
            text => text?,
        };
        let found = ShownTable::parse(&text).constraints(&table.database);
        let (database, name) = (table.database.clone(), table.name.clone());
        changes.push(Change::ChangeDetails(
            Requires,
            database,
            name,
            DetailsChange::Constraints(found),
        ));
    }
    Ok(changes)
}

/// The definition of a new or altered table, as a [`Change::ReplaceTable`].
fn as_replacement(change: &Change) -> Option<Change> {
    match change {
        Change::ReplaceTable { .. } => Some(change.clone()),
        Change::CreateTable { table, .. } if table.view.is_none() => Some(Change::ReplaceTable {
            database: table.database.clone(),
            name: table.name.clone(),
            columns: table.columns.clone(),
            unique_keys: table.unique_keys.clone(),
            auto_increment: table.auto_increment,
        }),
        _ => None,
    }
}

/// Returns the column attributes that routing depends on.
fn shape(column: &Column) -> (&str, &str, Option<&str>, bool) {
    (&column.name, &column.column_type, column.collation.as_deref(), column.nullable)
}
