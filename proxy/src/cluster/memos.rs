//! Short-lived caches of what statements would otherwise ask the servers each time: table
//! properties that the catalog lacks, and row estimates.

use shardline_meta_client::memo::Memo;
use shardline_router::{definer::Clauses, function_names::CallName, plan::TableName};
use std::sync::Arc;

/// A view as an import's source has it.
#[derive(Clone)]
pub(crate) struct SourceView {
    pub(crate) select: String,
    pub(crate) columns: Vec<shardline_model::catalog::Column>,
    pub(crate) collation: String,
    pub(crate) clauses: Clauses,
}

/// How many of a statement's new rows had an existing key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Conflicted {
    None,
    Some,
    All,
}

/// All caches of a proxy.
#[derive(Default)]
pub(crate) struct Memos {
    /// What the last staged upsert of a table found.
    pub(crate) conflicts: Memo<shardline_model::id::TableId, Conflicted>,
    /// Whether a table has a unique key on a column prefix.
    pub(crate) prefix_keys: Memo<TableName, bool>,
    /// The databases and digests of the row-by-row writes that a server has accepted.
    pub(crate) valid_writes: Memo<(Option<String>, Vec<u8>), ()>,
    /// The positions of a table's columns with `ON UPDATE CURRENT_TIMESTAMP`.
    pub(crate) auto_updated: Memo<shardline_model::id::TableId, Vec<usize>>,
    /// The exact defaults and members of a table's columns.
    pub(crate) exact_columns:
        Memo<shardline_model::id::TableId, Arc<[shardline_codec::definition::ExactColumn]>>,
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
