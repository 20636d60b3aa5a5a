//! The rows that a write reads through a join, a subquery or a stored function. It must not commit
//! what it has derived from a row that is compensated later.

use super::{Context, unparsed};
use crate::{
    access_set::{AccessSetForm, Change, RowSelection},
    table_refs,
    template::PlanForm,
};
use std::sync::Arc;

/// Adds them to the form of a write.
pub(super) fn attach(context: &Context<'_>, form: &mut PlanForm) {
    let (traits, access) = match form {
        PlanForm::Fixed(form) => (form.traits, &mut form.access),
        PlanForm::Insert(form) => (form.traits, &mut form.access),
        PlanForm::Modify(form) => (form.traits, &mut form.access),
        PlanForm::StagedWrite(form) => (form.traits, &mut form.access),
        PlanForm::Load(form) => (form.traits, &mut form.access),
        PlanForm::Read(_) | PlanForm::Constant(..) => return,
    };
    if context.has_guards() && traits.writes && !traits.opens_no_snapshot {
        access.sources = find(context).filter(|it| !it.databases.is_empty()).map(Box::new);
    }
}

fn find(context: &Context<'_>) -> Option<AccessSetForm> {
    let pieces = context.pieces;
    // These do not include the target of an INSERT.
    let names = table_refs::tables(pieces);
    let has_query = (0..pieces.len()).any(|at| pieces.is_any_word(at, &["SELECT", "JOIN"]));
    let targets = usize::from(!has_query && pieces.is_any_word(0, &["UPDATE", "DELETE", "LOAD"]));
    if names.len() <= targets && context.called().is_none_or(|it| it.tables.is_empty()) {
        return None;
    }

    let by_keys = context.facts().ok().and_then(|(_, facts)| {
        let bound =
            names.iter().map(|name| facts.instances.iter().position(|it| it.pieces == *name));
        Some(AccessSetForm::of_choice(&RowSelection {
            catalog: context.catalog,
            facts: &facts,
            pieces,
            instances: bound.collect::<Option<_>>()?,
            condition: None,
            change: Change::Lock,
        }))
    });
    by_keys.or_else(|| {
        Some(AccessSetForm::of_tables(unparsed::tables(context).iter().map(Arc::as_ref)))
    })
}
