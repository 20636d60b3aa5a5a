//! Compares a table's definitions on both sides, as far as their versions print them alike. No I/O.

use crate::{job::Name, link::Link};
use shardline_codec::definition::TableSchema;
use shardline_model::import::Side;
use shardline_replicate::verify::{
    differing_collation, differing_column, differing_dropped_default, differing_expression,
    differing_members, differing_storage, has_same_default_collation, has_same_foreign_keys,
    missing_constraint, missing_index,
};
use shardline_syntax::ddl::{Key, ShownTable};

impl Link {
    /// `wanted` is the origin's definition, and `found` the target's.
    pub(crate) fn definitions_differ(
        &self,
        name: &Name,
        wanted: &TableSchema,
        found: &TableSchema,
    ) -> bool {
        // The families differ in which checks they add and enforce.
        let has_same_family = self.origin.family() == self.target.family();
        let are_alike = |one: &str, other: &str| self.dialect.are_alike(one, other);
        let is_to_cluster = self.target.side == Side::Cluster;
        let has_same_version = !self.has_other_version();
        let differs_in_family = |wanted: &str, found: &str| {
            differing_expression(wanted, found, has_same_version).is_some()
                || (is_to_cluster
                    && missing_index(wanted, found).or(differing_storage(wanted, found)).is_some())
                || ignores_other_indexes(wanted, found)
                || comment(wanted) != comment(found)
                || differing_dropped_default(wanted, found).is_some()
                || (has_same_version && !has_same_default_collation(wanted, found))
        };
        differing_column(wanted, found).is_some()
            || differing_collation(wanted, found, are_alike).is_some()
            || !has_same_foreign_keys(&name.0, &wanted.create, &found.create)
            || missing_constraint(&wanted.create, &found.create).is_some()
            || (!is_to_cluster && missing_constraint(&found.create, &wanted.create).is_some())
            || (has_same_family && differs_in_family(&wanted.create, &found.create))
            || (has_same_family && differing_members(wanted, found).is_some())
    }
}

/// Whether the optimizer may use an index on one side only. A hint that names it fails on the other.
fn ignores_other_indexes(wanted: &str, found: &str) -> bool {
    let is_ignored =
        |key: &Key| key.line.ends_with(" IGNORED") || key.line.ends_with(" INVISIBLE */");
    let [wanted, found] = [wanted, found].map(|it| ShownTable::parse(it).keys());
    wanted
        .iter()
        .any(|key| found.iter().any(|it| it.name == key.name && is_ignored(it) != is_ignored(key)))
}

fn comment(create: &str) -> Option<String> {
    ShownTable::parse(create).option("COMMENT").map(|it| it.value.clone())
}
