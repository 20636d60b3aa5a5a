//! What the warnings of a table's load say about its values. Rows are loaded without strict mode, since a
//! table may hold values that it would reject, so a server converts what does not fit.

use super::manifest::TableEntry;
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use std::collections::BTreeSet;

/// ER_WARN_DATA_OUT_OF_RANGE.
const OUT_OF_RANGE: &str = "1264";

/// The columns with a value out of range. `None` stands for any other warning.
#[derive(Default)]
pub(super) struct LoadWarnings(Mutex<BTreeSet<Option<String>>>);

impl LoadWarnings {
    /// Adds the rows of `SHOW WARNINGS`.
    pub(super) fn add(&self, warnings: &[Vec<String>]) {
        for warning in warnings {
            let column = match warning.as_slice() {
                [_, number, text] if number == OUT_OF_RANGE => {
                    text.split_once('\'').and_then(|it| it.1.rsplit_once('\''))
                }
                _ => None,
            };
            self.0.lock().insert(column.map(|it| it.0.to_owned()));
        }
    }

    pub(super) fn is_any(&self) -> bool {
        !self.0.lock().is_empty()
    }

    /// Whether the servers have changed nothing but the table's `FLOAT(m,d)` and `DOUBLE(m,d)` values.
    pub(super) fn concern_only_fixed_scales(&self, entry: &TableEntry) -> bool {
        let scaled = entry.definition().fixed_scale_columns();
        let may_differ = |name: &String| {
            scaled.iter().any(|it| it.name == *name) || !entry.columns.contains(name)
        };
        self.0.lock().iter().all(|column| column.as_ref().is_some_and(may_differ))
    }

    /// Returns a written column of the table for which a value was out of range.
    pub(super) fn out_of_range(&self, entry: &TableEntry) -> Option<String> {
        self.0.lock().iter().flatten().find(|it| entry.columns.contains(it)).cloned()
    }

    /// Returns the note for the table `name`, whose rows differ from the backup's.
    ///
    /// # Errors
    /// A server has converted a value.
    pub(super) fn explain_difference(
        &self,
        entry: &TableEntry,
        name: &str,
    ) -> Result<String, OperationError> {
        let column = self.out_of_range(entry);
        if column.is_some() || (entry.generated.is_empty() && !entry.history) {
            let column = column.map(|it| format!(" in column {it}")).unwrap_or_default();
            let message = format!(
                "the servers cannot store some values of {name}{column}, and have changed them; do not \
                 use the restored tables, and restore on the server version that the backup is from"
            );
            return Err(OperationError::failed("rows", message));
        }
        // A server lists only a statement's first warnings.
        let doubt = if self.is_any() {
            ", or the servers have changed a value that they cannot store"
        } else {
            ""
        };
        Ok(match entry.generated.join(", ") {
            none if none.is_empty() => {
                format!("the rows or the row history of {name} differ from the backup{doubt}")
            }
            columns => format!(
                "the servers computed other values than the backup has for the stored generated \
                 columns of {name} ({columns}); they depend on a session setting or on the server version{doubt}"
            ),
        })
    }
}
