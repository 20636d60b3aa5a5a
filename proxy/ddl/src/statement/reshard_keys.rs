//! Prepares a table's keys for a reshard. Each step is a schema change of its own, which is harmless
//! if the reshard never happens and is skipped if it was made before.

use super::{
    admin::{self, definition_text},
    change::SchemaChangeSpec,
    global_index, prepare,
    rebuild_zone::Rebuild,
    temporary_row_id,
};
use crate::{
    Cluster,
    job::row_probe::{has_more_rows, owners},
    row_id,
    shard::{exact_definition, triggers},
    spec::{full_name, name_of},
    unique,
};
use shardline_backend::state::{Names, SessionState, SqlLiteral};
use shardline_error::SqlError;
use shardline_model::{
    catalog::{Catalog, Column, Table, TableKind, UniqueKey},
    change::Change,
    details::{ROW_ID, ROW_ID_DEFAULT},
    global_index::GlobalIndex,
    id::TableId,
    reserved_names::INDEX_PREFIX,
    schema::ApplyDetection,
    sql::{quote_identifier, quote_string},
    table_definition::TableSharding,
};
use shardline_router::plan::TableName;
use shardline_syntax::ddl::{Key, ShownTable};
use std::{sync::Arc, time::Duration};

/// A table of this size needs no [`row_id::lookup_index`].
const SCANNED_ROWS_MAX: u64 = 1_000;
/// How often a name for an index table is chosen, and the pause in between.
const NAME_ATTEMPTS_MAX: u32 = 100;
const NAME_PAUSE: Duration = Duration::from_millis(20);

/// Changes a scratch catalog so that a reshard is validated as it will be after [`prepare`].
pub(super) fn assume_prepared(catalog: &mut Catalog, table: TableId) {
    let Some(mut table) = catalog.table_by_id(table).filter(|_| catalog.has_all_details()).cloned()
    else {
        return;
    };
    let Some(first) = table.columns.first().map(|column| column.name.clone()) else { return };
    Arc::make_mut(&mut table).unique_keys =
        vec![UniqueKey { name: "PRIMARY".to_owned(), columns: vec![first] }];
    if let Some(database) = catalog.databases.get_mut(&table.database) {
        Arc::make_mut(database).tables.insert(table.name.clone(), table);
    }
}

/// Gives the table a primary key, and a global index for each unique key without the new shard key.
pub(super) async fn prepare(
    cluster: &Arc<Cluster>,
    name: &TableName,
    declared: &TableSharding,
    client_zone: Option<&SqlLiteral>,
) -> Result<(), SqlError> {
    if !cluster.meta.catalog().has_all_details() {
        return Ok(());
    }
    let (table, text) = definition_text(cluster, name).await?;
    if row_id::is_needed(&text) && table.kind != TableKind::Broadcast {
        temporary_row_id::record(cluster, &table).await?;
        add_row_id(cluster, name, &table, client_zone).await?;
    }
    let TableSharding::Sharded { columns, .. } = declared else { return Ok(()) };
    let shard_key: Vec<&str> = columns.iter().map(String::as_str).collect();
    let id = table.auto_increment.map(|at| table.columns[at].name.as_str());
    for key in unique::global_keys(&text, id, &shard_key) {
        make_global(cluster, name, &key, &shard_key).await?;
    }
    Ok(())
}

async fn make(cluster: &Arc<Cluster>, wanted: SchemaChangeSpec) -> Result<(), SqlError> {
    let mut state = SessionState::new(Names::utf8mb4(), None);
    // The table may have been created in a lenient SQL mode.
    let mode = SqlLiteral::from_trusted("'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'");
    state.set_variable("sql_mode", mode)?;
    admin::make(cluster, &state, wanted, |_| false).await
}

/// The clauses with which an ALTER TABLE keeps the table's defaults.
pub(super) async fn kept_defaults(cluster: &Cluster, name: &TableName) -> Result<String, SqlError> {
    let shard = prepare::first_shard(&cluster.meta.catalog())?;
    exact_definition::kept_defaults(cluster, shard, name).await
}

pub(super) fn altered(
    table: &Table,
    [clauses, undo]: [&str; 2],
    defaults: &str,
) -> SchemaChangeSpec {
    let name = name_of(table);
    let sql = |clauses: &str| format!("ALTER TABLE {} {clauses}{defaults}", full_name(&name));
    let Table { columns, unique_keys, auto_increment, .. } = table.clone();
    let (database, table_name) = (table.database.clone(), table.name.clone());
    SchemaChangeSpec {
        back: Some(sql(undo)),
        is_unchecked: true,
        changes: vec![Change::ReplaceTable {
            database,
            name: table_name,
            columns,
            unique_keys,
            auto_increment,
        }],
        ..prepare::of_table(&name, Some(table.id), sql(clauses).as_bytes())
    }
}

/// What a rebuild does to the row id.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RowIdChange {
    Add,
    Drop,
}

/// The session in which a rebuild keeps the table's values and satisfies its constraints.
pub(super) async fn rebuild_state(
    cluster: &Cluster,
    name: &TableName,
    change: RowIdChange,
    client_zone: Option<&SqlLiteral>,
) -> Result<SessionState, SqlError> {
    let mut state = SessionState::new(Names::utf8mb4(), None);
    let mut set = |name, value: &str| {
        let value = SqlLiteral::from_trusted(&quote_string(value));
        state.set_variable(name, value)
    };
    set("sql_mode", "STRICT_ALL_TABLES,ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO")?;
    let (table, text) = definition_text(cluster, name).await?;
    let checks = Vec::from_iter(
        ShownTable::parse(&text).zone_dependent_checks().iter().map(|it| it.condition.to_owned()),
    );
    let has_generated = table.depends_on_session() || table.generated_columns().next().is_some();
    let has_floats = table.columns.iter().any(|it| ["float", "double"].contains(&it.type_name()));
    if checks.is_empty() && !has_generated && !has_floats {
        return Ok(state);
    }
    let shards = owners(&cluster.meta.catalog(), &table);
    let preferred = client_zone.map(|it| it.plain_text().into_owned());
    let copies_rows = has_generated || change == RowIdChange::Drop;
    let rebuild = Rebuild { table: name.clone(), shards, checks, preferred, copies_rows };
    let zone = rebuild.find_zone(cluster).await?.ok_or_else(|| {
        SqlError::not_supported(
            format!(
                "table '{}' needs a primary key, but a rebuild would change its stored generated values or fail \
                 a CHECK, as if they depend on the settings of the sessions that wrote its rows",
                name.table
            ),
            "add a primary key yourself, which computes those columns again",
        )
    })?;
    set("time_zone", &zone)?;
    Ok(state)
}

pub(super) async fn add_row_id(
    cluster: &Arc<Cluster>,
    name: &TableName,
    table: &Table,
    client_zone: Option<&SqlLiteral>,
) -> Result<(), SqlError> {
    let state = rebuild_state(cluster, name, RowIdChange::Add, client_zone).await?;
    let defaults = kept_defaults(cluster, name).await?;
    let mut table = table.clone();
    if !table.has_row_id() {
        let shard = prepare::first_shard(&cluster.meta.catalog())?;
        triggers::check_all_recorded(
            cluster,
            shard,
            &[name],
            "filling the new primary key would fire it",
        )
        .await?;
        // Replicas would compute other values for a default, so an UPDATE fills the column.
        let clocks = table
            .columns
            .iter()
            .filter(|it| !it.generated && ["datetime", "timestamp"].contains(&it.type_name()));
        let kept: String =
            clocks.map(|it| format!(", {0}={0}", quote_identifier(&it.name))).collect();
        let full = full_name(name);
        table.columns.push(Column {
            name: ROW_ID.to_owned(),
            column_type: "binary(16)".to_owned(),
            collation: None,
            nullable: false,
            default: Some(ROW_ID_DEFAULT.to_owned()),
            generated: false,
            invisible: true,
        });
        let (mut add, mut undo) =
            (format!("ADD {ROW_ID} BINARY(16) INVISIBLE"), format!("DROP {ROW_ID}"));
        if has_more_rows(cluster, &table, SCANNED_ROWS_MAX).await?
            && let Some(index) = row_id::lookup_index(&definition_text(cluster, name).await?.1)
        {
            add += &format!(", {index}");
            undo += &format!(", DROP KEY {ROW_ID}");
        }
        let mut wanted = altered(&table, [&add, &undo], &defaults);
        wanted.also = vec![
            // The ids must rise in the order of the rows.
            format!(
                "UPDATE {full} USE INDEX () SET {ROW_ID}={ROW_ID_DEFAULT}{kept} WHERE {ROW_ID} IS NULL"
            ),
            format!("ALTER TABLE {full} MODIFY {}{defaults}", row_id::column()),
        ];
        admin::make(cluster, &state, wanted, |_| false).await?;
    }
    table
        .unique_keys
        .insert(0, UniqueKey { name: "PRIMARY".to_owned(), columns: vec![ROW_ID.to_owned()] });
    let (mut add, mut undo) =
        (format!("ADD PRIMARY KEY ({ROW_ID})"), "DROP PRIMARY KEY".to_owned());
    let (_, text) = definition_text(cluster, name).await?;
    if let Some(index) = ShownTable::parse(&text).keys().iter().find(|it| it.name == ROW_ID) {
        add += &format!(", DROP KEY {ROW_ID}");
        undo += &format!(", ADD {}", index.line);
    }
    admin::make(cluster, &state, altered(&table, [&add, &undo], &defaults), |_| false).await
}

/// Builds a global index for a unique key online, then makes the shards' own index a plain one.
async fn make_global(
    cluster: &Arc<Cluster>,
    name: &TableName,
    key: &Key,
    shard_key: &[&str],
) -> Result<(), SqlError> {
    let (table, _) = definition_text(cluster, name).await?;
    let catalog = || Catalog::clone(&cluster.meta.catalog());
    let index = GlobalIndex { filling: true, ..global_index::described(&table, key, shard_key)? };
    let mut attempts = 0;
    while catalog().global_index(&table, &key.name).is_none() {
        attempts += 1;
        match make(cluster, global_index::added(&catalog(), &table, index.clone())?).await {
            // An index of another table has taken the name of the index table.
            Err(error)
                if attempts < NAME_ATTEMPTS_MAX && error.message_text().contains(INDEX_PREFIX) =>
            {
                tokio::time::sleep(NAME_PAUSE).await;
            }
            Err(error) => return Err(error),
            Ok(()) => break,
        }
    }
    if catalog().global_index(&table, &key.name).is_some_and(|index| index.filling) {
        make(cluster, global_index::filled(&catalog(), name, &key.name)?).await?;
    }
    if index.is_primary() {
        return Ok(());
    }
    let mut table = Table::clone(&table);
    table.unique_keys.retain(|other| other.name != key.name);
    let swap = |line: &str| format!("DROP INDEX {}, ADD {line}", quote_identifier(&key.name));
    let plain = unique::plain_line(&index, Some(&key.line));
    let wanted =
        altered(&table, [&swap(&plain), &swap(&key.line)], &kept_defaults(cluster, name).await?);
    make(
        cluster,
        SchemaChangeSpec { online: true, told: ApplyDetection::Again(Vec::new()), ..wanted },
    )
    .await
}
