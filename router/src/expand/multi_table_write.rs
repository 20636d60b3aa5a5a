//! Multiple-table UPDATE and DELETE on views: each single-table view becomes its aliased base
//! table.

use super::{
    InlineContext,
    merge::{MergedView, in_parentheses, names},
    references::{ViewReference, name_pieces},
    write_through::{append_condition, assigned, has_check_option},
};
use crate::{
    bind::{self, BoundStatement},
    parse::Pieces,
    planner::modify,
    splice::{Edit, Splicer},
};
use shardline_model::sql::quote_identifier;
use sqlparser::ast::Statement;

/// Rewrites the statement onto base tables. None if it changes no view or a name could be rebound.
pub(super) fn merge_views(
    pieces: &Pieces<'_>,
    statement: &Statement,
    found: &[ViewReference],
    selects: &[Vec<u8>],
    reading: &InlineContext<'_>,
) -> Option<Vec<u8>> {
    let is_other = |at| pieces.is_any_word(at, &["SELECT", "NATURAL", "USING", "RETURNING"]);
    if (0..pieces.len()).any(is_other) {
        return None;
    }
    let facts = bind::bind(statement, pieces, reading.catalog, reading.database).ok()?;
    let targets = modify::targets(&facts, statement)?;
    let (mut views, mut edits) = (Vec::new(), Vec::new());
    for (reference, select) in found.iter().zip(selects) {
        let instance = facts.instances.iter().position(|one| one.pieces == reference.name)?;
        let view = MergedView::of(
            select,
            &reference.view,
            &facts.instances[instance].name,
            reading.catalog,
        )?;
        let is_checked =
            pieces.is_word(0, "UPDATE") && has_check_option(&reference.view, reading.catalog);
        let stands_inside = facts.outer_joins.is_empty() || view.may_be_missing();
        if view.tables.len() > 1 || is_checked || !stands_inside {
            return None;
        }
        let end = reference.alias.map_or(reference.name.end, |alias| alias + 1);
        edits.push(Edit { pieces: reference.name.start..end, text: view.from.clone() });
        views.push((instance, view));
    }
    views.iter().find(|(instance, _)| targets.contains(instance))?;
    for name in names(statement, pieces)? {
        edits.push(Edit { text: column(&facts, &views, &name.parts())?, pieces: name.place });
    }
    for name in assigned(statement)? {
        let parts = name.0.iter().map(|part| Some(part.as_ident()?.value.as_str()));
        let text = column(&facts, &views, &parts.collect::<Option<Vec<_>>>()?);
        // A computed view column is parenthesized, and cannot be assigned.
        edits.push(Edit {
            pieces: name_pieces(name)?,
            text: text.filter(|text| !text.starts_with(b"("))?,
        });
    }
    let conditions = views.iter().filter_map(|(_, view)| view.condition.as_deref());
    let conditions: Vec<_> = conditions.map(in_parentheses).collect();
    if !conditions.is_empty() {
        edits.extend(append_condition(pieces, &conditions.join(&b" AND "[..])));
    }
    Some(Splicer { pieces, edits: edits.into(), params: None }.text(0..pieces.len()))
}

/// Returns a column's replacement, qualified because base tables may have columns that views hide.
fn column(
    facts: &BoundStatement,
    views: &[(usize, MergedView)],
    parts: &[&str],
) -> Option<Vec<u8>> {
    let bound = facts.column(0, parts)?;
    if let Some((_, view)) = views.iter().find(|(instance, _)| *instance == bound.instance) {
        return Some(view.columns.get(bound.column)?.as_key());
    }
    let table = (parts.len() == 1).then_some(facts.instances[bound.instance].name.as_str());
    let parts: Vec<_> = table.iter().chain(parts).map(|part| quote_identifier(part)).collect();
    Some(parts.join(".").into_bytes())
}
