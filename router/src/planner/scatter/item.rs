//! Classifies select items and expressions for the merge: plain columns, plain aggregates, and how
//! their values compare.

use crate::{
    bind::{BoundColumn, BoundStatement, same_name},
    lexer::TokenKind,
    parse::{Pieces, piece_of},
    plan::{BitFold, Dispersion, Refusal},
    planner::scatter::{
        has_aggregate,
        weight::{Comparison, column_comparison},
    },
};
use smallvec::SmallVec;
use sqlparser::ast::{SelectItem, SelectItemQualifiedWildcardKind};
use std::ops::Range;

/// One item of the select list.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    /// The expression, without its alias.
    pub(crate) expr: Range<usize>,
    pub(crate) alias: Option<String>,
    pub(crate) kind: ItemKind,
}

/// The kind of a select item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ItemKind {
    /// `*` or `t.*`, with the table references that it expands.
    Star(Vec<usize>),
    /// A plain column.
    Column(BoundColumn),
    /// A plain aggregate call.
    Aggregate(Aggregate),
    /// An expression over aggregates, or an aggregate that cannot be merged.
    AroundAggregate,
    /// A literal or parameter.
    Constant,
    /// Any other expression.
    Other,
}

/// An aggregate call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Aggregate {
    pub(crate) function: AggregateFunction,
    pub(crate) distinct: bool,
    /// The tokens between the parentheses, without DISTINCT.
    pub(crate) argument: Range<usize>,
}

impl Aggregate {
    /// Whether the argument has more digits than it displays: quotients, and FLOAT or DOUBLE(M,D).
    pub(crate) fn hides_digits(&self, pieces: &Pieces<'_>, facts: &BoundStatement) -> bool {
        let rounded = || {
            facts.columns().filter(|column| {
                ["float(", "double("].iter().any(|kind| column.column_type.starts_with(kind))
            })
        };
        self.function != AggregateFunction::Count
            && self.argument.clone().any(|at| {
                pieces.is(at, TokenKind::Slash)
                    || rounded().any(|column| {
                        pieces.identifier(at).is_some_and(|name| same_name(&name, &column.name))
                    })
            })
    }

    /// Whether this is COUNT, SUM or AVG with DISTINCT, which must deduplicate across shards.
    pub(crate) fn counts_values_once(&self) -> bool {
        use AggregateFunction::{Average, Bits, Concatenation, Count, Dispersion, Max, Min, Sum};
        match self.function {
            Count | Sum | Average => self.distinct,
            Min | Max | Bits(_) | Dispersion(_) | Concatenation => false,
        }
    }
}

/// The aggregates whose partial results can be merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AggregateFunction {
    Count,
    Sum,
    Min,
    Max,
    Average,
    Bits(BitFold),
    Dispersion(Dispersion),
    /// GROUP_CONCAT; its argument includes ORDER BY and SEPARATOR.
    Concatenation,
}

impl Item {
    pub(crate) fn of(
        pieces: &Pieces<'_>,
        range: Range<usize>,
        item: &SelectItem,
        facts: &BoundStatement,
    ) -> Result<Self, Refusal> {
        let (alias, kind) = match item {
            SelectItem::Wildcard(_) => {
                let all = (0..facts.instances.len()).collect();
                return Ok(Self { expr: range, alias: None, kind: ItemKind::Star(all) });
            }
            SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                let last = name.0.last().and_then(|part| part.as_ident());
                let named = |i: &usize| {
                    last.is_some_and(|n| facts.instances[*i].name.eq_ignore_ascii_case(&n.value))
                };
                let of = (0..facts.instances.len()).filter(named).collect();
                return Ok(Self { expr: range, alias: None, kind: ItemKind::Star(of) });
            }
            SelectItem::UnnamedExpr(_) => (None, None),
            SelectItem::ExprWithAlias { alias, .. } => (Some(alias), piece_of(&alias.span)),
            SelectItem::ExprWithAliases { .. } | SelectItem::QualifiedWildcard(..) => {
                return Err(Refusal::not_supported(
                    "cannot analyze this select item for a cross-shard query",
                    "write it as an expression with one alias",
                ));
            }
        };
        // A string alias has no span in the parse tree; it is the last token.
        let kind = kind.or_else(|| {
            let last = range.end.checked_sub(1).filter(|last| *last > range.start)?;
            (alias.is_some() && pieces.is(last, TokenKind::String)).then_some(last)
        });
        let mut expr = range;
        if let Some(at) = kind {
            let as_word = at > expr.start && pieces.is_word(at - 1, "AS");
            expr.end = at - usize::from(as_word);
        }
        let name = alias.and_then(|alias| {
            let Some(at) = kind else { return Some(alias.value.clone()) };
            let name = pieces.identifier(at).map(|name| name.into_owned());
            // An alias may be written as a string.
            name.or_else(|| {
                let text = pieces.text(at);
                let inner = text.get(1..text.len().checked_sub(1)?)?;
                std::str::from_utf8(inner).ok().map(str::to_owned)
            })
        });
        Ok(Self { kind: kind_of(pieces, expr.clone(), facts), expr, alias: name })
    }

    /// The result column's name, if the item has an alias or is a plain column.
    pub(crate) fn name(&self, facts: &BoundStatement) -> Option<String> {
        match (&self.alias, &self.kind) {
            (Some(alias), _) => Some(alias.clone()),
            (None, ItemKind::Column(bound)) => facts.definition(*bound).map(|c| c.name.clone()),
            (None, _) => None,
        }
    }
}

/// Classifies an expression.
pub(crate) fn kind_of(pieces: &Pieces<'_>, expr: Range<usize>, facts: &BoundStatement) -> ItemKind {
    if let Some(bound) = column_at(pieces, expr.clone(), facts) {
        return ItemKind::Column(bound);
    }
    if let Some(aggregate) = aggregate_at(pieces, expr.clone()) {
        return ItemKind::Aggregate(aggregate);
    }
    if has_aggregate(pieces, expr.clone()) {
        return ItemKind::AroundAggregate;
    }
    let constant = expr.len() == 1
        && (pieces.kind(expr.start).is_some_and(|k| k.is_literal() || k == TokenKind::Parameter)
            || pieces.is_any_word(expr.start, &["NULL", "TRUE", "FALSE"]));
    if constant { ItemKind::Constant } else { ItemKind::Other }
}

/// Resolves a token range that is exactly a column name.
pub(crate) fn column_at(
    pieces: &Pieces<'_>,
    expr: Range<usize>,
    facts: &BoundStatement,
) -> Option<BoundColumn> {
    if !matches!(expr.len(), 1 | 3 | 5) {
        return None;
    }
    let mut parts = SmallVec::<_, 3>::new();
    for (offset, index) in expr.enumerate() {
        if offset % 2 == 0 {
            parts.push(pieces.identifier(index)?);
        } else if !pieces.is(index, TokenKind::Dot) {
            return None;
        }
    }
    let parts: SmallVec<&str, 3> = parts.iter().map(|part| part.as_ref()).collect();
    facts.column(0, &parts)
}

fn aggregate_at(pieces: &Pieces<'_>, expr: Range<usize>) -> Option<Aggregate> {
    use AggregateFunction::{Average, Bits, Count, Max, Min, Sum};
    let dispersion = |sample, root| AggregateFunction::Dispersion(Dispersion { sample, root });
    let names = [
        ("COUNT", Count),
        ("SUM", Sum),
        ("MIN", Min),
        ("MAX", Max),
        ("AVG", Average),
        ("BIT_AND", Bits(BitFold::And)),
        ("BIT_OR", Bits(BitFold::Or)),
        ("BIT_XOR", Bits(BitFold::Xor)),
        ("VARIANCE", dispersion(false, false)),
        ("VAR_POP", dispersion(false, false)),
        ("VAR_SAMP", dispersion(true, false)),
        ("STD", dispersion(false, true)),
        ("STDDEV", dispersion(false, true)),
        ("STDDEV_POP", dispersion(false, true)),
        ("STDDEV_SAMP", dispersion(true, true)),
        ("GROUP_CONCAT", AggregateFunction::Concatenation),
    ];
    let (_, function) = names.into_iter().find(|(name, _)| pieces.is_word(expr.start, name))?;
    // In MySQL, bit aggregates return a binary string for a binary argument.
    if matches!(function, Bits(_)) && !pieces.mode.is_mariadb() {
        return None;
    }
    let open = expr.start + 1;
    if !pieces.is(open, TokenKind::LeftParen) || pieces.after_parenthesis(open) != expr.end {
        return None;
    }
    let quantified = pieces.is_any_word(open + 1, &["DISTINCT", "ALL"]);
    let distinct = pieces.is_word(open + 1, "DISTINCT");
    let argument = open + 1 + usize::from(quantified)..expr.end - 1;
    (!has_aggregate(pieces, argument.clone())).then_some(Aggregate { function, distinct, argument })
}

/// How the values of an expression compare.
pub(crate) fn comparison(
    pieces: &Pieces<'_>,
    expr: Range<usize>,
    facts: &BoundStatement,
) -> Comparison {
    match kind_of(pieces, without_parentheses(pieces, expr), facts) {
        ItemKind::Column(bound) => match facts.definition(bound) {
            Some(column) => column_comparison(column),
            None => Comparison::Unknown,
        },
        ItemKind::Aggregate(aggregate) => match aggregate.function {
            AggregateFunction::Count
            | AggregateFunction::Sum
            | AggregateFunction::Average
            | AggregateFunction::Bits(_) => Comparison::ByType,
            AggregateFunction::Dispersion(_) => Comparison::ByType,
            AggregateFunction::Concatenation => Comparison::Unknown,
            AggregateFunction::Min | AggregateFunction::Max => {
                match comparison(pieces, aggregate.argument, facts) {
                    // MIN and MAX of an ENUM compare its text.
                    Comparison::Enum => Comparison::Unknown,
                    other => other,
                }
            }
        },
        _ => Comparison::Unknown,
    }
}

/// Whether two expressions are the same column or the same tokens.
pub(crate) fn same(
    pieces: &Pieces<'_>,
    a: Range<usize>,
    b: Range<usize>,
    facts: &BoundStatement,
) -> bool {
    if let (Some(a), Some(b)) =
        (column_at(pieces, a.clone(), facts), column_at(pieces, b.clone(), facts))
    {
        return a == b;
    }
    a.len() == b.len()
        && a.zip(b).all(|(a, b)| {
            pieces.kind(a) == pieces.kind(b)
                && match pieces.kind(a) {
                    Some(TokenKind::Word) => pieces.text(a).eq_ignore_ascii_case(pieces.text(b)),
                    // Two parameters may have different values.
                    Some(TokenKind::Parameter) => false,
                    _ => pieces.text(a) == pieces.text(b),
                }
        })
}

pub(crate) fn without_parentheses(pieces: &Pieces<'_>, mut range: Range<usize>) -> Range<usize> {
    while pieces.is(range.start, TokenKind::LeftParen)
        && pieces.after_parenthesis(range.start) == range.end
    {
        range = range.start + 1..range.end - 1;
    }
    range
}
