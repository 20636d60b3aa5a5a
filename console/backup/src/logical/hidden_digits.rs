//! Restores the digits of a `FLOAT(m,d)` or `DOUBLE(m,d)` column that an INSERT would round away; see
//! [`shardline_syntax::ddl::FixedScaleColumn`].

use super::{manifest::TableEntry, progress::Progress, store::StoredBackup, value_search};
use shardline_admin::error::OperationError;
use shardline_model::sql::quote_qualified;
use shardline_syntax::ddl::DeferredScales;
use std::sync::Arc;

/// Returns for each table of the backup whether it has such a value.
pub(super) async fn find(
    kept: &Arc<StoredBackup>,
    progress: &Arc<Progress>,
) -> Result<Vec<bool>, OperationError> {
    let tests = |table: &TableEntry| {
        let columns = table.definition().fixed_scale_columns().into_iter();
        columns
            .map(|it| (it.name.clone(), Box::new(move |value: &[u8]| it.would_round(value)) as _))
            .collect()
    };
    value_search::find(kept, progress, tests).await
}

/// Returns the statements that load them, if there are any. `rule` is the clause of a table that has
/// none. A shard key or a global index cannot change its type in place.
pub(super) fn defer(table: &TableEntry, rule: Option<&String>) -> Option<DeferredScales> {
    let shown = table.definition();
    let sharding = table.clause.as_ref().or(rule).filter(|clause| clause.starts_with("SHARD BY"));
    let keys = shown.keys();
    let is_routed = |name: &&str| {
        let mut parts = keys.iter().flat_map(|key| &key.parts);
        sharding.is_some_and(|clause| {
            let mut words = clause.split(['(', ')', ',']).map(|it| it.trim_matches([' ', '`']));
            words.any(|it| it.eq_ignore_ascii_case(name)) || parts.any(|part| part.0 == *name)
        })
    };
    let routed = Vec::from_iter(shown.columns().map(|it| it.name.as_str()).filter(is_routed));
    shown.defer_scales(&quote_qualified(&table.database, &table.name), &routed)
}

/// The note for a table that differs from its backup because of such values.
pub(super) fn note(table: &str) -> String {
    format!(
        "the servers have rounded FLOAT or DOUBLE values of {table} to their column's scale and range; \
         an earlier ALTER TABLE had kept more digits"
    )
}
