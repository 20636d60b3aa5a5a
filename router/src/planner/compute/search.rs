//! Pushdown of `MATCH (..) AGAINST (..)`. Temporary tables have no FULLTEXT indexes, so the shards
//! run the search, and each row's relevance is stored in an invisible column.

use super::{ComputeForm, FetchedTable};
use crate::{
    parse::Pieces,
    plan::{ColumnCodec, FetchColumn},
    planner::shape,
    search::FullTextMatch,
    splice::Edit,
};
use shardline_model::sql::quote_identifier;

/// Maximum number of searches: each needs a column, and a table has at most this many.
const SEARCHES_MAX: usize = 4_096;

/// One full-text search on one table.
#[derive(Debug)]
pub(super) struct FullTextSearch {
    /// Name of the column that stores the relevance.
    pub(super) column: String,
    /// The searched columns, as an SQL list.
    pub(super) within: String,
    /// Index in [`ComputeForm::texts`] of the AGAINST argument.
    pub(super) against: usize,
}

impl ComputeForm {
    pub(super) fn search_on_shards(&mut self, pieces: &Pieces<'_>) {
        // In the ORDER BY of a UNION, MATCH searches the result rows.
        for start in (0..shape::order_of_union(pieces).unwrap_or(pieces.len()))
            .filter(|at| pieces.is_word(*at, "MATCH"))
            .take(SEARCHES_MAX)
        {
            // The server rejects any call that is not rewritten.
            self.search_at(pieces, start);
        }
    }

    fn search_at(&mut self, pieces: &Pieces<'_>, start: usize) -> Option<()> {
        let call = FullTextMatch::at(pieces, start)?;
        if call.against.clone().any(|at| pieces.is_any_word(at, &["SELECT", "MATCH"])) {
            return None;
        }
        let has_them = |fetched: &FetchedTable, table: &str| {
            fetched.table.name == table && call.fits(&fetched.table)
        };
        // Finding the nearest table scans the whole statement, so do it only if ambiguous.
        let is_open = self.tables.iter().filter(|fetched| call.fits(&fetched.table)).count() > 1;
        let is_fetched = |table: &str| self.tables.iter().any(|fetched| has_them(fetched, table));
        let meant = is_open.then(|| call.table(pieces, is_fetched)).flatten();
        let column = format!("_shardline_match_{start}");
        let within = call.columns();
        // If no SELECT names the table, the enclosing write does.
        let is_meant = |fetched: &&mut FetchedTable| {
            has_them(fetched, meant.as_deref().unwrap_or(&fetched.table.name))
        };
        let mut tables = self.tables.iter_mut().filter(is_meant).peekable();
        tables.peek()?;
        for fetched in tables {
            fetched.columns.push(FetchColumn { name: column.clone(), codec: ColumnCodec::Double });
            let (column, within) = (column.clone(), within.clone());
            fetched.searches.push(FullTextSearch { column, within, against: self.texts.len() });
        }
        self.texts.push(call.against.clone());
        let qualifier =
            call.qualifier.as_ref().map(|name| quote_identifier(name) + ".").unwrap_or_default();
        // A NULL-extended row of an outer join has relevance 0.
        let text = format!("IFNULL({qualifier}{column}, 0e0)").into_bytes();
        self.edits.push(Edit { pieces: start..call.against.end + 1, text });
        Some(())
    }
}
