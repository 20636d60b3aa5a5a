//! Set operations whose arms can each be planned as a scatter. A UNION of plain rows runs whole on
//! every shard and is merged as a stream ([`rows`]). For grouped arms, the groups are merged and
//! one server does the rest. In both cases a server derives the column types of the whole.

mod rows;

use super::subplan::Subplan;
use crate::{
    lexer::TokenKind,
    parse::Pieces,
    plan::{Compute, Plan},
    planner::{derived::is_grouped, grouped, scatter::item::ItemKind, select::ReadForm},
    splice::Edit,
    template::{BindInput, Editor},
};
use std::ops::Range;

/// Maximum number of arms that are planned individually.
const ARMS_MAX: usize = 64;
const OPERATORS: &[&str] = &["UNION", "EXCEPT", "INTERSECT"];

/// A statement that is a set operation, with the values of one execution.
struct Union<'a> {
    form: &'a ReadForm,
    editor: &'a Editor<'a>,
    pieces: &'a Pieces<'a>,
    /// Each arm's token range, without parentheses, and its plan.
    arms: Vec<(Range<usize>, Subplan<'a>)>,
    /// Token index of each set operator.
    operators: Vec<usize>,
    /// The ORDER BY and LIMIT of the whole statement.
    tail: Range<usize>,
}

/// Builds the plan for one execution; `None` if this strategy does not apply.
pub(crate) fn bind(form: &ReadForm, editor: &Editor<'_>) -> Option<Plan> {
    let pieces = editor.pieces().ok()?;
    // Arms are extracted verbatim, which must not split an executable comment.
    let has_comment = [b"/*!".as_slice(), b"/*M!"]
        .iter()
        .any(|mark| memchr::memmem::find(pieces.sql, mark).is_some());
    if has_comment || form.traits.locks || form.traits.assigns_variables {
        return None;
    }
    let union = Union::of(form, editor, &pieces)?;
    match union.rows() {
        Some(scatter) => Some(Plan::Scatter(scatter)),
        None => union.groups().map(|compute| Plan::Compute(Box::new(compute))),
    }
}

/// The first token from `at` on, outside parentheses, that ends an arm.
fn end_of_arm(pieces: &Pieces<'_>, mut at: usize) -> usize {
    while at < pieces.len()
        && !pieces.is_any_word(at, OPERATORS)
        && !pieces.is_any_word(at, &["ORDER", "LIMIT"])
    {
        at =
            if pieces.is(at, TokenKind::LeftParen) { pieces.after_parenthesis(at) } else { at + 1 };
    }
    at
}

impl<'a> Union<'a> {
    fn of(form: &'a ReadForm, editor: &'a Editor<'a>, pieces: &'a Pieces<'a>) -> Option<Self> {
        let (mut arms, mut operators, mut start) = (Vec::new(), Vec::new(), 0);
        let tail = loop {
            let end = end_of_arm(pieces, start);
            let goes_on = pieces.is_any_word(end, OPERATORS);
            let enclosed =
                pieces.is(start, TokenKind::LeftParen) && pieces.after_parenthesis(start) == end;
            let arm = if enclosed { start + 1..end - 1 } else { start..end };
            if !pieces.is_word(arm.start, "SELECT")
                || arms.len() == ARMS_MAX
                || (arms.is_empty() && !goes_on)
            {
                return None;
            }
            let before = |end| (0..end).filter(|at| pieces.is(*at, TokenKind::Parameter)).count();
            let params =
                editor.input.params.and_then(|all| all.get(before(arm.start)..before(arm.end)));
            let sql = pieces.sql.get(pieces.start_of(arm.start)..pieces.end_of(arm.end))?;
            let input = BindInput { sql, params, ids: None, ..*editor.input };
            let part = Subplan::of(input, form.database.as_deref(), pieces.mode)?;
            part.form()?;
            arms.push((arm, part));
            if !goes_on {
                break end..pieces.len();
            }
            operators.push(end);
            start = end + 1 + usize::from(pieces.is_any_word(end + 1, &["ALL", "DISTINCT"]));
        };
        let reads = tail.clone().any(|at| pieces.is_any_word(at, &["SELECT", "TABLE", "VALUES"]));
        (!reads).then_some(Self { form, editor, pieces, arms, operators, tail })
    }

    /// Builds the plan for a statement whose arms are all grouped.
    fn groups(&self) -> Option<Compute> {
        let (mut edits, mut all) = (Vec::new(), Vec::new());
        for (number, (arm, part)) in self.arms.iter().enumerate() {
            let (form, input) = (part.form()?, part.input());
            let editor = Editor { template: &part.template, input: &input };
            let pieces = editor.pieces().ok()?;
            // Stored in a column, a quotient loses digits that another arm's type could hold, and a
            // computed string is no longer coercible to another arm's collation.
            let loses = (0..form.shape.list_end)
                .any(|at| pieces.text(at) == b"/" || pieces.is_word(at, "AVG"))
                || form.items.iter().any(|item| item.kind == ItemKind::Other);
            if loses || !is_grouped(&pieces, &form.shape) {
                return None;
            }
            let table = format!("{}_{}", grouped::TABLE, number + 1);
            let (text, mut groups) = grouped::split(form, &editor, table)?;
            groups.shown.clear();
            edits.push(Edit { pieces: arm.clone(), text });
            all.push(groups);
        }
        Some(Compute::of_groups(self.editor.single(edits, true).ok()?, self.form.traits, all))
    }
}
