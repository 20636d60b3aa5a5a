//! WITH ROLLUP over merged groups: one server regroups them by the same keys and re-aggregates each
//! aggregate, so the super-aggregate rows and their positions match a single server's.

use super::GroupQueryWriter;
use crate::planner::scatter::item::{Aggregate, AggregateFunction, column_at};
use std::ops::Range;

/// Functions allowed as keys. Long strings and constants change value under WITH ROLLUP.
const PERIODS: &[&str] = &["YEAR", "QUARTER", "MONTH", "WEEK", "YEARWEEK", "DAY", "DATE", "HOUR"];

impl GroupQueryWriter<'_> {
    /// Renders `GROUP BY .. WITH ROLLUP`; `None` if the result depends on the server's plan.
    pub(super) fn with_rollup(&mut self) -> Option<Vec<u8>> {
        let shape = &self.form.shape;
        let divides = shape.items.iter().cloned().flatten().any(|at| self.pieces.text(at) == b"/");
        // Sums of quotients have more digits than their columns store.
        if shape.having.is_some() || shape.distinct || divides {
            return None;
        }
        let mut columns = Vec::new();
        for key in self.keys.clone() {
            let is_period = self.pieces.is_any_word(key.start, PERIODS)
                && self.pieces.after_parenthesis(key.start + 1) == key.end;
            if !is_period && column_at(self.pieces, key.clone(), &self.form.facts).is_none() {
                return None;
            }
            let column = self.plain(key).filter(|column| !columns.contains(column))?;
            columns.push(column);
        }
        Some([b" GROUP BY ", columns.join(b", ".as_slice()).as_slice(), b" WITH ROLLUP"].concat())
    }

    /// The expression that re-aggregates `call`; `None` if it cannot be computed from groups.
    pub(super) fn total(&mut self, aggregate: &Aggregate, call: Range<usize>) -> Option<Vec<u8>> {
        use AggregateFunction::{Average, Bits, Concatenation, Count, Dispersion, Max, Min, Sum};
        if aggregate.counts_values_once() {
            return None;
        }
        let function = self.pieces.text(call.start);
        let column = self.column(self.splicer.text(call));
        Some(match aggregate.function {
            Count => [b"IFNULL(CAST(SUM(", column.as_slice(), b") AS SIGNED), 0)"].concat(),
            Sum | Min | Max | Bits(_) => [function, b"(", &column, b")"].concat(),
            Concatenation | Dispersion(_) => return None,
            Average => {
                let (sum, count) = self.sum_and_count(aggregate);
                [b"(SUM(", sum.as_slice(), b")/SUM(", &count, b"))"].concat()
            }
        })
    }
}
