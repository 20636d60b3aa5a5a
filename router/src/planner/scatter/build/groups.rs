//! Cross-shard groups: the partial aggregates that each shard computes, and how they are merged.

use super::{KeyTarget, ScatterBuilder, refuse};
use crate::{
    plan::{
        AggregateColumn, ColumnRef, Grouping, Merge, MergeFunction, Moments, OrderKey, Refusal,
        SortColumn,
    },
    planner::scatter::{
        has_aggregate,
        item::{Aggregate, AggregateFunction, ItemKind, comparison, kind_of},
        weight::Comparison,
    },
    splice::{ALL_DIGITS, Edit},
};
use std::ops::Range;

impl ScatterBuilder<'_> {
    /// Plans the merge of partial groups.
    pub(super) fn merge_groups(&mut self, keys: &[KeyTarget]) -> Result<Merge, Refusal> {
        let shape = &self.form.shape;
        if shape.having.is_some() {
            return refuse(
                "HAVING filters cross-shard groups",
                "filter the groups in the client, or group by the shard key",
            );
        }
        if shape.distinct {
            return refuse(
                "DISTINCT applies to cross-shard groups",
                "remove DISTINCT, or group by the shard key",
            );
        }
        let one_row = shape.group_by.is_empty();
        let cut = self.needs_subgroups();
        if cut && !one_row {
            self.check_beside_cuts(keys)?;
        }
        let mut grouping = Grouping { keys: Vec::new(), aggregates: Vec::new(), one_row };
        for index in 0..self.form.items.len() {
            if let Some(aggregate) = self.aggregate(index, one_row, cut)? {
                grouping.aggregates.push(aggregate);
            }
        }
        self.in_groups = true;
        for key in keys {
            grouping.keys.extend(self.sort_column(key, false)?);
        }
        let mut merge = Merge::default();
        if !one_row {
            for item in &shape.order_by {
                let target = self.target(item.expr.clone(), true)?;
                if let Some(column) = self.group_order(&target, cut, &mut grouping)? {
                    merge.order_by.push(OrderKey { column, descending: item.descending });
                }
            }
        }
        if shape.order_by.is_empty() {
            self.order_by_keys(keys, &mut merge)?;
        }
        self.in_groups = false;
        merge.grouping = Some(grouping);
        self.limit(&mut merge)?;
        self.send_all_groups(one_row);
        Ok(merge)
    }

    /// Removes ORDER BY and LIMIT from the shard SQL: the merge needs all partial groups.
    fn send_all_groups(&mut self, one_row: bool) {
        let shape = &self.form.shape;
        // A single row needs no order, but keep the clause so that the server validates it.
        if !(one_row && self.cuts.is_empty()) {
            self.remove(shape.order_pieces.clone());
        }
        let limit = shape.limit.as_ref().map(|limit| limit.pieces.clone());
        self.remove(limit.unwrap_or_default());
        let cuts = self.cuts.join(b", ".as_slice());
        if !cuts.is_empty() {
            let (at, word) = match shape.group_by.last() {
                Some(last) => (last.end, b", ".as_slice()),
                None => (shape.filter_end, b"GROUP BY ".as_slice()),
            };
            self.splicer.edits.push(Edit { pieces: at..at, text: [word, &cuts].concat() });
        }
        if !(one_row && cuts.is_empty()) {
            // Servers sort groups by default.
            let tail = self.tail();
            self.splicer.edits.push(Edit { pieces: tail..tail, text: b"ORDER BY NULL".to_vec() });
        }
        self.all_rows(None);
    }

    /// The sort column for one ORDER BY key over merged groups.
    fn group_order(
        &mut self,
        target: &KeyTarget,
        cut: bool,
        grouping: &mut Grouping,
    ) -> Result<Option<SortColumn>, Refusal> {
        let aggregate = match target {
            KeyTarget::Item(index) => match &self.form.items[*index].kind {
                ItemKind::Aggregate(_) => Some(self.form.items[*index].expr.clone()),
                _ => None,
            },
            KeyTarget::Expr(expr) => has_aggregate(self.pieces, expr.clone()).then(|| expr.clone()),
            KeyTarget::Column(_) | KeyTarget::Nothing => None,
        };
        let Some(expr) = aggregate else { return self.sort_column(target, true) };
        let ItemKind::Aggregate(aggregate) = kind_of(self.pieces, expr.clone(), &self.form.facts)
        else {
            return refuse(
                "cross-shard groups are ordered by an expression over aggregates",
                "order by the plain aggregates, or sort in the client",
            );
        };
        if comparison(self.pieces, expr.clone(), &self.form.facts) != Comparison::ByType {
            return refuse(
                "cross-shard groups are ordered by MIN or MAX of a value that may be a string",
                "sort in the client, or group by the shard key",
            );
        }
        let shows_all = !matches!(aggregate.function, AggregateFunction::Dispersion(_));
        if matches!(target, KeyTarget::Item(_)) && shows_all {
            return self.sort_column(target, true);
        }
        // Not selected, or not at full precision: merge it in a hidden column.
        self.in_groups = false;
        let text = match cut && aggregate.counts_values_once() {
            true => self.placeholder_sql(&aggregate),
            false if shows_all => self.splicer.text(expr.clone()),
            false => [self.splicer.text(expr.clone()).as_slice(), b"+0e0"].concat(),
        };
        self.hidden.push(text);
        let column = ColumnRef::Hidden(self.hidden.len() - 1);
        let function = self.merge_function(&aggregate, expr, column, cut)?;
        self.in_groups = true;
        grouping.aggregates.push(AggregateColumn { column, function });
        Ok(Some(SortColumn { value: column, weight: None, pad: None }))
    }

    /// Plans how select item `index` is merged; `None` if any row of the group can supply it.
    fn aggregate(
        &mut self,
        index: usize,
        one_row: bool,
        cut: bool,
    ) -> Result<Option<AggregateColumn>, Refusal> {
        let item = &self.form.items[index];
        let aggregate = match &item.kind {
            ItemKind::Aggregate(aggregate) => aggregate.clone(),
            ItemKind::AroundAggregate => {
                return refuse(
                    "cross-shard groups can merge only plain COUNT, SUM, MIN, MAX, AVG, STDDEV, \
                     VARIANCE, GROUP_CONCAT and (on MariaDB) BIT_AND, BIT_OR and BIT_XOR",
                    "compute the expression in the client, or group by the shard key",
                );
            }
            ItemKind::Constant if one_row && cut => {
                return refuse(
                    "cannot yet merge a constant together with DISTINCT aggregates",
                    "remove the constant",
                );
            }
            ItemKind::Constant => return Ok(None),
            _ if one_row => {
                return refuse(
                    "a nonaggregated column without GROUP BY is undefined across shards",
                    "add GROUP BY, or remove the column",
                );
            }
            _ => return Ok(None),
        };
        let Some(visible) = self.visible(index) else {
            return refuse(
                "aggregates after * are not supported in a cross-shard query",
                "list the columns explicitly",
            );
        };
        let column = ColumnRef::Visible(visible);
        let function = self.merge_function(&aggregate, item.expr.clone(), column, cut)?;
        if cut && aggregate.counts_values_once() {
            self.replace_item(index, self.placeholder_sql(&aggregate));
        }
        Ok(Some(AggregateColumn { column, function }))
    }

    fn moments(&mut self, aggregate: &Aggregate) -> Result<Moments, Refusal> {
        if !self.is_numeric(aggregate.argument.clone()) {
            return refuse(
                "cannot merge VARIANCE or STDDEV of a possibly non-numeric value",
                "CAST it to a numeric type",
            );
        }
        let value = self.splicer.text(aggregate.argument.clone());
        let call = |name: &str| [name.as_bytes(), b"((", &value, b")+0e0)"].concat();
        // AVG of equal values may differ from them, which would make the variance nonzero.
        let mean =
            [b"IF(", call("VAR_POP").as_slice(), b"=0,", &call("MIN"), b",", &call("AVG"), b")"]
                .concat();
        Ok(Moments {
            count: self.hidden(call("COUNT")),
            mean: self.hidden(mean),
            variance: self.hidden(call("VAR_POP")),
        })
    }

    /// Chooses the function that merges the aggregate `expr` in `column`.
    fn merge_function(
        &mut self,
        aggregate: &Aggregate,
        expr: Range<usize>,
        column: ColumnRef,
        cut: bool,
    ) -> Result<MergeFunction, Refusal> {
        if cut && aggregate.counts_values_once() {
            return self.merge_distinct(aggregate);
        }
        let hides_digits = aggregate.hides_digits(self.pieces, &self.form.facts);
        if cut && hides_digits {
            // Subgroups need a temporary table, in which servers round every step of a sum.
            return refuse("cannot merge quotients with DISTINCT aggregates", "use ROUND()");
        }
        let with_digits =
            |sum: Vec<u8>| if hides_digits { [&sum, ALL_DIGITS].concat() } else { sum };
        Ok(match aggregate.function {
            AggregateFunction::Count => MergeFunction::SumOfCounts,
            AggregateFunction::Sum if hides_digits => {
                MergeFunction::SumOf(self.hidden(with_digits(self.splicer.text(expr))))
            }
            AggregateFunction::Sum => MergeFunction::Sum,
            AggregateFunction::Bits(fold) => MergeFunction::Bits(fold),
            AggregateFunction::Dispersion(kind) => {
                MergeFunction::Dispersion(kind, self.moments(aggregate)?)
            }
            AggregateFunction::Concatenation => {
                MergeFunction::Concatenation(self.concatenation(aggregate)?)
            }
            AggregateFunction::Average => {
                let argument = self.splicer.text(aggregate.argument.clone());
                let open = if aggregate.distinct { "(DISTINCT " } else { "(" };
                let call =
                    |name: &str| [name.as_bytes(), open.as_bytes(), &argument, b")"].concat();
                MergeFunction::Average {
                    sum: self.hidden(with_digits(call("SUM"))),
                    count: self.hidden(call("COUNT")),
                }
            }
            AggregateFunction::Min | AggregateFunction::Max => {
                let compare = comparison(self.pieces, expr.clone(), &self.form.facts);
                if cut && compare == Comparison::Number("+0") {
                    return refuse(
                        "cannot merge MIN or MAX of a BIT column with DISTINCT aggregates",
                        "use MIN(column + 0)",
                    );
                }
                let text = self.splicer.text(expr);
                let by = match self.numbered(&text, &compare) {
                    Some(by) => by,
                    None => self.weighted(column, &text, &compare)?,
                };
                match aggregate.function {
                    AggregateFunction::Min => MergeFunction::Min { by },
                    _ => MergeFunction::Max { by },
                }
            }
        })
    }
}
