//! Where statements run while their database is being imported.
//!
//! Until the cutover, they pass through to the source. Such a statement is planned with a catalog
//! in which the source is the only shard, so sessions, privileges and transactions work as usual.
//! [`admit`] then refuses what would need both sides, and [`hold`] is the pause of a cutover.

pub mod admit;
mod catalogs;
pub mod definitions;
pub mod hold;
pub mod locks;
pub mod metadata_locks;
pub mod sampler;
pub mod standby;
pub mod triggers;

use arc_swap::ArcSwapOption;
use catalogs::Import;
use shardline_backend::PoolSet;
use shardline_model::{catalog::Catalog, id::Epoch};
use std::sync::Arc;

pub use catalogs::{SessionFacts, source_of};

/// A proxy's state for imports.
#[derive(Debug, Default)]
pub struct PassThrough {
    cached: ArcSwapOption<Imports>,
    /// The statements that wait to be rehearsed.
    pub sampler: sampler::Sampler,
    /// The copies that it serves read-only.
    pub standbys: standby::Standbys,
}

/// The unfinished imports of one catalog version.
#[derive(Debug)]
pub struct Imports {
    planned: Epoch,
    all: Vec<Import>,
}

impl PassThrough {
    /// Returns the imports of `catalog`, whose sources then have pools.
    pub fn imports(&self, catalog: &Catalog, pools: &PoolSet) -> Arc<Imports> {
        let catalog = base_of(catalog);
        if let Some(cached) = self.cached.load_full().filter(|it| it.planned == catalog.planned) {
            return cached;
        }
        pools.apply_catalog(catalog);
        let all = catalog.import_routes().map(|(route, since)| Import::new(route, since, catalog));
        let imports = Arc::new(Imports { planned: catalog.planned, all: all.collect() });
        self.cached.store(Some(imports.clone()));
        imports
    }
}

/// The cluster's own catalog, without any overlay.
fn base_of(catalog: &Catalog) -> &Catalog {
    catalog.under.as_deref().map_or(catalog, base_of)
}
