//! Finds a statement's calls of stored functions that read tables, and where their arguments come
//! from.

use super::{ComputeForm, FetchedTable};
use crate::{
    bind::{BoundColumn, BoundStatement, same_name},
    conjunct::{ValueRef, piece_value},
    lexer::TokenKind,
    parse::Pieces,
    plan::{CallArgument, FunctionCall, SemiJoinSource, TableName},
    planner::shape,
    route::Values,
};
use shardline_model::{catalog::Catalog, key::Literal};
use std::ops::Range;

/// Maximum number of calls in a statement whose reads are narrowed.
const CALLS_MAX: usize = 32;

/// Template of a [`FunctionCall`].
#[derive(Debug)]
pub(super) struct CallForm {
    function: TableName,
    arguments: Vec<Option<ArgumentForm>>,
}

#[derive(Debug)]
enum ArgumentForm {
    Value(ValueRef),
    Known(CallArgument),
}

impl ComputeForm {
    /// Records the calls, unless a table may be read in a way that they do not show: through a view,
    /// by a nested call, or by a function that is being replaced.
    pub(super) fn find_calls(
        &mut self,
        pieces: &Pieces<'_>,
        facts: &BoundStatement,
        catalog: &Catalog,
    ) {
        let Some(called) = facts.called.as_deref().filter(|it| it.views.is_empty()) else { return };
        let stored = |(database, name): &(String, String)| catalog.function(database, name);
        let mut calls = Vec::new();
        for (name, uses) in called.uses.calls.iter().filter_map(|name| Some((name, stored(name)?)))
        {
            // The head of a definition is recorded as a call; functions cannot be recursive.
            let mut inner =
                uses.calls.iter().filter(|it| it.0 != name.0 || !same_name(&it.1, &name.1));
            if uses.definer.is_none() || inner.any(|inner| stored(inner).is_some()) {
                return;
            }
            let is_call = |at: &usize| {
                pieces.is(at + 1, TokenKind::LeftParen)
                    && pieces.identifier(*at).is_some_and(|word| same_name(&word, &name.1))
            };
            for at in (0..pieces.len()).filter(|_| !uses.tables.is_empty()).filter(is_call) {
                let arguments = pieces.split_commas(at + 2..pieces.after_parenthesis(at + 1) - 1);
                let arguments = arguments.into_iter().map(|one| self.argument(pieces, facts, one));
                let function = TableName { database: name.0.clone(), table: name.1.clone() };
                calls.push(CallForm { function, arguments: arguments.collect() });
            }
        }
        self.calls = if calls.len() <= CALLS_MAX { calls } else { Vec::new() };
    }

    fn argument(
        &self,
        pieces: &Pieces<'_>,
        facts: &BoundStatement,
        at: Range<usize>,
    ) -> Option<ArgumentForm> {
        let is_negative = at.len() == 2 && pieces.is(at.start, TokenKind::Minus);
        if let Some(value) = piece_value(pieces, at.end.checked_sub(1)?, is_negative) {
            return (at.len() == 1 || is_negative).then_some(ArgumentForm::Value(value));
        }
        // After WHERE, a name may be an alias.
        let shape =
            shape::of(pieces).filter(|it| facts.scopes.len() == 1 && at.end <= it.filter_end)?;
        let is_name = at.len() == 1 || (at.len() == 3 && pieces.is(at.start + 1, TokenKind::Dot));
        let parts =
            at.clone().step_by(2).map(|at| pieces.identifier(at)).collect::<Option<Vec<_>>>()?;
        let parts: Vec<&str> = parts.iter().map(AsRef::as_ref).collect();
        let bound @ BoundColumn { instance, .. } = facts.column(0, &parts).filter(|_| is_name)?;
        let (id, definition) =
            (facts.instances[instance].table.as_ref()?.id, facts.definition(bound)?);
        let is_it = |(_, one): &(usize, &FetchedTable)| one.table.id == id;
        let mut tables = self.tables.iter().enumerate().filter(is_it);
        let (fetch, table) = tables.next().filter(|_| tables.next().is_none())?;
        // A condition could be evaluated on rows that only the function needs.
        let own_scans = table.references.len() - usize::from(table.is_called);
        let is_apart =
            !table.is_called || (at.end <= shape.list_end && table.can_fetch_per_reference());
        let column = table.columns.iter().position(|one| one.name == definition.name)?;
        let source = SemiJoinSource { fetch, portion: 0, column };
        (own_scans == 1 && is_apart)
            .then(|| ArgumentForm::Known(CallArgument::Column(source, definition.clone())))
    }
}

impl CallForm {
    pub(super) fn bind(&self, values: &Values<'_>) -> FunctionCall {
        let argument = |form: &Option<ArgumentForm>| match form.as_ref()? {
            ArgumentForm::Known(argument) => Some(argument.clone()),
            ArgumentForm::Value(value) => Some(CallArgument::Value(match values.get(*value)? {
                Literal::Null => Literal::Null,
                Literal::Integer(number) => Literal::Integer(number),
                Literal::Text(text) => Literal::Text(text.into_owned().into()),
                _ => return None,
            })),
        };
        let arguments = self.arguments.iter().map(argument).collect();
        FunctionCall { function: self.function.clone(), arguments }
    }
}
