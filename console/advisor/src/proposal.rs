//! Decides each table's type. `profile` picks the tables that need sharding, and `keys` groups them
//! by shard key. Related tables then join those groups, and small parents are broadcast.

mod keys;
mod profile;

pub(crate) use profile::Profile;

use crate::{
    advice::{Placement, Reason, TableAdvice},
    relations::{ColumnId, LinkSource, Relations},
};
use std::collections::BTreeMap;

/// Maximum length of a chain of related tables that is followed.
const ROUNDS_MAX: usize = 16;

/// Where a table goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    /// Sharded by a column. Tables with the same `group` are colocated.
    Sharded {
        column: usize,
        group: ColumnId,
    },
    Broadcast,
    Single,
}

/// A choice and a profile for each of [`Relations::tables`].
pub(crate) struct Proposal {
    pub(crate) choices: Vec<Choice>,
    pub(crate) profiles: Vec<Profile>,
}

impl Proposal {
    pub(crate) fn new(relations: &Relations<'_>, rows_min: Option<u64>) -> Self {
        let profiles = profile::of_tables(relations, rows_min);
        let mut proposal = Self { choices: keys::choose(relations, &profiles), profiles };
        proposal.colocate_related(relations);
        proposal.broadcast_parents(relations, rows_min);
        proposal
    }

    /// Returns the colocation group of a column that is its table's shard key.
    pub(crate) fn group_of_key(&self, id: ColumnId) -> Option<ColumnId> {
        match self.choices[id.table] {
            Choice::Sharded { column, group } => (column == id.column).then_some(group),
            Choice::Broadcast | Choice::Single => None,
        }
    }

    pub(crate) fn is_sharded(&self, table: usize) -> bool {
        matches!(self.choices[table], Choice::Sharded { .. })
    }

    /// Shards the small tables whose foreign keys or joins would otherwise cross shards: the one
    /// that a group's key refers to, and the children of the group's tables.
    fn colocate_related(&mut self, relations: &Relations<'_>) {
        let mut links = relations.links.clone();
        links.retain(|it| {
            it.source != LinkSource::Name && relations.can_colocate(it.child, it.parent)
        });
        // A child with several parents follows the one in its primary key.
        links.sort_by_key(|link| {
            let name = &relations.column(link.child).name;
            let primary = relations.table(link.child.table).primary_key();
            (!primary.is_some_and(|key| key.contains(name)), link.source)
        });
        for _ in 0..ROUNDS_MAX {
            let before = self.choices.clone();
            for link in &links {
                for (own, other) in [(link.parent, link.child), (link.child, link.parent)] {
                    let (column, profile) = (relations.column(own), &self.profiles[own.table]);
                    if let Some(group) = self.group_of_key(other)
                        && self.choices[own.table] == Choice::Single
                        && profile.can_move
                        && column.can_be_key()
                        && column.is_not_null
                    {
                        self.choices[own.table] = Choice::Sharded { column: own.column, group };
                    }
                }
            }
            if self.choices == before {
                return;
            }
        }
    }

    /// Broadcasts the small, rarely written tables that sharded tables refer to, with their own
    /// parents, so that these foreign keys and joins need no other shard.
    fn broadcast_parents(&mut self, relations: &Relations<'_>, rows_min: Option<u64>) {
        let sizes = self.group_sizes();
        let is_free = |(choice, profile): (&Choice, &Profile)| match choice {
            // A catalog of products can be a large share of a small database.
            Choice::Sharded { group, .. } => {
                rows_min.is_none() && sizes[group] == 1 && profile.can_broadcast
            }
            Choice::Broadcast | Choice::Single => profile.can_broadcast,
        };
        let mut eligible: Vec<bool> =
            self.choices.iter().zip(&self.profiles).map(is_free).collect();
        let declared = || relations.links.iter().filter(|it| it.source == LinkSource::ForeignKey);
        for _ in 0..ROUNDS_MAX {
            declared().for_each(|link| eligible[link.child.table] &= eligible[link.parent.table]);
        }
        for link in &relations.links {
            let (child, parent) = (link.child.table, link.parent.table);
            // A name alone is too weak a reason to make every write a distributed transaction.
            let is_needed = link.source != LinkSource::Name || self.profiles[parent].is_lookup;
            if self.is_sharded(child) && eligible[parent] && is_needed {
                self.choices[parent] = Choice::Broadcast;
            }
        }
        for _ in 0..ROUNDS_MAX {
            for link in declared().filter(|link| eligible[link.parent.table]) {
                if self.choices[link.child.table] == Choice::Broadcast {
                    self.choices[link.parent.table] = Choice::Broadcast;
                }
            }
        }
    }

    fn group_sizes(&self) -> BTreeMap<ColumnId, usize> {
        let mut sizes = BTreeMap::new();
        for choice in &self.choices {
            if let Choice::Sharded { group, .. } = choice {
                *sizes.entry(*group).or_default() += 1;
            }
        }
        sizes
    }

    /// Describes the choices with names.
    pub(crate) fn describe(&self, relations: &Relations<'_>) -> Vec<TableAdvice> {
        // The others name the table that the key identifies, or else the first of the group.
        let mut leaders: BTreeMap<ColumnId, usize> = BTreeMap::new();
        for (index, choice) in self.choices.iter().enumerate() {
            if let Choice::Sharded { group, .. } = choice
                && (group.table == index || !leaders.contains_key(group))
            {
                leaders.insert(*group, index);
            }
        }
        let describe = |index: usize| {
            let (name, table) = relations.tables[index];
            let Profile { need, rows, .. } = self.profiles[index];
            let (placement, reason, key) = match self.choices[index] {
                Choice::Sharded { column, group } => {
                    (Placement::Sharded, need.unwrap_or(Reason::Related), Some((column, group)))
                }
                Choice::Broadcast => (Placement::Broadcast, Reason::Lookup, None),
                Choice::Single if need.is_some() => (Placement::Single, Reason::Blocked, None),
                Choice::Single => (Placement::Single, Reason::Small, None),
            };
            let leader = key.map(|(_, group)| leaders[&group]).filter(|leader| *leader != index);
            TableAdvice {
                database: if name.database.is_empty() { "*" } else { &name.database }.to_owned(),
                table: name.table.clone(),
                placement,
                shard_key: key.map(|(column, _)| table.columns[column].name.clone()),
                colocate: leader.map(|leader| relations.tables[leader].0.table.clone()),
                reason,
                rows,
            }
        };
        (0..relations.tables.len()).map(describe).collect()
    }
}
