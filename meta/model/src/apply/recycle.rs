//! Catalog changes for the recycle bin.

use super::{check_limit, check_name, exists, unknown};
use crate::{
    catalog::{Catalog, ColocationGroup, Table, TableKind},
    change::{Change, ChangeError, TABLES_MAX},
    id::{Epoch, GroupId, TableId},
    recycle::{RecycleChange, RecycledTable},
};
use std::sync::Arc;

impl Catalog {
    pub(super) fn recycle(&mut self, change: &RecycleChange) -> Result<(), ChangeError> {
        match change {
            RecycleChange::Put(table) => {
                self.last_ids.unit_move += 1;
                let id = self.last_ids.unit_move;
                let tables = &mut Arc::make_mut(&mut self.recycle_bin).tables;
                tables.push(Arc::new(RecycledTable { id, ..RecycledTable::clone(table) }));
            }
            RecycleChange::Restore(id, name) => {
                let found = self.recycled(*id).filter(|one| !one.is_purging).cloned();
                let found = found.ok_or_else(|| unknown("recycled table", &id.to_string()))?;
                self.restore(&found, name)?;
                Arc::make_mut(&mut self.recycle_bin).tables.retain(|one| one.id != *id);
            }
            RecycleChange::Purge(id) => {
                let restores = |it: &Change| matches!(it, Change::Recycle(_, RecycleChange::Restore(other, _)) if other == id);
                let mut changes = self.schema_changes.values();
                if let Some(one) = changes.find(|one| one.work.changes.iter().any(restores)) {
                    return Err(ChangeError::SchemaChanges { job: one.job });
                }
                let tables = &mut Arc::make_mut(&mut self.recycle_bin).tables;
                for one in tables.iter_mut().filter(|one| one.id == *id) {
                    Arc::make_mut(one).is_purging = true;
                }
            }
            RecycleChange::Forget(id) => {
                let tables = &mut Arc::make_mut(&mut self.recycle_bin).tables;
                tables.retain(|one| one.id != *id || !one.is_purging);
            }
            RecycleChange::SetPolicy(policy) => {
                check_limit("percent of free disk space", policy.free_percent_min.into(), 100)?;
                Arc::make_mut(&mut self.recycle_bin).policy = *policy;
            }
        }
        Ok(())
    }

    fn restore(&mut self, found: &RecycledTable, name: &str) -> Result<(), ChangeError> {
        check_name("table", name)?;
        check_limit("tables", self.tables().count() + 1, TABLES_MAX)?;
        if self.table(&found.table.database, name).is_some() {
            return Err(exists("table", name));
        }
        self.last_ids.table += 1;
        let id = TableId(self.last_ids.table);
        let mut table = Table { id, name: name.to_owned(), ..Table::clone(&found.table) };
        if let Some(details) = table.details.as_mut().filter(|_| name != found.table.name) {
            let details = Arc::make_mut(details);
            details.triggers.clear();
            details.constraints.foreign_keys.clear();
        }
        let refuse = |reason: String| ChangeError::BadPlacement { table: name.to_owned(), reason };
        let owners = match (&mut table.kind, &found.group) {
            (TableKind::Sharded(sharding), Some(group)) => {
                sharding.group = self.group_like(group);
                group.placement.shards().into_iter().collect()
            }
            (TableKind::Single { shard }, _) => vec![*shard],
            (TableKind::Broadcast | TableKind::Sharded(_), _) => {
                if self.shards.keys().any(|shard| !found.shards.contains(shard)) {
                    let reason = "a shard that was added after the drop has no copy of it";
                    return Err(refuse(reason.to_owned()));
                }
                Vec::new()
            }
        };
        if let Some(shard) = owners.iter().find(|shard| !self.shards.contains_key(shard)) {
            return Err(refuse(format!("shard {shard}, which had some of its rows, was removed")));
        }
        self.rebuilt.insert(id, Epoch(self.epoch.0 + 1));
        self.database_mut(&found.table.database)?.tables.insert(name.to_owned(), Arc::new(table));
        Ok(())
    }

    /// Returns `group` if it is unchanged and not moving, or else a new group with its placement.
    fn group_like(&mut self, group: &ColocationGroup) -> GroupId {
        let is_same = self.groups.get(&group.id).is_some_and(|now| **now == *group);
        if is_same && self.move_of_group(group.id).is_none() {
            return group.id;
        }
        self.last_ids.group += 1;
        let id = GroupId(self.last_ids.group);
        self.groups.insert(id, Arc::new(ColocationGroup { id, ..group.clone() }));
        id
    }
}
