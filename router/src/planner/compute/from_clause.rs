//! A uniform view of the tables and conditions of a SELECT, UPDATE or DELETE.

use crate::{bind::BoundStatement, parse::piece_of};
use sqlparser::ast::{
    Expr, FromTable, JoinConstraint, JoinOperator, Select, Statement, TableFactor, TableWithJoins,
};

/// The tables of one scope, and its WHERE condition.
pub(super) struct FromClause<'e> {
    pub(super) trees: &'e [TableWithJoins],
    pub(super) selection: Option<&'e Expr>,
}

/// How a table is joined to those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JoinKind {
    /// It is the first, or follows a comma.
    First,
    Inner,
    Left,
    /// A RIGHT JOIN, which makes the tables before it nullable.
    Other,
}

/// One table expression of a FROM clause.
pub(super) struct JoinedTable<'e> {
    pub(super) factor: &'e TableFactor,
    pub(super) kind: JoinKind,
    pub(super) constraint: Option<&'e JoinConstraint>,
}

impl<'e> FromClause<'e> {
    pub(super) fn of_select(select: &'e Select) -> Self {
        Self { trees: &select.from, selection: select.selection.as_ref() }
    }

    /// The clause of an UPDATE or DELETE; `None` for other statements.
    pub(super) fn of_write(statement: &'e Statement) -> Option<Self> {
        let (trees, selection) = match statement {
            Statement::Update(update) => (std::slice::from_ref(&update.table), &update.selection),
            Statement::Delete(delete) => {
                let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) =
                    &delete.from;
                (delete.using.as_ref().unwrap_or(from).as_slice(), &delete.selection)
            }
            _ => return None,
        };
        Some(Self { trees, selection: selection.as_ref() })
    }

    /// The table expressions in textual order. A parenthesized join counts as one.
    pub(super) fn tables(&self) -> Vec<JoinedTable<'e>> {
        let mut tables = Vec::new();
        for tree in self.trees {
            tables.push(JoinedTable {
                factor: &tree.relation,
                kind: JoinKind::First,
                constraint: None,
            });
            for join in &tree.joins {
                let (kind, constraint) = match &join.join_operator {
                    JoinOperator::Join(on)
                    | JoinOperator::Inner(on)
                    | JoinOperator::CrossJoin(on)
                    | JoinOperator::StraightJoin(on) => (JoinKind::Inner, Some(on)),
                    JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => {
                        (JoinKind::Left, Some(on))
                    }
                    _ => (JoinKind::Other, None),
                };
                tables.push(JoinedTable { factor: &join.relation, kind, constraint });
            }
        }
        tables
    }
}

impl<'e> JoinedTable<'e> {
    /// The ON condition.
    pub(super) fn on(&self) -> Option<&'e Expr> {
        match self.constraint? {
            JoinConstraint::On(condition) => Some(condition),
            _ => None,
        }
    }

    /// The table reference, if this is certainly a base table.
    pub(super) fn instance(&self, facts: &BoundStatement) -> Option<usize> {
        let TableFactor::Table { name, .. } = self.factor else { return None };
        let start = piece_of(&name.0.first()?.as_ident()?.span)?;
        facts.instances.iter().position(|one| {
            let is_table = one.table.as_ref().is_some_and(|table| !table.is_view());
            one.pieces.start == start && is_table && !one.is_hidden
        })
    }
}
