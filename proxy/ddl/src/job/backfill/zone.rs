//! Chooses the time zone of a backfill.

use super::{
    Failed,
    connection::{Connection, Zone},
};
use crate::{Cluster, job::shards::ShardFailure};
use shardline_codec::{
    Generated, ReadError, definition::read_table, virtual_index::zone_dependent_columns,
};
use shardline_error::SqlError;
use shardline_model::{
    schema::{SchemaChange, SchemaFill, SchemaObject},
    sql::{quote_identifier, quote_qualified},
};
use shardline_replicate::verify::virtual_index::{SAMPLE_ROWS, find_local_index};

/// Fails if the global entries would differ from those of the shards' own indexes.
pub(super) async fn choose(
    cluster: &Cluster,
    change: &SchemaChange,
    fills: &[&SchemaFill],
) -> Result<Zone, Failed> {
    let mut zone = Zone::Utc;
    for object in &change.objects {
        let SchemaObject::Table(database, name) = object else { continue };
        let from = format!(" FROM {} ", quote_qualified(database, name));
        let fills = Vec::from_iter(fills.iter().filter(|it| it.rows.contains(&from)));
        for shard in fills.first().map(|it| it.from.clone()).unwrap_or_default() {
            let refused = |reason: String, hint: &str| {
                (shard, ShardFailure::ServerError(SqlError::not_supported(reason, hint)))
            };
            let mut source = Connection::open(cluster, &change.work, shard, Zone::Client).await?;
            let schema =
                read_table(&mut source, database, name).await.map_err(|error| match error {
                    ReadError::Query(failed) => failed,
                    ReadError::Inexact { reason, .. } => {
                        refused(reason, "change the table's definition")
                    }
                })?;
            let is_read =
                |name: &str| fills.iter().any(|it| it.rows.contains(&quote_identifier(name)));
            if !zone_dependent_columns(&schema, Generated::Virtual)
                .iter()
                .any(|it| is_read(&it.name))
            {
                break;
            }
            if let Some(problem) = find_local_index(&mut source, &schema, SAMPLE_ROWS).await? {
                return Err(refused(problem, "SET time_zone to that of the table's writers"));
            }
            zone = Zone::Client;
        }
    }
    Ok(zone)
}
