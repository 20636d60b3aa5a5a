//! The tables whose expired rows may be deleted. A rule matches by name, so a rename, a reshard, an
//! undrop or an unreviewed file can bring rows under it that nobody meant to expire. No I/O.

use super::rotated_tables;
use crate::rotation::{RotationPeriod, RotationSpec, Rotations};
use serde::{Deserialize, Serialize};
use shardline_admin::records::ROTATION;
use shardline_model::{
    catalog::{Catalog, Table},
    change::Change,
    id::TableId,
    record::Record,
};
use std::collections::{BTreeMap, BTreeSet};

const RECORD_NAME: &str = "confirmed";

/// How long rows are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Retention {
    every: RotationPeriod,
    drop_after: u16,
}

impl Retention {
    /// `None` if the rule deletes nothing.
    pub fn of(rule: &RotationSpec) -> Option<Self> {
        Some(Self { every: rule.every, drop_after: rule.drop_after? })
    }

    /// Whether `other` is known to delete no row that this one keeps.
    pub fn allows(self, other: Self) -> bool {
        self.every == other.every && self.drop_after <= other.drop_after
    }
}

/// The record's content: tables, by retention and shard key column.
pub type StoredConfirmations = Vec<(Retention, String, BTreeSet<TableId>)>;

/// For each confirmed table, its retention and the column by which its rows expire.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Confirmations(BTreeMap<TableId, (Retention, String)>);

impl Confirmations {
    /// The recorded tables that still have a rule and their shard key. An earlier release has no
    /// record, and all that it deleted from is confirmed.
    pub fn of(catalog: &Catalog) -> Self {
        let (rules, record) = (Rotations::of(catalog), record(catalog));
        let stored: Option<StoredConfirmations> =
            record.and_then(|it| serde_json::from_str(&it.text).ok());
        let mut recorded = BTreeMap::new();
        for (retention, column, ids) in stored.into_iter().flatten() {
            recorded.extend(ids.into_iter().map(|id| (id, (retention, column.clone()))));
        }

        let mut all = Self::default();
        for table in catalog.tables().filter(|_| !rules.0.is_empty()) {
            let Some(terms) = recorded.remove(&table.id) else { continue };
            let entry = catalog.rule_for(&table.database, &table.name);
            let kept = entry.and_then(|it| rules.get(&it.database, &it.table)?.drop_after);
            if kept.is_some() && terms.1 == key_column(table) {
                all.0.insert(table.id, terms);
            }
        }
        for (table, rule) in rotated_tables(&rules, catalog) {
            // A longer retention replaces the confirmed one.
            if record.is_none() || all.covers(table, rule) {
                all.add(table, rule);
            }
        }
        all
    }

    /// Whether the rule may be applied to the table.
    pub fn covers(&self, table: &Table, rule: &RotationSpec) -> bool {
        Retention::of(rule).is_none_or(|wanted| {
            let confirmed = self.0.get(&table.id);
            confirmed.is_some_and(|(it, column)| it.allows(wanted) && *column == key_column(table))
        })
    }

    /// Confirms the rule for the table.
    pub fn add(&mut self, table: &Table, rule: &RotationSpec) {
        self.0.extend(Retention::of(rule).map(|it| (table.id, (it, key_column(table)))));
    }

    /// Returns the change that stores these, or `None` if the catalog has them.
    pub fn change(&self, catalog: &Catalog) -> Option<Change> {
        let mut groups: BTreeMap<_, BTreeSet<TableId>> = BTreeMap::new();
        for (id, terms) in &self.0 {
            groups.entry(terms.clone()).or_default().insert(*id);
        }
        let stored: StoredConfirmations =
            groups.into_iter().map(|((it, column), ids)| (it, column, ids)).collect();
        let (old, text) = (record(catalog), serde_json::json!(stored).to_string());
        old.is_none_or(|it| *it.text != text).then(|| Change::PutRecord {
            kind: ROTATION.to_owned(),
            name: RECORD_NAME.to_owned(),
            from: old.map(|it| it.version),
            text,
        })
    }

    /// The change that must precede a change to the rules `then`, so that these are not mistaken for
    /// the rules of an earlier release.
    pub fn freeze(catalog: &Catalog, then: &Rotations) -> Option<Change> {
        let is_needed = then.deletes_rows() || Rotations::of(catalog).deletes_rows();
        Self::of(catalog).change(catalog).filter(|_| is_needed)
    }
}

/// The tables whose expired rows wait for a confirmation.
pub fn unconfirmed_tables(catalog: &Catalog) -> Vec<Table> {
    let (rules, confirmed) = (Rotations::of(catalog), Confirmations::of(catalog));
    let waiting = rotated_tables(&rules, catalog).filter(|(it, rule)| !confirmed.covers(it, rule));
    waiting.map(|(table, _)| table.clone()).collect()
}

/// The tables that `CREATE TABLE` has put under a rule since `before`. If several statements have ended
/// since then, one may have been a rename, and none is returned.
pub fn created_tables(before: &Catalog, now: &Catalog) -> Vec<(Table, RotationSpec)> {
    let ended = |it: &Catalog| {
        let open = it.schema_changes.len() + it.reshards.len() + it.moves.len();
        it.last_ids.unit_move.saturating_sub(open as u64)
    };
    let rules = Rotations::of(now);
    if now.last_ids.table == before.last_ids.table || ended(now) > ended(before) + 1 {
        return Vec::new();
    }
    // An undropped table has a new id too, but counts as rebuilt.
    let is_new = |id: TableId| id.0 > before.last_ids.table && !now.rebuilt.contains_key(&id);
    let created = rotated_tables(&rules, now).filter(|(table, _)| is_new(table.id));
    created.map(|(table, rule)| (table.clone(), rule.clone())).collect()
}

fn key_column(table: &Table) -> String {
    table.key_column_names().concat()
}

fn record(catalog: &Catalog) -> Option<&Record> {
    catalog.records.get(ROTATION)?.get(RECORD_NAME)
}
