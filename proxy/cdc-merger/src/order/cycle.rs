//! Chooses the unit that goes first when lanes wait for each other.
//!
//! The order of the real commits has no cycle, and in it a branch takes effect with its decision.
//! Whatever committed on the branch's shard in between could not touch the branch's rows. So some
//! lane's first commit is preceded only by branches with which it shares no key value.

use super::{
    Order, Place,
    lane::{Item, Part},
};
use crate::keys::Precision;
use shardline_cdc::mark::Barrier;
use shardline_model::{catalog::Catalog, schema::SchemaObject};

impl Order {
    /// Returns a slot of the unit to write next, if a cycle blocks some lanes.
    pub(super) fn break_cycle(&self, catalog: &Catalog) -> Option<Place> {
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
                    return Some(*place);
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
        exact
            .or_else(|| commits.iter().chain(&fronts).find(|it| self.unit(**it).is_some()))
            .copied()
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
        let item = |(lane, number): Place| &self.lanes[lane].slot(number).item;
        let passes = |own_place: Place| {
            let own =
                if matches!(item(place), Item::Barrier(_)) { item(place) } else { item(own_place) };
            let passes_any_branch = match own {
                // A cutover waits only for the branches of the old owners.
                Item::Barrier(Barrier { action: None, .. }) => own_place == place,
                // A statement without objects, such as a routine's, waits for no transaction.
                Item::Barrier(barrier) => {
                    barrier.objects.is_empty() || precision == Precision::Exact
                }
                _ => false,
            };
            self.lanes[own_place.0].pending(own_place.1).all(|(_, earlier)| {
                let is_branch = matches!(earlier.item, Item::Branch(..));
                (is_branch && passes_any_branch)
                    || ((is_branch || passes_commits)
                        && !conflicts(own, &earlier.item, catalog, precision))
            })
        };
        self.unit(place).is_some_and(|places| places.into_iter().all(passes))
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
