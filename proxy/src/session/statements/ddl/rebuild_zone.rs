//! Chooses the time zone for a rebuild that no client has asked for. A rebuild computes a table's generated
//! values and index entries again, and tests its CHECK constraints.

use crate::{
    cluster::{context::Shared, exact_definition::ShardReader, schema::full_name},
    error::{SqlError, failure::Failure},
};
use shardline_codec::{
    Query, ReadError, SESSION,
    definition::read_table,
    generated::{StoredValues, set_time_zone},
    virtual_index::zone_dependent_indexes,
};
use shardline_model::id::ShardId;
use shardline_replicate::verify::virtual_index::{candidate_zones, is_from_other_zone};
use shardline_router::plan::TableName;

/// A table that is about to be rebuilt.
pub(super) struct Rebuild {
    pub(super) table: TableName,
    pub(super) shards: Vec<ShardId>,
    /// The conditions that its rows must satisfy.
    pub(super) checks: Vec<String>,
    /// The zone to try before the servers' default.
    pub(super) preferred: Option<String>,
}

impl Rebuild {
    /// Returns a zone in which the rebuild changes nothing, if there is one.
    pub(super) async fn find_zone(&self, shared: &Shared) -> Result<Option<String>, SqlError> {
        Box::pin(self.search(shared)).await.map_err(|failure| match failure {
            Failure::Sql(error) => error,
            _ => SqlError::internal("cannot read the table's generated columns"),
        })
    }

    async fn search(&self, shared: &Shared) -> Result<Option<String>, Failure> {
        let (mut copies, mut zones) = (Vec::new(), Vec::from_iter(self.preferred.clone()));
        for shard in &self.shards {
            let mut server = ShardReader::new(shared, *shard);
            server.query(SESSION.as_bytes()).await?;
            if copies.is_empty() {
                zones.extend(candidate_zones(&mut server).await?);
            }
            let schema = read_table(&mut server, &self.table.database, &self.table.table).await;
            let schema = schema.map_err(|error| match error {
                ReadError::Query(failure) => failure,
                ReadError::Inexact { reason, .. } => {
                    SqlError::not_supported(reason, "change that column").into()
                }
            })?;
            let values = StoredValues::read(&mut server, &schema, usize::MAX).await?;
            copies.push((server, schema, values));
        }

        'zones: for zone in zones {
            for (server, schema, values) in &mut copies {
                server.query(set_time_zone(&zone).as_bytes()).await?;
                if let Some(values) = values
                    && !values.are_reproduced(server).await?
                {
                    continue 'zones;
                }
                for check in &self.checks {
                    let sql = format!(
                        "SELECT 1 FROM {} WHERE ({check}) IS FALSE LIMIT 1",
                        full_name(&self.table)
                    );
                    if !server.query(sql.as_bytes()).await?.is_empty() {
                        continue 'zones;
                    }
                }
                for index in zone_dependent_indexes(schema) {
                    if is_from_other_zone(server, schema, &index, usize::MAX).await? == Some(true) {
                        continue 'zones;
                    }
                }
            }
            return Ok(Some(zone));
        }
        Ok(None)
    }
}
