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

/// The record's content.
#[derive(Debug, Serialize, Deserialize)]
pub struct StoredConfirmations {
    /// Tables with higher ids were created after this record was written.
    last_table: u64,
    /// By retention and shard key column.
    tables: Vec<(Retention, String, BTreeSet<TableId>)>,
}

/// For each confirmed table, its retention and the column by which its rows expire.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Confirmations(BTreeMap<TableId, (Retention, String)>);

impl Confirmations {
    /// The recorded tables that still have a rule, and those that were created under theirs. An
    /// earlier release has no record, and all that it deleted from is confirmed.
    pub fn of(catalog: &Catalog) -> Self {
        let (rules, stored, mut all) = (Rotations::of(catalog), stored(catalog), Self::default());
        for (retention, column, ids) in stored.iter().flat_map(|it| &it.tables) {
            all.0.extend(ids.iter().map(|id| (*id, (*retention, column.clone()))));
        }
        if !all.0.is_empty() {
            let has_rule = |table: &Table| {
                let entry = catalog.rule_for(&table.database, &table.name);
                entry.and_then(|it| rules.get(&it.database, &it.table)?.drop_after).is_some()
            };
            let ruled =
                BTreeSet::from_iter(catalog.tables().filter(|it| has_rule(it)).map(|it| it.id));
            all.0.retain(|id, _| ruled.contains(id));
        }
        // An undropped table has a new id too, but counts as rebuilt.
        let is_new = |id: TableId| {
            stored
                .as_ref()
                .is_none_or(|it| id.0 > it.last_table && !catalog.rebuilt.contains_key(&id))
        };
        for (table, rule) in rotated_tables(&rules, catalog) {
            // A longer retention replaces the confirmed one, which then needs confirmation again.
            if is_new(table.id) || all.covers(table, rule) {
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
        let tables = groups.into_iter().map(|((it, column), ids)| (it, column, ids)).collect();
        let stored = StoredConfirmations { last_table: catalog.last_ids.table, tables };
        let (old, text) = (record(catalog), serde_json::json!(stored).to_string());
        old.is_none_or(|it| *it.text != text).then(|| Change::PutRecord {
            kind: ROTATION.to_owned(),
            name: RECORD_NAME.to_owned(),
            from: old.map(|it| it.version),
            text,
        })
    }

    /// The change that must precede a change to the rules `then`, so that these confirm no table by
    /// being mistaken for the rules that it was created under.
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

fn key_column(table: &Table) -> String {
    table.key_column_names().concat()
}

/// A record that cannot be read confirms nothing.
fn stored(catalog: &Catalog) -> Option<StoredConfirmations> {
    let nothing = StoredConfirmations { last_table: u64::MAX, tables: Vec::new() };
    record(catalog).map(|it| serde_json::from_str(&it.text).unwrap_or(nothing))
}

fn record(catalog: &Catalog) -> Option<&Record> {
    catalog.records.get(ROTATION)?.get(RECORD_NAME)
}
