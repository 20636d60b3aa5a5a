//! `MATCH (..) AGAINST (..)`: a temporary table has no FULLTEXT key, so that the shards search, and each row comes with
//! their answer in a column that nobody sees.

use super::{Brought, ComputeForm};
use crate::{
    parse::Pieces,
    plan::{Carried, FetchColumn},
    planner::shape,
    search::Match,
    splice::Edit,
};
use shardline_model::sql::quote_identifier;

/// Each search becomes a column of a temporary table, and no table has more columns.
const SEARCHES_MAX: usize = 4_096;

/// One search in one table.
#[derive(Debug)]
pub(super) struct Search {
    /// The column that has its answer.
    pub(super) column: String,
    /// Those that are searched, as a list.
    pub(super) within: String,
    /// The place in [`ComputeForm::texts`] of what stands behind AGAINST.
    pub(super) against: usize,
}

impl ComputeForm {
    pub(super) fn search_on_shards(&mut self, pieces: &Pieces<'_>) {
        // In the order of a union a server searches the rows of the result.
        for start in (0..shape::order_of_union(pieces).unwrap_or(pieces.len()))
            .filter(|at| pieces.is_word(*at, "MATCH"))
            .take(SEARCHES_MAX)
        {
            // What is left as it is, the server refuses.
            self.search_at(pieces, start);
        }
    }

    fn search_at(&mut self, pieces: &Pieces<'_>, start: usize) -> Option<()> {
        let call = Match::at(pieces, start)?;
        if call.against.clone().any(|at| pieces.is_any_word(at, &["SELECT", "MATCH"])) {
            return None;
        }
        let has_them = |brought: &Brought, table: &str| {
            brought.table.name == table && call.fits(&brought.table)
        };
        // Finding the nearest table reads the whole statement, so it is done only if there is a choice.
        let is_open = self.tables.iter().filter(|brought| call.fits(&brought.table)).count() > 1;
        let is_fetched = |table: &str| self.tables.iter().any(|brought| has_them(brought, table));
        let meant = is_open.then(|| call.table(pieces, is_fetched)).flatten();
        let column = format!("_shardline_match_{start}");
        let within = call.columns();
        // Where no query names the table, a change of rows does.
        let is_meant = |brought: &&mut Brought| {
            has_them(brought, meant.as_deref().unwrap_or(&brought.table.name))
        };
        let mut tables = self.tables.iter_mut().filter(is_meant).peekable();
        tables.peek()?;
        for brought in tables {
            brought.columns.push(FetchColumn { name: column.clone(), carried: Carried::Text });
            let (column, within) = (column.clone(), within.clone());
            brought.searches.push(Search { column, within, against: self.texts.len() });
        }
        self.texts.push(call.against.clone());
        let qualifier =
            call.qualifier.as_ref().map(|name| quote_identifier(name) + ".").unwrap_or_default();
        // Nothing is found in the NULLs of an outer join.
        let text = format!("IFNULL({qualifier}{column}, 0e0)").into_bytes();
        self.edits.push(Edit { pieces: start..call.against.end + 1, text });
        Some(())
    }
}
