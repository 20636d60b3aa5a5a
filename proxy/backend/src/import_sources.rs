//! The pools of the servers that imports pass statements through to. Each has an id of its own, so
//! any code that runs a statement on a shard can run it there.

use crate::{PoolConfig, config::BackendAccount, pool::ShardPool};
use arc_swap::ArcSwap;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    id::ShardId,
    import::ImportRoute,
};
use shardline_wire::{auth::sealed::unseal, tls::Roots};
use std::{collections::BTreeMap, sync::Arc};

/// The pools of all sources.
#[derive(Debug, Default)]
pub(super) struct ImportSources(ArcSwap<BTreeMap<ShardId, Arc<ShardPool>>>);

/// Describes the source of an import as a shard.
pub fn source_shard(route: &ImportRoute) -> Shard {
    let (host, port) = (route.source.host.clone(), route.source.port);
    Shard {
        id: route.source_id(),
        name: format!("source of import {}", route.id),
        primary: ServerAddress { host, port, socket: None },
        replicas: Vec::new(),
    }
}

/// `None` if the password or the certificates cannot be read, which the import reports.
fn source_config(route: &ImportRoute, usual: &PoolConfig) -> Option<PoolConfig> {
    let password = unseal(&route.source.sealed_password, &usual.account.password)?;
    let roots = route.source.tls_ca.clone().map(|pem| Roots::new(pem.into_bytes()));
    Some(PoolConfig {
        account: BackendAccount { user: route.source.user.clone(), password },
        tls: roots.transpose().ok()?.map(|roots| roots.config),
        ..usual.clone()
    })
}

impl ImportSources {
    /// Syncs with the catalog, creating pools with `open`. Returns true if the sources changed.
    pub(super) fn follow(
        &self,
        catalog: &Catalog,
        usual: &PoolConfig,
        open: impl Fn(&Shard, PoolConfig) -> Arc<ShardPool>,
    ) -> bool {
        let known = self.0.load_full();
        let routes = catalog.import_routes().filter(|(route, _)| route.passes_through);
        let pools = routes.filter_map(|(route, _)| {
            let pool = match known.get(&route.source_id()) {
                Some(pool) => pool.clone(),
                None => open(&source_shard(&route), source_config(&route, usual)?),
            };
            Some((route.source_id(), pool))
        });
        let pools: BTreeMap<_, _> = pools.collect();
        if known.keys().eq(pools.keys()) {
            return false;
        }
        known.iter().filter(|(id, _)| !pools.contains_key(id)).for_each(|(_, pool)| pool.retire());
        self.0.store(Arc::new(pools));
        true
    }

    pub(super) fn pool(&self, id: ShardId) -> Option<Arc<ShardPool>> {
        self.0.load().get(&id).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<ShardPool>> {
        self.0.load().values().cloned().collect()
    }
}
