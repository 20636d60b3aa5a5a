//! State transitions of a schema change that copies its table.

use super::{moves::check_step, unknown};
use crate::{
    catalog::Catalog,
    change::ChangeError,
    id::Epoch,
    moves::MoveState,
    schema::{SchemaChange, SchemaStage},
    shadow::Shadow,
};
use std::{collections::BTreeSet, sync::Arc};

impl Catalog {
    /// Holds the table, releases it, records a completed swap, or ends the change.
    pub(super) fn set_shadow(
        &mut self,
        (found, shadow): (&SchemaChange, &Shadow),
        from: (MoveState, Epoch),
        to: Option<MoveState>,
    ) -> Result<(), ChangeError> {
        let (id, before) = (found.id, found.copy_state());
        check_step(id, (before, found.since), from, to)?;
        let Some(mut state) = to else {
            self.schema_changes.remove(&id);
            return Ok(());
        };
        let is_swapped = state.is_owned_by_source() != before.is_owned_by_source();
        let has_renamed = matches!(found.stage, SchemaStage::Swapping(_, _, false));
        if is_swapped != has_renamed {
            return Err(ChangeError::MoveOrder { id, from: before, to });
        }
        let since = Epoch(self.epoch.0 + 1);
        if is_swapped {
            let reverts = state == MoveState::Incoming;
            for change in if reverts { &shadow.reverse_changes } else { &found.work.changes } {
                self.step(change)?;
            }
            let base = self.global_indexes.get(&shadow.table).map(|index| index.of);
            self.rebuilt.extend(base.into_iter().chain([shadow.table]).map(|id| (id, since)));
            // The new table is not kept current after a revert.
            state = if reverts { MoveState::Clearing } else { state };
        }
        let table = self.table_by_id(shadow.table);
        let table = table.ok_or_else(|| unknown("table", &shadow.table.to_string()))?;
        let (stage, tables) = match state.holds() {
            true => (SchemaStage::Locking, self.tables_of_swap(table)),
            false => (SchemaStage::Waiting, BTreeSet::from([shadow.table])),
        };
        let released = state.holds_released(before, found.copy.map_or(0, |copy| copy.1));
        let copy = Some((state, released));
        let next = SchemaChange { stage, tables, copy, since, ..found.clone() };
        self.schema_changes.insert(id, Arc::new(next));
        Ok(())
    }

    /// Rejects the start of a swap while something else relies on the shards' definitions.
    pub(super) fn check_may_swap(&self, found: &SchemaChange) -> Result<(), ChangeError> {
        if found.stage.is_running() {
            return Ok(());
        }
        if self.barrier.is_some() {
            return Err(ChangeError::BarrierMoved { now: self.barrier });
        }
        let may_reference =
            |one: &&Arc<SchemaChange>| one.stage.is_running() && one.may_disturb(found);
        match self.schema_changes.values().find(may_reference) {
            Some(one) => Err(ChangeError::SchemaChanges { job: one.job }),
            None => Ok(()),
        }
    }
}
