//! Searches a backup's rows for values that a plain load would change.

use super::{
    manifest::TableEntry,
    progress::Progress,
    row_values::{split_generated, values},
    store::StoredBackup,
};
use shardline_admin::error::OperationError;
use std::sync::Arc;

/// A column's name, and a test of its literals.
pub(super) type ColumnTest = (String, Box<dyn Fn(&[u8]) -> bool>);

/// Returns for each table of the backup whether a value passes one of its `tests`.
pub(super) async fn find(
    kept: &Arc<StoredBackup>,
    progress: &Arc<Progress>,
    tests: fn(&TableEntry) -> Vec<ColumnTest>,
) -> Result<Vec<bool>, OperationError> {
    let (kept, progress) = (kept.clone(), progress.clone());
    let read = move || {
        kept.manifest.tables.iter().map(|it| has_any(&kept, it, &tests(it), &progress)).collect()
    };
    let read = tokio::task::spawn_blocking(read).await;
    read.map_err(|error| OperationError::failed("files", error.to_string()))?
}

/// Reads the table's files only if it has such a column.
fn has_any(
    kept: &StoredBackup,
    table: &TableEntry,
    tests: &[ColumnTest],
    progress: &Progress,
) -> Result<bool, OperationError> {
    let tests = Vec::from_iter(tests.iter().filter_map(|(column, test)| {
        Some((table.columns.iter().position(|name| name == column)?, test))
    }));
    // Earlier formats have the values that a server prints.
    if tests.is_empty() || !kept.manifest.is_exact() {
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
            if tests.iter().any(|(at, test)| values.get(*at).is_some_and(|it| test(it))) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
