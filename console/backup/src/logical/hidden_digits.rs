//! Restores the digits of a `FLOAT(m,d)` or `DOUBLE(m,d)` column that an INSERT would round away; see
//! [`shardline_syntax::ddl::FixedScaleColumn`].

use super::{
    manifest::TableEntry,
    progress::Progress,
    row_values::{split_generated, values},
    store::StoredBackup,
};
use shardline_admin::error::OperationError;
use shardline_model::sql::quote_qualified;
use shardline_syntax::ddl::DeferredScales;
use std::sync::Arc;

/// Returns for each table of the backup whether it has such a value.
pub(super) async fn find(
    kept: &Arc<StoredBackup>,
    progress: &Arc<Progress>,
) -> Result<Vec<bool>, OperationError> {
    let (kept, progress) = (kept.clone(), progress.clone());
    let read =
        move || kept.manifest.tables.iter().map(|table| are_in(&kept, table, &progress)).collect();
    let read = tokio::task::spawn_blocking(read).await;
    read.map_err(|error| OperationError::failed("files", error.to_string()))?
}

/// Reads the table's files only if it has such a column.
fn are_in(
    kept: &StoredBackup,
    table: &TableEntry,
    progress: &Progress,
) -> Result<bool, OperationError> {
    let columns = table.definition().fixed_scale_columns().into_iter().filter_map(|column| {
        Some((table.columns.iter().position(|name| *name == column.name)?, column))
    });
    let columns = Vec::from_iter(columns);
    // Earlier formats have the digits that a server prints.
    if columns.is_empty() || !kept.manifest.is_exact() {
        return Ok(false);
    }

    for part in &table.parts {
        progress.check()?;
        let damaged =
            |error| OperationError::precondition("damaged", format!("{}: {error}", part.file));
        let mut reader = kept.read(part).map_err(damaged)?;
        while let Some(row) = reader.next_row().map_err(damaged)? {
            let row = split_generated(row).0;
            let values = values(&row);
            if columns.iter().any(|(at, it)| values.get(*at).is_some_and(|v| it.would_round(v))) {
                return Ok(true);
            }
        }
    }
    Ok(false)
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
