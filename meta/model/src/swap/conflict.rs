//! Which schema changes must not overlap a swap. A swap drops foreign keys and triggers, and creates
//! them again as they were read earlier, so no related table may change in between. No I/O.

use crate::{
    catalog::{Catalog, Table},
    schema::{SchemaChange, SchemaObject},
};
use std::sync::Arc;

/// A table with its parents and children, as one catalog had them.
#[derive(Clone, Debug)]
pub struct RelatedTables {
    table: Arc<Table>,
    found: Vec<Arc<Table>>,
}

impl RelatedTables {
    /// Records the tables on which the foreign keys from and to `table` depend.
    pub fn of(catalog: &Catalog, table: &Arc<Table>) -> Self {
        let parents = table.foreign_keys().iter().filter_map(|key| catalog.parent_of(key));
        let children = catalog.children_of(table).into_iter().map(|(child, _)| child);
        let found = catalog.table_by_id(table.id).into_iter().chain(parents).chain(children);
        Self { table: table.clone(), found: found.cloned().collect() }
    }

    /// Whether none of them has changed, not even back and forth, and no other has been added.
    pub fn are_unchanged(&self, catalog: &Catalog) -> bool {
        let now = Self::of(catalog, &self.table).found;
        now.iter().map(Arc::as_ptr).eq(self.found.iter().map(Arc::as_ptr))
    }
}

/// What a change writes on the shards, and the parents that it needs there. Servers know both by name.
struct AccessSet {
    written: Vec<SchemaObject>,
    referenced: Vec<SchemaObject>,
}

impl AccessSet {
    fn of(catalog: &Catalog, change: &SchemaChange) -> Self {
        let tables = change.tables.iter().filter_map(|id| catalog.table_by_id(*id));
        let names = tables.map(|it| SchemaObject::Table(it.database.clone(), it.name.clone()));
        let written = Vec::from_iter(names.chain(change.objects.iter().cloned()));

        let mut after = catalog.clone();
        // The catalog rejects them while the change is open.
        after.schema_changes.remove(&change.id);
        for step in &change.work.changes {
            let _ = after.apply(step);
        }
        let mut referenced = Vec::new();
        for object in &written {
            let SchemaObject::Table(database, name) = object else { continue };
            let versions = [catalog, &after].into_iter().filter_map(|it| it.table(database, name));
            referenced.extend(versions.flat_map(|it| it.foreign_keys()).map(|key| {
                SchemaObject::Table(key.parent_database.clone(), key.parent_table.clone())
            }));
        }
        Self { written, referenced }
    }

    fn writes_what_is_used_by(&self, other: &Self) -> bool {
        let mut used = other.written.iter().chain(&other.referenced);
        used.any(|object| self.written.iter().any(|own| own.overlaps(object)))
    }
}

impl SchemaChange {
    /// Whether it renames a table away or back: an online ALTER, or a use of the recycle bin.
    pub fn is_swap(&self) -> bool {
        self.work.shadow.is_some() || (self.work.swap.is_some() && !self.is_of_program())
    }

    /// Whether it is a swap that holds statements, and during which the shards may lack constraints or
    /// triggers.
    pub fn is_detaching(&self) -> bool {
        let detaches = || self.work.swap.as_ref().is_none_or(super::Swap::detaches);
        self.holds() && self.is_swap() && detaches()
    }

    /// Whether the two must not run on the shards at the same time. An online change alters no
    /// constraint, and may take hours.
    pub fn conflicts_with(&self, other: &Self, catalog: &Catalog) -> bool {
        if self.id == other.id || self.online || other.online {
            return false;
        }
        (self.is_swap() || other.is_swap()) && {
            let [own, others] = [self, other].map(|it| AccessSet::of(catalog, it));
            own.writes_what_is_used_by(&others) || others.writes_what_is_used_by(&own)
        }
    }
}

impl Catalog {
    /// Whether a conflicting change has begun to run before `change`, and must end first.
    pub fn has_earlier_conflict(&self, change: &SchemaChange) -> bool {
        let is_earlier = |other: &SchemaChange| {
            other.stage.is_running() && (!change.stage.is_running() || other.since < change.since)
        };
        // A cutover cannot yield once it renames, so it also excludes online changes.
        let is_excluded_by =
            |other: &SchemaChange| other.work.shadow.is_some() && change.may_disturb(other);
        self.schema_changes.values().any(|other| {
            is_earlier(other) && (is_excluded_by(other) || change.conflicts_with(other, self))
        })
    }

    /// Returns the swaps that hold statements.
    pub fn holding_swaps(&self) -> impl Iterator<Item = &SchemaChange> {
        self.schema_changes.values().map(AsRef::as_ref).filter(|it| it.holds() && it.is_swap())
    }

    /// Returns a swap that [`SchemaChange::is_detaching`].
    pub fn detaching(&self) -> Option<&Arc<SchemaChange>> {
        self.schema_changes.values().find(|it| it.is_detaching())
    }

    /// Whether constraints may have been detached at any time since the catalog `before`. Every proxy
    /// sees the hold of a swap before it begins.
    pub fn has_detached_since(&self, before: &Self) -> bool {
        let mut recycled =
            self.recycle_bin.tables.iter().filter(|it| it.id > before.last_ids.unit_move);
        let has_keys =
            |table: &Table| !table.foreign_keys().is_empty() || !self.children_of(table).is_empty();
        before.rebuilt != self.rebuilt
            || recycled.any(|it| has_keys(&it.table))
            || before.detaching().or(self.detaching()).is_some()
    }
}
