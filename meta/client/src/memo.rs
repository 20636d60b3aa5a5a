//! Short-lived caches, whose entries are valid for one version of the schema.

use crate::{MetaClient, ProposeError, RejectionKind};
use parking_lot::Mutex;
use shardline_model::{catalog::Catalog, change::Change, id::Epoch};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Maximum number of entries in one cache.
const ENTRIES_MAX: usize = 4_096;
/// How long an entry is used. This bounds the effect of changes that are not announced: growing
/// tables, and routines replaced on a server directly or through a proxy of an earlier release.
const LIFETIME: Duration = Duration::from_secs(5);
/// The kind and name of the catalog record that is rewritten whenever a routine, or a source's schema, changes.
const ROUTINES: (&str, &str) = ("routines", "version");
const PAUSE: Duration = Duration::from_millis(5);

/// Identifies the definitions of all tables and routines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaVersion {
    planned: Epoch,
    routines: Option<Epoch>,
}

impl SchemaVersion {
    /// The version that a catalog has.
    pub fn of(catalog: &Catalog) -> Self {
        let record = catalog.records.get(ROUTINES.0).and_then(|all| all.get(ROUTINES.1));
        Self { planned: catalog.planned, routines: record.map(|record| record.version) }
    }
}

/// One cache. An entry is valid for the schema version from before it was read.
pub struct Memo<K, V>(Mutex<BTreeMap<K, (SchemaVersion, Instant, V)>>);

impl<K, V> Default for Memo<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord, V: Clone> Memo<K, V> {
    /// Returns an entry of this version, unless it has expired.
    pub fn get(&self, version: SchemaVersion, key: &K) -> Option<V> {
        let entries = self.0.lock();
        let (known, since, value) = entries.get(key)?;
        (*known == version && since.elapsed() < LIFETIME).then(|| value.clone())
    }

    /// Stores what was read after this version.
    pub fn put(&self, version: SchemaVersion, key: K, value: V) {
        let mut entries = self.0.lock();
        if entries.len() >= ENTRIES_MAX {
            entries.clear();
        }
        entries.insert(key, (version, Instant::now(), value));
    }
}

/// Returns once no proxy uses a cached definition from before this call. If they cannot all be told,
/// that is when the entries have expired.
pub async fn announce_routine_change(meta: &MetaClient) {
    if tokio::time::timeout(LIFETIME, announce(meta, ROUTINES.0, ROUTINES.1)).await.is_err() {
        tracing::info!("a routine change has not been acknowledged by every proxy");
    }
}

/// Rewrites an empty catalog record, and waits until every proxy has seen that. Returns its previous
/// version and its new one.
pub async fn announce(meta: &MetaClient, kind: &str, name: &str) -> (Option<Epoch>, Epoch) {
    let (from, epoch) = loop {
        let from =
            meta.catalog().records.get(kind).and_then(|all| all.get(name)).map(|it| it.version);
        let (kind, name) = (kind.to_owned(), name.to_owned());
        match meta.propose(Change::PutRecord { kind, name, from, text: "{}".into() }).await {
            Ok(applied) => break (from, applied.epoch),
            Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => {
                tokio::time::sleep(PAUSE).await;
            }
            Err(_) => tokio::time::sleep(LIFETIME).await,
        }
    };
    while !meta.cluster_status().await.is_ok_and(|status| {
        status.leases.len() < 2 || status.leases.iter().all(|lease| lease.admits_by >= Some(epoch))
    }) {
        tokio::time::sleep(PAUSE).await;
    }
    (from, epoch)
}
