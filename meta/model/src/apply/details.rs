//! Catalog changes for foreign keys, triggers and deferred colocation.

use super::{check_limit, unknown};
use crate::{
    catalog::{Catalog, Table, TableKind},
    change::ChangeError,
    details::{DetailsChange, TRIGGER_BYTES_MAX, TRIGGERS_MAX, TriggerOrder},
    table_definition::ColocateWith,
};
use std::sync::Arc;

impl Catalog {
    pub(super) fn change_details(
        &mut self,
        (database, name): (&str, &str),
        change: &DetailsChange,
    ) -> Result<(), ChangeError> {
        let table = self.table(database, name).cloned().ok_or_else(|| unknown("table", name))?;
        let mut details = table.details.as_deref().cloned().unwrap_or_default();
        match change {
            DetailsChange::FirstConstraints(_) if table.details.is_some() => return Ok(()),
            DetailsChange::Constraints(new) | DetailsChange::FirstConstraints(new) => {
                details.constraints = new.clone();
            }
            DetailsChange::AddTrigger(trigger, order) => {
                let triggers = &mut details.triggers;
                triggers.retain(|other| other.name != trigger.name);
                check_limit("triggers on one table", triggers.len() + 1, TRIGGERS_MAX)?;
                check_limit("bytes in a trigger body", trigger.body.len(), TRIGGER_BYTES_MAX)?;
                let find = |name: &str| triggers.iter().position(|other| other.name == name);
                let at = match order {
                    Some(TriggerOrder::Follows(other)) => find(other).map(|at| at + 1),
                    Some(TriggerOrder::Precedes(other)) => find(other),
                    None => None,
                };
                triggers.insert(at.unwrap_or(triggers.len()), (**trigger).clone());
            }
            DetailsChange::DropTrigger(name) => details.triggers.retain(|one| one.name != *name),
            DetailsChange::Await(other) => details.awaited.clone_from(other),
            DetailsChange::JoinAwaited => {
                let other = details.awaited.take().ok_or_else(|| unknown("colocation of", name))?;
                self.merge_groups(&table, &other)?;
            }
        }
        if let Some(table) = self.database_mut(database)?.tables.get_mut(name) {
            Arc::make_mut(table).details = Some(Arc::new(details));
        }
        Ok(())
    }

    /// Moves all tables of `table`'s group to the group of `with`. No row changes its shard.
    fn merge_groups(&mut self, table: &Table, with: &ColocateWith) -> Result<(), ChangeError> {
        let other = self.table(&with.database, &with.table).cloned();
        let other = other.ok_or_else(|| unknown("table", &with.table))?;
        let groups = table.group(self).cloned().zip(other.group(self).cloned());
        let fits = groups.filter(|(own, theirs)| {
            own.placement == theirs.placement
                && own.key_types.len() == theirs.key_types.len()
                && own.key_types.iter().zip(&theirs.key_types).all(|(a, b)| a.colocates_with(b))
        });
        let (own, theirs) = fits.ok_or_else(|| ChangeError::Colocation {
            table: table.name.clone(),
            other: format!("{}.{}", with.database, with.table),
            reason: "their shard keys or placements differ".to_owned(),
        })?;
        self.check_not_moving(&other)?;
        let is_member = |one: &&Arc<Table>| one.sharding().is_some_and(|it| it.group == own.id);
        for mut member in self.tables().filter(is_member).cloned().collect::<Vec<_>>() {
            self.check_not_moving(&member)?;
            if let TableKind::Sharded(sharding) = &mut Arc::make_mut(&mut member).kind {
                sharding.group = theirs.id;
            }
            let database = self.database_mut(&member.database)?;
            database.tables.insert(member.name.clone(), member);
        }
        self.widen_group(theirs.id, &own.key_types);
        self.drop_empty_groups();
        Ok(())
    }
}
