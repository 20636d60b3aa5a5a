//! Rotation rules, which add and expire the ranges of a table that is sharded by time. The catalog
//! stores all of them in one record.

use crate::{ClusterFile, TableSpec, notation::scalar};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::records::ROTATION;
use shardline_model::{
    catalog::{Catalog, ColocationGroup, Table},
    change::Change,
    key::KeyType,
    placement::Placement,
    record::Record,
};
use std::{collections::BTreeMap, fmt};

const RECORD_NAME: &str = "rules";
/// Maximum number of ranges ahead of time.
const AHEAD_MAX: u16 = 366;

/// The calendar period that one range covers, in UTC.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum RotationPeriod {
    /// A day.
    Day,
    /// A week from Monday.
    Week,
    /// A month.
    Month,
    /// A quarter from January, April, July or October.
    Quarter,
    /// A year.
    Year,
}

/// Adds ranges ahead of time and expires old ones, for a DATE, DATETIME or TIMESTAMP shard key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotationSpec {
    /// The period of one range.
    pub every: RotationPeriod,
    /// Number of future periods that have their own range.
    #[serde(default)]
    pub ahead: u16,
    /// The shards that receive new ranges in turn. Default: all except `archive_on`.
    #[serde(default)]
    pub shards: Vec<String>,
    /// Number of past periods that stay in place. Older ranges move to `archive_on`.
    pub archive_after: Option<u16>,
    /// The shard for old ranges.
    pub archive_on: Option<String>,
    /// Number of past periods that are kept. Older rows are deleted.
    pub drop_after: Option<u16>,
}

impl RotationSpec {
    /// Checks the rule against the entry that contains it.
    pub(crate) fn check(&self, entry: &TableSpec, clause: &str) -> Result<(), String> {
        let is_composite = entry.shard_by.as_ref().is_some_and(|key| key.contains(','));
        let is_bounded = entry.ranges.last().is_some_and(|last| last.less_than.is_some());
        if !clause.starts_with("SHARD BY RANGE") || is_composite {
            Err("rotation requires shard_by: range(column), with one column".into())
        } else if self.archive_after.is_some() != self.archive_on.is_some() {
            Err("rotation needs both archive_after and archive_on, or neither".into())
        } else if entry.colocate.is_some() && (self.ahead > 0 || self.archive_on.is_some()) {
            Err("a colocated table shares the other table's ranges; its rotation can only drop"
                .into())
        } else if self.ahead > AHEAD_MAX {
            Err(format!("rotation.ahead is {}, but the limit is {AHEAD_MAX}", self.ahead))
        } else if self.ahead > 0 && is_bounded {
            Err("rotation.ahead splits the last range, which must omit less_than".into())
        } else if self.ahead == 0 && self.archive_on.is_none() && self.drop_after.is_none() {
            Err("rotation needs ahead, archive_after or drop_after".into())
        } else {
            Ok(())
        }
    }

    /// Returns the table's colocation group, or why the rule cannot apply to the table.
    pub fn group_of<'c>(
        &self,
        catalog: &'c Catalog,
        table: &Table,
    ) -> Result<&'c ColocationGroup, String> {
        use KeyType::{Date, DateTime, Timestamp};
        let wrong_key = "it is not sharded by RANGE on one DATE, DATETIME or TIMESTAMP column";
        let group = table.group(catalog).ok_or(wrong_key)?;
        let (Placement::Range(ranges), [Date | DateTime { .. } | Timestamp(_)]) =
            (&group.placement, group.key_types.as_slice())
        else {
            return Err(wrong_key.into());
        };
        if self.ahead > 0 && ranges.last().is_some_and(|last| last.less_than.is_some()) {
            return Err(
                "it has no MAXVALUE range to split; add one with ALTER TABLE ... SHARD BY".into()
            );
        }
        Ok(group)
    }
}

/// The rule as a YAML flow mapping.
impl fmt::Display for RotationSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shards: Vec<String> = self.shards.iter().map(|name| scalar(name)).collect();
        let fields = [
            Some(format!("every: {:?}", self.every).to_lowercase()),
            (self.ahead > 0).then(|| format!("ahead: {}", self.ahead)),
            (!shards.is_empty()).then(|| format!("shards: [{}]", shards.join(", "))),
            self.archive_after.map(|periods| format!("archive_after: {periods}")),
            self.archive_on.as_ref().map(|name| format!("archive_on: {}", scalar(name))),
            self.drop_after.map(|periods| format!("drop_after: {periods}")),
        ];
        write!(f, "{{{}}}", Vec::from_iter(fields.into_iter().flatten()).join(", "))
    }
}

/// The record's content: database, table and rule.
pub type StoredRotations = Vec<(String, String, RotationSpec)>;

/// Rotation rules, by the database and table name or pattern of their sharding rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rotations(pub BTreeMap<(String, String), RotationSpec>);

impl Rotations {
    /// Reads the rules from the catalog.
    pub fn of(catalog: &Catalog) -> Self {
        let text = record(catalog).map_or("", |record| &record.text);
        let stored: StoredRotations = serde_json::from_str(text).unwrap_or_default();
        Self(stored.into_iter().map(|(database, table, rule)| ((database, table), rule)).collect())
    }

    /// Returns the rules that a file declares.
    pub fn of_file(file: &ClusterFile) -> Self {
        let mut rules = BTreeMap::new();
        for (database, spec) in &file.databases {
            for (table, entry) in &spec.value.tables {
                let name = (database.clone(), table.clone());
                rules.extend(entry.value.rotation.clone().map(|rule| (name, rule)));
            }
        }
        Self(rules)
    }

    /// Returns the rule of the entry with these names or patterns.
    pub fn get(&self, database: &str, table: &str) -> Option<&RotationSpec> {
        self.0.get(&(database.to_owned(), table.to_owned()))
    }

    /// Whether any rule has `drop_after`.
    pub fn deletes_rows(&self) -> bool {
        self.0.values().any(|rule| rule.drop_after.is_some())
    }

    /// Returns the change that stores these rules, or `None` if the catalog already has them.
    pub fn change(&self, catalog: &Catalog) -> Option<Change> {
        let stored = self.0.iter().map(|((database, table), rule)| (database, table, rule));
        (Self::of(catalog) != *self).then(|| Change::PutRecord {
            kind: ROTATION.to_owned(),
            name: RECORD_NAME.to_owned(),
            from: record(catalog).map(|record| record.version),
            text: serde_json::json!(Vec::from_iter(stored)).to_string(),
        })
    }
}

fn record(catalog: &Catalog) -> Option<&Record> {
    catalog.records.get(ROTATION)?.get(RECORD_NAME)
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_inconsistent_rule_is_rejected_with_its_cause() {
        for (entry, cause) in [
            ("shard_by: hash(d), rotation: {every: day, ahead: 1}", "requires shard_by: range"),
            ("shard_by: range(d), rotation: {every: day}", "needs ahead"),
            ("shard_by: range(d), rotation: {every: day, ahead: 999}", "the limit is 366"),
            ("shard_by: range(d), rotation: {every: day, archive_after: 1}", "needs both"),
            ("shard_by: range(d), colocate: u, rotation: {every: day, ahead: 1}", "can only drop"),
        ] {
            let text = format!(
                "apiVersion: shardline/v1\ndatabases: {{d: {{tables: {{t: {{{entry}}}}}}}}}"
            );
            let message = crate::parse(&text, |_| None).expect_err(entry).message;
            assert!(message.contains(cause), "{entry}: {message}");
        }
    }
}
