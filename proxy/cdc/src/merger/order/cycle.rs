//! Chooses the unit that goes first when lanes wait for each other.
//!
//! The order of the real commits has no cycle, and in it a branch takes effect with its decision.
//! Whatever committed on the branch's shard in between could not touch the branch's rows. So some
//! lane's first commit is preceded only by branches with which it shares no key value.
//!
//! A unique value can also pass from one shard to another. Its transactions then have a shard in
//! common, which has the global index entry or where the id was looked up, but no row there.

use super::{
    Order, Place,
    lane::{Item, Part},
};
use crate::{mark::Barrier, merger::keys::Precision};
use shardline_model::{binlog::incident_prefix, catalog::Catalog, schema::SchemaObject};
use std::collections::BTreeSet;

/// The unit that ends a cycle.
#[derive(Debug)]
pub(super) struct Choice {
    pub(super) place: Place,
    /// The incidents that must precede it, one for each table, if its order is a guess.
    pub(super) incidents: BTreeSet<String>,
}

impl From<Place> for Choice {
    fn from(place: Place) -> Self {
        Self { place, incidents: BTreeSet::new() }
    }
}

impl Order {
    /// Returns the unit to write next, if a cycle blocks some lanes.
    pub(super) fn break_cycle(&self, catalog: &Catalog) -> Option<Choice> {
        let fronts = self.fronts_in_cycles();
        let first_commit = |(lane, _): &Place| {
            let mut pending = self.lanes[*lane].pending(self.lanes[*lane].end());
            pending.find(|(_, slot)| !matches!(slot.item, Item::Branch(..))).map(|it| (*lane, it.0))
        };
        let commits: Vec<Place> = fronts.iter().filter_map(first_commit).collect();
        // A schema change does not wait for in-doubt branches, so one of these may have to pass it.
        for (candidates, passes_commits) in [(&commits, false), (&fronts, true)] {
            for precision in [Precision::Coarse, Precision::Folded] {
                let may_pass =
                    |place: &&Place| self.may_pass(**place, passes_commits, catalog, precision);
                if let Some(place) = candidates.iter().find(may_pass) {
                    return Some(Choice::from(*place));
                }
            }
        }
        // Everything has been read, so some conflict is false: keys differ only in case, or a
        // statement ran beside its table's transactions, as an index build does.
        let is_settled = (0..self.lanes.len()).filter_map(|lane| self.front(lane)).all(|front| {
            fronts.contains(&front)
                && self.lanes[front.0].slot(front.1).round + 1 < self.ended_round
        });
        if !is_settled {
            return None;
        }
        let exact = commits.iter().find(|it| self.may_pass(**it, false, catalog, Precision::Exact));
        if let Some(place) = exact {
            return Some(Choice::from(*place));
        }
        if commits.iter().any(|commit| self.follows_incomplete_unit(*commit)) {
            return None;
        }
        // The catalog has a unique key that the table lacked at that time, for example.
        let place = *commits.iter().chain(&fronts).find(|it| self.unit(**it).is_some())?;
        Some(Choice { place, incidents: self.describe_cycle(&fronts) })
    }

    /// Whether a commit or a branch before it has parts that are still to come.
    fn follows_incomplete_unit(&self, commit: Place) -> bool {
        let is_behind = |(lane, end): Place| {
            self.lanes[lane].pending(end).any(|(number, _)| self.unit((lane, number)).is_none())
        };
        self.unit(commit).is_none_or(|places| places.into_iter().any(is_behind))
    }

    fn describe_cycle(&self, fronts: &[Place]) -> BTreeSet<String> {
        let places = fronts.iter().filter_map(|front| self.unit(*front)).flatten();
        let changes =
            places.filter_map(|place| self.item_at(place).part()).flat_map(|it| &it.changes);
        let tables = changes.map(|change| change.rows.table());
        let reason = "the order of concurrent distributed transactions is unknown";
        tables.map(|table| incident_prefix(&table.database, &table.table) + reason).collect()
    }

    fn item_at(&self, (lane, number): Place) -> &Item {
        &self.lanes[lane].slot(number).item
    }

    /// Returns the first slots of the lanes that wait, directly or not, for no incomplete unit.
    fn fronts_in_cycles(&self) -> Vec<Place> {
        let fronts = (0..self.lanes.len()).filter_map(|lane| self.front(lane));
        let mut units: Vec<_> =
            fronts.filter_map(|front| Some((front, self.unit(front)?))).collect();
        loop {
            let waiting: Vec<usize> = units.iter().map(|(front, _)| front.0).collect();
            let is_free = |(lane, number): &Place| {
                *number <= self.lanes[*lane].first || waiting.contains(lane)
            };
            units.retain(|(_, places)| places.iter().all(is_free));
            if units.len() == waiting.len() {
                return units.into_iter().map(|(front, _)| front).collect();
            }
        }
    }

    /// Whether a unit is complete, and conflicts with nothing that precedes it.
    fn may_pass(
        &self,
        place: Place,
        passes_commits: bool,
        catalog: &Catalog,
        precision: Precision,
    ) -> bool {
        let Some(places) = self.unit(place) else { return false };
        let is_barrier = matches!(self.item_at(place), Item::Barrier(_));
        let passes = |own_place: Place| {
            let own = self.item_at(if is_barrier { place } else { own_place });
            let passes_any_branch = match own {
                // A cutover waits only for the branches of the old owners.
                Item::Barrier(Barrier { action: None, .. }) => own_place == place,
                // A statement without objects, such as a routine's, waits for no transaction.
                Item::Barrier(barrier) => {
                    barrier.objects.is_empty() || precision == Precision::Exact
                }
                _ => false,
            };
            self.lanes[own_place.0].pending(own_place.1).all(|(number, earlier)| {
                let is_branch = matches!(earlier.item, Item::Branch(..));
                let earlier_place = (own_place.0, number);
                (is_branch && passes_any_branch)
                    || ((is_branch || passes_commits)
                        && !conflicts(own, &earlier.item, catalog, precision)
                        && (is_barrier
                            || !self.may_take_value_of(&places, earlier_place, catalog, precision)))
            })
        };
        places.iter().copied().all(passes)
    }

    /// Whether the transaction with the parts `own` may use a key value that the unit of `earlier`
    /// had on another shard, and so has freed.
    fn may_take_value_of(
        &self,
        own: &[Place],
        earlier: Place,
        catalog: &Catalog,
        precision: Precision,
    ) -> bool {
        if self.item_at(earlier).part().is_none() {
            return false;
        }
        let Some(others) = self.unit(earlier) else { return true };
        // If all strings were equal, no change of one would free a value.
        let precision = if precision == Precision::Coarse { Precision::Folded } else { precision };
        let part = |place: &Place| Some((place.0, self.item_at(*place).part()?));
        let own_keys = Vec::from_iter(
            own.iter().filter_map(part).map(|(lane, part)| (lane, part.keys(catalog, precision))),
        );
        others.iter().filter_map(part).any(|(other_lane, other)| {
            other.existing_keys(catalog, precision).iter().any(|value| {
                let mut users = own_keys.iter().filter(|(_, keys)| keys.contains(value)).peekable();
                // A shard's own binlog orders two changes of one value there.
                users.peek().is_some() && users.all(|(lane, _)| *lane != other_lane)
            })
        })
    }
}

fn conflicts(one: &Item, other: &Item, catalog: &Catalog, precision: Precision) -> bool {
    match (one, other) {
        (Item::Barrier(_), Item::Barrier(_)) => true,
        (Item::Barrier(barrier), item) | (item, Item::Barrier(barrier)) => {
            item.part().is_some_and(|part| covers(barrier, part))
        }
        _ => one.part().zip(other.part()).is_some_and(|(one, other)| {
            !one.keys(catalog, precision).is_disjoint(other.keys(catalog, precision))
        }),
    }
}

fn covers(barrier: &Barrier, part: &Part) -> bool {
    part.changes.iter().map(|change| change.rows.table()).any(|table| {
        let table = SchemaObject::Table(table.database.to_string(), table.table.to_string());
        barrier.objects.is_empty() || barrier.objects.iter().any(|object| object.overlaps(&table))
    })
}
