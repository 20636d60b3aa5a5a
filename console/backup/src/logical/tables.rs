//! Describes the tables of a backup. Their definitions come from the shards' servers, because the
//! text of `SHOW CREATE TABLE` alone is not exact.

use super::{
    counters,
    create_table::{IMPLICIT_PERIOD, set_clause},
    manifest::{GlobalIndexEntry, Manifest, TableEntry},
    session::Session,
    target::Target,
};
use futures_util::future::try_join_all;
use shardline_admin::error::OperationError;
use shardline_binlog::undo::Generated;
use shardline_codec::definition::TableSchema;
use shardline_codec::stopwords::Stopwords;
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    global_index::GlobalIndex,
    id::ShardId,
    reserved_names::{is_index_table, is_staged},
    schema::SchemaObject,
};
use shardline_replicate::verify::{differing_column_expression, differing_members, differing_type};
use shardline_router::clause::of_table::clause_text;
use shardline_syntax::ddl::{AttributeKind, ShownTable};
use std::{collections::BTreeMap, sync::Arc};

/// Describes the tables of the manifest's databases.
pub(super) async fn read(
    source: &Target,
    servers: &mut BTreeMap<ShardId, Session>,
    catalog: &Catalog,
    manifest: &Manifest,
) -> Result<Vec<TableEntry>, OperationError> {
    let variable = "SHOW VARIABLES LIKE 'system_versioning_insert_history'";
    let mut entries = Vec::new();
    for table in tables_of(catalog, manifest) {
        let (database, name) = (table.database.clone(), table.name.clone());
        // Only its own server has a single table's counter.
        let server = match &table.kind {
            TableKind::Single { shard } => servers.get_mut(shard),
            TableKind::Broadcast | TableKind::Sharded(_) => servers.values_mut().next(),
        };
        let server = server.ok_or_else(|| OperationError::not_found("shard of table", &name))?;
        let schema = server.read_table(&database, &name).await?;
        if !schema.columns.iter().map(|it| &it.name).eq(table.columns.iter().map(|it| &it.name)) {
            let message =
                format!("the columns of {database}.{name} on the shards differ from the catalog");
            return Err(OperationError::precondition("columns", message)
                .hint("retry when no schema change is running"));
        }
        let create =
            without_unfinished_keys(&schema.create, &table, [catalog, &source.meta.catalog()]);
        let unique = catalog.unique_global_indexes(table.id).map(AsRef::as_ref);
        let written = table.columns.iter().filter(|column| !column.generated);
        let mut entry = TableEntry {
            stopwords: Stopwords::read(server, &database, &name, &schema.create).await,
            database,
            name,
            create: shardline_ddl::unique::shown(&create, unique),
            columns: written.map(|column| column.name.clone()).collect(),
            global_indexes: global_indexes(catalog, &table),
            ..TableEntry::default()
        };
        if let Some(clause) = clause_text(&table, catalog) {
            set_clause(&mut entry, &clause);
        }
        if table.auto_increment.is_some() {
            entry.next_id = Some(counters::reserve(source, &table, None).await?);
        }
        if manifest.is_exact() {
            let stored = schema.columns.iter().filter(|it| it.generated == Generated::Stored);
            entry.generated = stored.map(|column| column.name.clone()).collect();
            let mut period = period(&schema);
            if period.is_some() && server.texts(variable).await?.is_empty() {
                period = None;
            }
            entry.history = period.is_some();
            entry.columns.extend(period.into_iter().flatten());
        }
        if !matches!(table.kind, TableKind::Single { .. }) {
            refuse_differing_columns(servers, catalog, &table, &schema).await?;
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// One shard may already have a key or constraint that the rows of another will make fail.
fn without_unfinished_keys(create: &str, table: &Table, catalogs: [&Catalog; 2]) -> String {
    let object = SchemaObject::Table(table.database.clone(), table.name.clone());
    let changes = catalogs.iter().flat_map(|it| it.schema_changes.values());
    let in_place = changes.filter(|it| it.work.shadow.is_none() && it.objects.contains(&object));
    let undos = in_place.filter_map(|it| it.work.back.as_deref());
    undos.fold(create.to_owned(), |create, back| {
        shardline_ddl::inverse::without_added_keys(&create, back)
    })
}

/// A backup has one shard's definition of a table, to which a restore would convert the others' values.
async fn refuse_differing_columns(
    servers: &mut BTreeMap<ShardId, Session>,
    catalog: &Catalog,
    table: &Table,
    wanted: &TableSchema,
) -> Result<(), OperationError> {
    let first = servers.keys().next().map(|it| catalog.shard_name(*it)).unwrap_or_default();
    let reads = servers.iter_mut().skip(1).map(async |(shard, server)| {
        Ok::<_, OperationError>((*shard, server.read_table(&table.database, &table.name).await?))
    });
    for (shard, found) in try_join_all(reads).await? {
        let column = differing_type(wanted, &found)
            .or_else(|| differing_members(wanted, &found))
            .or_else(|| differing_column_expression(&wanted.create, &found.create, false));
        if let Some(column) = column {
            let message = format!(
                "column {}.{}.{column} differs between shards {first} and {}",
                table.database,
                table.name,
                catalog.shard_name(shard)
            );
            let hint = "retry when no schema change is running; otherwise compare SHOW CREATE TABLE on their \
                        servers, and alter the column there to a definition that holds all its values";
            return Err(OperationError::precondition("columns", message).hint(hint));
        }
    }
    Ok(())
}

/// The `ROW START` and `ROW END` columns of a table that is versioned by time. Transaction ids would
/// mean nothing on another server.
fn period(schema: &TableSchema) -> Option<[String; 2]> {
    let table = ShownTable::parse(&schema.create);
    let declared = [AttributeKind::RowStart, AttributeKind::RowEnd]
        .map(|kind| table.columns().find(|it| it.has(&kind)));
    let [Some(start), Some(end)] = declared else {
        return table.is_versioned().then(|| IMPLICIT_PERIOD.map(str::to_owned));
    };
    (start.type_name == "timestamp").then(|| [start.name.clone(), end.name.clone()])
}

/// The tables to dump, in creation order. Excludes views, global indexes and unfinished restores.
fn tables_of(catalog: &Catalog, manifest: &Manifest) -> Vec<Arc<Table>> {
    let chosen = |table: &&Arc<Table>| {
        let database = manifest.databases.iter().any(|one| one.name == table.database);
        // An index table outlives its index for a moment.
        let is_internal = is_staged(&table.name) || is_index_table(&table.name);
        database && !is_internal && !table.is_view() && !catalog.is_global_index(table.id)
    };
    let mut tables: Vec<Arc<Table>> = catalog.tables().filter(chosen).cloned().collect();
    tables.sort_by_key(|table| table.id);
    tables
}

fn global_indexes(catalog: &Catalog, table: &Table) -> Vec<GlobalIndexEntry> {
    let entry = |index: &Arc<GlobalIndex>| GlobalIndexEntry {
        name: index.name.clone(),
        columns: index.columns.clone(),
        repeats: !index.unique,
    };
    // CREATE TABLE makes the others, which `CREATE INDEX .. GLOBAL` cannot express.
    let indexes = catalog.global_indexes_of(table.id);
    indexes
        .filter(|index| !index.filling && table.sharding().is_some())
        .filter(|index| !index.is_primary() && (index.is_whole() || !index.unique))
        .map(entry)
        .collect()
}
