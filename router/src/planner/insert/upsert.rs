//! Decides whether an upsert into a table with global indexes can be tried as a pushed-down write.
//! See [`UpsertAttempt`].

use crate::planner::modify::may_change_by_itself;
use crate::{
    access_set::insert::reassigns,
    bind::{column_index, primary_key},
    parse::Pieces,
    plan::UpsertAttempt,
    planner::compute::comparison::key_literal,
};
use shardline_model::{
    catalog::{Catalog, Table},
    sql::quote_identifier,
};

/// Template of an [`UpsertAttempt`].
#[derive(Debug)]
pub(crate) struct UpsertForm {
    pub(crate) kind: UpsertAttempt,
    /// The text to append to each part: an assignment that only reports a conflict.
    pub(crate) suffix: String,
}

impl UpsertForm {
    /// Returns `None` if the statement may change the index entries of an existing row, or if a
    /// server might check another key before the primary key.
    pub(super) fn of(pieces: &Pieces<'_>, catalog: &Catalog, table: &Table) -> Option<Self> {
        let key = primary_key(table).filter(|_| table.unique_keys.len() == 1)?;
        // A trigger would reset the value that reports a conflict.
        let has_triggers = !table.triggers().is_empty();
        if pieces.is_word(0, "REPLACE") || table.relies_on_generated_ids() || has_triggers {
            return None;
        }
        let all = 0..pieces.len();
        let ignores = (1..4).any(|at| pieces.is_word(at, "IGNORE"));
        if !all.clone().any(|at| pieces.are_words(at, &["ON", "DUPLICATE", "KEY"])) {
            return ignores.then(|| Self { kind: UpsertAttempt::Ignores, suffix: String::new() });
        }
        let names = catalog.global_indexes_of(table.id).flat_map(|index| index.pairs());
        let indexed: Vec<usize> =
            names.map(|(name, _)| column_index(table, name)).collect::<Option<_>>()?;
        let has_clock = |at: &usize| may_change_by_itself(&table.columns[*at]);
        if ignores || indexed.iter().any(has_clock) || reassigns(table, pieces, all, &indexed) {
            return None;
        }
        let mut columns = key.columns.iter().filter_map(|name| table.column(name));
        let column = columns.find(|column| key_literal(column).is_some())?;
        let name = [&table.name, &column.name].map(|name| quote_identifier(name)).join(".");
        let suffix =
            format!(", {name}=IF(LAST_INSERT_ID({}),{name},{name})", UpsertAttempt::CONFLICT_ID);
        suffix.is_ascii().then_some(Self { kind: UpsertAttempt::Updates, suffix })
    }
}
