//! Chooses the time zone for a rebuild that no client has asked for. A rebuild computes a table's generated
//! values and index entries again, and tests its CHECK constraints.

use crate::{Cluster, shard::exact_definition::ShardReader, spec::full_name};
use shardline_codec::{
    Query, ReadError, SESSION,
    definition::{TableSchema, read_table},
    generated::{StoredValues, set_time_zone},
    rounding::{negative_zero_column, unrounded_column},
    virtual_index::zone_dependent_indexes,
};
use shardline_error::{SqlError, failure::Failure};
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
    /// Whether the server copies its rows, instead of rebuilding it in place.
    pub(super) copies_rows: bool,
}

impl Rebuild {
    /// Returns a zone in which the rebuild changes nothing, if there is one. Fails if it would round a value.
    pub(super) async fn find_zone(&self, cluster: &Cluster) -> Result<Option<String>, SqlError> {
        Box::pin(self.search(cluster)).await.map_err(|failure| match failure {
            Failure::Sql(error) => error,
            _ => SqlError::internal("cannot read the table's generated columns"),
        })
    }

    async fn search(&self, cluster: &Cluster) -> Result<Option<String>, Failure> {
        let (mut copies, mut zones) = (Vec::new(), Vec::from_iter(self.preferred.clone()));
        for shard in &self.shards {
            let mut server = ShardReader::new(cluster, *shard);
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
            self.refuse_rounding(&mut server, &schema).await?;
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

    async fn refuse_rounding(
        &self,
        server: &mut ShardReader<'_>,
        schema: &TableSchema,
    ) -> Result<(), Failure> {
        let mut column = unrounded_column(server, schema).await?;
        if column.is_none() && self.copies_rows {
            column = negative_zero_column(server, schema).await?;
        }
        let Some(column) = column else { return Ok(()) };
        let reason = format!(
            "column '{}' of '{}' has a value that a copy would round",
            column.name, self.table.table
        );
        let hint = "make it a DOUBLE without a scale, or round it with ALTER TABLE .. FORCE, ALGORITHM=COPY";
        Err(SqlError::not_supported(reason, hint).into())
    }
}
