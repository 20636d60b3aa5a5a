//! Finds replicas whose indexes on virtual columns differ from their primary's. Ordinary writes can cause
//! that without a replication error, so the supervisor's process looks for it continually.

use super::replicas::{CONFIRMATIONS, Servers};
use crate::Operations;
use shardline_admin::{error::OperationError, server::place};
use shardline_backup::logical::session::Session;
use shardline_codec::{
    definition::TableSchema,
    generated::{UTC, set_time_zone},
    virtual_index::zone_dependent_indexes,
};
use shardline_model::{
    catalog::{ServerAddress, Shard, Table},
    differing_replicas,
    supervision::NoteKind,
};
use shardline_replicate::verify::{
    Replication,
    virtual_index::{IndexZone, candidate_zones, find_zone},
};
use std::time::{Duration, Instant};

pub(super) const FINDING: &str = "an index has entries from another time zone; give all servers the \
     application's zone, and create the index again";
/// The pause between two passes, and how many times as long as it has read a table the search rests.
const INTERVAL: Duration = Duration::from_secs(10);
const REST_FACTOR: u32 = 20;

impl Operations {
    /// Keeps such replicas from being promoted, while this process leads, until it is dropped.
    pub(crate) async fn watch_replica_indexes(&self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            // A copy, because a held snapshot keeps this proxy from acknowledging later versions.
            let catalog = self.control.catalog();
            let replicas = Vec::from_iter(
                catalog
                    .shards
                    .values()
                    .flat_map(|shard| shard.replicas.iter().map(move |it| (shard, it))),
            );
            for table in Vec::from_iter(catalog.tables().filter(|it| it.depends_on_session())) {
                for (shard, replica) in &replicas {
                    let begun = Instant::now();
                    // A server that is down or lags has an alarm of its own.
                    match Box::pin(self.compare_indexes(shard, replica, table)).await {
                        Ok(()) => tokio::time::sleep(begun.elapsed() * REST_FACTOR).await,
                        Err(error) => {
                            tracing::warn!(%error, "cannot compare a replica's virtual indexes")
                        }
                    }
                }
            }
        }
    }

    async fn compare_indexes(
        &self,
        shard: &Shard,
        replica: &ServerAddress,
        table: &Table,
    ) -> Result<(), OperationError> {
        let (control, name) = (&self.control, place(replica));
        let is_due = || {
            let now = control.meta.catalog();
            now.shards.get(&shard.id).is_some_and(|it| **it == *shard)
                && !differing_replicas::differs(&now, shard, &name)
        };
        let Some(supervisor) = self.topology.supervisor.get().filter(|it| it.leads() && is_due())
        else {
            return Ok(());
        };
        let primary = Session::on_server(&shard.primary, &control.account).await?;
        let mut servers =
            Servers { primary, replica: Session::on_server(replica, &control.account).await? };
        let schema = servers.primary.read_table(&table.database, &table.name).await?;
        if has_other_index_entries(&mut servers, &schema).await? && is_due() {
            for change in differing_replicas::record(&control.catalog(), shard, &name, true) {
                control.propose(change).await?;
            }
            let text = format!("{}.{} on {name}: {FINDING}", table.database, table.name);
            supervisor.note(shard, NoteKind::Seen, &text).await;
        }
        Ok(())
    }
}

/// MariaDB's applier computes the entries of an index on a virtual column in its own zone.
pub(super) async fn has_other_index_entries(
    servers: &mut Servers,
    schema: &TableSchema,
) -> Result<bool, OperationError> {
    if zone_dependent_indexes(schema).is_empty() {
        return Ok(false);
    }
    let zones = candidate_zones(&mut servers.primary).await?;
    // A write in between may rule out a zone.
    for _ in 0..CONFIRMATIONS {
        let zone = match index_zone(&mut servers.primary, schema, &zones).await? {
            IndexZone::Default => zones.iter().take(1).cloned().collect(),
            IndexZone::Other(zone) => vec![zone],
            IndexZone::Mixed => return Ok(false),
        };
        servers.catch_up().await?;
        if index_zone(&mut servers.replica, schema, &zone).await? != IndexZone::Mixed {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn index_zone(
    server: &mut Session,
    schema: &TableSchema,
    zones: &[String],
) -> Result<IndexZone, OperationError> {
    server.run("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
    server.run("BEGIN").await?;
    let found = find_zone(server, schema, zones).await;
    server.run("ROLLBACK").await?;
    server.run(&set_time_zone(UTC)).await.and(found)
}
