//! Tests the statement that would undo an ALTER TABLE, on the empty copy of its dry run.

use super::dry_run::{definition_text, run_ddl};
use crate::{DdlExecutor, inverse, job::use_settings_for_definitions};
use shardline_error::failure::Failure;
use shardline_model::{id::ShardId, server_errors::is_transient};
use shardline_router::plan::TableName;
use shardline_syntax::ddl::ShownTable;

/// Gives the definition of a table's copy the table's own `FLOAT` defaults. Both the copy and the ALTER
/// round them, so the undo must set them again.
pub(super) async fn with_exact_defaults(
    exec: &mut impl DdlExecutor,
    shard: ShardId,
    table: &TableName,
    copied: &str,
) -> Result<String, Failure> {
    let copy = ShownTable::parse(copied);
    if copy.float_defaults().next().is_none() {
        return Ok(copied.to_owned());
    }
    let exact = definition_text(exec, shard, table).await?;
    let exact = ShownTable::parse(&exact);
    Ok(copy.with_replaced(|it| {
        it.column().filter(|column| column.type_name == "float")?;
        exact.line_of(it).map(str::to_owned)
    }))
}

/// Runs the undo of an ALTER on its copy. A server may reject it, or skip a clause that it takes for a no-op.
pub(super) async fn undo_restores(
    exec: &mut impl DdlExecutor,
    shard: ShardId,
    copy: &TableName,
    (before, after): (&str, &str),
) -> Result<bool, Failure> {
    let (old, new) = (ShownTable::parse(before), ShownTable::parse(after));
    let name = crate::spec::full_name(copy);
    let back = inverse::back(&name, &old, &new, exec.mode().is_mariadb());
    let Some(back) = back.filter(|_| before != after) else { return Ok(before == after) };

    let own = exec.state().clone();
    use_settings_for_definitions(exec.state_mut());
    let undone = run_ddl(exec, shard, back.as_bytes()).await;
    *exec.state_mut() = own;
    let outcome = match undone {
        Ok(()) => definition_text(exec, shard, copy).await?,
        Err(Failure::Sql(error)) if error.is_from_server() && !is_transient(error.number) => {
            error.message_text().to_string()
        }
        Err(failure) => return Err(failure),
    };
    let is_restored = inverse::is_restored(before, &outcome);
    if !is_restored {
        tracing::info!(before, back, outcome, "an ALTER TABLE has no exact undo");
    }
    Ok(is_restored)
}
