//! Advances the target's AUTO_INCREMENT counters and sequences to the origin's, so that no value is
//! issued twice. Rows do not show the values of inserts that were rolled back or deleted.

use crate::{
    error::{ImportError, Result},
    job::Name,
    link::Link,
    sequences,
    server::{Address, Server},
    tables::Listed,
    tracker::Tracker,
};
use shardline_codec::definition::keeping_defaults;
use shardline_meta_client::ReserveError;
use shardline_model::{
    catalog::{Catalog, TableKind},
    id::ShardId,
    import::Side,
};
use shardline_mysql::account::endpoint;
use std::collections::{BTreeMap, BTreeSet};

/// Sessions on the shards that store single tables, whose counters are the servers' own.
#[derive(Default)]
pub(crate) struct Counters(BTreeMap<ShardId, Server>);

impl Counters {
    /// Advances all counters, or only those of the tables that have `changed` since that was done.
    pub(crate) async fn carry(
        &mut self,
        link: &mut Link,
        changed: Option<&BTreeSet<Name>>,
        tracker: &Tracker,
    ) -> Result<()> {
        let mut listed = Vec::new();
        for Name(database, table) in changed.into_iter().flatten() {
            listed.extend(link.origin.listed(database, Some(table)).await?);
        }
        if changed.is_none() {
            link.follower.changed.clear();
            for database in &tracker.job.settings.databases {
                listed.extend(link.origin.listed(database, None).await?);
            }
        }
        let catalog = tracker.importer.catalog();
        for Listed { name, table_type, next_id, .. } in listed {
            let carried = match next_id {
                _ if table_type == "SEQUENCE" => {
                    sequences::copy(&mut link.origin, &mut link.target, &name).await
                }
                Some(next) if link.target.side == Side::Source => {
                    advance(&mut link.target, &name, next).await
                }
                Some(next) => self.advance_in_cluster(&name, next, &catalog, tracker).await,
                None => Ok(()),
            };
            carried.map_err(|error| error.during(format!("advance the counter of {name}")))?;
        }
        Ok(())
    }

    async fn advance_in_cluster(
        &mut self,
        name: &Name,
        next: u64,
        catalog: &Catalog,
        tracker: &Tracker,
    ) -> Result<()> {
        let Some(table) = catalog.table(&name.0, &name.1) else { return Ok(()) };
        let TableKind::Single { shard } = table.kind else {
            return match tracker.importer.meta.reserve(table.id, 0, Some(next)).await {
                Err(error @ ReserveError::Call(_)) => Err(ImportError::Metadata(error.to_string())),
                // A refusal means that the column has no more values.
                Ok(_) | Err(ReserveError::Refused(_)) => Ok(()),
            };
        };
        // A schema change of the cluster would take too long while clients wait.
        if let Some(own) = catalog.shards.get(&shard).filter(|_| !self.0.contains_key(&shard)) {
            let endpoint = endpoint(&own.primary, &tracker.importer.account);
            let address = Address {
                servers: vec![endpoint.clone()],
                direct: endpoint.clone(),
                endpoint,
                name: format!("shard {}", own.name),
                side: Side::Source,
            };
            self.0.insert(shard, address.open().await?);
        }
        match self.0.get_mut(&shard) {
            Some(server) => advance(server, name, next).await,
            None => Ok(()),
        }
    }
}

async fn advance(server: &mut Server, name: &Name, next: u64) -> Result<()> {
    let own = server.listed(&name.0, Some(&name.1)).await?.pop().and_then(|table| table.next_id);
    if own.is_none_or(|own| own >= next) {
        return Ok(());
    }
    let alter = format!("ALTER TABLE {} AUTO_INCREMENT = {next}", name.quoted());
    let alter =
        keeping_defaults(server, &alter).await.map_err(|it| it.into_error(ImportError::Blocked))?;
    server.run(alter).await
}
