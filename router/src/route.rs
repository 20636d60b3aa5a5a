//! Shard pruning: determines the shards that a statement needs from its key predicates and the
//! bound values of its literals and parameters.

use crate::{
    bind::BoundStatement,
    call_dependencies::CallDependencies,
    conjunct::{Bound, KeySlot, Predicate, ValueRef},
    lexer::{LiteralSpan, SqlMode},
};
use shardline_model::{
    catalog::{Catalog, ColocationGroup, Sharding, Table, TableKind},
    id::{GroupId, ShardId},
    key::{Key, KeyError, KeyPart, KeyType, KeyUse, Literal},
};
use smallvec::SmallVec;
use std::{borrow::Cow, collections::BTreeSet, ops};

/// Maximum number of keys in the cross product of a statement's IN lists.
pub(crate) const KEYS_MAX: usize = 4_096;

/// The literal and parameter values of one execution.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Values<'a> {
    pub(crate) sql: &'a [u8],
    pub(crate) mode: SqlMode,
    pub(crate) literals: &'a [LiteralSpan],
    pub(crate) params: &'a [Literal<'a>],
}

impl<'a> Values<'a> {
    /// Resolves a value; None if it cannot be evaluated.
    pub(crate) fn get(&self, value: ValueRef) -> Option<Literal<'a>> {
        match value {
            ValueRef::Null => Some(Literal::Null),
            ValueRef::Boolean(value) => Some(Literal::Integer(i128::from(value))),
            ValueRef::Literal { ordinal, negative } => {
                let literal = self.literals.get(ordinal as usize)?.value(self.sql, self.mode)?;
                if negative { negated(literal) } else { Some(literal) }
            }
            ValueRef::Temporal { ordinal } => {
                match self.literals.get(ordinal as usize)?.value(self.sql, self.mode)? {
                    Literal::Text(text) => Some(Literal::Temporal(text)),
                    _ => None,
                }
            }
            ValueRef::Parameter { index, negative } => {
                let literal = match self.params.get(index as usize)? {
                    Literal::Text(text) if self.mode.empty_string_is_null && text.is_empty() => {
                        Literal::Null
                    }
                    literal => literal.clone(),
                };
                if negative { negated(literal) } else { Some(literal) }
            }
        }
    }

    /// Resolves a LIMIT row count.
    pub(crate) fn count(&self, value: ValueRef) -> Option<u64> {
        match self.get(value)? {
            Literal::Integer(number) => u64::try_from(number).ok(),
            _ => None,
        }
    }
}

fn negated(literal: Literal<'_>) -> Option<Literal<'_>> {
    match literal {
        Literal::Null => Some(Literal::Null),
        Literal::Integer(value) => value.checked_neg().map(Literal::Integer),
        Literal::Decimal(text) => Some(Literal::Decimal(match text.strip_prefix('-') {
            Some(positive) => Cow::Owned(positive.to_owned()),
            None => Cow::Owned(format!("-{text}")),
        })),
        Literal::Float(value) => Some(Literal::Float(-value)),
        Literal::Text(_) | Literal::Encoded(_) | Literal::Bytes(_) | Literal::Temporal(_) => None,
    }
}

/// The shards that may hold the relevant rows of one sharded table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ShardSet {
    /// No row can match.
    Nowhere,
    /// Exactly one shard.
    One(ShardId),
    /// Any of these shards.
    Many(BTreeSet<ShardId>),
}

impl ShardSet {
    fn of(shards: BTreeSet<ShardId>) -> Self {
        match (shards.first(), shards.len()) {
            (None, _) => Self::Nowhere,
            (Some(shard), 1) => Self::One(*shard),
            _ => Self::Many(shards),
        }
    }
}

/// The predicates on the columns of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyPredicates {
    pub(crate) key_types: SmallVec<KeyType, 1>,
    /// The predicates on each column.
    pub(crate) keys: SmallVec<Vec<Predicate>, 1>,
}

/// Routing information for one sharded table instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TableRoute {
    pub(crate) group: GroupId,
    /// Uses this table's own key types; those of the group's first table may be narrower.
    pub(crate) pins: KeyPredicates,
}

impl TableRoute {
    /// Returns the shards that may hold the relevant rows.
    pub(crate) fn reach(&self, values: &Values<'_>, catalog: &Catalog) -> ShardSet {
        let Some(group) = catalog.groups.get(&self.group) else { return ShardSet::Nowhere };
        if let Some(shard) = self.one_key(values, group).or_else(|| group.placement.owner_of_all())
        {
            return ShardSet::One(shard);
        }
        let mut shards = match self.listed(values, group) {
            Some(shards) => shards,
            None => group.placement.shards(),
        };
        for predicate in self.pins.keys.first().into_iter().flatten() {
            if let Predicate::Range { low, high } = predicate
                && let Some(within) =
                    range_owners(values, group, &self.pins.key_types, low.as_ref(), high.as_ref())
            {
                shards.retain(|shard| within.contains(shard));
            }
        }
        ShardSet::of(shards)
    }

    /// Fast path: the owner if each key column has exactly one value. No allocation for integers.
    fn one_key(&self, values: &Values<'_>, group: &ColocationGroup) -> Option<ShardId> {
        let KeyPredicates { key_types, keys } = &self.pins;
        if key_types.len() != keys.len() {
            return None;
        }
        let mut key: SmallVec<KeyPart, 2> = SmallVec::new();
        for (predicates, key_type) in keys.iter().zip(key_types) {
            let [Predicate::In(list)] = predicates.as_slice() else { return None };
            let [value] = list.as_slice() else { return None };
            key.push(key_type.canonical(&values.get(*value)?, KeyUse::Compare).ok()?);
        }
        group.placement.owner(&key, key_types)
    }

    /// The owners of the listed keys; None unless every key column has a usable list.
    fn listed(&self, values: &Values<'_>, group: &ColocationGroup) -> Option<BTreeSet<ShardId>> {
        let owner = |key: &Key| group.placement.owner(key, &self.pins.key_types);
        Some(self.pins.listed(values)?.iter().filter_map(owner).collect())
    }
}

impl KeyPredicates {
    /// Collects the shard key predicates of a table instance.
    pub(crate) fn of_shard_key(
        facts: &BoundStatement,
        instance: usize,
        table: &Table,
        sharding: &Sharding,
    ) -> Self {
        let slots = 0..sharding.key_columns.len();
        let keys = slots.map(|index| facts.conjuncts.of(KeySlot { instance, index })).collect();
        // A valid catalog has a type for each column; without types, no shard is pruned.
        Self { key_types: table.key_types().unwrap_or_default().into(), keys }
    }

    /// The keys that the predicates list; None unless every column has a usable list.
    pub(crate) fn listed(&self, values: &Values<'_>) -> Option<Vec<Key>> {
        if self.key_types.len() != self.keys.len() {
            return None;
        }
        let mut keys: Vec<Key> = vec![Key::new()];
        for (predicates, key_type) in self.keys.iter().zip(&self.key_types) {
            let mut candidates: Option<Vec<KeyPart>> = None;
            for predicate in predicates {
                let Predicate::In(list) = predicate else { continue };
                let part = |value: &ValueRef| match values.get(*value) {
                    Some(literal) => match key_type.canonical(&literal, KeyUse::Compare) {
                        Ok(part) => Some(Some(part)),
                        Err(KeyError::Null) => Some(None),
                        Err(KeyError::Inexact { .. }) => None,
                    },
                    None => None,
                };
                let Some(parts) = list.iter().map(part).collect::<Option<Vec<_>>>() else {
                    continue;
                };
                let parts: Vec<KeyPart> = parts.into_iter().flatten().collect();
                candidates = Some(match candidates {
                    Some(before) => {
                        before.into_iter().filter(|part| parts.contains(part)).collect()
                    }
                    None => parts,
                });
            }
            let candidates = candidates?;
            if keys.len().saturating_mul(candidates.len()) > KEYS_MAX {
                return None;
            }
            let extended = keys.iter().flat_map(|key| {
                candidates.iter().map(move |part| {
                    let mut key = key.clone();
                    key.push(part.clone());
                    key
                })
            });
            keys = extended.collect();
        }
        Some(keys)
    }
}

fn range_owners(
    values: &Values<'_>,
    group: &ColocationGroup,
    key_types: &[KeyType],
    low: Option<&Bound>,
    high: Option<&Bound>,
) -> Option<BTreeSet<ShardId>> {
    // An ENUM is compared as a string, but placed by its position.
    let first = key_types.first().filter(|first| !matches!(first, KeyType::Enum(..)))?;
    // A NULL bound matches nothing.
    let (mut null, mut inexact) = (false, false);
    let mut part = |bound: Option<&Bound>| -> ops::Bound<KeyPart> {
        let Some(bound) = bound else { return ops::Bound::Unbounded };
        let Some(literal) = values.get(bound.value) else {
            inexact = true;
            return ops::Bound::Unbounded;
        };
        match first.canonical(&literal, KeyUse::Compare) {
            Ok(part) if bound.inclusive => ops::Bound::Included(part),
            Ok(part) => ops::Bound::Excluded(part),
            Err(KeyError::Null) => {
                null = true;
                ops::Bound::Unbounded
            }
            Err(KeyError::Inexact { .. }) => {
                inexact = true;
                ops::Bound::Unbounded
            }
        }
    };
    let (low, high) = (part(low), part(high));
    if null {
        return Some(BTreeSet::new());
    }
    if inexact {
        // Both bounds of a BETWEEN together determine the comparison type.
        return None;
    }
    Some(group.placement.owners_of_range(low.as_ref(), high.as_ref(), key_types))
}

/// Routing information for all tables of a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Route {
    /// Sharded tables.
    pub(crate) tables: Vec<TableRoute>,
    /// The distinct shards of its single tables.
    pub(crate) homes: Vec<ShardId>,
    /// Broadcast tables are read.
    pub(crate) broadcast: bool,
}

/// The result of evaluating a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// Any shard can run the statement.
    Anywhere,
    /// One shard holds all relevant rows.
    One(ShardId),
    /// Several shards: the union over the sharded tables.
    Several(BTreeSet<ShardId>),
    /// A single table and the other relevant rows are on different shards.
    DifferentShards,
}

impl Route {
    /// Builds the route for all tables of a statement.
    pub(crate) fn of(facts: &BoundStatement) -> Self {
        let mut route = Self::default();
        for (instance, bound) in facts.instances.iter().enumerate() {
            let Some(table) = &bound.table else { continue };
            route.add(table, |sharding| {
                KeyPredicates::of_shard_key(facts, instance, table, sharding)
            });
        }
        route.add_called(facts.called.as_deref());
        route
    }

    /// Adds the tables and sequences that function calls use.
    pub(crate) fn add_called(&mut self, called: Option<&CallDependencies>) {
        for table in called.iter().flat_map(|called| called.tables.iter().chain(&called.sequences))
        {
            self.add_whole(table);
        }
    }

    /// Adds a table without any key predicate.
    pub(crate) fn add_whole(&mut self, table: &Table) {
        self.add(table, |_| {
            let key_types: SmallVec<_, _> = table.key_types().unwrap_or_default().into();
            KeyPredicates { keys: key_types.iter().map(|_| Vec::new()).collect(), key_types }
        });
    }

    fn add(&mut self, table: &Table, pins: impl FnOnce(&Sharding) -> KeyPredicates) {
        match &table.kind {
            TableKind::Sharded(sharding) => {
                let this = TableRoute { group: sharding.group, pins: pins(sharding) };
                if !self.tables.contains(&this) {
                    self.tables.push(this);
                }
            }
            TableKind::Single { shard } => {
                if !self.homes.contains(shard) {
                    self.homes.push(*shard);
                }
            }
            TableKind::Broadcast => self.broadcast = true,
        }
    }

    /// Determines where the statement can run.
    pub(crate) fn destination(&self, values: &Values<'_>, catalog: &Catalog) -> Destination {
        let mut one = None;
        for home in &self.homes {
            if one.is_some_and(|shard| shard != *home) {
                return Destination::DifferentShards;
            }
            one = Some(*home);
        }
        let mut several = BTreeSet::new();
        for table in &self.tables {
            match table.reach(values, catalog) {
                ShardSet::Nowhere => {}
                ShardSet::One(shard) => match one {
                    Some(before) if before != shard => {
                        several.extend([before, shard]);
                    }
                    _ => one = Some(shard),
                },
                ShardSet::Many(shards) => several.extend(shards),
            }
        }
        if !several.is_empty() {
            if !self.homes.is_empty() {
                return Destination::DifferentShards;
            }
            several.extend(one);
            return Destination::Several(several);
        }
        match one {
            Some(shard) => Destination::One(shard),
            None if self.tables.is_empty() => Destination::Anywhere,
            // No row can match, so any shard that has the tables gives the right result.
            None => match catalog.shards.keys().next() {
                Some(shard) => Destination::One(*shard),
                None => Destination::Anywhere,
            },
        }
    }
}
