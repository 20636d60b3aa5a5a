//! MariaDB computes some constant defaults with the variables of whichever session opened the table.
//! That may be another session on each shard, so DDL that computes them again closes the table first.

use crate::{
    Cluster,
    shard::exact_definition::ShardReader,
    spec::{full_name, name_of},
};
use shardline_codec::Query;
use shardline_error::failure::Failure;
use shardline_model::{
    catalog::{Column, Table},
    id::ShardId,
    replay::UNLOGGED_VARIABLES,
};

/// Whether the table has such a default. Its DDL must hold other statements, which would open it again.
pub(crate) fn has_opener_default(table: &Table) -> bool {
    !table.is_view() && table.columns.iter().any(depends_on_opener)
}

fn depends_on_opener(column: &Column) -> bool {
    let expression = column.default.as_deref().unwrap_or_default();
    column.may_have_constant_default()
        && UNLOGGED_VARIABLES
            .iter()
            .any(|it| it.is_fixed_at_open && expression.contains(it.operator))
}

/// Makes a shard open the table again, if it has such a default.
pub async fn reopen(cluster: &Cluster, shard: ShardId, table: &Table) -> Result<(), Failure> {
    if !has_opener_default(table) {
        return Ok(());
    }
    let flush = format!("FLUSH LOCAL TABLES {}", full_name(&name_of(table)));
    Box::pin(ShardReader::new(cluster, shard).query(flush.as_bytes())).await.map(drop)
}
