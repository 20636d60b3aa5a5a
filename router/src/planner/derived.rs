//! Queries over a single derived table that can run as a scatter. Its rows are merged as for a
//! separate statement, and one server runs the outer query. Only groups are transferred.

use super::subplan::Subplan;
use crate::{
    lexer::TokenKind,
    parse::{Pieces, locking_clause},
    plan::{Compute, DERIVED_TABLE, MergedGroupsTable, TableName},
    planner::{
        functions,
        grouped::{ALL_ROWS, full_name, round_trips_as_text},
        scatter::has_aggregate,
        select::ReadForm,
        shape::{self, SelectShape},
    },
    splice::Edit,
    template::{BindInput, Editor},
};
use std::ops::Range;

/// Builds the plan for one execution; `None` if this strategy does not apply.
pub(crate) fn bind(form: &ReadForm, input: &BindInput<'_>, editor: &Editor<'_>) -> Option<Compute> {
    let (traits, pieces) = (form.traits, editor.pieces().ok()?);
    let plain = !traits.locks && !traits.writes && !traits.assigns_variables;
    let shape = shape::of(&pieces).filter(|_| plain)?;
    let table = derived(&pieces, &shape)?;
    // JSON in a derived table would become plain text in a temporary table.
    if functions::makes_json(&pieces, 0..table.start) {
        return None;
    }
    let query = table.start + 1..table.end - 1;
    let splicer = editor.splicer(&pieces, Vec::new(), true);
    let make = splicer.text(query);
    let inner = Pieces::of(&make, pieces.mode).ok()?;
    let own = shape::of(&inner)?;
    let is_table = is_grouped(&inner, &own) || own.distinct || own.limit.is_some();
    let divides = own.items.iter().cloned().flatten().any(|at| inner.text(at) == b"/");
    // A server merges a simple derived table: quotients keep more digits, columns more metadata.
    if !is_steady(&inner) || !(is_table || (is_grouped(&pieces, &shape) && !divides)) {
        return None;
    }
    let rest = if own.limit.is_none() { ALL_ROWS } else { b"" };
    let sql = [make.as_slice(), rest].concat();
    let input = BindInput { sql: &sql, params: None, ids: None, ..*input };
    let part = Subplan::of(input, form.database.as_deref(), pieces.mode)?;
    let (read, scatter) = (part.form()?, part.scatter()?);
    let database = read.facts.instances.first()?.database.clone();
    let unknown = read.facts.columns().filter(|column| !round_trips_as_text(column));
    let mut unknown = unknown.map(|column| column.name.as_str());
    let named = |name: &str| {
        let mut items = own.items.iter().cloned().flatten();
        items.any(|at| {
            inner.text(at) == b"*"
                || inner.identifier(at).is_some_and(|one| one.eq_ignore_ascii_case(name))
        })
    };
    if unknown.any(named) {
        return None;
    }
    let name = TableName { database, table: DERIVED_TABLE.into() };
    let edit = Edit { pieces: table.clone(), text: full_name(&name).into_bytes() };
    let replaces = table.clone().any(|index| pieces.is(index, TokenKind::Parameter));
    let statement = editor.single(vec![edit], replaces).ok()?;
    let head = format!("CREATE TEMPORARY TABLE {} AS (", full_name(&name)).into_bytes();
    let make = [&head, make.as_slice(), b") LIMIT 0"].concat();
    let groups = MergedGroupsTable {
        table: name,
        make,
        scatter,
        reads_through: !is_table,
        totals: false,
        shown: Vec::new(),
    };
    Some(Compute::of_groups(statement, traits, vec![groups]))
}

/// Token range, with parentheses, of the derived table that is the statement's only table.
fn derived(pieces: &Pieces<'_>, shape: &SelectShape) -> Option<Range<usize>> {
    let start = shape.list_end + 1;
    let opens = pieces.is_word(shape.list_end, "FROM")
        && pieces.is(start, TokenKind::LeftParen)
        && pieces.is_word(start + 1, "SELECT");
    let end = pieces.after_parenthesis(start);
    let alias = end + usize::from(pieces.is_word(end, "AS"));
    let behind = shape.condition.as_ref().map_or(shape.filter_end, |body| body.start - 1);
    let mut others = (0..start).chain(end..pieces.len());
    let alone = pieces.identifier(alias).is_some()
        && alias + 1 == behind
        && !others.any(|at| at > 0 && pieces.is_any_word(at, &["SELECT", "WITH"]));
    (opens && alone).then_some(start..end)
}

pub(super) fn is_grouped(pieces: &Pieces<'_>, shape: &SelectShape) -> bool {
    !shape.group_by.is_empty() || shape.items.iter().any(|item| has_aggregate(pieces, item.clone()))
}

/// Whether the query is deterministic and has no locking clause.
fn is_steady(pieces: &Pieces<'_>) -> bool {
    functions::calls(pieces, 0..pieces.len(), functions::NONDETERMINISTIC).is_none()
        && (0..pieces.len()).all(|at| locking_clause(pieces, at) == 0)
}
