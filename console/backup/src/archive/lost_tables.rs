//! Finds a table whose files a server has lost. A dump of that server would lack it without an error, and
//! retention would then remove the dumps that have it.

use shardline_admin::{error::OperationError, server::Server};
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::{Catalog, Table},
    id::ShardId,
    schema::SchemaObject,
    sql::quote_qualified,
};

/// Whether every server of the shard has the table, once it has applied the primary's transactions.
fn is_required(catalog: &Catalog, shard: ShardId, table: &Table) -> bool {
    let object = SchemaObject::Table(table.database.clone(), table.name.clone());
    !(table.is_view() || catalog.is_compute_node(shard) || catalog.is_joining(shard))
        && catalog.table(&table.database, &table.name).is_some_and(|it| it.id == table.id)
        && catalog.schema_change_of(&object).is_none()
}

/// Returns the name of such a table, if there is one.
pub(super) async fn find(
    mut server: Server,
    meta: &MetaClient,
    shard: ShardId,
) -> Result<Option<String>, OperationError> {
    let catalog = Catalog::clone(&meta.catalog());
    for table in catalog.tables().filter(|it| is_required(&catalog, shard, it)) {
        let name = quote_qualified(&table.database, &table.name);
        if server.has_lost(&name).await? && is_required(&meta.catalog(), shard, table) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}
