//! Catalog changes that concern collations.

use super::unknown;
use crate::{
    catalog::{Catalog, Table},
    change::ChangeError,
    key::KeyType,
    schema::CollationCorrection,
    version::ClusterVersion,
};
use std::sync::Arc;

impl Catalog {
    /// Refuses a key that the nodes of an earlier release would refuse, so that all replicas of the
    /// catalog agree during an upgrade.
    pub(super) fn check_collations_supported(
        &self,
        table: &Table,
        key_types: &[KeyType],
    ) -> Result<(), ChangeError> {
        match key_types.iter().find_map(KeyType::server_collation) {
            Some(collation) if self.version < ClusterVersion(3) => Err(ChangeError::BadKey {
                table: table.name.clone(),
                reason: format!(
                    "a key with the collation {} requires cluster version 3; upgrade every metadata \
                     node and proxy, then run `shardline cluster finalize`",
                    collation.name()
                ),
            }),
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn correct_collations(
        &mut self,
        correction: &CollationCorrection,
    ) -> Result<(), ChangeError> {
        for (id, columns) in &correction.tables {
            let old = self.table_by_id(*id).cloned();
            let old = old.ok_or_else(|| unknown("table", &id.to_string()))?;
            self.check_not_moving(&old)?;
            let table = Table { columns: columns.clone(), ..Table::clone(&old) };
            self.database_mut(&old.database)?.tables.insert(old.name.clone(), Arc::new(table));
        }
        for group in &correction.groups {
            self.groups.insert(group.id, Arc::new(group.clone()));
        }
        self.tables().try_for_each(|table| self.validate_table(table))
    }
}
