//! Builds the SQL sent to the servers for one execution of a template.

use super::{BindError, BindInput, PlanForm, Template};
use crate::{
    lexer::TokenKind,
    parse::Pieces,
    plan::{InsertId, Plan, Refusal, ShardSql, Single, StatementTraits, Target},
    planner::shape,
    splice::{Edit, Splicer},
};
use std::{collections::BTreeSet, ops::Range};

/// Keywords whose clauses are rewritten in a compute plan.
const REWRITTEN: &[&str] = &["MATCH", "PARTITION", "SYSTEM_TIME"];

/// Maximum alias length that servers accept.
const ALIAS_BYTES_MAX: usize = 255;

/// An alias for a select item whose text changes, so that its column keeps its name.
pub(crate) fn alias(pieces: &Pieces<'_>, item: &Range<usize>) -> Edit {
    let bytes = pieces.start_of(item.start)..pieces.end_of(item.end);
    let name = pieces.sql.get(bytes).unwrap_or_default();
    // A name has only characters of `utf8mb3`. A server shows the others as question marks.
    let narrow = str::from_utf8(name).ok().filter(|_| pieces.mode.utf8).map(|name| {
        let mut name = name.replace(|it: char| it.len_utf8() == 4, "?");
        name.truncate(name.floor_char_boundary(ALIAS_BYTES_MAX));
        name
    });
    let mut text = b"AS `".to_vec();
    for &byte in narrow.as_ref().map_or(name, String::as_bytes).iter().take(ALIAS_BYTES_MAX) {
        text.extend_from_slice(if byte == b'`' { b"``" } else { std::slice::from_ref(&byte) });
    }
    text.push(b'`');
    Edit { pieces: item.end..item.end, text }
}

/// Builds the SQL text for one execution.
pub(crate) struct Editor<'a> {
    pub(crate) template: &'a Template,
    pub(crate) input: &'a BindInput<'a>,
}

impl<'a> Editor<'a> {
    /// Tokenizes this execution's own text, since literal lengths vary between executions.
    pub(crate) fn pieces(&self) -> Result<Pieces<'a>, Refusal> {
        Ok(Pieces::of(self.input.sql, self.template.mode)?)
    }

    /// Returns a splicer that applies the session's values and `edits`. With `literal`, it also
    /// replaces parameters with literals.
    pub(crate) fn splicer<'p>(
        &self,
        pieces: &'p Pieces<'p>,
        mut edits: Vec<Edit>,
        literal: bool,
    ) -> Splicer<'p>
    where
        'a: 'p,
    {
        let no_escapes = self.template.mode.no_backslash_escapes;
        // A call inside pieces that an edit replaces needs no edit of its own.
        let mut covered = BTreeSet::new();
        if !self.template.calls.is_empty() {
            covered.extend(edits.iter().flat_map(|edit| edit.pieces.clone()));
        }
        for call in &self.template.calls {
            if !covered.contains(&call.pieces.start) {
                covered.extend(call.pieces.clone());
                let text = call.text(self.input.session, no_escapes);
                edits.push(Edit { pieces: call.pieces.clone(), text });
            }
        }
        if let PlanForm::Read(form) = &self.template.form {
            edits.extend(self.aliases(&form.nameless, pieces, literal));
        } else if self.template.traits.returns_rows {
            edits.extend(self.aliases(&shape::unnamed(pieces), pieces, literal));
        }
        let params = if literal { self.input.params } else { None };
        Splicer { pieces, edits: edits.into(), params }
    }

    /// Aliases for select items whose text changes, so that their columns keep their names.
    fn aliases(&self, nameless: &[Range<usize>], pieces: &Pieces<'_>, literal: bool) -> Vec<Edit> {
        let changed = |range: &&Range<usize>| {
            self.template.calls.iter().any(|call| range.contains(&call.pieces.start))
                || (literal && (*range).clone().any(|i| pieces.is(i, TokenKind::Parameter)))
                || (*range).clone().any(|i| pieces.is_any_word(i, REWRITTEN))
                || is_respaced(pieces, (*range).clone())
        };
        nameless.iter().filter(changed).map(|range| alias(pieces, range)).collect()
    }

    /// Returns the SQL for one shard. Parameters are kept unless an edit replaces one.
    pub(crate) fn single(
        &self,
        edits: Vec<Edit>,
        replaces_parameter: bool,
    ) -> Result<ShardSql, Refusal> {
        if edits.is_empty() && self.template.calls.is_empty() {
            return Ok(ShardSql::Unchanged);
        }
        let literal = replaces_parameter && self.template.parameter_count > 0;
        let pieces = self.pieces()?;
        let splicer = self.splicer(&pieces, edits, literal);
        let sql = splicer.text(0..pieces.len());
        Ok(ShardSql::Edited { sql, keeps_parameters: !literal })
    }

    pub(super) fn plan_single(
        &self,
        target: Target,
        traits: StatementTraits,
        insert_id: InsertId,
    ) -> Result<Plan, BindError> {
        let sql = self.single(Vec::new(), false).map_err(BindError::Refused)?;
        Ok(Plan::Single(Single { target, sql, traits, insert_id }))
    }
}

/// Whether splicing changes the whitespace or comments of an expression that the server names by
/// its text. Columns and literals, even in parentheses, are not named that way.
fn is_respaced(pieces: &Pieces<'_>, range: Range<usize>) -> bool {
    let plain = range.clone().all(|index| match pieces.kind(index) {
        Some(TokenKind::Dot | TokenKind::LeftParen | TokenKind::RightParen) => true,
        Some(kind) if kind.is_literal() => true,
        _ => pieces.identifier(index).is_some() && !pieces.is(index + 1, TokenKind::LeftParen),
    });
    !plain
        && (range.start + 1..range.end).any(|index| {
            let between = pieces.sql.get(pieces.end_of(index)..pieces.start_of(index));
            // The server omits executable comment delimiters from the name.
            !matches!(between, Some(b"" | b" "))
                && between.is_some_and(|text| !text.contains(&b'!'))
        })
}
