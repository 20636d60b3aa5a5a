//! WITH ROLLUP over merged groups: they are grouped once more by the same keys, and each aggregate becomes the one that adds
//! its values up. So totals, and their places among the rows, are a server's.

use super::Writer;
use crate::planner::scatter::item::{Aggregate, AggregateFunction, column_at};
use std::ops::Range;

/// The functions that may be keys. Long texts and constants are other values in a grouping with totals than in one without.
const PERIODS: &[&str] = &["YEAR", "QUARTER", "MONTH", "WEEK", "YEARWEEK", "DAY", "DATE", "HOUR"];

impl Writer<'_> {
    /// The clause; None where servers answer by the way that they have chosen.
    pub(super) fn with_rollup(&mut self) -> Option<Vec<u8>> {
        let shape = &self.form.shape;
        let divides = shape.items.iter().cloned().flatten().any(|at| self.pieces.text(at) == b"/");
        // Sums of quotients have digits that their columns lack.
        if shape.having.is_some() || shape.distinct || divides {
            return None;
        }
        let mut columns = Vec::new();
        for key in self.keys.clone() {
            let is_period = self.pieces.is_any_word(key.start, PERIODS)
                && self.pieces.behind_parenthesis(key.start + 1) == key.end;
            if !is_period && column_at(self.pieces, key.clone(), &self.form.facts).is_none() {
                return None;
            }
            let column = self.plain(key).filter(|column| !columns.contains(column))?;
            columns.push(column);
        }
        Some([b" GROUP BY ", columns.join(b", ".as_slice()).as_slice(), b" WITH ROLLUP"].concat())
    }

    /// What stands for the aggregate `call`; None where groups do not add up to it.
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
