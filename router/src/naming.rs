//! Preserves result column names: a rewritten select item gets its original text as an alias.

use crate::{
    lexer::{SqlMode, push_space},
    parse::{self, Pieces, piece_of},
    planner::shape,
    template::alias,
    walk::Walk,
};
use sqlparser::ast::{Select, SelectItem, Statement, Visitor};
use std::ops::{ControlFlow, Range};

/// Replaces non-overlapping byte ranges of a statement, preserving its result column names.
pub fn replace_keeping_names(
    sql: &[u8],
    mode: SqlMode,
    mut edits: Vec<(Range<usize>, Vec<u8>)>,
) -> Vec<u8> {
    if !edits.is_empty()
        && let Ok(pieces) = Pieces::of(sql, mode)
    {
        let parsed = parse::parse(&pieces).ok();
        let items = unaliased_items(&pieces, parsed.as_ref().map(|parsed| &*parsed.statement));
        let aliases = items.iter().filter_map(|item| {
            let (start, end) = (pieces.start_of(item.start), pieces.end_of(item.end));
            let changes = edits.iter().any(|(place, _)| start <= place.start && place.end <= end);
            changes.then(|| (end..end, alias(&pieces, item).text))
        });
        edits.extend(aliases.collect::<Vec<_>>());
    }
    edits.sort_by_key(|(place, _)| (place.start, place.end));
    let (mut text, mut copied) = (Vec::with_capacity(sql.len()), 0);
    for (place, other) in edits {
        text.extend_from_slice(&sql[copied..place.start]);
        push_space(&mut text);
        text.extend([&other[..], b" "].concat());
        copied = place.end;
    }
    text.extend_from_slice(&sql[copied..]);
    text
}

/// Returns the bytes of each select item's expression, and its alias; `None` if the query is not parsed.
pub fn select_items(sql: &[u8], mode: SqlMode) -> Option<Vec<(Range<usize>, Option<String>)>> {
    let pieces = Pieces::of(sql, mode).ok()?;
    let unaliased = unaliased_items(&pieces, Some(&parse::parse(&pieces).ok()?.statement));
    let item = |item: Range<usize>| {
        let (mut end, mut alias) = (item.end, None);
        if !unaliased.contains(&item) && pieces.text(end - 1) != b"*" {
            let text = String::from_utf8_lossy(pieces.text(end - 1));
            alias = Some(text.trim_matches(['`', '"', '\'']).to_owned());
            end -= 1 + usize::from(pieces.is_word(end - 2, "AS"));
        }
        (pieces.start_of(item.start)..pieces.end_of(end), alias)
    };
    Some(shape::items_behind(&pieces, 0).into_iter().map(item).collect())
}

/// Returns the unaliased select items: from the tree for a query, else from the tokens.
pub(crate) fn unaliased_items(
    pieces: &Pieces<'_>,
    statement: Option<&Statement>,
) -> Vec<Range<usize>> {
    let Some(Statement::Query(query)) = statement else { return shape::unnamed(pieces) };
    let mut finder = UnaliasedItemFinder { pieces, found: Vec::new() };
    // This visitor never breaks.
    let _ = query.walk(&mut finder);
    finder.found
}

struct UnaliasedItemFinder<'a> {
    pieces: &'a Pieces<'a>,
    found: Vec<Range<usize>>,
}

impl Visitor for UnaliasedItemFinder<'_> {
    type Break = ();

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        let verb =
            piece_of(&select.select_token.0.span).filter(|at| self.pieces.is_word(*at, "SELECT"));
        let places = verb.map(|verb| shape::items_behind(self.pieces, verb)).unwrap_or_default();
        if places.len() == select.projection.len() {
            let items = places.into_iter().zip(&select.projection);
            self.found.extend(items.filter_map(|(place, item)| {
                matches!(item, SelectItem::UnnamedExpr(_)).then_some(place)
            }));
        }
        ControlFlow::Continue(())
    }
}
