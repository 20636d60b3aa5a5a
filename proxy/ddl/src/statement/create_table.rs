//! Prepares CREATE TABLE: the distribution, and the keys that the shards get in place of those that
//! they cannot enforce.

use super::{
    NewTable,
    change::{SchemaChangeSpec, object},
    dry_run, foreign_keys, global_index,
    prepare::{asked_number, first_shard, of_table},
};
use crate::{DdlExecutor, row_id, shard::collations, spec::full_name, unique};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    details::DetailsChange,
    er,
    schema::SchemaObject,
    table_definition::{ColocateWith, TableSharding},
    version::Requires,
};
use shardline_results::diagnostics::Level;
use shardline_syntax::ddl::ShownTable;

pub(super) async fn prepare(
    exec: &mut impl DdlExecutor,
    catalog: &Catalog,
    wanted: NewTable<'_>,
    sql: &[u8],
    adds_row_id: bool,
) -> Result<SchemaChangeSpec, Failure> {
    let (table, shard) = (wanted.table, first_shard(catalog)?);
    let like = wanted.like.and_then(|like| catalog.table(&like.database, &like.table));
    if let Some(like) = like {
        crate::shard::table_cache::reopen(exec.cluster(), shard, like).await?;
    }
    let (mut definition, keys, mut text) = dry_run::dry_run_create(exec, shard, table, sql).await?;
    super::constant_defaults::check_replayable(exec, &definition.columns, &text).await?;
    super::replay_safety::check_vector_defaults(exec, &text).await?;
    let sharding =
        collations::with_weights(exec.cluster(), || wanted.sharding(&definition, catalog)).await?;
    let mut sharding = foreign_keys::beside(sharding, &keys, catalog, table);
    let awaited = take_missing_table(&mut sharding, catalog);
    let mut made = of_table(table, None, sql);
    let needs_key =
        !matches!(sharding, TableSharding::Single { .. }) || row_id::is_needed_for_replay(&text);
    if needs_key && adds_row_id && catalog.has_all_details() && row_id::is_needed(&text) {
        made.forward = dry_run::create_statement(exec, shard, table, &row_id::add(&text)).await?;
        (definition, _, text) = dry_run::dry_run_create(exec, shard, table, &made.forward).await?;
    }
    let mut global_keys = Vec::new();
    if let TableSharding::Sharded { columns, colocate, .. } = &sharding {
        crate::sharding::check_new_key(columns, &text)?;
        let shard_key: Vec<&str> = columns.iter().map(String::as_str).collect();
        let id = definition.auto_increment.map(|at| definition.columns[at].name.as_str());
        global_keys = unique::global_keys(&text, id, &shard_key);
        definition.unique_keys.retain(|key| {
            key.name == "PRIMARY" || global_keys.iter().all(|it| it.name != key.name)
        });
        made.objects.extend(
            colocate
                .iter()
                .map(|with| SchemaObject::Table(with.database.clone(), with.table.clone())),
        );
    }
    made.objects.extend(wanted.like.map(object));
    let auto_increment = definition.auto_increment;
    let change =
        Change::CreateTable { table: definition.named(&table.database, &table.table), sharding };
    let mut after = catalog.clone();
    after.apply(&change).map_err(|error| SqlError::invalid_sharding(error.to_string()))?;
    if !catalog.has_all_details() {
        foreign_keys::check(&keys, &after, table, table)?;
    }
    made.back = Some(format!("DROP TABLE IF EXISTS {}", full_name(table)));
    made.changes = vec![change];
    let new = after.table(&table.database, &table.table).cloned();
    let new = new.ok_or_else(|| SqlError::no_such_table(&table.database, &table.table))?;
    crate::sharding::check_members(catalog, &new, &ShownTable::parse(&text))?;
    for index in like.into_iter().flat_map(|like| catalog.unique_global_indexes(like.id)) {
        let plain = ShownTable::parse(&text)
            .keys()
            .into_iter()
            .find(|key| key.name == index.name && !key.is_unique);
        global_keys.extend(plain.map(|plain| unique::declared(index, plain)));
    }
    for key in &global_keys {
        global_index::check_cascades(catalog, table, &text)?;
        let index = global_index::described(&new, key, &new.key_column_names())?;
        if key.line.starts_with("UNIQUE ") {
            text = unique::replace_key(&text, key, &unique::plain_line(&index, Some(&key.line)));
            made.forward = dry_run::create_statement(exec, shard, table, &text).await?;
        }
        global_index::attach(&mut made, &mut after, &new, index, true)?;
    }
    // A transaction on a parent table must know of the new child, which widens its locks.
    for key in ShownTable::parse(&text).foreign_keys(&table.database) {
        made.tables.extend(catalog.parent_of(&key).map(|parent| parent.id));
    }
    let added = after.groups.values().filter(|group| !catalog.groups.contains_key(&group.id));
    let key_types: Vec<_> = added.flat_map(|group| group.key_types.clone()).collect();
    collations::prepare(exec.cluster(), &key_types).await?;
    made.changes.extend(asked_number(table, auto_increment, sql, exec.mode()));
    if let Some(other) = awaited {
        let text = format!(
            "Table '{}.{}' does not exist; COLOCATE applies once it is created",
            other.database, other.table
        );
        exec.diagnostics().push(Level::Note, er::NO_SUCH_TABLE, text);
        let (database, name) = (table.database.clone(), table.table.clone());
        made.changes.push(Change::ChangeDetails(
            Requires,
            database,
            name,
            DetailsChange::Await(Some(other)),
        ));
    }
    Ok(made)
}

/// Removes and returns the table of a COLOCATE clause if it does not exist yet, as in a dump.
fn take_missing_table(sharding: &mut TableSharding, catalog: &Catalog) -> Option<ColocateWith> {
    let TableSharding::Sharded { colocate, .. } = sharding else { return None };
    colocate.take_if(|with| {
        catalog.has_all_details() && catalog.table(&with.database, &with.table).is_none()
    })
}
