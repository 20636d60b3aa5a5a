//! Finds server-generated column values that would differ between shards or change a key.

use super::{dry_run, online::has_rows};
use crate::{
    Cluster, DdlExecutor,
    key_changes::KeyChanges,
    spec::{SchemaChangeSpec, full_name, name_of},
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::{Catalog, Column, Table, TableKind},
    sql::quote_identifier,
};
use shardline_router::plan::TableName;
use shardline_rowwise::old_values;
use shardline_syntax::ddl::{self, AttributeKind, ShownTable};

/// Expressions whose value differs between servers, as servers print them in column defaults.
const NONDETERMINISTIC: &[&str] = &[
    "uuid(",
    "uuid_short(",
    "uuid_v",
    "sys_guid(",
    "rand(",
    "random_bytes(",
    "sysdate(",
    "@@",
    "@`",
    "nextval(",
    "lastval(",
    "setval(",
    "user()",
    "current_role()",
    "version()",
];

/// Whether servers would fill a new column with different values.
pub(super) fn is_nondeterministic(table: &ShownTable<'_>, column: &Column) -> bool {
    // Servers check a stored column's expressions themselves, but not the defaults that those name.
    let differs = |(input, line): &(&ddl::Column, &str)| {
        (!column.generated || input.has_default_expression())
            && NONDETERMINISTIC.iter().any(|call| line.contains(call))
    };
    let is_stored = |it: &ddl::Column| it.name == column.name && it.has(&AttributeKind::Stored);
    (!column.generated || table.columns().any(is_stored))
        && table.evaluated_columns(&column.name).iter().any(differs)
}

/// The session's user variables that a table definition reads.
pub(super) fn user_variables(exec: &impl DdlExecutor, definition: &str) -> Vec<(String, String)> {
    let definition = definition.to_lowercase();
    let read = exec.state().user_variables().filter_map(|(name, value)| {
        let name = format!("@{}", quote_identifier(name));
        definition.contains(&name).then(|| (name, value.as_str().to_owned()))
    });
    read.collect()
}

/// Rejects a new column that each shard would fill independently for the existing rows.
pub(super) async fn check_new_columns(
    cluster: &Cluster,
    changes: &KeyChanges<'_>,
    wanted: &mut SchemaChangeSpec,
) -> Result<(), SqlError> {
    let (table, after) = (changes.old.table, changes.new.table);
    let differing = after.columns.iter().enumerate().find(|(place, column)| {
        changes.predecessor(&column.name).is_none()
            && match table.kind {
                TableKind::Sharded(_) => after.auto_increment == Some(*place),
                TableKind::Broadcast => is_nondeterministic(changes.new.shown, column),
                TableKind::Single { .. } => false,
            }
    });
    let Some((_, column)) = differing else { return Ok(()) };
    if !has_rows(cluster, table, wanted).await? {
        return Ok(());
    }
    Err(SqlError::not_supported(
        format!("each shard would generate its own values of '{}' for existing rows", column.name),
        "add a plain column, fill it with UPDATE, then MODIFY it",
    ))
}

/// Whether the statement rebuilds a table whose shard key or global index has a generated column,
/// and the session would compute other values than some row has. Another session or an in-place
/// ALTER TABLE may have left those.
pub(super) async fn recomputes_keys(
    exec: &mut impl DdlExecutor,
    catalog: &Catalog,
    (table, new_name): (&Table, &TableName),
    sql: &[u8],
) -> Result<bool, Failure> {
    let indexed =
        catalog.global_indexes_of(table.id).flat_map(|it| it.pairs().map(|pair| pair.0.as_str()));
    let keys = Vec::from_iter(table.key_column_names().into_iter().chain(indexed));
    let keys = Vec::from_iter(keys.iter().filter_map(|name| table.column(name)));
    let name = name_of(table);
    if !(keys.iter().any(|it| it.generated)
        && dry_run::reads_all_rows(exec, catalog, (&name, new_name), sql).await?)
    {
        return Ok(false);
    }

    // A key may read another generated column.
    let is_input = |column: &Column| {
        table.generated_columns().any(|(_, it)| it.contains(&quote_identifier(&column.name)))
    };
    let columns = table.generated_columns().filter(|(it, _)| keys.contains(it) || is_input(it));
    let differs = old_values::differs_in(columns, "", exec.mode());
    let query = format!("SELECT 1 FROM {} WHERE {differs} LIMIT 1", full_name(&name));
    for shard in catalog.open_shards() {
        if !exec.query_shard(shard, &query).await?.rows.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}
