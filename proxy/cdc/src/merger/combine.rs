//! Combines the shards' parts of a distributed transaction into one list of changes. No I/O.

use crate::merger::{
    entry::Change,
    keys::{Precision, TableKeys},
};
use foldhash::{HashMap, HashSet};
use shardline_binlog::{ChangeKind, DecodeError, Row};
use shardline_model::{
    catalog::{Catalog, TableKind},
    id::ShardId,
};
use std::collections::VecDeque;

/// Returns the changes in an order in which one server can apply them.
pub(crate) fn combine(
    mut parts: Vec<Vec<Change>>,
    catalog: &Catalog,
) -> Result<Vec<Change>, DecodeError> {
    for later in 1..parts.len() {
        let (earlier, rest) = parts.split_at_mut(later);
        drop_copies(earlier, &mut rest[0]);
    }
    match may_share_values(&parts) {
        true => interleave(parts, catalog),
        false => Ok(parts.into_iter().flatten().collect()),
    }
}

/// Removes a part's changes of broadcast tables that an earlier part has too. Only copies of a table
/// can have the same change on two shards. The catalog cannot tell: the table may be resharded by now.
fn drop_copies(earlier: &[Vec<Change>], part: &mut Vec<Change>) {
    let mut tables: Vec<(Change, bool)> = Vec::new();
    part.retain(|change| {
        if let Some((_, is_copy)) = tables.iter().find(|(first, _)| first.is_of_same_table(change))
        {
            return !is_copy;
        }
        let is_alike =
            |it: &&Change| it.is_of_same_table(change) && it.rows.change() == change.rows.change();
        let mut alike = earlier.iter().flatten().filter(is_alike).peekable();
        let first = alike.peek().and_then(|_| change.rows.clone().next()?.ok());
        let is_copy = first.is_some_and(|first| {
            alike.flat_map(|it| it.rows.clone().flatten()).any(|it| it == first)
        });
        tables.push((change.clone(), is_copy));
        !is_copy
    });
}

/// Removes the changes of broadcast tables, unless they are the first shard's. This is for engines
/// without transactions, whose copies no distributed transaction links. They cannot be resharded.
pub(crate) fn drop_unlinked_copies(changes: &mut Vec<Change>, shard: ShardId, catalog: &Catalog) {
    let is_serving = |id: &&ShardId| !catalog.is_joining(**id) && !catalog.is_compute_node(**id);
    if catalog.shards.keys().find(is_serving) == Some(&shard) {
        return;
    }
    changes.retain(|change| {
        let logged = change.rows.table();
        let table = catalog.table(&logged.database, &logged.table);
        table.is_none_or(|it| it.kind != TableKind::Broadcast)
    });
}

/// Whether one part may free a key value that another part takes.
fn may_share_values(parts: &[Vec<Change>]) -> bool {
    let mut tables: HashMap<(&str, &str), (usize, bool, [bool; 2])> = HashMap::default();
    for (at, part) in parts.iter().enumerate().filter(|_| parts.len() > 1) {
        for change in part {
            let table = change.rows.table();
            let (first, is_shared, [frees, takes]) =
                tables.entry((&table.database, &table.table)).or_insert((at, false, [false; 2]));
            *is_shared |= *first != at;
            *frees |= change.rows.change() != ChangeKind::Insert;
            *takes |= change.rows.change() != ChangeKind::Delete;
        }
    }
    tables.values().any(|(_, is_shared, [frees, takes])| *is_shared && *frees && *takes)
}

/// The key values that one row change frees and takes.
#[derive(Debug, Default)]
struct Step {
    frees: Vec<u64>,
    takes: Vec<u64>,
}

fn steps(part: &[Change], catalog: &Catalog) -> Result<VecDeque<Step>, DecodeError> {
    let mut steps = VecDeque::new();
    for change in part {
        let keys = TableKeys::new(change.rows.table(), catalog);
        let hashes = |row: Option<Row>| {
            row.map(|row| keys.hashes(&row, Precision::Folded).collect::<Vec<_>>())
        };
        for images in change.rows.clone() {
            let images = images?;
            let [before, after] =
                [images.before, images.after].map(|it| hashes(it).unwrap_or_default());
            let only = |own: &[u64], other: &[u64]| {
                own.iter().copied().filter(|it| !other.contains(it)).collect()
            };
            steps.push_back(Step { frees: only(&before, &after), takes: only(&after, &before) });
        }
    }
    Ok(steps)
}

/// Orders the rows so that a key value is freed on one shard before it is taken on another, as when
/// an UPDATE changes a shard key.
fn interleave(parts: Vec<Vec<Change>>, catalog: &Catalog) -> Result<Vec<Change>, DecodeError> {
    let steps = parts.iter().map(|part| steps(part, catalog)).collect::<Result<_, _>>()?;
    let order = schedule(steps);
    if order.is_sorted() {
        return Ok(parts.into_iter().flatten().collect());
    }
    let mut rows = Vec::new();
    for part in parts {
        let mut single = VecDeque::new();
        for change in part {
            let split = change.rows.split()?.into_iter();
            single.extend(split.map(|(_, rows)| Change { rows, ..change.clone() }));
        }
        rows.push(single);
    }
    Ok(order.into_iter().filter_map(|part| rows[part].pop_front()).collect())
}

/// Returns the part of each step, in the order in which to apply them.
fn schedule(mut parts: Vec<VecDeque<Step>>) -> Vec<usize> {
    // How many steps on a value remain in each part, and in all.
    let (mut own, mut all) =
        (HashMap::<(usize, u64), usize>::default(), HashMap::<u64, usize>::default());
    let mut held = HashSet::default();
    for (at, step) in
        parts.iter().enumerate().flat_map(|(at, it)| it.iter().map(move |it| (at, it)))
    {
        held.extend(step.frees.iter().filter(|value| !own.contains_key(&(at, **value))));
        for value in step.frees.iter().chain(&step.takes) {
            *own.entry((at, *value)).or_default() += 1;
            *all.entry(*value).or_default() += 1;
        }
    }
    let mut order = Vec::new();
    loop {
        // A part that keeps a value must take it last.
        let is_free = |at: usize, value: &u64| {
            !held.contains(value) && (own[&(at, *value)] > 1 || all[value] == 1)
        };
        let mut open = (0..parts.len()).filter(|at| !parts[*at].is_empty());
        let ready = open.clone().find(|at| parts[*at][0].takes.iter().all(|it| is_free(*at, it)));
        let Some(at) = ready.or_else(|| open.next()) else { return order };
        let step = parts[at].pop_front().unwrap_or_default();
        for value in step.frees.iter().chain(&step.takes) {
            own.entry((at, *value)).and_modify(|count| *count -= 1);
            all.entry(*value).and_modify(|count| *count -= 1);
            held.remove(value);
        }
        held.extend(step.takes);
        order.push(at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step is `+` or `-` and a digit.
    fn scheduled(parts: &[&str]) -> Vec<usize> {
        let step = |text: &str| match (text.starts_with('+'), vec![u64::from(text.as_bytes()[1])]) {
            (true, takes) => Step { takes, ..Step::default() },
            (false, frees) => Step { frees, ..Step::default() },
        };
        schedule(parts.iter().map(|part| part.split(' ').map(step).collect()).collect())
    }

    #[test]
    fn a_value_is_freed_before_it_is_taken() {
        assert_eq!(scheduled(&["+1", "-1"]), [1, 0]);
        assert_eq!(scheduled(&["-1 +2", "-2 +1"]), [0, 1, 0, 1]);
        assert_eq!(scheduled(&["-1 +1", "+1 -1"]), [0, 1, 1, 0]);
        assert_eq!(scheduled(&["+1", "+1 -1"]), [1, 1, 0]);
        // Values that only the merger takes for equal do not block it.
        assert_eq!(scheduled(&["+1", "+1"]), [0, 1]);
    }
}
