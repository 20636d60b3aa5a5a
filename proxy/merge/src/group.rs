//! Merges the shards' partial GROUP BY results by hash aggregation.

use crate::{
    Budget, MergeError, SORTED_BYTES,
    aggregate::{Accumulator, Aggregate},
    distinct::{ENTRY_BYTES, Identity, ValueSets},
    key::{Comparison, key_of, push_identity},
    layout::Layout,
    row::{Row, encode},
};
use shardline_router::plan::Grouping;
use std::collections::HashMap;

/// The groups so far, in the order of their first rows.
#[derive(Debug)]
pub(crate) struct Groups {
    keys: Vec<Comparison>,
    aggregates: Vec<Aggregate>,
    /// Indexes of the visible columns that are not aggregates.
    plain: Vec<usize>,
    sets: ValueSets,
    one_row: bool,
    places: HashMap<Identity, usize, foldhash::fast::RandomState>,
    #[expect(
        clippy::vec_box,
        reason = "boxing avoids doubling the memory of all groups on growth"
    )]
    groups: Vec<Box<Group>>,
    scratch: Vec<u8>,
}

#[derive(Debug)]
struct Group {
    /// The row that supplies the non-aggregate columns.
    row: Row,
    states: Box<[Accumulator]>,
}

impl Groups {
    pub(crate) fn new(layout: &Layout, grouping: &Grouping) -> Result<Self, MergeError> {
        let keys = grouping.keys.iter().map(|key| Comparison::of_column(layout, key));
        let mut sets = ValueSets::default();
        let aggregates = grouping.aggregates.iter();
        let aggregates = aggregates.map(|column| Aggregate::new(layout, column, &mut sets));
        let aggregates: Vec<_> = aggregates.collect::<Result<_, _>>()?;
        let is_plain = |column: &usize| !aggregates.iter().any(|filled| filled.column == *column);
        Ok(Groups {
            keys: keys.collect::<Result<_, _>>()?,
            plain: (0..layout.visible).filter(is_plain).collect(),
            aggregates,
            sets,
            one_row: grouping.one_row,
            places: HashMap::default(),
            groups: Vec::new(),
            scratch: Vec::new(),
        })
    }

    /// Add a shard's row.
    pub(crate) fn add(
        &mut self,
        layout: &Layout,
        row: Row,
        budget: &mut Budget,
    ) -> Result<(), MergeError> {
        let key = key_of(&self.keys, layout, &row)?;
        self.scratch.clear();
        for part in &key {
            push_identity(&mut self.scratch, &row, part);
        }
        let place = match self.places.get(self.scratch.as_slice()) {
            Some(place) => *place,
            None => {
                let states_bytes = self.aggregates.len() * size_of::<Accumulator>();
                let kept = self.scratch.len() + ENTRY_BYTES + row.memory() + states_bytes;
                budget.keep_row(kept + SORTED_BYTES)?;
                self.places.insert(Identity::from(&self.scratch[..]), self.groups.len());
                let states = self.aggregates.iter().map(Aggregate::start).collect();
                self.groups.push(Box::new(Group { row: row.clone().detached(), states }));
                self.groups.len() - 1
            }
        };
        let new = self.sets.add(layout, place, &row, budget)?;
        let group = &mut self.groups[place];
        for (aggregate, state) in self.aggregates.iter().zip(&mut group.states) {
            budget.keep_bytes(aggregate.add(layout, state, &row, new)?)?;
        }
        // Without GROUP BY, a shard with no rows returns NULL for non-aggregate columns. Prefer any
        // other shard's values.
        let all_null = |row: &Row| self.plain.iter().all(|column| row.field(*column).is_none());
        if self.keys.is_empty() && all_null(&group.row) && !all_null(&row) {
            group.row = row.detached();
        }
        Ok(())
    }

    /// Returns the final groups as rows, including hidden columns.
    pub(crate) fn finish(mut self, layout: &Layout) -> Result<Vec<Row>, MergeError> {
        if self.one_row && self.groups.is_empty() {
            let nothing = encode(layout, std::iter::repeat_n(None, layout.columns.len()));
            let states = self.aggregates.iter().map(Aggregate::start).collect();
            self.groups.push(Box::new(Group { row: Row::parse(nothing, layout)?, states }));
        }
        drop((self.places, self.sets));
        let mut rows = Vec::with_capacity(self.groups.len());
        for group in self.groups {
            let mut filled = Vec::with_capacity(self.aggregates.len());
            for (aggregate, state) in self.aggregates.iter().zip(group.states) {
                filled.push((aggregate.column, aggregate.finish(layout, state)?));
            }
            let values = (0..layout.columns.len()).map(|column| {
                match filled.iter().find(|(aggregate, _)| *aggregate == column) {
                    Some((_, value)) => value.as_deref(),
                    None => group.row.value(column),
                }
            });
            rows.push(Row::parse(encode(layout, values), layout)?);
        }
        Ok(rows)
    }
}
