//! A repair can add rows with ids that the cluster has not issued, or that a proxy has in reserve.

use super::{
    loaded_rows::LoadedRows,
    plan::{Authority, Subject},
};
use crate::control::ControlPlane;
use shardline_admin::error::OperationError;
use shardline_backup::logical::{counters::continue_after, session::Session};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    id::{ShardId, TableId},
    sql::{quote_identifier, quote_qualified},
};

/// Makes AUTO_INCREMENT continue after saved rows. It precedes their restore, since a client could
/// otherwise get one of their ids on another shard.
pub(super) async fn skip_saved_ids(
    control: &ControlPlane,
    loaded: &LoadedRows,
) -> Result<(), OperationError> {
    let catalog = control.catalog();
    let Some(table) = numbered_by_proxies(&catalog, loaded.staging.table) else { return Ok(()) };
    let highest = highest_id(control, table, &loaded.qualified(), loaded.shard).await?;
    continue_after(&control.meta, &catalog, table, highest).await
}

/// Makes AUTO_INCREMENT continue after the rows that a repair has added to a broadcast table. Until
/// then, the copy that had them rejects their ids.
pub(super) async fn skip_copied_ids(
    control: &ControlPlane,
    subject: &Subject,
    authority: &Authority,
) -> Result<(), OperationError> {
    let (Subject::Broadcast(id), Some(chosen)) = (subject, authority.chosen) else { return Ok(()) };
    let catalog = control.catalog();
    let Some(table) = numbered_by_proxies(&catalog, *id) else { return Ok(()) };
    let name = quote_qualified(&table.database, &table.name);
    let highest = highest_id(control, table, &name, chosen).await?;
    continue_after(&control.meta, &catalog, table, highest).await
}

/// The server of a single table advances its own counter.
fn numbered_by_proxies(catalog: &Catalog, id: TableId) -> Option<&Table> {
    let table = catalog.table_by_id(id)?;
    let is_single = matches!(table.kind, TableKind::Single { .. });
    (table.auto_increment.is_some() && !is_single).then_some(table)
}

/// Reads the highest value of the table's AUTO_INCREMENT column in the table `from` of a shard.
async fn highest_id(
    control: &ControlPlane,
    table: &Table,
    from: &str,
    shard: ShardId,
) -> Result<u64, OperationError> {
    let Some(at) = table.auto_increment else { return Ok(0) };
    let catalog = control.catalog();
    let shard =
        catalog.shards.get(&shard).ok_or_else(|| OperationError::not_found("shard", shard))?;
    let column = quote_identifier(&table.columns[at].name);
    let sql = format!("SELECT CAST(GREATEST(IFNULL(MAX({column}), 0), 0) AS UNSIGNED) FROM {from}");
    let mut server = Session::on_server(&shard.primary, &control.account).await?;
    let found = server.texts(&sql).await?.concat();
    Ok(found.iter().filter_map(|it| it.parse().ok()).fold(0, u64::max))
}
