//! Builds the sort columns by which the merge compares values.

use super::{KeyTarget, ScatterBuilder};
use crate::{
    bind::BoundColumn,
    plan::{ColumnRef, Refusal, SortColumn},
    planner::scatter::{
        item::{ItemKind, comparison, kind_of},
        weight::{Comparison, Weights, column_comparison},
    },
};
use shardline_model::sql::quote_qualified;

impl ScatterBuilder<'_> {
    /// The sort column for a target. If `order` is set, an ENUM compares by its index.
    pub(super) fn sort_column(
        &mut self,
        target: &KeyTarget,
        order: bool,
    ) -> Result<Option<SortColumn>, Refusal> {
        let (text, compare, shown) = match target {
            KeyTarget::Nothing => return Ok(None),
            KeyTarget::Item(index) => {
                let item = &self.form.items[*index];
                let expr = item.expr.clone();
                if item.kind == ItemKind::Constant {
                    return Ok(None);
                }
                let compare = comparison(self.pieces, expr.clone(), &self.form.facts);
                (self.splicer.text(expr), compare, self.visible(*index))
            }
            KeyTarget::Expr(expr) => {
                if kind_of(self.pieces, expr.clone(), &self.form.facts) == ItemKind::Constant {
                    return Ok(None);
                }
                let compare = comparison(self.pieces, expr.clone(), &self.form.facts);
                (self.splicer.text(expr.clone()), compare, None)
            }
            KeyTarget::Column(bound) => {
                let (text, compare) = self.column_text(*bound);
                (text, compare, None)
            }
        };
        if let Some(number) = self.numbered(&text, &compare) {
            return Ok(Some(number));
        }
        if compare == Comparison::Enum && order {
            let number = self.hidden([b"(", text.as_slice(), b")+0"].concat());
            return Ok(Some(SortColumn { value: number, weight: None, pad: None }));
        }
        let value = match shown {
            Some(index) => ColumnRef::Visible(index),
            None => self.hidden(text.clone()),
        };
        self.weighted(value, &text, &compare).map(Some)
    }

    /// Adds a hidden numeric sort column for a value whose text form does not compare correctly.
    pub(super) fn numbered(&mut self, text: &[u8], compare: &Comparison) -> Option<SortColumn> {
        let Comparison::Number(suffix) = compare else { return None };
        let value = self.hidden([b"(", text, b")", suffix.as_bytes()].concat());
        Some(SortColumn { value, weight: None, pad: None })
    }

    fn column_text(&self, bound: BoundColumn) -> (Vec<u8>, Comparison) {
        let facts = &self.form.facts;
        let instance = &facts.instances[bound.instance];
        let column = facts.definition(bound).map(|column| column.name.as_str()).unwrap_or_default();
        let text = quote_qualified(&instance.name, column).into_bytes();
        let kind = facts.definition(bound).map(column_comparison);
        (text, kind.unwrap_or(Comparison::Unknown))
    }

    /// Builds a sort column from a value and its hidden weight columns.
    pub(super) fn weighted(
        &mut self,
        value: ColumnRef,
        text: &[u8],
        compare: &Comparison,
    ) -> Result<SortColumn, Refusal> {
        let Weights { weight, pad } = Weights::of(text, compare, &self.form.facts)?;
        let weight = weight.map(|weight| self.hidden(weight));
        let pad = pad.map(|pad| self.hidden(pad));
        Ok(SortColumn { value, weight, pad })
    }
}
