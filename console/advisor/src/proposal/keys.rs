//! Chooses shard keys. Linked columns form a domain, such as all columns that hold a customer id.
//! Every column of a table that needs sharding gets a score. The domain with the best total becomes
//! a colocation group, and this repeats with the remaining tables.

use super::{Choice, Profile};
use crate::{
    relations::{ColumnId, Link, Relations},
    schema::IndexKind,
    statement::Verb,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

/// Score of a column that all statements on its table give a value for. It outweighs the schema.
const BOUND: f64 = 6.0;
/// Score of a column that refers to a parent, or that a table in need of sharding refers to.
const LINKED: f64 = 1.5;
/// Score of a column of the primary key.
const IN_PRIMARY_KEY: f64 = 1.0;
/// Score of a column that is in every unique key, and so needs no global index.
const IN_UNIQUE_KEYS: f64 = 0.5;
/// Score of the first column of an index.
const INDEXED: f64 = 0.25;
/// Factor for a column that can be NULL, or holds a time, whose values are uneven.
const UNEVEN: f64 = 0.4;
/// A table joins a group with a column that has at least this share of its best score.
const ACCEPTABLE: f64 = 0.5;
/// A domain that starts this many composite primary keys is a tenant, even if it has few values.
const TENANT_TABLES: usize = 3;

/// Returns a choice for each table: sharded for those that need it and have a key, else single.
pub(super) fn choose(relations: &Relations<'_>, profiles: &[Profile]) -> Vec<Choice> {
    let scorer = Scorer::new(relations, profiles);
    // For each domain, the tables that could join it, with their column and its weighted score.
    let mut offers: BTreeMap<ColumnId, BTreeMap<usize, (usize, f64)>> = BTreeMap::new();
    for (table, profile) in profiles.iter().enumerate() {
        if profile.need.is_none() || !profile.can_move {
            continue;
        }
        let ids =
            (0..relations.table(table).columns.len()).map(|column| ColumnId { table, column });
        let scores: Vec<_> = ids.filter_map(|id| Some((id, scorer.score(id)?))).collect();
        let best = scores.iter().map(|(_, score)| *score).fold(0.0, f64::max);
        for (id, score) in scores.into_iter().filter(|(_, score)| *score >= ACCEPTABLE * best) {
            let offer = offers.entry(scorer.domain(id)).or_default().entry(table).or_default();
            if score * profile.weight > offer.1 {
                *offer = (id.column, score * profile.weight);
            }
        }
    }
    let total =
        |members: &BTreeMap<usize, (usize, f64)>| members.values().map(|it| it.1).sum::<f64>();
    // Scores are positive, so their bits sort as they do.
    let mut queue: BinaryHeap<_> = offers
        .iter()
        .map(|(domain, members)| (total(members).to_bits(), Reverse(*domain)))
        .collect();
    let mut choices = vec![Choice::Single; profiles.len()];
    while let Some((_, Reverse(group))) = queue.pop() {
        let Some(members) = offers.get_mut(&group) else { continue };
        let before = members.len();
        members.retain(|table, _| choices[*table] == Choice::Single);
        if members.len() < before {
            // Another group took some of its tables, so it queues again with a lower total.
            queue.push((total(members).to_bits(), Reverse(group)));
            continue;
        }
        for (table, (column, _)) in members {
            choices[*table] = Choice::Sharded { column: *column, group };
        }
    }
    choices
}

/// What speaks for a column, besides its table's definition.
#[derive(Clone, Copy, Default)]
struct Evidence {
    /// Executions that give its value.
    bound: f64,
    has_parent: bool,
    has_growing_child: bool,
}

struct Scorer<'a> {
    relations: &'a Relations<'a>,
    profiles: &'a [Profile],
    /// The domain of each linked column, named by its topmost parent.
    domains: BTreeMap<ColumnId, ColumnId>,
    /// For each domain, the composite primary keys that start with it.
    leading: BTreeMap<ColumnId, usize>,
    evidence: BTreeMap<ColumnId, Evidence>,
    /// For each table, the executions that search it.
    searches: Vec<f64>,
}

impl<'a> Scorer<'a> {
    fn new(relations: &'a Relations<'a>, profiles: &'a [Profile]) -> Self {
        let mut links = relations.links.clone();
        links.retain(|link| relations.can_colocate(link.child, link.parent));
        let mut evidence: BTreeMap<ColumnId, Evidence> = BTreeMap::new();
        for link in &links {
            evidence.entry(link.child).or_default().has_parent = true;
            evidence.entry(link.parent).or_default().has_growing_child |=
                profiles[link.child.table].need.is_some();
        }
        let mut searches = vec![0.0; profiles.len()];
        for query in &relations.queries {
            for reference in query.references.iter().skip(usize::from(query.verb == Verb::Insert)) {
                searches[reference.table] += query.count as f64;
                for column in &reference.bound {
                    let id = ColumnId { table: reference.table, column: *column };
                    evidence.entry(id).or_default().bound += query.count as f64;
                }
            }
        }
        let (domains, leading) = (domains(&links), BTreeMap::new());
        let mut scorer = Self { relations, profiles, domains, leading, evidence, searches };
        for (index, (_, table)) in relations.tables.iter().enumerate() {
            let key = table.primary_key().filter(|key| key.columns.len() > 1);
            if let Some(column) = key.and_then(|key| table.position(&key.columns[0])) {
                let domain = scorer.domain(ColumnId { table: index, column });
                *scorer.leading.entry(domain).or_default() += 1;
            }
        }
        scorer
    }

    fn domain(&self, id: ColumnId) -> ColumnId {
        self.domains.get(&id).copied().unwrap_or(id)
    }

    /// Returns a positive score, or `None` if the column should not be a shard key.
    fn score(&self, id: ColumnId) -> Option<f64> {
        let (table, column) = (self.relations.table(id.table), self.relations.column(id));
        let domain = self.domain(id);
        let is_tenant = self.leading.get(&domain).is_some_and(|count| *count >= TENANT_TABLES);
        let is_own_id = table.id_column() == Some(id.column);
        let has_few_values =
            column.is_narrow || (domain != id && self.profiles[domain.table].is_lookup);
        if !column.can_be_key() || (has_few_values && !is_tenant && !is_own_id) {
            return None;
        }
        let evidence = self.evidence.get(&id).copied().unwrap_or_default();
        let name = column.name.as_str();
        let in_primary_key = table.primary_key().is_some_and(|key| key.contains(name));
        let mut indexes = table.indexes.iter().filter(|index| index.kind != IndexKind::FullText);
        let is_indexed = indexes.any(|index| index.starts_with(name));
        let unique_keys = table.unique_keys().count().max(1) as f64;
        let unique_share =
            table.unique_keys().filter(|it| it.contains(name)).count() as f64 / unique_keys;
        // Statements also compare columns such as `status`, which have few values in any type.
        let is_identifier =
            unique_share > 0.0 || evidence.has_parent || name.to_lowercase().ends_with("id");
        let bound_share = evidence.bound / self.searches[id.table].max(1.0);
        let parts = [
            (is_identifier, BOUND * bound_share),
            (evidence.has_parent || evidence.has_growing_child, LINKED),
            (is_tenant && in_primary_key, LINKED),
            (in_primary_key, IN_PRIMARY_KEY),
            (true, IN_UNIQUE_KEYS * unique_share),
            (is_indexed, INDEXED),
            // A table without any index still gets a key.
            (true, if is_identifier { 0.02 } else { 0.01 }),
        ];
        let score: f64 = parts.iter().filter(|(applies, _)| *applies).map(|(_, part)| part).sum();
        let is_nullable = !column.is_not_null && !in_primary_key && bound_share < 0.5;
        Some(if is_nullable || column.is_time() { score * UNEVEN } else { score })
    }
}

/// Maps each linked column to the topmost parent among the columns that links connect it to.
fn domains(links: &[Link]) -> BTreeMap<ColumnId, ColumnId> {
    fn root(parents: &mut BTreeMap<ColumnId, ColumnId>, start: ColumnId) -> ColumnId {
        let path: Vec<_> =
            std::iter::successors(Some(start), |id| parents.get(id).copied()).collect();
        let (root, below) = path.split_last().unwrap_or((&start, &[]));
        parents.extend(below.iter().map(|id| (*id, *root)));
        *root
    }
    let mut parents = BTreeMap::new();
    for link in links {
        let (child, parent) = (root(&mut parents, link.child), root(&mut parents, link.parent));
        if child != parent {
            parents.insert(child, parent);
        }
    }
    let linked: Vec<ColumnId> = parents.keys().copied().collect();
    linked.into_iter().map(|id| (id, root(&mut parents, id))).collect()
}
