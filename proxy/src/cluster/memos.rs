//! Short-lived caches of what statements would otherwise ask the servers each time: routine
//! definitions, table properties that the catalog lacks, and row estimates.

use super::context::Shared;
use bytes::Bytes;
use parking_lot::Mutex;
use shardline_meta_client::{MetaClient, ProposeError, RejectionKind};
use shardline_model::{catalog::Catalog, change::Change, id::Epoch};
use shardline_router::{definer::Clauses, function_names::CallName, plan::TableName};
use std::{
    collections::BTreeMap,
    sync::Arc,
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

/// A row of SHOW CREATE PROCEDURE or SHOW CREATE FUNCTION.
pub(crate) type DefinitionRow = Vec<Option<Bytes>>;

/// A view as an import's source has it.
#[derive(Clone)]
pub(crate) struct SourceView {
    pub(crate) select: String,
    pub(crate) columns: Vec<shardline_model::catalog::Column>,
    pub(crate) collation: String,
    pub(crate) clauses: Clauses,
}

/// Identifies the definitions of all tables and routines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SchemaVersion {
    planned: Epoch,
    routines: Option<Epoch>,
}

impl SchemaVersion {
    pub(crate) fn of(catalog: &Catalog) -> Self {
        let record = catalog.records.get(ROUTINES.0).and_then(|all| all.get(ROUTINES.1));
        Self { planned: catalog.planned, routines: record.map(|record| record.version) }
    }
}

/// One cache. An entry is valid for the schema version from before it was read.
pub(crate) struct Memo<K, V>(Mutex<BTreeMap<K, (SchemaVersion, Instant, V)>>);

impl<K, V> Default for Memo<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord, V: Clone> Memo<K, V> {
    pub(crate) fn get(&self, version: SchemaVersion, key: &K) -> Option<V> {
        let entries = self.0.lock();
        let (known, since, value) = entries.get(key)?;
        (*known == version && since.elapsed() < LIFETIME).then(|| value.clone())
    }

    pub(crate) fn put(&self, version: SchemaVersion, key: K, value: V) {
        let mut entries = self.0.lock();
        if entries.len() >= ENTRIES_MAX {
            entries.clear();
        }
        entries.insert(key, (version, Instant::now(), value));
    }
}

/// All caches of a proxy.
#[derive(Default)]
pub(crate) struct Memos {
    pub(crate) procedures: Memo<TableName, DefinitionRow>,
    pub(crate) functions: Memo<TableName, DefinitionRow>,
    pub(crate) built_in_functions: super::built_in_functions::BuiltInFunctions,
    /// For a time zone and a year, the days since the epoch on which an hour repeats.
    pub(crate) repeating_days: Memo<(String, i16), Vec<i64>>,
    /// The procedures with loops that have recently finished quickly.
    pub(crate) short_loops: Memo<TableName, ()>,
    /// The tables that have no triggers that the catalog lacks.
    pub(crate) without_triggers: Memo<TableName, ()>,
    /// Whether a table has a unique key on a column prefix.
    pub(crate) prefix_keys: Memo<TableName, bool>,
    /// The databases and digests of the row-by-row writes that a server has accepted.
    pub(crate) valid_writes: Memo<(Option<String>, Vec<u8>), ()>,
    /// The CHECK constraints on a table's columns.
    pub(crate) column_checks: Memo<shardline_model::id::TableId, Vec<String>>,
    /// The positions of a table's columns with `ON UPDATE CURRENT_TIMESTAMP`.
    pub(crate) auto_updated: Memo<shardline_model::id::TableId, Vec<usize>>,
    /// The exact defaults and members of a table's columns.
    pub(crate) exact_columns:
        Memo<shardline_model::id::TableId, Arc<[shardline_rowwise::ExactColumn]>>,
    /// The collation of a view's strings.
    pub(crate) view_collations: Memo<shardline_model::id::TableId, String>,
    /// What the triggers of an import's source leave on a connection.
    pub(crate) source_triggers:
        Memo<shardline_model::id::ShardId, Arc<shardline_passthrough::triggers::TriggerEffects>>,
    /// What an import's source has under the name of a view of the copy.
    pub(crate) source_views: Memo<TableName, Option<SourceView>>,
    /// Whether an import's source has a built-in function.
    pub(crate) source_built_ins: Memo<(shardline_model::id::ShardId, CallName), bool>,
    /// The estimated rows of a query.
    pub(crate) estimates: Memo<Vec<u8>, f64>,
}

/// Returns once no proxy uses a cached definition from before this call. If they cannot all be told,
/// that is when the entries have expired.
pub(crate) async fn announce_routine_change(shared: &Shared) {
    if tokio::time::timeout(LIFETIME, announce(&shared.meta, ROUTINES.0, ROUTINES.1)).await.is_err()
    {
        tracing::info!("a routine change has not been acknowledged by every proxy");
    }
}

/// Rewrites an empty catalog record, and waits until every proxy has seen that. Returns its previous
/// version and its new one.
pub(crate) async fn announce(meta: &MetaClient, kind: &str, name: &str) -> (Option<Epoch>, Epoch) {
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
