//! What backups must know about storage engines.

use shardline_model::er;
use shardline_syntax::ddl::ShownTable;

/// MariaDB does not show the definition of a MERGE table that it cannot open.
const ER_WRONG_MRG_TABLE: u16 = er::WRONG_MRG_TABLE;

/// What to append to a storage engine's error; empty for most.
pub(crate) fn advice(code: u16) -> &'static str {
    match code {
        ER_WRONG_MRG_TABLE => {
            "; restore the members of this MERGE table, or drop it: it has no rows of its own"
        }
        _ => "",
    }
}

/// Whether a table accepts no AUTO_INCREMENT value below its counter. Its rows must be loaded in their
/// order, into a table without a counter.
pub(crate) fn needs_ascending_ids(table: &ShownTable<'_>) -> bool {
    table.has_engine("ARCHIVE")
}
