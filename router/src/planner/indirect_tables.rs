//! The tables that a write uses without naming them: through triggers and referential actions.

use super::{Context, unparsed};
use crate::{
    call_dependencies::all_calls, parse::Pieces, privileges::required_privileges,
    trigger::BodyTraits,
};
use shardline_model::{catalog::Table, details::ReferentialAction, id::TableId};
use std::{collections::BTreeSet, sync::Arc};

/// The tables that a statement may use indirectly.
#[derive(Default)]
pub(super) struct IndirectTables {
    pub(super) read: BTreeSet<TableId>,
    pub(super) written: BTreeSet<TableId>,
    /// The functions that the triggers may call, as (database, name).
    pub(super) calls: BTreeSet<(String, String)>,
}

/// Returns the named tables that a statement may modify.
pub(super) fn targets(context: &Context<'_>) -> Vec<Arc<Table>> {
    let needs = required_privileges(context.pieces.sql, context.view, context.catalog).ok();
    let named = unparsed::tables(context);
    let written = named
        .into_iter()
        .filter(|table| needs.as_ref().is_none_or(|all| all.iter().any(|need| need.writes(table))));
    written.collect()
}

impl IndirectTables {
    /// Follows the triggers of all events, which only makes a statement wait more often.
    pub(super) fn of(context: &Context<'_>) -> Self {
        let (catalog, pieces) = (context.catalog, context.pieces);
        let has_word = |word: &str| (0..pieces.len()).any(|at| pieces.is_word(at, word));
        let only_inserts = has_word("INSERT") && !has_word("UPDATE") && !catalog.has_functions();
        let mut found = Self::default();
        let mut open = targets(context);
        while let Some(table) = open.pop() {
            let mut written = Vec::new();
            for trigger in table.triggers() {
                let mode = context.view.sql_mode;
                let mode = mode.changed_to(&trigger.sql_mode).unwrap_or(mode);
                let body = BodyTraits::of(&trigger.body, mode, &table.database, catalog);
                if let Ok(pieces) = Pieces::of(trigger.body.as_bytes(), mode) {
                    found.calls.extend(all_calls(&pieces, &table.database, catalog));
                }
                found.read.extend(body.tables.iter().map(|it| it.id));
                written.extend(body.tables.into_iter().filter(|_| body.writes));
            }
            if !only_inserts || found.written.contains(&table.id) {
                let children = catalog.children_of(&table).into_iter();
                let changed = children.filter(|(_, key)| {
                    [key.on_delete, key.on_update] != [ReferentialAction::Restrict; 2]
                });
                written.extend(changed.map(|(child, _)| child.clone()));
            }
            open.extend(written.into_iter().filter(|it| found.written.insert(it.id)));
        }
        found
    }
}
