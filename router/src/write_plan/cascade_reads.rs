//! A server evaluates a correlated subquery for each row of an UPDATE or DELETE, so the subquery sees what
//! the referential actions of the earlier rows have changed.

use super::TableChange;
use crate::{
    lexer::{TokenKind, Tokens},
    write_statement::{WriteBody, WriteStatement},
};
use shardline_model::{catalog::Table, details::ForeignKey};
use std::{ops::Range, sync::Arc};

/// The tables that the referential actions of a statement with one target change.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct CascadeReads {
    target: Arc<Table>,
    /// The name that qualifies the target's columns.
    qualifier: String,
    /// Whether the statement has ORDER BY or LIMIT.
    is_ordered: bool,
    /// One for each action, with its key if that references the target.
    changed: Vec<(Arc<Table>, Option<ForeignKey>)>,
}

impl CascadeReads {
    pub(super) fn of(statement: &WriteStatement, changes: &[TableChange]) -> Option<Self> {
        let (WriteBody::Change(body), [change]) = (&statement.body, changes) else { return None };
        let qualifier = body.targets.first()?.alias.as_ref().unwrap_or(&change.table.name).clone();
        let (mut changed, mut open) = (Vec::new(), vec![(change, true)]);
        while let Some((parent, is_target)) = open.pop() {
            for action in parent.actions() {
                let Some(child) = &action.change else { continue };
                changed.push((child.table.clone(), is_target.then(|| action.key.clone())));
                open.push((child, false));
            }
        }
        // A server finds all rows first if a subquery reads the target.
        changed.retain(|it| it.0.id != change.table.id);
        let is_ordered = !body.order_and_limit.trim_ascii().is_empty();
        let target = change.table.clone();
        (!changed.is_empty()).then_some(Self { target, qualifier, is_ordered, changed })
    }

    /// Whether a subquery starts at the token `at` whose result an earlier row may change.
    pub(super) fn is_affected(&self, tokens: &Tokens<'_>, at: usize) -> bool {
        if tokens.kind(at) != Some(TokenKind::LeftParen) || !tokens.is_keyword(at + 1, "SELECT") {
            return false;
        }
        // MySQL makes it a semijoin, which finds all rows first.
        let is_join = !tokens.mode.is_mariadb()
            && !self.is_ordered
            && tokens.is_any_keyword(at.wrapping_sub(1), &["EXISTS", "IN"]);
        if is_join {
            return false;
        }
        let query = at..tokens.closing(at).unwrap_or(tokens.len());
        let names = |table: &Table| {
            query.clone().any(|at| is_name(tokens, at, &table.name) && !is_dot(tokens, at + 1))
        };
        let read = Vec::from_iter(self.changed.iter().filter(|it| names(&it.0)));
        let is_outer = |at: usize| {
            let Some(name) = tokens.identifier(at) else { return false };
            match is_dot(tokens, at - 1) {
                true => is_name(tokens, at - 2, &self.qualifier),
                false => {
                    self.target.column(&name).is_some()
                        && read.iter().all(|it| it.0.column(&name).is_none())
                }
            }
        };
        match read[..] {
            [] => false,
            [(_, Some(key))] if self.reads_own_children(tokens, query.clone(), key) => false,
            _ => query.clone().skip(2).any(is_outer),
        }
    }

    /// Whether a subquery joins on the whole foreign key. No other row's action changes those children.
    fn reads_own_children(
        &self,
        tokens: &Tokens<'_>,
        query: Range<usize>,
        key: &ForeignKey,
    ) -> bool {
        let is_parent = |at: usize, column: &str| {
            is_name(tokens, at, &self.qualifier)
                && is_dot(tokens, at + 1)
                && is_name(tokens, at + 2, column)
        };
        let joins = |(child, parent): (&String, &String)| {
            query.clone().skip(4).filter(|at| tokens.text(*at) == b"=").any(|at| {
                let right = if is_dot(tokens, at + 2) { at + 3 } else { at + 1 };
                (is_name(tokens, at - 1, child) && is_parent(at + 1, parent))
                    || (is_parent(at - 3, parent) && is_name(tokens, right, child))
            })
        };
        let mut own_level = std::iter::successors(Some(query.start + 1), |at| {
            let is_open = tokens.kind(*at) == Some(TokenKind::LeftParen);
            Some(if is_open { tokens.closing(*at)? } else { *at } + 1).filter(|it| *it < query.end)
        });
        key.columns.iter().zip(&key.parent_columns).all(joins)
            && !own_level.any(|at| tokens.is_any_keyword(at, &["OR", "XOR", "UNION"]))
    }
}

fn is_dot(tokens: &Tokens<'_>, at: usize) -> bool {
    tokens.kind(at) == Some(TokenKind::Dot)
}

fn is_name(tokens: &Tokens<'_>, at: usize, name: &str) -> bool {
    tokens.identifier(at).is_some_and(|it| it.eq_ignore_ascii_case(name))
}
