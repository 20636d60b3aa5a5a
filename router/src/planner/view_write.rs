//! Writes through views that cannot be inlined, such as one `WITH CHECK OPTION`. If one shard has all
//! the tables, and they need nothing from the proxy, that shard runs the statement as it is.

use super::{Context, unparsed};
use crate::{
    call_dependencies::{tables_of_views, view_with_side_effects},
    expand::{self, InlineContext, ViewCollations},
    parse::AnalysisError,
    template::PlanForm,
};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    details::ReferentialAction,
};
use std::sync::Arc;

/// The base tables of the views that a write names.
pub(super) fn base_tables(context: &Context<'_>) -> Vec<Arc<Table>> {
    if !is_write(context) {
        return Vec::new();
    }
    tables_of_views(context.pieces, context.catalog, context.view.database)
}

/// Plans a statement that names a view; `None` if it must be inlined.
pub(super) fn plan(context: &Context<'_>) -> Option<PlanForm> {
    let Context { pieces, view, catalog } = *context;
    if !is_write(context) {
        return None;
    }
    let mut tables = unparsed::tables(context);
    tables.retain(|it| !it.is_view());
    if !tables.iter().all(|it| is_left_to_its_shard(it, catalog))
        || view_with_side_effects(pieces, catalog, view.database).is_some()
    {
        return None;
    }

    let collations = &ViewCollations::default();
    let reading = InlineContext {
        database: view.database,
        mode: pieces.mode,
        utf8: true,
        catalog,
        collations,
    };
    let refusal = expand::inline_views(pieces.sql, &reading).err()?;
    unparsed::plan_for_tables(context, &tables, &AnalysisError { reason: refusal.reason }).ok()
}

fn is_write(context: &Context<'_>) -> bool {
    context.pieces.is_any_word(0, &["INSERT", "REPLACE", "UPDATE", "DELETE"])
}

/// Whether a server writes the table exactly, and a compensation can undo that from its binary log.
fn is_left_to_its_shard(table: &Table, catalog: &Catalog) -> bool {
    let mut children = catalog.children_of(table).into_iter();
    matches!(table.kind, TableKind::Single { .. })
        && !catalog.has_unowned_rows(table)
        && !table.has_row_id()
        && !table.has_unstable_columns()
        && table.triggers().is_empty()
        && table.foreign_keys().iter().all(|key| catalog.is_enforced_by_servers(table, key))
        && children.all(|(child, key)| {
            [key.on_delete, key.on_update] == [ReferentialAction::Restrict; 2]
                && catalog.is_enforced_by_servers(child, key)
        })
}
