//! Rejects server-generated column values that would differ between shards or change a shard key.

use super::online::has_rows;
use crate::{cluster::context::Shared, error::SqlError};
use shardline_ddl::{key_changes::KeyChanges, spec::SchemaChangeSpec};
use shardline_model::catalog::TableKind;

/// Expressions whose value differs between servers, as servers print them in column defaults.
const UNSTEADY: &[&str] = &[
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
    "user()",
    "version()",
];

/// Whether servers compute different values for a default.
pub(super) fn is_unsteady(default: &Option<String>) -> bool {
    default.as_ref().is_some_and(|text| {
        !text.starts_with('\'') && UNSTEADY.iter().any(|call| text.contains(call))
    })
}

/// Rejects a new column that each shard would fill independently for the existing rows.
pub(super) async fn check_new_columns(
    shared: &Shared,
    changes: &KeyChanges<'_>,
    wanted: &mut SchemaChangeSpec,
) -> Result<(), SqlError> {
    let (table, after) = (changes.old.table, changes.new.table);
    let differing = after.columns.iter().enumerate().find(|(place, column)| {
        changes.predecessor(&column.name).is_none()
            && match table.kind {
                TableKind::Sharded(_) => after.auto_increment == Some(*place),
                TableKind::Broadcast => is_unsteady(&column.default),
                TableKind::Single { .. } => false,
            }
    });
    let Some((_, column)) = differing else { return Ok(()) };
    if !has_rows(shared, table, wanted).await? {
        return Ok(());
    }
    Err(SqlError::not_supported(
        format!("each shard would generate its own values of '{}' for existing rows", column.name),
        "add a plain column, fill it with UPDATE, then MODIFY it",
    ))
}
