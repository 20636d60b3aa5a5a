//! Lists the consequences of a proposal: what will not work, and what needs another shard.

use crate::{
    advice::{Finding, FindingKind},
    proposal::{Choice, Proposal},
    relations::{ColumnId, Query, Relations},
    schema::{ForeignKey, IndexKind},
    statement::Verb,
    table_name::TableName,
    workload::Workload,
};
use std::collections::BTreeSet;

/// Maximum number of findings that are listed.
const FINDINGS_MAX: usize = 2_000;
/// A statement is frequent from this share of the workload, so at most 200 are.
const FREQUENT_SHARE: f64 = 0.005;
/// Characters of a statement that a finding shows.
const STATEMENT_CHARS_MAX: usize = 300;
/// A shard key with fewer values fills the shards unevenly.
const KEY_VALUES_MIN: u64 = 100;

/// Returns the findings in the order of their impact, and the number of those beyond the limit.
pub(crate) fn list(
    relations: &Relations<'_>,
    proposal: &Proposal,
    workload: &Workload,
) -> (Vec<Finding>, u64) {
    let mut review = Review { relations, proposal, findings: Vec::new() };
    review.input(workload);
    review.statements();
    for table in 0..relations.tables.len() {
        review.definition(table);
        review.shard_key(table);
        review.foreign_keys(table);
        review.triggers(table);
    }
    let mut findings = review.findings;
    findings.sort_by_key(|finding| (finding.impact, finding.kind));
    let omitted = findings.len().saturating_sub(FINDINGS_MAX);
    findings.truncate(FINDINGS_MAX);
    (findings, omitted as u64)
}

struct Review<'a> {
    relations: &'a Relations<'a>,
    proposal: &'a Proposal,
    findings: Vec<Finding>,
}

fn full_name(name: &TableName) -> String {
    match name.database.as_str() {
        "" => name.table.clone(),
        database => format!("{database}.{}", name.table),
    }
}

impl Review<'_> {
    fn add(&mut self, kind: FindingKind, table: usize, object: &str, detail: &str) {
        let table = full_name(self.relations.tables[table].0);
        self.findings.push(Finding::new(kind, &table, object, detail));
    }

    fn input(&mut self, workload: &Workload) {
        let mut note = |kind, database: &str, detail: &str| {
            self.findings.push(Finding::new(kind, database, "", detail));
        };
        let tables = self.relations.tables.iter().zip(&self.proposal.profiles);
        let guessed = tables.filter(|(_, profile)| !profile.has_sizes);
        for database in guessed.map(|((name, _), _)| &name.database).collect::<BTreeSet<_>>() {
            note(FindingKind::SizesUnknown, database, "");
        }
        if self.relations.tables.iter().any(|(name, _)| name.database.is_empty()) {
            note(FindingKind::DatabaseUnknown, "", "");
        }
        if self.relations.queries.is_empty() {
            note(FindingKind::NoWorkload, "", "");
        }
        if workload.dropped > 0 {
            note(FindingKind::WorkloadTruncated, "", &workload.dropped.to_string());
        }
        let is_xa = |text: &str| text.get(..3).is_some_and(|it| it.eq_ignore_ascii_case("XA "));
        let xa = workload.digests.iter().filter(|((_, text), _)| is_xa(text));
        if let Some(count) = xa.map(|(_, count)| *count).reduce(u64::saturating_add) {
            note(FindingKind::Xa, "", &count.to_string());
        }
    }

    fn definition(&mut self, index: usize) {
        let (table, profile) = (self.relations.table(index), self.proposal.profiles[index]);
        if let Some(engine) = table.engine.as_ref().filter(|_| !table.is_innodb()) {
            self.add(FindingKind::Engine, index, "", &engine.to_uppercase());
        } else if table.is_system_versioned {
            self.add(FindingKind::SystemVersioning, index, "", "");
        } else if profile.need.is_some() && self.proposal.choices[index] == Choice::Single {
            self.add(FindingKind::NoKey, index, "", "");
        }
        if table.has_sharding_clause {
            self.add(FindingKind::ShardingClause, index, "", "");
        }
        for column in &table.columns {
            if let Some(part) = column.unsupported {
                self.add(FindingKind::Column, index, &column.name, part);
            }
        }
    }

    fn shard_key(&mut self, index: usize) {
        let Choice::Sharded { column, group } = self.proposal.choices[index] else { return };
        let table = self.relations.table(index);
        let key = &table.columns[column];
        for other in &table.indexes {
            let object = format!("{} ({})", other.name, other.columns.join(", "));
            match other.kind {
                IndexKind::FullText => self.add(FindingKind::FullText, index, &object, ""),
                // The cluster generates unique values.
                IndexKind::Primary
                    if table
                        .columns
                        .iter()
                        .any(|it| it.is_auto_increment && other.columns == [it.name.clone()]) => {}
                IndexKind::Primary | IndexKind::Unique if !other.contains(&key.name) => {
                    self.add(FindingKind::GlobalIndex, index, &object, &key.name);
                }
                IndexKind::Primary
                | IndexKind::Unique
                | IndexKind::Plain
                | IndexKind::Spatial
                | IndexKind::Vector => {}
            }
        }
        if !key.is_not_null && !table.primary_key().is_some_and(|it| it.contains(&key.name)) {
            self.add(FindingKind::NullableKey, index, &key.name, "");
        }
        let (own, parent) = (self.proposal.profiles[index], self.proposal.profiles[group.table]);
        let values = parent.rows.filter(|rows| parent.has_sizes && *rows < KEY_VALUES_MIN);
        if let Some(values) = values.filter(|_| own.rows >= Some(KEY_VALUES_MIN)) {
            self.add(FindingKind::FewValues, index, &key.name, &values.to_string());
        }
    }

    /// Whether a row of table `other` is on the shard of every row of `table`, whatever its key.
    fn is_always_local(&self, table: usize, other: usize) -> bool {
        let database = |index: usize| &self.relations.tables[index].0.database;
        match (self.proposal.choices[table], self.proposal.choices[other]) {
            (_, Choice::Broadcast) => true,
            (Choice::Single, Choice::Single) => database(table) == database(other),
            (_, Choice::Single | Choice::Sharded { .. }) => false,
        }
    }

    /// Whether two columns are the shard keys of colocated tables.
    fn are_colocated_keys(&self, [left, right]: [ColumnId; 2]) -> bool {
        let group = self.proposal.group_of_key(left);
        group.is_some() && group == self.proposal.group_of_key(right)
    }

    fn foreign_keys(&mut self, index: usize) {
        for key in &self.relations.table(index).foreign_keys {
            let ForeignKey { name, columns, parent, .. } = key;
            let pairs = self.relations.column_pairs(index, key);
            let is_local = match self.relations.find(parent) {
                Some(parent) => self.is_always_local(index, parent),
                None => !self.proposal.is_sharded(index),
            };
            if !is_local && !pairs.into_iter().any(|pair| self.are_colocated_keys(pair)) {
                let object = format!("{name} ({})", columns.join(", "));
                self.add(FindingKind::ForeignKey, index, object.trim_start(), &full_name(parent));
            }
        }
    }

    fn triggers(&mut self, index: usize) {
        for trigger in &self.relations.table(index).triggers {
            let used = trigger.tables.iter().filter_map(|name| self.relations.find(name));
            let remote = used.filter(|other| !self.is_always_local(index, *other));
            let names: Vec<_> = remote.map(|it| full_name(self.relations.tables[it].0)).collect();
            if !names.is_empty() {
                self.add(FindingKind::Trigger, index, &trigger.name, &names.join(", "));
            }
        }
    }

    fn statements(&mut self) {
        let mut queries: Vec<&Query<'_>> = self.relations.queries.iter().collect();
        queries.sort_by_key(|query| std::cmp::Reverse(query.count));
        let total: f64 = queries.iter().map(|query| query.count as f64).sum();
        for query in queries {
            let share = query.count as f64 / total.max(1.0);
            if share < FREQUENT_SHARE {
                return;
            }
            if let Some((kind, table)) = self.cost(query) {
                let mut text: String = query.text.chars().take(STATEMENT_CHARS_MAX).collect();
                text.push_str(if text.len() < query.text.len() { " ..." } else { "" });
                self.add(kind, table, &text, &format!("{:.1}%", 100.0 * share));
            }
        }
    }

    /// Returns why a statement needs several shards, and the table that causes it.
    fn cost(&self, query: &Query<'_>) -> Option<(FindingKind, usize)> {
        let first = usize::from(query.verb == Verb::Insert);
        let table_at = |at: usize| query.references[at].table;
        let placed: Vec<usize> = (first..query.references.len())
            .filter(|at| self.proposal.choices[table_at(*at)] != Choice::Broadcast)
            .collect();
        let start = *placed.iter().find(|at| self.proposal.is_sharded(table_at(**at)))?;
        let has_key = |at: &usize| {
            let (table, mut bound) = (table_at(*at), query.references[*at].bound.iter());
            bound.any(|it| self.proposal.group_of_key(ColumnId { table, column: *it }).is_some())
        };
        // The references that are on the shard of the first sharded one.
        let mut together = BTreeSet::from([start]);
        let is_on_keys = |join: &&[(usize, usize); 2]| {
            self.are_colocated_keys(
                join.map(|(at, column)| ColumnId { table: table_at(at), column }),
            )
        };
        let joins: Vec<_> = query.joins.iter().filter(is_on_keys).collect();
        for _ in &placed {
            for [(left, _), (right, _)] in &joins {
                if together.contains(left) || together.contains(right) {
                    together.extend([left, right]);
                }
            }
        }
        let group = |at: usize| match self.proposal.choices[table_at(at)] {
            Choice::Sharded { group, .. } => Some(group),
            Choice::Broadcast | Choice::Single => None,
        };
        // Values for the keys of colocated tables are taken to be the same value.
        let has_same_key =
            |at: &usize| has_key(&start) && has_key(at) && group(*at) == group(start);
        if let Some(at) = placed.iter().find(|at| !together.contains(at) && !has_same_key(at)) {
            return Some((FindingKind::Join, table_at(*at)));
        }
        let has_global_index = |at: &usize| {
            let (table, bound) =
                (self.relations.table(table_at(*at)), &query.references[*at].bound);
            let is_bound =
                |name: &String| table.position(name).is_some_and(|it| bound.contains(&it));
            table.unique_keys().any(|key| key.columns.iter().all(is_bound))
        };
        let is_routed = placed.iter().any(|at| has_key(at) || has_global_index(at));
        (!is_routed).then_some((FindingKind::Scatter, table_at(start)))
    }
}
