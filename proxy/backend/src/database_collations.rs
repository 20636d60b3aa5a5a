//! Tracks changes of the databases' default collations. A server reads one when a connection selects
//! the database, so a pooled connection would keep the old one for later sessions.

use parking_lot::Mutex;
use shardline_model::catalog::Catalog;
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

/// The default collations in the catalog, shared by all connections.
#[derive(Debug, Default)]
pub struct DatabaseCollations {
    /// Increases with each change.
    version: AtomicU64,
    by_name: Mutex<BTreeMap<String, DefaultCollation>>,
}

#[derive(Debug)]
struct DefaultCollation {
    name: String,
    /// The version in which the database got it.
    since: u64,
}

impl DatabaseCollations {
    pub(crate) fn apply_catalog(&self, catalog: &Catalog) {
        let mut known = self.by_name.lock();
        known.retain(|name, _| catalog.databases.contains_key(name));
        for database in catalog.databases.values() {
            if known.get(&database.name).is_none_or(|it| it.name != database.collation) {
                let since = self.version.fetch_add(1, Ordering::AcqRel) + 1;
                let collation = DefaultCollation { name: database.collation.clone(), since };
                known.insert(database.name.clone(), collation);
            }
        }
    }

    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Whether a database was created, or got another collation, after `version`.
    pub(crate) fn has_changed(&self, database: &str, version: u64) -> bool {
        self.by_name.lock().get(database).is_some_and(|it| it.since > version)
    }
}
