//! Merging of `GROUP_CONCAT(.. ORDER BY columns)` for cross-shard groups.

use super::{ScatterBuilder, refuse};
use crate::{
    bind::BoundColumn,
    lexer::TokenKind,
    plan::{Concatenation, OrderKey, Refusal},
    planner::{
        scatter::item::{Aggregate, column_at},
        shape::{OrderItem, order_items},
    },
};
use std::ops::Range;

/// The arguments of a GROUP_CONCAT call.
struct Call {
    values: Range<usize>,
    order_by: Vec<(OrderItem, BoundColumn)>,
    separator: Option<usize>,
}

impl ScatterBuilder<'_> {
    /// The ORDER BY columns of a GROUP_CONCAT, which become subgroup keys.
    pub(super) fn ordering_columns(&self, aggregate: &Aggregate) -> Option<Vec<BoundColumn>> {
        Some(self.call(aggregate)?.order_by.into_iter().map(|(_, column)| column).collect())
    }

    pub(super) fn concatenation(
        &mut self,
        aggregate: &Aggregate,
    ) -> Result<Concatenation, Refusal> {
        let Some(call) = self.call(aggregate) else {
            return refuse("cannot merge this form of GROUP_CONCAT", "order it by plain columns");
        };
        let mut order_by = Vec::new();
        for (key, _) in call.order_by {
            order_by.push(OrderKey {
                column: self.add_subgroup_key(key.expr)?,
                descending: key.descending,
            });
        }
        let values = self.splicer.text(call.values);
        let separator = call.separator.map_or(b"','".as_slice(), |at| self.pieces.text(at));
        let total = if aggregate.distinct { "MAX" } else { "SUM" }.as_bytes();
        Ok(Concatenation {
            order_by,
            distinct: aggregate.distinct,
            // Convert the separator to the character set of the values.
            separator: self.hidden(
                [b"MIN(CONCAT(LEFT(CONCAT(", values.as_slice(), b"),0),", separator, b"))"]
                    .concat(),
            ),
            length: self
                .hidden([total, b"(LENGTH(CONCAT(", &values, b",", separator, b")))"].concat()),
            length_max: self.hidden(b"@@group_concat_max_len".to_vec()),
        })
    }

    fn call(&self, aggregate: &Aggregate) -> Option<Call> {
        let (pieces, facts, Range { start, end }) =
            (self.pieces, &self.form.facts, aggregate.argument.clone());
        let order = (start..end).find(|at| pieces.are_words(*at, &["ORDER", "BY"]))?;
        let is_separated = pieces.is_word(end - 2, "SEPARATOR")
            && pieces.is(end - 1, TokenKind::String)
            && pieces.text(end - 1).is_ascii();
        let keys = order_items(pieces, order + 2..if is_separated { end - 2 } else { end });
        let keys = keys.into_iter().map(|key| {
            let column = column_at(pieces, key.expr.clone(), facts)?;
            // Servers group long values by a prefix only.
            let kind = &facts.definition(column)?.column_type;
            let is_long = ["text", "blob", "json"].iter().any(|long| kind.ends_with(long));
            (!is_long).then_some((key, column))
        });
        let order_by: Vec<_> = keys.collect::<Option<_>>()?;
        let value = column_at(pieces, start..order, facts);
        let equal_values_meet = order_by.iter().all(|(_, column)| Some(*column) == value);
        let call =
            Call { values: start..order, order_by, separator: is_separated.then_some(end - 1) };
        (!aggregate.distinct || equal_values_meet).then_some(call)
    }
}
