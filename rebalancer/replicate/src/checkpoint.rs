//! What a copy saves in order to resume. Each feature stores it with its own state. No I/O.

use crate::key::Key;
use std::collections::VecDeque;

/// The copy progress of one table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyProgress {
    /// The key up to which rows are copied, inclusive; empty before the first chunk.
    pub key: Key,
    /// Whether the whole table is copied.
    pub done: bool,
    /// Rows copied so far.
    pub rows: u64,
    /// Bytes copied so far.
    pub bytes: u64,
}

impl CopyProgress {
    /// The progress after one more chunk, which ends at `until` or with the table.
    pub fn after(&self, until: Option<Key>, rows: u64, bytes: u64) -> Self {
        Self {
            done: until.is_none(),
            key: until.unwrap_or_default(),
            rows: self.rows + rows,
            bytes: self.bytes + bytes,
        }
    }
}

/// Tracks work that starts in order and completes in any order. An item yields its checkpoint `T`
/// only when all earlier items are complete too.
#[derive(Debug)]
pub struct Tracker<T> {
    /// Sequence number of the first item in `open`.
    first: u64,
    open: VecDeque<Entry<T>>,
}

#[derive(Debug)]
struct Entry<T> {
    parts: usize,
    value: T,
}

impl<T> Default for Tracker<T> {
    fn default() -> Self {
        Self { first: 0, open: VecDeque::new() }
    }
}

impl<T> Tracker<T> {
    /// Adds an item with `parts` parts, and returns its sequence number.
    pub fn begin(&mut self, parts: usize, value: T) -> u64 {
        self.open.push_back(Entry { parts, value });
        self.first + self.open.len() as u64 - 1
    }

    /// Completes one part of an item. Does nothing if `number` is not open.
    pub fn part_done(&mut self, number: u64) {
        let place = number.checked_sub(self.first).and_then(|place| usize::try_from(place).ok());
        if let Some(entry) = place.and_then(|place| self.open.get_mut(place)) {
            entry.parts = entry.parts.saturating_sub(1);
        }
    }

    /// Removes and returns the oldest item if it is complete.
    pub fn next_done(&mut self) -> Option<T> {
        if self.open.front().is_some_and(|entry| entry.parts == 0) {
            self.first += 1;
            return self.open.pop_front().map(|entry| entry.value);
        }
        None
    }

    /// The number of items that have not been released.
    pub fn open(&self) -> usize {
        self.open.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_has_all_before_it_counts() {
        let mut tracker = Tracker::default();
        let a = tracker.begin(2, 'a');
        let b = tracker.begin(1, 'b');
        tracker.begin(0, 'c');
        tracker.part_done(b);
        assert_eq!(tracker.next_done(), None);
        tracker.part_done(a);
        assert_eq!(tracker.next_done(), None);
        tracker.part_done(a);
        assert_eq!(std::iter::from_fn(|| tracker.next_done()).collect::<String>(), "abc");
        tracker.part_done(a);
        let d = tracker.begin(1, 'd');
        tracker.part_done(d);
        assert_eq!((tracker.next_done(), tracker.open()), (Some('d'), 0));
    }
}
