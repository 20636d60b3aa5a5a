//! Cross-shard COUNT, SUM and AVG with DISTINCT: each shard splits its groups into subgroups by
//! value, and the merge counts each value once.

use super::{KeyTarget, ScatterBuilder, refuse};
use crate::{
    bind::BoundColumn,
    plan::{ColumnRef, MergeFunction, Refusal, SortColumn},
    planner::scatter::{
        item::{
            Aggregate, AggregateFunction, ItemKind, column_at, comparison, kind_of,
            without_parentheses,
        },
        weight::{Comparison, Weights, has_fraction, is_number},
    },
    splice::Edit,
    template::alias,
};
use std::ops::Range;

/// Keywords and functions whose result is numeric if their operands are.
const NUMERIC_WORDS: &[&str] = &[
    "NULL", "TRUE", "FALSE", "DIV", "MOD", "ABS", "SIGN", "ROUND", "FLOOR", "CEIL", "CEILING",
    "TRUNCATE", "IF", "IFNULL", "NULLIF", "COALESCE", "CASE", "WHEN", "THEN", "ELSE", "END", "AND",
    "OR", "NOT", "IS", "BETWEEN", "IN",
];

impl ScatterBuilder<'_> {
    /// Whether subgroups are needed: for GROUP_CONCAT, or DISTINCT values that may span shards.
    pub(super) fn needs_subgroups(&self) -> bool {
        let form = self.form;
        let items = form.items.iter().map(|item| item.kind.clone());
        let order = form.shape.order_by.iter();
        let order = order.map(|key| kind_of(self.pieces, key.expr.clone(), &form.facts));
        items.chain(order).any(|kind| match kind {
            ItemKind::Aggregate(aggregate) => {
                aggregate.function == AggregateFunction::Concatenation
                    || (aggregate.counts_values_once()
                        && !self.covers_key(&self.arguments(&aggregate)))
            }
            _ => false,
        })
    }

    /// Refuses a selected subgroup key: it would hide an ONLY_FULL_GROUP_BY error on the shards.
    pub(super) fn check_beside_cuts(&self, keys: &[KeyTarget]) -> Result<(), Refusal> {
        let form = self.form;
        let of_item = |index: &usize| match form.items.get(*index).map(|item| &item.kind) {
            Some(ItemKind::Column(column)) => Some(*column),
            _ => None,
        };
        let of_key = |key: &KeyTarget| match key {
            KeyTarget::Item(index) => of_item(index),
            KeyTarget::Column(column) => Some(*column),
            KeyTarget::Expr(expr) => column_at(self.pieces, expr.clone(), &form.facts),
            KeyTarget::Nothing => None,
        };
        let grouped: Vec<BoundColumn> = keys.iter().filter_map(of_key).collect();
        let counted = form.items.iter().filter_map(|item| match &item.kind {
            ItemKind::Aggregate(aggregate) if aggregate.counts_values_once() => {
                Some(self.arguments(aggregate))
            }
            ItemKind::Aggregate(aggregate) => self.ordering_columns(aggregate),
            _ => None,
        });
        let counted: Vec<BoundColumn> = counted.flatten().collect();
        let mut shown = (0..form.items.len()).filter_map(|index| of_item(&index));
        match shown.any(|column| counted.contains(&column) && !grouped.contains(&column)) {
            true => refuse(
                "a selected column in a DISTINCT or ordered aggregate is not in GROUP BY",
                "add the column to GROUP BY",
            ),
            false => Ok(()),
        }
    }

    /// The aggregate's arguments that are plain columns.
    fn arguments(&self, aggregate: &Aggregate) -> Vec<BoundColumn> {
        let arguments = self.pieces.split_commas(aggregate.argument.clone()).into_iter();
        let bare = arguments.map(|argument| without_parentheses(self.pieces, argument));
        bare.filter_map(|a| column_at(self.pieces, a, &self.form.facts)).collect()
    }

    /// The placeholder that shards compute instead of a DISTINCT aggregate: a cheap expression of
    /// the same type.
    pub(super) fn placeholder_sql(&self, aggregate: &Aggregate) -> Vec<u8> {
        let argument = self.splicer.text(aggregate.argument.clone());
        let name = match aggregate.function {
            AggregateFunction::Count => return b"COUNT(*)".to_vec(),
            AggregateFunction::Average => "AVG(",
            _ => "SUM(",
        };
        [name.as_bytes(), &argument, b")"].concat()
    }

    /// Replaces a select item's SQL, keeping its column name.
    pub(super) fn replace_item(&mut self, index: usize, text: Vec<u8>) {
        let item = &self.form.items[index];
        let named = self.aliases.iter().any(|edit| edit.pieces.start == item.expr.end);
        if item.alias.is_none() && !named {
            self.aliases.push(alias(self.pieces, &item.expr));
        }
        self.replaced.push(Edit { pieces: item.expr.clone(), text });
    }

    /// Plans how a DISTINCT aggregate is merged from subgroups.
    pub(super) fn merge_distinct(
        &mut self,
        aggregate: &Aggregate,
    ) -> Result<MergeFunction, Refusal> {
        let mut arguments = self.pieces.split_commas(aggregate.argument.clone());
        if aggregate.function == AggregateFunction::Count {
            let values = arguments.into_iter().map(|argument| self.add_subgroup_key(argument));
            return Ok(MergeFunction::CountDistinct { values: values.collect::<Result<_, _>>()? });
        }
        let argument = arguments.pop().unwrap_or_default();
        let value = self.cut_by_number(argument)?;
        Ok(match aggregate.function {
            AggregateFunction::Average => MergeFunction::AverageDistinct { value },
            _ => MergeFunction::SumDistinct { value },
        })
    }

    /// Adds an expression as a subgroup key.
    pub(super) fn add_subgroup_key(&mut self, expr: Range<usize>) -> Result<SortColumn, Refusal> {
        let text = self.splicer.text(expr.clone());
        let plain = |value| SortColumn { value, weight: None, pad: None };
        if self.is_constant(expr.clone()) {
            return Ok(plain(self.key_column(text, false)));
        }
        self.cut(text.clone());
        let is_column = column_at(self.pieces, expr.clone(), &self.form.facts).is_some();
        let compare = comparison(self.pieces, expr, &self.form.facts);
        let number = |suffix: &str| [b"(", text.as_slice(), b")", suffix.as_bytes()].concat();
        match compare {
            Comparison::ByType => Ok(plain(self.key_column(text, is_column))),
            Comparison::Enum => Ok(plain(self.key_column(number("+0"), is_column))),
            Comparison::Number(suffix) => Ok(plain(self.key_column(number(suffix), is_column))),
            Comparison::Bytes(_)
            | Comparison::Collation(_)
            | Comparison::Levels { .. }
            | Comparison::Unknown => {
                let weights = Weights::of(&text, &compare, &self.form.facts)?;
                let weight = weights.weight.map(|weight| self.key_column(weight, is_column));
                let pad = weights.pad.map(|pad| self.key_column(pad, is_column));
                // A value known to be a string needs only its weight.
                let value = match (weight, &compare) {
                    (None, _) | (_, Comparison::Unknown) => self.key_column(text, is_column),
                    (Some(weight), _) => weight,
                };
                Ok(SortColumn { value, weight, pad })
            }
        }
    }

    /// Adds an expression's numeric value, as SUM and AVG see it, as a subgroup key.
    fn cut_by_number(&mut self, expr: Range<usize>) -> Result<SortColumn, Refusal> {
        let column = column_at(self.pieces, expr.clone(), &self.form.facts);
        if column.and_then(|column| self.form.facts.definition(column)).is_some_and(is_number) {
            return self.add_subgroup_key(expr);
        }
        if !self.is_numeric(expr.clone()) {
            return refuse(
                "cross-shard SUM(DISTINCT) and AVG(DISTINCT) support only numeric expressions \
                 and columns other than TIME, DATETIME and TIMESTAMP",
                "SELECT DISTINCT the values and add them in the client, or group by the shard key",
            );
        }
        let text = self.splicer.text(expr.clone());
        let number = [b"(", text.as_slice(), b")+0"].concat();
        if !self.is_constant(expr) {
            self.cut(number.clone());
        }
        let value = self.key_column(number, false);
        Ok(SortColumn { value, weight: None, pad: None })
    }

    /// Whether an expression is always numeric, or is a column that converts to the same number for
    /// SUM as for `+`. Servers round fractional times before applying DISTINCT.
    pub(super) fn is_numeric(&self, expr: Range<usize>) -> bool {
        let facts = &self.form.facts;
        if let Some(column) = column_at(self.pieces, expr.clone(), facts) {
            return facts.definition(column).is_some_and(|column| !has_fraction(column));
        }
        let mut index = expr.start;
        while index < expr.end {
            let column = [5, 3, 1].into_iter().find_map(|length| {
                let end = index + length;
                let bound = column_at(self.pieces, index..end.min(expr.end), facts);
                bound.filter(|_| end <= expr.end).map(|bound| (end, bound))
            });
            let word = self.pieces.identifier(index).is_some();
            index = match column {
                Some((end, bound)) if facts.definition(bound).is_some_and(is_number) => end,
                Some(_) => return false,
                None if word && !self.pieces.is_any_word(index, NUMERIC_WORDS) => return false,
                None => index + 1,
            };
        }
        true
    }

    fn cut(&mut self, text: Vec<u8>) {
        if !self.cuts.contains(&text) {
            self.cuts.push(text);
        }
    }

    /// Adds a hidden column for a subgroup key. A plain column is valid as is; other expressions
    /// are wrapped in MIN.
    fn key_column(&mut self, text: Vec<u8>, is_column: bool) -> ColumnRef {
        self.in_groups = !is_column;
        let column = self.hidden(text);
        self.in_groups = false;
        column
    }

    /// Whether an expression is constant. GROUP BY would treat a number as a position.
    fn is_constant(&self, expr: Range<usize>) -> bool {
        let named = |index: usize| {
            self.pieces.identifier(index).is_some()
                && !self.pieces.is_any_word(index, &["NULL", "TRUE", "FALSE"])
        };
        !expr.into_iter().any(named)
    }
}
