//! Reduces the row changes of many transactions to a few statements. No I/O.
//!
//! With foreign keys unchecked, only the last state of each row matters. The binlog does not have the rows
//! that a cascade changes, so that runs in its place, unless [`Orphans`] can defer it.

use super::orphans::Orphans;
use crate::{
    job::{Name, Position},
    row_text::RowText,
    shape::{Shape, UNLOGGED},
    writer::{Destination, RowLists, Step},
};
use shardline_model::id::ShardId;
use shardline_replicate::{change_set::ChangeSet, key::Key};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The size at which a batch is written.
const BYTES_MAX: usize = 8 << 20;
const ROWS_MAX: usize = 20_000;

/// Whether this many row changes and bytes fill a batch.
pub(super) fn is_full(rows: usize, bytes: usize) -> bool {
    rows >= ROWS_MAX || bytes >= BYTES_MAX
}

/// A row change as literals.
pub(super) struct RowChange {
    pub(super) shape: Arc<Shape>,
    pub(super) before: Option<RowText>,
    pub(super) after: Option<RowText>,
    /// Whether the origin applied the referential actions, and did not log them.
    pub(super) cascades: bool,
}

impl RowChange {
    /// Whether it may have changed child rows that the binlog omits.
    fn has_cascade(&self) -> bool {
        self.cascades
            && match (&self.before, &self.after) {
                (Some(_), None) => self.shape.deletes_cascade,
                (Some(before), Some(after)) => {
                    self.shape.cascading.iter().any(|at| before.value(*at) != after.value(*at))
                }
                (None, _) => false,
            }
    }

    /// The `AUTO_INCREMENT` values before and after it.
    fn ids(&self) -> [Option<u64>; 2] {
        let id = |row: &RowText| str::from_utf8(row.value(self.shape.counter?)).ok()?.parse().ok();
        [&self.before, &self.after].map(|row| row.as_ref().and_then(id))
    }

    /// Whether the binlog omits a value that tells in which time zone the row was written.
    pub(super) fn lacks_generated_values(&self) -> bool {
        let mut generated = self.shape.written..self.shape.columns.len();
        self.after.as_ref().is_some_and(|row| generated.any(|at| row.value(at) == UNLOGGED))
    }
}

type Tables = BTreeMap<Name, (Arc<Shape>, ChangeSet<RowText>)>;
/// Sequences of steps that may run concurrently.
type Phase = Vec<Vec<Step>>;

/// The changes of consecutive transactions.
#[derive(Default)]
pub(super) struct Batch {
    /// The changes that are not reduced yet.
    pub(super) changes: Vec<RowChange>,
    /// The position of their last transaction.
    pub(super) last: Position,
    /// Changes, each with the cascades that follow them.
    cascades: Vec<(Tables, Vec<Step>)>,
    open: Tables,
    orphans: Orphans,
    /// The positions of the first and the last transaction with a cascade.
    pub(super) cascaded: Option<(Position, Position)>,
    pub(super) tables: BTreeSet<Name>,
    /// The sequences that the origin has advanced.
    pub(super) sequences: BTreeSet<Name>,
    pub(super) rows: usize,
    pub(super) bytes: usize,
}

impl Batch {
    /// Adds the changes of the transaction at `at`.
    pub(super) fn add_transaction(&mut self, changes: Vec<RowChange>, at: &Position) {
        self.rows += changes.len();
        if changes.iter().any(RowChange::has_cascade) {
            let first = self.cascaded.take().map_or_else(|| at.clone(), |it| it.0);
            self.cascaded = Some((first, at.clone()));
        }
        self.bytes +=
            changes.iter().flat_map(|it| &it.after).map(|it| it.text().len()).sum::<usize>();
        self.changes.extend(changes);
        self.last = at.clone();
    }

    pub(super) fn is_full(&self) -> bool {
        is_full(self.rows, self.bytes)
    }

    /// About the size of its changes in a binlog.
    pub(super) fn logged_bytes(&self) -> usize {
        let images = self.changes.iter().flat_map(|it| [&it.before, &it.after]).flatten();
        images.map(|it| it.text().len()).sum()
    }

    pub(super) fn has_nontransactional_changes(&self) -> bool {
        !self.sequences.is_empty() || self.changes.iter().any(|it| it.shape.autocommits)
    }

    fn reduce(&mut self) {
        let changes = std::mem::take(&mut self.changes);
        let removals = removals_of_highest_ids(&changes);
        for (at, change) in changes.into_iter().enumerate() {
            // That row must be written, so that it advances the target's counter.
            if removals.contains(&at) {
                self.close(None);
            }
            self.add(change);
        }
    }

    fn add(&mut self, change: RowChange) {
        let (cascades, RowChange { shape, before, after, .. }) = (change.has_cascade(), change);
        let old = before.as_ref().map(|row| row.key(&shape.identity));
        if after.as_ref().is_some_and(|row| self.orphans.may_include(&shape, row)) {
            self.close(None);
        }
        match (&before, &after, &old) {
            (Some(row), None, Some(old)) if cascades && !self.orphans.add(&shape, row) => {
                let last = self.cascades.last_mut().and_then(|(_, steps)| steps.last_mut());
                match last.filter(|_| self.open.is_empty() && self.orphans.is_empty()) {
                    Some(Step::CascadingDelete(last, keys)) if last.name == shape.name => {
                        keys.push(old.clone());
                    }
                    _ => self.close(Some(Step::CascadingDelete(shape, vec![old.clone()]))),
                }
                return;
            }
            (Some(before), Some(after), Some(old)) if cascades => {
                self.close(Some(Step::CascadingUpdate(shape.update(old, after))));
                // The update has changed only some columns, so the row may be under a third identity.
                let moved = shape.identity.iter().flat_map(|at| {
                    if shape.cascading.contains(at) { after } else { before }.key(&[*at])
                });
                self.rows_of(&shape).delete(moved.collect());
            }
            _ => {}
        }
        let new = after.as_ref().map(|row| row.key(&shape.identity));
        let rows = self.rows_of(&shape);
        if let Some(old) = old.filter(|old| new.as_ref() != Some(old) || shape.reinserts) {
            rows.delete(old);
        }
        if let Some((new, after)) = new.zip(after) {
            rows.write(new, after, before.is_none());
        }
    }

    fn close(&mut self, cascade: Option<Step>) {
        let mut steps = std::mem::take(&mut self.orphans).steps();
        steps.extend(cascade);
        self.cascades.push((std::mem::take(&mut self.open), steps));
    }

    fn rows_of(&mut self, shape: &Arc<Shape>) -> &mut ChangeSet<RowText> {
        if !self.open.contains_key(&shape.name) {
            self.open.insert(shape.name.clone(), (shape.clone(), ChangeSet::default()));
        }
        &mut self.open.get_mut(&shape.name).expect("it was just inserted").1
    }

    /// Returns the phases in which to write the batch, one after the other.
    pub(super) fn phases(mut self, destination: impl Fn(&Shape) -> Destination) -> Vec<Phase> {
        self.reduce();
        self.close(None);
        let mut phases = Vec::new();
        for (before, cascade) in self.cascades {
            phases.extend(split(before, &destination));
            phases.push(vec![cascade]);
        }
        phases
    }
}

/// Returns the index of each change that removes the highest id which these changes write to its table.
fn removals_of_highest_ids(changes: &[RowChange]) -> BTreeSet<usize> {
    let mut highest = BTreeMap::<&Name, (u64, Option<usize>)>::new();
    for (at, change) in changes.iter().enumerate() {
        let [before, after] = change.ids();
        if before == after {
            continue;
        }
        let (id, removal) = highest.entry(&change.shape.name).or_default();
        match after.filter(|after| after > id) {
            Some(after) => (*id, *removal) = (after, None),
            None if before == Some(*id) => *removal = removal.or(Some(at)),
            None => {}
        }
    }
    highest.into_values().filter_map(|(_, removal)| removal).collect()
}

/// Divides changes among the shards. Deletes come first, as they free unique values.
fn split(tables: Tables, destination: impl Fn(&Shape) -> Destination) -> Vec<Phase> {
    let [mut deletes, mut writes]: [BTreeMap<Option<ShardId>, Vec<Step>>; 2] = Default::default();
    for (shape, mut changes) in tables.into_values() {
        if !shape.reinserts {
            changes.merge_rewrites();
        }
        let destination = destination(&shape);
        let mut deleted = BTreeMap::<_, Vec<Key>>::new();
        for key in changes.deleted() {
            let literal =
                |at| Some(key[shape.identity.iter().position(|it| *it == at)?].as_bytes());
            deleted.entry(destination.shard(literal)).or_default().push(key.clone());
        }
        for (shard, keys) in deleted {
            deletes.entry(shard).or_default().push(Step::Delete(shape.clone(), keys));
        }

        for (is_new, step) in [(false, Step::Replace as fn(_, _) -> _), (true, Step::Insert)] {
            let mut lists = RowLists::default();
            changes.written_where(is_new).for_each(|row| lists.push(&destination, row));
            for (shard, lists) in lists.0 {
                writes
                    .entry(shard)
                    .or_default()
                    .extend(lists.into_iter().map(|it| step(shape.clone(), it)));
            }
        }
    }
    let phases = [deletes, writes]
        .map(|mut steps| [Vec::from_iter(steps.remove(&None)), steps.into_values().collect()]);
    phases.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shape::tests::shape;

    /// Each change is the rows before and after it, with digits as values.
    fn steps(shape: Shape, changes: &[(&str, &str)]) -> Vec<String> {
        let (shape, mut batch) = (Arc::new(shape), Batch::default());
        let row = |digits: &str| {
            let mut row = RowText::default();
            digits.bytes().for_each(|digit| row.push(|out| out.push(digit)));
            (!digits.is_empty()).then_some(row)
        };
        for (before, after) in changes {
            let shape = shape.clone();
            let change =
                RowChange { shape, before: row(before), after: row(after), cascades: true };
            batch.add_transaction(vec![change], &Position::default());
        }
        let show = |step: Step| match step {
            Step::Delete(_, keys) => ("delete", keys.concat().join(",").into_bytes()),
            Step::CascadingDelete(_, keys) => ("cascade", keys.concat().join(",").into_bytes()),
            Step::DeleteOrphans(sql) => ("orphans", sql.into_bytes()),
            Step::Replace(_, rows) => ("replace", rows),
            Step::Insert(_, rows) => ("insert", rows),
            Step::CascadingUpdate(sql) => ("cascade", sql),
        };
        let steps =
            batch.phases(|_| Destination::Unknown).into_iter().flatten().flatten().map(show);
        steps.map(|(verb, text)| format!("{verb} {}", String::from_utf8(text).unwrap())).collect()
    }

    #[test]
    fn only_the_last_state_of_a_row_is_written() {
        let changes = [("", "100"), ("100", "101"), ("200", "300"), ("400", ""), ("", "401")];
        assert_eq!(
            steps(shape(&["a"]).unwrap(), &changes),
            ["delete 2", "replace (3,0,0),(4,0,1)", "insert (1,0,1)"]
        );
    }

    #[test]
    fn the_row_with_the_highest_id_is_written_even_if_it_is_deleted() {
        let mut queue = shape(&["a"]).unwrap();
        queue.counter = Some(0);
        let changes = [("", "100"), ("100", ""), ("", "200"), ("200", "")];
        assert_eq!(steps(queue, &changes), ["delete 1", "insert (2,0,0)", "delete 2"]);
    }

    #[test]
    fn orphans_are_deleted_together_until_a_parent_key_returns() {
        let mut table = shape(&["a"]).unwrap();
        let (child, columns) = (table.name.clone(), vec!["b".to_owned()]);
        table.leaf_cascades =
            Some(vec![crate::shape::LeafCascade { child, columns, referenced: vec![0] }]);
        table.deletes_cascade = true;
        assert_eq!(
            steps(table, &[("100", ""), ("", "520"), ("200", ""), ("", "610")]),
            [
                "delete 1,2",
                "insert (5,2,0)",
                "orphans DELETE FROM `d`.`t` WHERE `b` IN (1, 2)",
                "insert (6,1,0)"
            ]
        );
    }

    #[test]
    fn a_cascade_keeps_its_place() {
        let mut parent = shape(&["a"]).unwrap();
        parent.deletes_cascade = true;
        assert_eq!(
            steps(parent, &[("", "100"), ("100", ""), ("200", ""), ("", "101")]),
            ["insert (1,0,0)", "cascade 1,2", "insert (1,0,1)"]
        );
    }
}
