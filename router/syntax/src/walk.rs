//! Walks a syntax tree with a visitor. Use [`Walk::walk`], not sqlparser's `Visit::visit`.
//!
//! sqlparser generates the traversal of its whole tree once for each visitor type: about 300 KB of
//! code and 7 s of an optimized build. Here all visitors share one traversal through a trait object.

use sqlparser::ast::{
    Expr, GroupByExpr, Ident, ObjectName, OrderBy, OrderByExpr, Query, Select, Statement,
    TableFactor, ValueWithSpan, Visit, Visitor,
};
use std::ops::ControlFlow;

/// A node of a syntax tree.
pub trait Walk: Visit + Sized {
    /// Visits this node and all nodes below it, until the visitor breaks.
    fn walk<V: Visitor>(&self, visitor: &mut V) -> ControlFlow<V::Break> {
        let mut kept = KeepBreak { visitor, value: None };
        let _ = self.visit(&mut Erased(&mut kept));
        kept.value.map_or(ControlFlow::Continue(()), ControlFlow::Break)
    }

    /// Calls `each` with every expression, outer ones first, until it breaks.
    fn walk_expressions(&self, each: impl FnMut(&Expr) -> ControlFlow<()>) -> ControlFlow<()> {
        self.walk(&mut Expressions(each))
    }
}

impl<T: Visit> Walk for T {}

/// The one visitor type that sqlparser sees.
struct Erased<'a>(&'a mut dyn Visitor<Break = ()>);

/// Gives any visitor the break type of [`Erased`], and keeps the value that it breaks with.
struct KeepBreak<'a, V: Visitor> {
    visitor: &'a mut V,
    value: Option<V::Break>,
}

/// Forwards every hook of `Visitor`; a new version of sqlparser may add some.
macro_rules! forward {
    ($($node:ty: $($hook:ident),+;)*) => {
        #[deny(clippy::missing_trait_methods)]
        impl Visitor for Erased<'_> {
            type Break = ();
            $($(fn $hook(&mut self, node: &$node) -> ControlFlow<()> {
                self.0.$hook(node)
            })+)*
        }

        impl<V: Visitor> Visitor for KeepBreak<'_, V> {
            type Break = ();
            $($(fn $hook(&mut self, node: &$node) -> ControlFlow<()> {
                self.visitor.$hook(node).map_break(|value| self.value = Some(value))
            })+)*
        }
    };
}

forward! {
    Expr: pre_visit_expr, post_visit_expr;
    GroupByExpr: pre_visit_group_by, post_visit_group_by;
    Ident: pre_visit_ident, post_visit_ident;
    ObjectName: pre_visit_relation, post_visit_relation;
    OrderBy: pre_visit_order_by, post_visit_order_by;
    OrderByExpr: pre_visit_order_by_expr, post_visit_order_by_expr;
    Query: pre_visit_query, post_visit_query;
    Select: pre_visit_select, post_visit_select;
    Statement: pre_visit_statement, post_visit_statement;
    TableFactor: pre_visit_table_factor, post_visit_table_factor;
    ValueWithSpan: pre_visit_value, post_visit_value;
}

struct Expressions<F>(F);

impl<F: FnMut(&Expr) -> ControlFlow<()>> Visitor for Expressions<F> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.0(expr)
    }
}
