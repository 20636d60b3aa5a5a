//! Extracts shard key predicates from WHERE and ON: equalities and ranges over constants, and
//! equalities between key columns within one colocation group. Only predicates that hold for every
//! relevant row are kept; omitting one is always safe.

use crate::{
    bind::{BoundColumn, BoundStatement, column_parts},
    lexer::TokenKind,
    parse::{Pieces, piece_of},
};
use smallvec::SmallVec;
use sqlparser::ast::{BinaryOperator, Expr, InTarget, ObjectName, UnaryOperator};
use std::ops::Range;

/// Maximum number of values in an IN list, or in ORed equalities, used for routing.
const VALUES_MAX: usize = 4_096;

/// A value that becomes known when the template is bound to literals and parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueRef {
    /// NULL.
    Null,
    /// TRUE and FALSE, which are 1 and 0.
    Boolean(bool),
    /// A literal by index, optionally negated.
    Literal { ordinal: u32, negative: bool },
    /// `DATE '..'` and the like.
    Temporal { ordinal: u32 },
    /// A parameter by index, optionally negated.
    Parameter { index: u32, negative: bool },
}

/// One end of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bound {
    pub(crate) value: ValueRef,
    pub(crate) inclusive: bool,
}

/// A constraint on one key column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Predicate {
    /// The column equals one of these values; a NULL matches nothing.
    In(Vec<ValueRef>),
    /// The column lies within this range; None is unbounded.
    Range { low: Option<Bound>, high: Option<Bound> },
}

/// One shard-key column of one table instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeySlot {
    pub(crate) instance: usize,
    pub(crate) index: usize,
}

/// The shard key predicates and equalities of a statement.
#[derive(Debug, Default)]
pub(crate) struct Conjuncts {
    predicates: Vec<(KeySlot, Predicate)>,
    /// Equivalence classes of key columns; each column is in at most one.
    classes: Vec<Vec<KeySlot>>,
    /// Pairs of a subquery's key column and the outer key column that it equals.
    from_outer: Vec<(KeySlot, KeySlot)>,
}

impl Conjuncts {
    /// Records the terms of a WHERE or inner-join condition. `filters` is false within the
    /// null-supplied side of an outer join, where only equalities between columns count.
    pub(crate) fn filter(
        &mut self,
        facts: &BoundStatement,
        pieces: &Pieces<'_>,
        scope: usize,
        condition: &Expr,
        filters: bool,
    ) {
        let reader = PredicateReader { facts, pieces, scope, place: BoundStatement::key_index };
        for term in and_terms(condition) {
            if let Some((left, right)) = reader.equal_columns(term) {
                self.tie(facts, scope, left, right);
            } else if filters {
                self.predicates.extend(reader.predicates(term));
            }
        }
    }

    /// Records an outer join's ON clause. It links null-supplied tables to a single class of
    /// preserved columns, so it never implies an equality between preserved tables.
    pub(crate) fn outer(
        &mut self,
        facts: &BoundStatement,
        pieces: &Pieces<'_>,
        scope: usize,
        condition: &Expr,
        preserved: &Range<usize>,
        supplied: &Range<usize>,
    ) {
        let reader = PredicateReader { facts, pieces, scope, place: BoundStatement::key_index };
        let mut ties = Vec::new();
        for term in and_terms(condition) {
            let Some((left, right)) = reader.equal_columns(term) else { continue };
            if preserved.contains(&left.instance) && supplied.contains(&right.instance) {
                ties.push((left, right));
            } else if preserved.contains(&right.instance) && supplied.contains(&left.instance) {
                ties.push((right, left));
            }
        }
        self.tie_outer(facts, &ties);
    }

    /// Records the equalities of a USING clause.
    pub(crate) fn using(
        &mut self,
        facts: &BoundStatement,
        preserved: &Range<usize>,
        supplied: &Range<usize>,
        columns: &[ObjectName],
    ) {
        let mut ties = Vec::new();
        for column in columns {
            let Some(name) = column.0.last().and_then(|part| part.as_ident()) else { continue };
            let find = |range: &Range<usize>| {
                let mut found = range.clone().filter_map(|instance| {
                    let table = facts.instances.get(instance)?.table.as_ref()?;
                    let column = crate::bind::column_index(table, &name.value)?;
                    Some(BoundColumn { instance, column })
                });
                found.next().filter(|_| found.next().is_none())
            };
            if let (Some(left), Some(right)) = (find(preserved), find(supplied)) {
                ties.push((left, right));
            }
        }
        self.tie_outer(facts, &ties);
    }

    fn tie_outer(&mut self, facts: &BoundStatement, ties: &[(BoundColumn, BoundColumn)]) {
        let mut roots: Vec<(usize, KeySlot)> = Vec::new();
        for &(preserved, supplied) in ties {
            let Some((preserved, supplied)) = key_slots(facts, preserved, supplied) else {
                continue;
            };
            let root = roots.iter().find(|(index, _)| *index == preserved.index);
            match root {
                Some((_, root)) if !self.same_class(*root, preserved) => continue,
                Some(_) => {}
                None => roots.push((preserved.index, preserved)),
            }
            self.join_classes(preserved, supplied);
        }
    }

    fn tie(&mut self, facts: &BoundStatement, scope: usize, left: BoundColumn, right: BoundColumn) {
        let Some((left, right)) = key_slots(facts, left, right) else { return };
        let own = |slot: KeySlot| facts.reads_instance(scope, slot.instance);
        match (own(left), own(right)) {
            (true, true) => self.join_classes(left, right),
            (true, false) => self.from_outer.push((left, right)),
            (false, true) => self.from_outer.push((right, left)),
            (false, false) => {}
        }
    }

    fn class_of(&self, slot: KeySlot) -> Option<usize> {
        self.classes.iter().position(|class| class.contains(&slot))
    }

    fn join_classes(&mut self, left: KeySlot, right: KeySlot) {
        match (self.class_of(left), self.class_of(right)) {
            (Some(a), Some(b)) if a == b => {}
            (Some(a), Some(b)) => {
                let (keep, lose) = (a.min(b), a.max(b));
                let members = self.classes.swap_remove(lose);
                self.classes[keep].extend(members);
            }
            (Some(a), None) => self.classes[a].push(right),
            (None, Some(b)) => self.classes[b].push(left),
            (None, None) => self.classes.push(vec![left, right]),
        }
    }

    /// Whether two key columns are known to be equal.
    pub(crate) fn same_class(&self, left: KeySlot, right: KeySlot) -> bool {
        left == right
            || self.class_of(left).is_some_and(|class| self.classes[class].contains(&right))
    }

    /// Records that only subquery rows whose key equals the outer row's key are relevant.
    pub(crate) fn tie_within(
        &mut self,
        facts: &BoundStatement,
        inner: BoundColumn,
        outer: BoundColumn,
    ) {
        self.from_outer.extend(key_slots(facts, inner, outer));
    }

    /// Returns all key columns that equal `slot` in the relevant rows, transitively.
    pub(crate) fn reached(&self, slot: KeySlot) -> Vec<KeySlot> {
        let mut reached = vec![slot];
        let mut next = 0;
        while let Some(&slot) = reached.get(next) {
            next += 1;
            let class = self.class_of(slot).map(|class| self.classes[class].as_slice());
            let outer = self.from_outer.iter().filter(|(inner, _)| *inner == slot).map(|(_, o)| *o);
            for other in class.unwrap_or_default().iter().copied().chain(outer) {
                if !reached.contains(&other) {
                    reached.push(other);
                }
            }
        }
        reached
    }

    /// Returns all predicates on a key column, including those on columns equal to it.
    pub(crate) fn of(&self, slot: KeySlot) -> Vec<Predicate> {
        let reached = self.reached(slot);
        let held = self.predicates.iter().filter(|(slot, _)| reached.contains(slot));
        held.map(|(_, predicate)| predicate.clone()).collect()
    }
}

/// Returns both columns as key slots if they share a key position in one colocation group.
fn key_slots(
    facts: &BoundStatement,
    left: BoundColumn,
    right: BoundColumn,
) -> Option<(KeySlot, KeySlot)> {
    let slot = |bound: BoundColumn| {
        Some(KeySlot { instance: bound.instance, index: facts.key_index(bound)? })
    };
    let (left, right) = (slot(left)?, slot(right)?);
    let group = |slot: KeySlot| facts.instances[slot.instance].sharding().map(|s| s.group);
    (group(left) == group(right) && left.index == right.index && left != right)
        .then_some((left, right))
}

/// Splits a condition into its ANDed terms.
pub(crate) fn and_terms(condition: &Expr) -> Terms<'_> {
    flatten(condition, &BinaryOperator::And)
}

/// Splits a condition into its ORed terms.
pub(crate) fn or_terms(condition: &Expr) -> Terms<'_> {
    flatten(condition, &BinaryOperator::Or)
}

/// The flattened operands of one operator.
pub(crate) type Terms<'e> = SmallVec<&'e Expr, 4>;

fn flatten<'e>(condition: &'e Expr, operator: &BinaryOperator) -> Terms<'e> {
    let mut terms = Terms::new();
    let mut open = Terms::from([condition]);
    while let Some(expr) = open.pop() {
        match expr {
            Expr::BinaryOp { left, op, right } if op == operator => {
                open.extend([right.as_ref(), left.as_ref()]);
            }
            Expr::Nested(inner) => open.push(inner),
            _ => terms.push(expr),
        }
    }
    terms
}

fn bare(mut expr: &Expr) -> &Expr {
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

/// Extracts the primary key predicates from the condition of a single-table statement.
pub(crate) fn of_primary_key(
    facts: &BoundStatement,
    pieces: &Pieces<'_>,
    condition: &Expr,
) -> Vec<(KeySlot, Predicate)> {
    let reader = PredicateReader { facts, pieces, scope: 0, place: BoundStatement::primary_index };
    let terms = and_terms(condition).into_iter();
    terms.flat_map(|term| reader.predicates(term)).collect()
}

/// Extracts the predicates on all columns, by column index, of a single-table statement.
pub(crate) fn of_columns(
    facts: &BoundStatement,
    pieces: &Pieces<'_>,
    condition: &Expr,
) -> Vec<(KeySlot, Predicate)> {
    let reader = PredicateReader { facts, pieces, scope: 0, place: |_, bound| Some(bound.column) };
    let terms = and_terms(condition).into_iter();
    terms.flat_map(|term| reader.predicates(term)).collect()
}

/// Extracts predicates from terms in one scope.
struct PredicateReader<'a> {
    facts: &'a BoundStatement,
    pieces: &'a Pieces<'a>,
    scope: usize,
    /// Maps a column to its position in the key that predicates are collected for.
    place: fn(&BoundStatement, BoundColumn) -> Option<usize>,
}

impl PredicateReader<'_> {
    fn column(&self, expr: &Expr) -> Option<BoundColumn> {
        let parts = column_parts(bare(expr), self.pieces)?;
        let found = self.facts.column(self.scope, &parts);
        found.or_else(|| self.facts.derived_column(self.scope, &parts))
    }

    fn equal_columns(&self, term: &Expr) -> Option<(BoundColumn, BoundColumn)> {
        match term {
            Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
                Some((self.column(left)?, self.column(right)?))
            }
            _ => None,
        }
    }

    /// Resolves `expr` to a key column of this scope's own tables.
    fn key(&self, expr: &Expr) -> Option<KeySlot> {
        let bound = self.column(expr)?;
        let own = self.facts.reads_instance(self.scope, bound.instance);
        let index = (self.place)(self.facts, bound)?;
        own.then_some(KeySlot { instance: bound.instance, index })
    }

    fn value(&self, expr: &Expr) -> Option<ValueRef> {
        value_ref(expr, self.pieces)
    }

    /// Returns a term's key predicates: at most one, except for a row constructor.
    fn predicates(&self, term: &Expr) -> SmallVec<(KeySlot, Predicate), 1> {
        if let Expr::BinaryOp { left, op: BinaryOperator::Eq, right } = term
            && let (Expr::Tuple(left), Expr::Tuple(right)) = (bare(left), bare(right))
            && left.len() == right.len()
        {
            let pairs = left.iter().zip(right);
            return pairs.filter_map(|(l, r)| self.equality(l, r)).collect();
        }
        self.predicate(term).into_iter().collect()
    }

    fn equality(&self, left: &Expr, right: &Expr) -> Option<(KeySlot, Predicate)> {
        let (key, value) = match self.key(left) {
            Some(key) => (key, right),
            None => (self.key(right)?, left),
        };
        Some((key, Predicate::In(vec![self.value(value)?])))
    }

    fn predicate(&self, term: &Expr) -> Option<(KeySlot, Predicate)> {
        match term {
            Expr::BinaryOp { left, op, right } => self.binary(term, left, op, right),
            Expr::In { expr, target: InTarget::List(list), negated: false, .. }
                if list.len() <= VALUES_MAX =>
            {
                let values = list.iter().map(|value| self.value(value)).collect::<Option<_>>()?;
                Some((self.key(expr)?, Predicate::In(values)))
            }
            Expr::Between { expr, negated: false, low, high } => {
                let bound = |expr| Some(Bound { value: self.value(expr)?, inclusive: true });
                let range = Predicate::Range { low: Some(bound(low)?), high: Some(bound(high)?) };
                Some((self.key(expr)?, range))
            }
            _ => None,
        }
    }

    fn binary(
        &self,
        term: &Expr,
        left: &Expr,
        op: &BinaryOperator,
        right: &Expr,
    ) -> Option<(KeySlot, Predicate)> {
        match op {
            BinaryOperator::Eq => self.equality(left, right),
            // A null-supplied row can match `<=> NULL`.
            BinaryOperator::Spaceship => self.equality(left, right).filter(|(_, predicate)| {
                matches!(predicate, Predicate::In(values)
                    if matches!(values[..], [ValueRef::Literal { .. } | ValueRef::Boolean(_)]))
            }),
            BinaryOperator::Or => self.either(term),
            BinaryOperator::Lt => self.comparison(left, right, false, false),
            BinaryOperator::LtEq => self.comparison(left, right, false, true),
            BinaryOperator::Gt => self.comparison(left, right, true, false),
            BinaryOperator::GtEq => self.comparison(left, right, true, true),
            _ => None,
        }
    }

    /// `left > right` (when `greater`) or `left < right`.
    fn comparison(
        &self,
        left: &Expr,
        right: &Expr,
        greater: bool,
        inclusive: bool,
    ) -> Option<(KeySlot, Predicate)> {
        let (key, value, low) = match self.key(left) {
            Some(key) => (key, right, greater),
            None => (self.key(right)?, left, !greater),
        };
        let bound = Some(Bound { value: self.value(value)?, inclusive });
        let (low, high) = if low { (bound, None) } else { (None, bound) };
        Some((key, Predicate::Range { low, high }))
    }

    /// `k = 1 OR k IN (2, 3)`.
    fn either(&self, term: &Expr) -> Option<(KeySlot, Predicate)> {
        let mut found: Option<KeySlot> = None;
        let mut all = Vec::new();
        for term in or_terms(term) {
            if matches!(term, Expr::BinaryOp { op: BinaryOperator::Or, .. }) {
                return None;
            }
            let (key, Predicate::In(values)) = self.predicate(term)? else { return None };
            if *found.get_or_insert(key) != key || all.len() + values.len() > VALUES_MAX {
                return None;
            }
            all.extend(values);
        }
        Some((found?, Predicate::In(all)))
    }
}

/// Converts a literal or parameter node to a [`ValueRef`].
pub(crate) fn value_ref(expr: &Expr, pieces: &Pieces<'_>) -> Option<ValueRef> {
    let (expr, negative) = match bare(expr) {
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => (bare(expr), true),
        Expr::UnaryOp { op: UnaryOperator::Plus, expr } => (bare(expr), false),
        expr => (expr, false),
    };
    match expr {
        Expr::Value(value) => piece_value(pieces, piece_of(&value.span)?, negative),
        Expr::TypedString(typed) if !negative => {
            match piece_value(pieces, piece_of(&typed.value.span)?, false)? {
                ValueRef::Literal { ordinal, .. } => Some(ValueRef::Temporal { ordinal }),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Converts a single piece to a [`ValueRef`].
pub(crate) fn piece_value(pieces: &Pieces<'_>, index: usize, negative: bool) -> Option<ValueRef> {
    let piece = pieces.get(index)?;
    match piece.kind {
        TokenKind::Integer | TokenKind::Decimal | TokenKind::Float => {
            Some(ValueRef::Literal { ordinal: piece.ordinal, negative })
        }
        kind if kind.is_literal() && !negative => {
            Some(ValueRef::Literal { ordinal: piece.ordinal, negative })
        }
        TokenKind::Parameter => Some(ValueRef::Parameter { index: piece.ordinal, negative }),
        TokenKind::BackslashN => Some(ValueRef::Null),
        TokenKind::Word if pieces.is_word(index, "NULL") => Some(ValueRef::Null),
        TokenKind::Word if !negative && pieces.is_word(index, "TRUE") => {
            Some(ValueRef::Boolean(true))
        }
        TokenKind::Word if !negative && pieces.is_word(index, "FALSE") => {
            Some(ValueRef::Boolean(false))
        }
        _ => None,
    }
}
