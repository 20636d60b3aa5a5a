//! Duplicate detection for SELECT DISTINCT and for DISTINCT aggregates.

use crate::{
    Budget, MergeError,
    key::{Comparison, KeyPart, key_of, push_identity},
    layout::Layout,
    row::Row,
};
use foldhash::fast::RandomState;
use shardline_router::plan::SortColumn;
use smallvec::SmallVec;
use std::collections::HashSet;

/// Peak bytes per hash table entry, excluding a long key. While the table doubles, it has more than
/// 3 slots per entry.
pub(crate) const ENTRY_BYTES: usize = 128;

/// A byte encoding that is equal exactly when the values compare equal. One number or a short
/// string is stored inline.
pub(crate) type Identity = SmallVec<u8, 24>;

/// The rows that DISTINCT has seen.
#[derive(Debug)]
pub(crate) struct Distinct {
    keys: Vec<Comparison>,
    seen: HashSet<Identity, RandomState>,
    scratch: Vec<u8>,
}

impl Distinct {
    pub(crate) fn new(keys: Vec<Comparison>) -> Self {
        Distinct { keys, seen: HashSet::default(), scratch: Vec::new() }
    }

    /// Records the row and returns whether no equal row came before.
    pub(crate) fn is_new(
        &mut self,
        layout: &Layout,
        row: &Row,
        budget: &mut Budget,
    ) -> Result<bool, MergeError> {
        let key = key_of(&self.keys, layout, row)?;
        self.scratch.clear();
        for part in &key {
            push_identity(&mut self.scratch, row, part);
        }
        insert(&mut self.seen, &self.scratch, budget)
    }
}

fn insert(
    seen: &mut HashSet<Identity, RandomState>,
    identity: &[u8],
    budget: &mut Budget,
) -> Result<bool, MergeError> {
    if seen.contains(identity) {
        return Ok(false);
    }
    let key = Identity::from(identity);
    budget.keep_row(ENTRY_BYTES + if key.spilled() { identity.len() } else { 0 })?;
    seen.insert(key);
    Ok(true)
}

/// The values that DISTINCT aggregates have counted, for all groups.
#[derive(Debug, Default)]
pub(crate) struct ValueSets {
    sets: Vec<Set>,
    seen: HashSet<Identity, RandomState>,
    scratch: Vec<u8>,
    new: Vec<bool>,
}

/// The values of one or more aggregates with the same arguments.
#[derive(Debug)]
struct Set {
    columns: Vec<SortColumn>,
    keys: Vec<Comparison>,
}

impl ValueSets {
    /// Returns the index of the value set for these columns, creating it if needed.
    pub(crate) fn of(
        &mut self,
        layout: &Layout,
        columns: &[SortColumn],
    ) -> Result<usize, MergeError> {
        if let Some(number) = self.sets.iter().position(|set| set.columns == columns) {
            return Ok(number);
        }
        let keys = columns.iter().map(|column| Comparison::of_column(layout, column));
        let keys = keys.collect::<Result<_, _>>()?;
        self.sets.push(Set { columns: columns.to_vec(), keys });
        Ok(self.sets.len() - 1)
    }

    /// Adds `row` to the sets of the group at index `place`, and returns for each set whether the
    /// value is new. Values that contain a NULL are ignored.
    pub(crate) fn add(
        &mut self,
        layout: &Layout,
        place: usize,
        row: &Row,
        budget: &mut Budget,
    ) -> Result<&[bool], MergeError> {
        self.new.clear();
        for (number, set) in self.sets.iter().enumerate() {
            let key = key_of(&set.keys, layout, row)?;
            if key.iter().any(|part| matches!(part, KeyPart::Null)) {
                self.new.push(false);
                continue;
            }
            self.scratch.clear();
            push_number(&mut self.scratch, place);
            push_number(&mut self.scratch, number);
            for part in &key {
                push_identity(&mut self.scratch, row, part);
            }
            self.new.push(insert(&mut self.seen, &self.scratch, budget)?);
        }
        Ok(&self.new)
    }
}

/// Appends a varint (7 bits per byte), which is short for small numbers and prefix-free.
fn push_number(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}
