//! UNION pushdown: each shard computes the UNION of its own rows, and the proxy merges them. Sort
//! and DISTINCT keys must be columns of one type class in all arms, so weights are comparable.

use super::Union;
use crate::{
    bind::{BoundColumn, same_name},
    lexer::TokenKind,
    parse::Pieces,
    plan::{ColumnRef, Merge, OrderKey, Scatter, SortColumn},
    planner::{
        scatter::{
            ScatterForm,
            item::ItemKind,
            weight::{Comparison, Weights, column_comparison},
        },
        shape,
        subplan::Subplan,
    },
    template::BindInput,
};
use shardline_model::{catalog::Column, sql::quote_identifier};

/// An arm as the merge sees it.
struct Arm<'a> {
    form: &'a ScatterForm,
    /// The name and source column of each result column, where they exist. Empty if a `*` expands a
    /// join.
    columns: Vec<(Option<String>, Option<BoundColumn>)>,
    /// The hidden columns appended to the select list.
    hidden: Vec<Vec<u8>>,
}

impl<'a> Arm<'a> {
    fn of(form: &'a ScatterForm) -> Self {
        Self { form, columns: Self::columns(form).unwrap_or_default(), hidden: Vec::new() }
    }

    fn columns(form: &ScatterForm) -> Option<Vec<(Option<String>, Option<BoundColumn>)>> {
        let mut columns = Vec::new();
        for item in &form.items {
            match &item.kind {
                ItemKind::Star(of) => {
                    let &[instance] = of.as_slice() else { return None };
                    let all = form.facts.instances[instance].table.as_ref()?.columns.iter();
                    let shown = all.enumerate().filter(|(_, one)| !one.invisible);
                    columns.extend(shown.map(|(column, one)| {
                        (Some(one.name.clone()), Some(BoundColumn { instance, column }))
                    }));
                }
                ItemKind::Column(bound) => columns.push((item.name(&form.facts), Some(*bound))),
                _ => columns.push((item.alias.clone(), None)),
            }
        }
        Some(columns)
    }

    /// The sort column and type class for the result column at `place`.
    fn sort_column(&mut self, place: usize) -> Option<(SortColumn, (&'a str, Comparison))> {
        let (facts, shape) = (&self.form.facts, &self.form.shape);
        let bound = self.columns.get(place)?.1?;
        let column = facts.definition(bound)?;
        let compare = column_comparison(column);
        match compare {
            Comparison::ByType => {}
            // Equal strings may have different weights, which would yield separate rows.
            Comparison::Collation(_)
                if !shape.distinct && shape.group_by.is_empty() && column.name.is_ascii() => {}
            _ => return None,
        }
        let table = quote_identifier(&facts.instances[bound.instance].name);
        let text = format!("{table}.{}", quote_identifier(&column.name));
        let Weights { weight, pad } = Weights::of(text.as_bytes(), &compare, facts).ok()?;
        let [weight, pad] = [weight, pad].map(|text| {
            self.hidden.push(text?);
            Some(ColumnRef::Hidden(self.hidden.len() - 1))
        });
        Some((
            SortColumn { value: ColumnRef::Visible(place), weight, pad },
            (kind(column), compare),
        ))
    }

    /// The position of the only column with this name.
    fn named(&self, name: &str) -> Option<usize> {
        let is_it =
            |place: &usize| self.columns[*place].0.as_ref().is_some_and(|one| same_name(one, name));
        let mut places = (0..self.columns.len()).filter(is_it);
        places.next().filter(|_| places.next().is_none())
    }
}

/// A column's type class. Columns of one class keep their order in a UNION.
fn kind(column: &Column) -> &str {
    match column.column_type.split(['(', ' ']).next().unwrap_or_default() {
        "tinyint" | "smallint" | "mediumint" | "bigint" | "decimal" => "int",
        other => other,
    }
}

/// The sort column at `place`, if it is the same for all arms.
fn sort_column(arms: &mut [Arm<'_>], place: usize) -> Option<SortColumn> {
    let mut each = arms.iter_mut().map(|arm| arm.sort_column(place));
    let first = each.next()??;
    each.all(|other| other.as_ref() == Some(&first)).then_some(first.0)
}

impl Union<'_> {
    /// Builds the scatter, if all arms read the same shards.
    pub(super) fn rows(&self) -> Option<Scatter> {
        let keeps_all = |at: &usize| self.pieces.is_word(at + 1, "ALL");
        // UNION DISTINCT deduplicates everything to its left.
        let distinct = !keeps_all(self.operators.last()?);
        if !self
            .operators
            .iter()
            .all(|at| self.pieces.is_word(*at, "UNION") && (distinct || keeps_all(at)))
        {
            return None;
        }
        let arms = self.arms.iter().map(|(_, part)| part.form().map(Arm::of));
        let mut arms: Vec<Arm<'_>> = arms.collect::<Option<_>>()?;
        let mut merge = Merge::default();
        if distinct {
            let all = (0..arms[0].columns.len().max(1)).map(|place| sort_column(&mut arms, place));
            merge.distinct = Some(all.collect::<Option<_>>()?);
        }
        let tail = self.order_and_limit(&mut arms, &mut merge)?;
        let mut each =
            self.arms.iter().zip(&arms).map(|((_, part), arm)| self.on_shards(part, arm));
        let mut parts = each.next()??.parts;
        for other in each {
            let other = other?.parts;
            if !parts.iter().map(|part| part.shard).eq(other.iter().map(|part| part.shard)) {
                return None;
            }
            for (part, other) in parts.iter_mut().zip(other) {
                part.sql.extend_from_slice(if distinct { b" UNION " } else { b" UNION ALL " });
                part.sql.extend(other.sql);
            }
        }
        parts.iter_mut().for_each(|part| part.sql.extend_from_slice(&tail));
        let reason = "each shard computes the UNION of its own rows".into();
        Some(Scatter {
            parts,
            prepared: None,
            choice: None,
            locator: None,
            merge,
            traits: self.form.traits,
            reason,
        })
    }

    /// Adds ORDER BY and LIMIT to the merge, and returns their SQL for the shards.
    fn order_and_limit(&self, arms: &mut [Arm<'_>], merge: &mut Merge) -> Option<Vec<u8>> {
        let tail = self.editor.splicer(self.pieces, Vec::new(), true).text(self.tail.clone());
        let query = [b"SELECT 1 ", tail.as_slice()].concat();
        let pieces = Pieces::of(&query, self.pieces.mode).ok()?;
        let shape = shape::of(&pieces)?;
        let number = |at: usize| std::str::from_utf8(pieces.text(at)).ok()?.parse::<u64>().ok();
        // A parameter used as a key is a constant, not a position.
        let mut order = self.tail.clone().take_while(|at| !self.pieces.is_word(*at, "LIMIT"));
        if order.any(|at| self.pieces.is(at, TokenKind::Parameter)) {
            return None;
        }
        let mut sent = String::new();
        for key in &shape.order_by {
            let place = match number(key.expr.start) {
                _ if key.expr.len() != 1 => return None,
                Some(position) => usize::try_from(position).ok()?.checked_sub(1)?,
                None => arms[0].named(&pieces.identifier(key.expr.start)?)?,
            };
            let column = match &merge.distinct {
                Some(all) => *all.get(place)?,
                None => sort_column(arms, place)?,
            };
            sent += if merge.order_by.is_empty() { " ORDER BY" } else { "," };
            sent += &format!(" {}{}", place + 1, if key.descending { " DESC" } else { "" });
            merge.order_by.push(OrderKey { column, descending: key.descending });
        }
        merge.hidden = arms[0].hidden.len();
        if let Some(limit) = &shape.limit {
            let count = number(limit.count)?;
            (merge.limit, merge.offset) = (Some(count), limit.offset.map_or(Some(0), number)?);
            // Rows that differ only in weight would use up a shard's limit.
            if merge.distinct.is_none() || merge.hidden == 0 {
                sent += &format!(" LIMIT {}", count.saturating_add(merge.offset));
            }
        }
        Some(sent.into_bytes())
    }

    /// Plans an arm with its hidden columns; `None` if the arm needs a merge of its own.
    fn on_shards(&self, part: &Subplan<'_>, arm: &Arm<'_>) -> Option<Scatter> {
        let input = part.input();
        let list_end =
            Pieces::of(input.sql, self.pieces.mode).ok()?.end_of(arm.form.shape.list_end);
        let (list, rest) = input.sql.split_at(list_end);
        let mut sql = list.to_vec();
        for (number, text) in arm.hidden.iter().enumerate() {
            let name = format!(" AS `_shardline_{}`", number + 1);
            sql.extend([b", ", text.as_slice(), name.as_bytes()].concat());
        }
        sql.extend_from_slice(rest);
        let part = Subplan::of(
            BindInput { sql: &sql, ..input },
            self.form.database.as_deref(),
            self.pieces.mode,
        )?;
        part.scatter().filter(|scatter| {
            scatter.merge == Merge::default() && arm.form.shape.order_by.is_empty()
        })
    }
}
