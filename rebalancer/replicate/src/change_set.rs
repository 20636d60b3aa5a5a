//! Reduces a batch of row changes. Only the last state of a row is written, and writing it twice is
//! harmless, so a checkpoint may lag.

use crate::key::Key;
use std::collections::BTreeMap;

/// The net changes to the rows of one table. A sink deletes first, which frees unique values.
#[derive(Debug)]
pub struct ChangeSet<R>(BTreeMap<Key, NetChange<R>>);

#[derive(Debug)]
struct NetChange<R> {
    deletes: bool,
    /// Whether the source had no such row before this one was written.
    is_new: bool,
    row: Option<R>,
}

impl<R> Default for ChangeSet<R> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<R> ChangeSet<R> {
    /// Adds a delete.
    pub fn delete(&mut self, key: Key) {
        self.0.insert(key, NetChange { deletes: true, is_new: true, row: None });
    }

    /// Adds an insert if `is_new`, and otherwise an update that keeps the key.
    pub fn write(&mut self, key: Key, row: R, is_new: bool) {
        self.0.entry(key).or_insert(NetChange { deletes: false, is_new, row: None }).row =
            Some(row);
    }

    /// Turns each row that is deleted and then written into an update.
    pub fn merge_rewrites(&mut self) {
        for change in self.0.values_mut().filter(|it| it.deletes && it.row.is_some()) {
            (change.deletes, change.is_new) = (false, false);
        }
    }

    /// The number of changed rows.
    pub fn rows(&self) -> usize {
        self.0.len()
    }

    /// The keys to delete.
    pub fn deleted(&self) -> Vec<&Key> {
        self.0.iter().filter(|(_, change)| change.deletes).map(|(key, _)| key).collect()
    }

    /// The rows to write.
    pub fn written(&self) -> impl Iterator<Item = (&Key, &R)> {
        self.0.iter().filter_map(|(key, change)| Some((key, change.row.as_ref()?)))
    }

    /// Those of them that are new, or the others.
    pub fn written_where(&self, is_new: bool) -> impl Iterator<Item = &R> {
        self.0.values().filter(move |change| change.is_new == is_new).flat_map(|change| &change.row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_state_of_a_row_is_written() {
        let key = |id: u8| vec![id.to_string()];
        let mut changes = ChangeSet::default();
        changes.write(key(1), 'a', true);
        changes.write(key(1), 'b', false);
        changes.write(key(2), 'c', false);
        changes.delete(key(2));
        changes.delete(key(3));
        changes.write(key(3), 'd', false);
        changes.write(key(4), 'e', false);
        assert_eq!(changes.deleted(), [&key(2), &key(3)]);
        assert_eq!(changes.written_where(true).collect::<String>(), "bd");
        assert_eq!(changes.written_where(false).collect::<String>(), "e");
    }
}
