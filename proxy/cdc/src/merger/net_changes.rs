//! Replaces a transaction's changes of one table by their net effect, if a replica would otherwise meet a
//! duplicate key. The table is valid before and after the transaction, so it is always safe to remove
//! the old rows first and to add the new ones last. No I/O.

use crate::merger::{
    entry::Change,
    keys::{Precision, TableKeys},
};
use foldhash::{HashMap, HashSet};
use shardline_binlog::{
    DecodeError,
    rows::{EncodedChange, EncodedImage},
};
use shardline_model::catalog::Catalog;

/// The key values that one change frees and takes.
#[derive(Debug, Default)]
struct KeyChange {
    frees: Vec<u64>,
    takes: Vec<u64>,
}

impl KeyChange {
    fn of(change: &EncodedChange, keys: &TableKeys<'_>, precision: Precision) -> Self {
        let only = |own: &Option<EncodedImage>, other: &Option<EncodedImage>| {
            let other = other.as_ref().map(|it| &it.row);
            own.as_ref().map(|it| keys.differing(&it.row, other, precision)).unwrap_or_default()
        };
        let EncodedChange { before, after } = change;
        Self { frees: only(before, after), takes: only(after, before) }
    }
}

/// One change of one row.
struct RowChange<'c> {
    event: &'c Change,
    /// The same for all changes of a row. Rows are numbered in the order of their first changes.
    row: usize,
    images: EncodedChange,
}

/// Returns the net changes of a table, unless a replica can apply the shards' `parts` one after another.
pub(crate) fn if_needed(
    parts: &[Vec<&Change>],
    catalog: &Catalog,
) -> Result<Option<Vec<Change>>, DecodeError> {
    let Some(sample) = parts.iter().flatten().next() else { return Ok(None) };
    let keys = TableKeys::new(sample.rows.table(), catalog);
    let changes = row_changes(parts, &keys)?;
    let mut images = changes.iter().flat_map(|it| it.images.before.iter().chain(&it.images.after));
    let precision =
        if images.all(|it| keys.is_ascii(&it.row)) { Precision::Folded } else { Precision::Coarse };
    let key_change = |it: &RowChange<'_>| KeyChange::of(&it.images, &keys, precision);
    if !takes_held_value(changes.iter().map(|it| (it.row, key_change(it)))) {
        return Ok(None);
    }

    let mut rows: Vec<RowChange<'_>> = Vec::new();
    for change in changes {
        match rows.get_mut(change.row) {
            Some(first) => first.images.after = change.images.after,
            None => rows.push(change),
        }
    }
    let (mut rows, deleted): (Vec<_>, Vec<_>) =
        rows.into_iter().partition(|it| it.images.after.is_some());
    let mut inserted = Vec::from_iter(rows.extract_if(.., |it| it.images.before.is_none()));

    let mut ordered = deleted;
    let turns = order_updates(&Vec::from_iter(rows.iter().map(key_change)));
    let mut updated = Vec::from_iter(rows.into_iter().map(Some));
    for Turn { update, is_split } in turns {
        let Some(mut change) = updated[update].take() else { continue };
        if is_split {
            let images = EncodedChange { before: None, after: change.images.after.take() };
            inserted.push(RowChange { images, event: change.event, row: change.row });
        }
        ordered.push(change);
    }
    ordered.append(&mut inserted);

    let encode = |RowChange { event, images, .. }: RowChange<'_>| {
        Some(Change { rows: event.rows.with_change(images)?, ..event.clone() })
    };
    Ok(Some(ordered.into_iter().filter_map(encode).collect()))
}

/// Splits the events into their rows, and follows each row through the changes on its shard.
fn row_changes<'c>(
    parts: &[Vec<&'c Change>],
    keys: &TableKeys<'_>,
) -> Result<Vec<RowChange<'c>>, DecodeError> {
    let (mut changes, mut rows) = (Vec::new(), 0);
    for part in parts {
        let mut written = HashMap::default();
        for event in part {
            for images in event.rows.split()? {
                let known =
                    images.before.as_ref().and_then(|it| written.remove(&keys.identity(&it.row)));
                let row = known.unwrap_or(rows);
                rows += usize::from(known.is_none());
                written.extend(images.after.as_ref().map(|it| (keys.identity(&it.row), row)));
                changes.push(RowChange { event, row, images });
            }
        }
    }
    Ok(changes)
}

/// Whether a row takes a value that another one frees only later.
fn takes_held_value(changes: impl Iterator<Item = (usize, KeyChange)>) -> bool {
    let mut takers: HashMap<u64, HashSet<usize>> = HashMap::default();
    for (row, change) in changes {
        for value in change.frees {
            let Some(rows) = takers.get_mut(&value) else { continue };
            rows.remove(&row);
            if !rows.is_empty() {
                return true;
            }
        }
        for value in change.takes {
            takers.entry(value).or_default().insert(row);
        }
    }
    false
}

/// An update's place in the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Turn {
    update: usize,
    /// Whether only its old row is deleted here, and the new one inserted after all updates.
    is_split: bool,
}

/// Orders updates of different rows so that each value is freed before it is taken. One update of each
/// cycle is split.
fn order_updates(updates: &[KeyChange]) -> Vec<Turn> {
    let (mut holders, mut takers) =
        (HashMap::<u64, usize>::default(), HashMap::<u64, Vec<usize>>::default());
    for (at, update) in updates.iter().enumerate() {
        update.frees.iter().for_each(|value| *holders.entry(*value).or_default() += 1);
        update.takes.iter().for_each(|value| takers.entry(*value).or_default().push(at));
    }

    let (mut turns, mut is_done) = (Vec::new(), vec![false; updates.len()]);
    let mut candidates = Vec::from_iter((0..updates.len()).rev());
    let mut blocked = 0..updates.len();
    loop {
        let is_ready = |at: usize| {
            let KeyChange { frees, takes } = &updates[at];
            let is_free = |value| {
                holders.get(value).is_none_or(|it| *it == usize::from(frees.contains(value)))
            };
            !is_done[at] && takes.iter().all(is_free)
        };
        let turn = match candidates.pop() {
            Some(update) if is_ready(update) => Turn { update, is_split: false },
            Some(_) => continue,
            None => match blocked.find(|at| !is_done[*at]) {
                Some(update) => Turn { update, is_split: true },
                None => return turns,
            },
        };
        is_done[turn.update] = true;
        turns.push(turn);

        for value in &updates[turn.update].frees {
            let left = holders.entry(*value).or_insert(1);
            *left -= 1;
            if *left <= 1 {
                candidates.extend(takers.get(value).into_iter().flatten());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update((old, new): (u64, u64)) -> KeyChange {
        KeyChange { frees: vec![old], takes: vec![new] }
    }

    /// Each update's index, negative if it is split. They are numbered from 1.
    fn ordered(updates: &[(u64, u64)]) -> Vec<isize> {
        let turns = order_updates(&Vec::from_iter(updates.iter().copied().map(update)));
        let number = |it: &Turn| (it.update as isize + 1) * if it.is_split { -1 } else { 1 };
        turns.iter().map(number).collect()
    }

    #[test]
    fn shift_is_reversed_and_only_a_cycle_is_split() {
        assert_eq!(ordered(&[(1, 2), (2, 3), (3, 4)]), [3, 2, 1]);
        assert_eq!(ordered(&[(2, 1), (3, 2), (7, 7)]), [1, 2, 3]);
        assert_eq!(ordered(&[(1, 2), (2, 3), (3, 1), (8, 9)]), [4, -1, 3, 2]);
        // All strings may count as equal.
        assert_eq!(ordered(&[(5, 5), (5, 5), (5, 5)]), [-1, -2, 3]);
    }

    #[test]
    fn only_another_rows_later_release_is_a_conflict() {
        let conflicts = |changes: &[(usize, (u64, u64))]| {
            takes_held_value(changes.iter().map(|(row, values)| (*row, update(*values))))
        };
        assert!(conflicts(&[(0, (1, 2)), (1, (2, 3))]));
        assert!(conflicts(&[(0, (1, 5)), (1, (2, 5)), (1, (5, 6))]));
        assert!(!conflicts(&[(1, (2, 3)), (0, (1, 2))]));
        assert!(!conflicts(&[(0, (1, 2)), (0, (2, 3))]));
    }
}
