//! A repair can add rows with ids that the cluster has not issued, or that a proxy has in reserve.

use super::{
    plan::{Authority, Subject},
    serves,
};
use crate::control::ControlPlane;
use shardline_admin::error::OperationError;
use shardline_backup::logical::{counters::continue_after, session::Session};
use shardline_model::{
    catalog::TableKind,
    sql::{quote_identifier, quote_qualified},
};

/// Makes AUTO_INCREMENT continue after the rows that the repair of `subject` has added.
pub(super) async fn advance_counter(
    control: &ControlPlane,
    subject: &Subject,
    authority: &Authority,
) -> Result<(), OperationError> {
    let id = match subject {
        Subject::SavedRows(rows) => rows.staging.table,
        Subject::Broadcast(id) if authority.chosen.is_some() => *id,
        _ => return Ok(()),
    };
    let catalog = control.catalog();
    // The server of a single table advances its own counter.
    let table = catalog.table_by_id(id).filter(|it| !matches!(it.kind, TableKind::Single { .. }));
    let Some((table, at)) = table.and_then(|it| Some((it, it.auto_increment?))) else {
        return Ok(());
    };

    let sql = format!(
        "SELECT CAST(GREATEST(IFNULL(MAX({}), 0), 0) AS UNSIGNED) FROM {}",
        quote_identifier(&table.columns[at].name),
        quote_qualified(&table.database, &table.name)
    );
    let mut highest = 0;
    for shard in catalog.shards.values() {
        if serves(&catalog, shard.id) && !catalog.is_joining(shard.id) {
            let mut server = Session::on_server(&shard.primary, &control.account).await?;
            let found = server.texts(&sql).await?.concat();
            highest = found.iter().filter_map(|it| it.parse().ok()).fold(highest, u64::max);
        }
    }
    continue_after(&control.meta, &catalog, table, highest).await
}
