//! Builds the scatter for one execution: the per-shard SQL and the merge.

mod target;

mod groups;

mod concatenation;
mod distinct;

mod columns;
mod sort_columns;

use crate::{
    bind::BoundColumn,
    conjunct::piece_value,
    lexer::TokenKind,
    parse::{Pieces, locking_clause},
    plan::{ColumnRef, Merge, OrderKey, PreparedPart, Refusal},
    planner::{
        scatter::{ScatterForm, has_aggregate, item::ItemKind},
        shape::SelectShape,
    },
    route::Values,
    splice::{Edit, Splicer},
};
use std::ops::Range;

/// The SQL for the shards, and how their results are merged.
pub(crate) struct BuiltScatter<'a> {
    pub(crate) splicer: Splicer<'a>,
    end: usize,
    pub(crate) merge: Merge,
}

impl BuiltScatter<'_> {
    /// Renders the SQL. The edits in `more` precede others at the same position.
    pub(crate) fn text(&self, more: Vec<Edit>) -> Vec<u8> {
        match more.is_empty() {
            true => self.splicer.text(0..self.end),
            false => self.splicer.with(more).text(0..self.end),
        }
    }

    /// Renders the SQL for preparing, if parameters occur only in FROM and WHERE (which no hidden
    /// column copies) and in LIMIT (which is rewritten).
    pub(crate) fn prepared(&self, shape: &SelectShape) -> Option<PreparedPart> {
        let (pieces, all) = (self.splicer.pieces, self.splicer.params?.len());
        let count =
            |range: Range<usize>| range.filter(|at| pieces.is(*at, TokenKind::Parameter)).count();
        let parameters = count(shape.list_end..shape.filter_end);
        let of_limit = shape.limit.as_ref().map_or(0, |limit| count(limit.pieces.clone()));
        (parameters > 0 && parameters + of_limit == all).then(|| {
            let splicer = Splicer { params: None, ..self.splicer.with(Vec::new()) };
            PreparedPart { sql: splicer.text(0..self.end), parameters }
        })
    }
}

/// What an ORDER BY or GROUP BY key refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
enum KeyTarget {
    /// A select item, by index.
    Item(usize),
    /// A column covered by a `*` in the select list.
    Column(BoundColumn),
    /// An expression that is not in the select list.
    Expr(Range<usize>),
    /// NULL: no key.
    Nothing,
}

struct ScatterBuilder<'a> {
    form: &'a ScatterForm,
    pieces: &'a Pieces<'a>,
    values: Values<'a>,
    splicer: Splicer<'a>,
    aliases: Vec<Edit>,
    /// The session's sql_select_limit, which is the LIMIT of statements without one.
    select_limit: Option<u64>,
    hidden: Vec<Vec<u8>>,
    /// Whether to wrap hidden columns in MIN, which is valid under ONLY_FULL_GROUP_BY and returns a
    /// group key's own value.
    in_groups: bool,
    /// Subgroup keys, which the shards group by in addition to the statement's own.
    cuts: Vec<Vec<u8>>,
    /// Select items that are rewritten for the shards.
    replaced: Vec<Edit>,
}

fn refuse<T>(reason: &str, hint: &str) -> Result<T, Refusal> {
    Err(Refusal::not_supported(reason, hint))
}

/// Builds the scatter of one execution. `splicer` has the session's edits and the
/// parameters' values.
pub(crate) fn build<'a>(
    form: &'a ScatterForm,
    pieces: &'a Pieces<'a>,
    values: Values<'a>,
    splicer: Splicer<'a>,
    select_limit: Option<u64>,
) -> Result<BuiltScatter<'a>, Refusal> {
    // Insertions are select-item aliases, which copies of the items must not include.
    let mut splicer = splicer;
    let aliases = splicer.edits.take_insertions();
    let mut builder = ScatterBuilder {
        form,
        pieces,
        values,
        splicer,
        aliases,
        select_limit,
        hidden: Vec::new(),
        in_groups: false,
        cuts: Vec::new(),
        replaced: Vec::new(),
    };
    let merge = builder.merge()?;
    Ok(builder.finish(merge))
}

impl<'a> ScatterBuilder<'a> {
    fn merge(&mut self) -> Result<Merge, Refusal> {
        let shape = &self.form.shape;
        if shape.rollup {
            return refuse(
                "the cross-shard query has WITH ROLLUP",
                "remove WITH ROLLUP and compute the totals in the client",
            );
        }
        let aggregates =
            self.form.items.iter().any(|item| {
                matches!(item.kind, ItemKind::Aggregate(_) | ItemKind::AroundAggregate)
            });
        let order_aggregates =
            shape.order_by.iter().any(|item| has_aggregate(self.pieces, item.expr.clone()));
        // Without aggregates, HAVING acts as a WHERE that can use select-list aliases.
        let having_aggregates =
            shape.having.iter().any(|having| has_aggregate(self.pieces, having.clone()));
        let keys = shape.group_by.iter().map(|key| self.target(key.clone(), false));
        let keys = keys.collect::<Result<Vec<_>, _>>()?;
        let grouped = !keys.is_empty();
        let local = grouped && self.covers_key(&self.columns_of(&keys));
        if local || !(grouped || aggregates || order_aggregates || having_aggregates) {
            self.merge_rows(&keys)
        } else {
            self.merge_groups(&keys)
        }
    }

    /// Plans the merge of rows or complete groups, where each result row comes from one shard.
    fn merge_rows(&mut self, group: &[KeyTarget]) -> Result<Merge, Refusal> {
        let shape = &self.form.shape;
        let mut merge =
            Merge { whole_groups: !group.is_empty() || shape.distinct, ..Merge::default() };
        if shape.distinct && !self.covers_key(&self.item_columns()) {
            merge.distinct = Some(self.distinct_columns()?);
        }
        for item in &shape.order_by {
            let target = self.target(item.expr.clone(), true)?;
            if shape.distinct && matches!(target, KeyTarget::Expr(_)) {
                return refuse(
                    "a cross-shard SELECT DISTINCT is ordered by an unselected expression",
                    "add the ORDER BY expression to the select list",
                );
            }
            // A group key has one value per group; anything else takes the value from the row that
            // is returned.
            self.in_groups = group.contains(&target);
            if let Some(column) = self.sort_column(&target, true)? {
                merge.order_by.push(OrderKey { column, descending: item.descending });
            }
        }
        // MariaDB orders groups by their keys.
        if shape.order_by.is_empty() && !shape.distinct && self.pieces.mode.is_mariadb() {
            self.order_by_keys(group, &mut merge)?;
        }
        self.in_groups = false;
        self.limit(&mut merge)?;
        if shape.distinct && !self.hidden.is_empty() && merge.limit != Some(0) {
            // Equal strings may have different weights. A shard that treats them as distinct rows
            // must not apply LIMIT, and the merge must deduplicate too.
            if merge.distinct.is_none() {
                merge.distinct = Some(self.distinct_columns()?);
            }
            self.all_rows(shape.limit.as_ref().map(|limit| limit.pieces.clone()));
        }
        Ok(merge)
    }

    fn order_by_keys(&mut self, keys: &[KeyTarget], merge: &mut Merge) -> Result<(), Refusal> {
        self.in_groups = true;
        for key in keys {
            let column = self.sort_column(key, true)?;
            merge.order_by.extend(column.map(|column| OrderKey { column, descending: false }));
        }
        Ok(())
    }

    fn remove(&mut self, pieces: Range<usize>) {
        if !pieces.is_empty() {
            self.splicer.edits.retain(|edit| !pieces.contains(&edit.pieces.start));
            self.splicer.edits.push(Edit { pieces, text: Vec::new() });
        }
    }

    /// Makes the shards return all rows: removes LIMIT and overrides `sql_select_limit`.
    fn all_rows(&mut self, limit: Option<Range<usize>>) {
        self.remove(limit.unwrap_or_default());
        if self.select_limit.is_some() {
            let tail = self.tail();
            let text = format!("LIMIT {}", u64::MAX).into_bytes();
            self.splicer.edits.push(Edit { pieces: tail..tail, text });
        }
    }

    /// The token index after all clauses except the locking clause.
    fn tail(&self) -> usize {
        let end = self.form.shape.end;
        (0..end).find(|&index| locking_clause(self.pieces, index) > 0).unwrap_or(end)
    }

    /// Returns the hidden column for an expression, reusing an identical one.
    fn hidden(&mut self, text: Vec<u8>) -> ColumnRef {
        let text = match self.in_groups {
            true => [b"MIN(", text.as_slice(), b")"].concat(),
            false => text,
        };
        let found = self.hidden.iter().position(|before| *before == text);
        ColumnRef::Hidden(found.unwrap_or_else(|| {
            self.hidden.push(text);
            self.hidden.len() - 1
        }))
    }

    fn limit(&mut self, merge: &mut Merge) -> Result<(), Refusal> {
        let Some(clause) = self.form.shape.limit.clone() else {
            merge.limit = self.select_limit;
            return Ok(());
        };
        let number = |index| {
            let value = piece_value(self.pieces, index, false);
            value.and_then(|value| self.values.count(value)).ok_or_else(|| {
                Refusal::new(
                    1064,
                    "LIMIT and OFFSET must be non-negative integers",
                    "use integer values for LIMIT and OFFSET",
                )
            })
        };
        let limit = number(clause.count)?;
        let offset = clause.offset.map(number).transpose()?.unwrap_or(0);
        merge.limit = Some(limit);
        merge.offset = offset;
        let needed = if limit == 0 { 0 } else { limit.saturating_add(offset) };
        let text = format!("LIMIT {needed}").into_bytes();
        self.splicer.edits.push(Edit { pieces: clause.pieces, text });
        Ok(())
    }

    fn finish(mut self, mut merge: Merge) -> BuiltScatter<'a> {
        merge.hidden = self.hidden.len();
        let replaced = std::mem::take(&mut self.replaced);
        let inside = |edit: &Edit| {
            replaced.iter().any(|outer| {
                outer.pieces.start <= edit.pieces.start && edit.pieces.end <= outer.pieces.end
            })
        };
        self.splicer.edits.retain(|edit| !inside(edit));
        self.splicer.edits.extend(replaced);
        self.splicer.edits.extend(std::mem::take(&mut self.aliases));
        if !self.hidden.is_empty() {
            let mut text = Vec::new();
            for (number, expr) in self.hidden.iter().enumerate() {
                text.extend_from_slice(b", ");
                text.extend_from_slice(expr);
                text.extend_from_slice(format!(" AS `_shardline_{}`", number + 1).as_bytes());
            }
            let at = self.form.shape.list_end;
            self.splicer.edits.push(Edit { pieces: at..at, text });
        }
        BuiltScatter { splicer: self.splicer, end: self.form.shape.end, merge }
    }
}
