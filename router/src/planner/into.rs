//! `SELECT COUNT(*) INTO @n FROM ..` and `SET @n = (SELECT COUNT(*) FROM ..)`: the proxy merges the
//! single group as usual, and one server performs the assignment.

use super::subplan::Subplan;
use crate::{
    lexer::TokenKind,
    parse::{Pieces, into_variables},
    plan::{Compute, ShardSql},
    planner::{derived::is_grouped, grouped, select::ReadForm, shape},
    splice::Edit,
    template::{BindInput, Editor},
};
use std::ops::Range;

/// Builds the plan for one execution; `None` for any other kind of statement.
pub(crate) fn bind(form: &ReadForm, editor: &Editor<'_>) -> Option<Compute> {
    let pieces =
        editor.pieces().ok().filter(|_| !form.traits.returns_rows && !form.traits.locks)?;
    let start = (0..pieces.len()).find(|at| into_variables(&pieces, *at) > 0)?;
    let into = start..start + into_variables(&pieces, start);
    let mut splicer = editor.splicer(&pieces, Vec::new(), true);
    // The column names are never returned, so no aliases are needed.
    splicer.edits.take_insertions();
    let value = only_value(&pieces, &into);
    let without = splicer.with(vec![Edit { pieces: into.clone(), text: Vec::new() }]);
    let sql = without.text(value.clone().unwrap_or(0..pieces.len()));
    let query = Pieces::of(&sql, pieces.mode).ok()?;
    let shape = shape::of(&query)?;
    let is_one_row = is_grouped(&query, &shape)
        && shape.group_by.is_empty()
        && shape.having.is_none()
        && shape.limit.is_none();
    // A variable keeps more digits of a quotient than a result shows.
    let divides =
        (0..shape.list_end).any(|at| query.is(at, TokenKind::Slash) || query.is_word(at, "AVG"));
    if !is_one_row || divides || (value.is_some() && shape.items.len() > 1) {
        return None;
    }
    let input = BindInput { sql: &sql, params: None, ids: None, ..*editor.input };
    let part = Subplan::of(input, form.database.as_deref(), pieces.mode)?;
    let editor = Editor { template: &part.template, input: &part.input() };
    let (rest, groups) = grouped::split(part.form()?, &editor, grouped::TABLE.into())?;
    // MariaDB warns about INTO after FROM, so put it there only if the client did.
    let is_late = value.is_none() && into.end == pieces.len();
    let rest = [&rest[..], b" LIMIT 1"].concat();
    let words = Pieces::of(&rest, pieces.mode).ok()?;
    let at = if is_late { rest.len() } else { words.start_of(shape::of(&words)?.list_end) };
    let sql = [&rest[..at], b" ", &splicer.text(into), b" ", &rest[at..]].concat();
    Some(Compute::of_groups(
        ShardSql::Edited { sql, keeps_parameters: false },
        form.traits,
        vec![groups],
    ))
}

/// The query of `SELECT (query) INTO ..`.
fn only_value(pieces: &Pieces<'_>, into: &Range<usize>) -> Option<Range<usize>> {
    let is_limited = pieces.is_word(into.end, "LIMIT") && pieces.text(into.end + 1) == b"1";
    let end = into.end + if is_limited { 2 } else { 0 };
    let mut query = 1..into.start;
    while pieces.is(query.start, TokenKind::LeftParen)
        && pieces.after_parenthesis(query.start) == query.end
    {
        query = query.start + 1..query.end - 1;
    }
    (pieces.is_word(0, "SELECT") && query.start > 1 && end == pieces.len()).then_some(query)
}
