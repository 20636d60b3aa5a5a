//! Per-digest statistics: each thread's 1,000 most recently used digests, and a total for the rest.

use crate::histogram::Histogram;
use serde::{Deserialize, Serialize};
use shardline_router::template::StatementDigest;
use std::{collections::HashMap, hash::BuildHasherDefault, sync::Arc, time::Duration};

/// Maximum number of digests per thread.
const DIGESTS_MAX: usize = 1_000;

/// A digest's position in a thread's table. If the digest is evicted before the slot is used, the
/// call counts toward the evicted total.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slot {
    place: u32,
    key: u64,
}

/// Statistics of one statement digest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestStat {
    /// The digest's hash.
    pub id: u64,
    /// The normalized SQL text, with placeholders for literals.
    pub text: Arc<str>,
    /// The default database it ran in, if any.
    pub database: Option<Arc<str>>,
    /// Number of calls.
    pub calls: u64,
    /// Number of failed calls.
    pub errors: u64,
    /// Total latency of all calls.
    pub total: Duration,
    /// Maximum latency of one call.
    pub longest: Duration,
    /// Number of shards used, summed over all calls.
    pub shards: u64,
    /// Calls on more than one shard.
    pub several_shards: u64,
    /// Calls that copied a large table whole.
    #[serde(default)]
    pub table_copies: u64,
    /// Rows returned or changed by all calls.
    #[serde(default)]
    pub rows: u64,
    /// Rows that the shards sent to merges and compute nodes for all calls.
    #[serde(default)]
    pub rows_fetched: u64,
    /// Time of the first call, in Unix seconds.
    pub first_unix_s: u64,
    /// Time of the last call, in Unix seconds.
    pub last_unix_s: u64,
    /// Latency histogram.
    pub times: Histogram,
}

impl DigestStat {
    fn count(&mut self, took: Duration, failed: bool, shards: u64, second: u64) {
        self.calls += 1;
        self.errors += u64::from(failed);
        self.total = self.total.saturating_add(took);
        self.longest = self.longest.max(took);
        self.shards += shards;
        self.several_shards += u64::from(shards > 1);
        if self.first_unix_s == 0 {
            self.first_unix_s = second;
        }
        self.last_unix_s = second;
        self.times.count(took);
    }

    /// Merges `other` into these statistics.
    pub fn add(&mut self, other: &Self) {
        if other.calls == 0 {
            return;
        }
        self.first_unix_s = match self.calls {
            0 => other.first_unix_s,
            _ => self.first_unix_s.min(other.first_unix_s),
        };
        self.last_unix_s = self.last_unix_s.max(other.last_unix_s);
        self.calls += other.calls;
        self.errors += other.errors;
        self.total = self.total.saturating_add(other.total);
        self.longest = self.longest.max(other.longest);
        self.shards += other.shards;
        self.several_shards += other.several_shards;
        self.table_copies += other.table_copies;
        self.rows += other.rows;
        self.rows_fetched += other.rows_fetched;
        self.times.add(&other.times);
    }
}

/// Digest statistics merged across threads or proxies.
#[derive(Clone, Debug, Default)]
pub struct DigestTotals {
    /// The retained digests.
    pub digests: Vec<DigestStat>,
    /// The total of all evicted digests.
    pub other: DigestStat,
}

impl DigestTotals {
    /// Merges `others` into the totals by digest id.
    pub fn add<'a>(&mut self, others: impl IntoIterator<Item = &'a DigestStat>) {
        let known = self.digests.iter().enumerate();
        let mut known: HashMap<u64, usize> = known.map(|(place, stat)| (stat.id, place)).collect();
        for stat in others {
            match known.get(&stat.id).and_then(|place| self.digests.get_mut(*place)) {
                Some(total) => total.add(stat),
                None => {
                    known.insert(stat.id, self.digests.len());
                    self.digests.push(stat.clone());
                }
            }
        }
    }
}

/// An identity hasher, for keys that are already hashes.
#[derive(Debug, Default)]
struct IdentityHasher(u64);

impl std::hash::Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.0 = self.0.rotate_left(8) ^ u64::from(*byte));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = number;
    }
}

/// One thread's digests, with LRU eviction.
#[derive(Debug, Default)]
pub(super) struct DigestTable {
    places: HashMap<u64, u32, BuildHasherDefault<IdentityHasher>>,
    digests: Vec<DigestStat>,
    /// The value of `uses` when each digest was last used.
    used: Vec<u64>,
    uses: u64,
    other: DigestStat,
}

impl DigestTable {
    /// Returns a digest's slot, inserting the digest if it is new.
    pub(super) fn slot(&mut self, digest: &StatementDigest) -> Slot {
        let key = digest.key;
        if let Some(place) = self.places.get(&key) {
            return Slot { place: *place, key };
        }
        let stat = DigestStat {
            id: key,
            text: digest.text.clone(),
            database: digest.database.clone(),
            ..DigestStat::default()
        };
        let place = if self.digests.len() < DIGESTS_MAX {
            self.digests.push(stat);
            self.used.push(self.uses);
            self.digests.len() - 1
        } else {
            let oldest = self.used.iter().enumerate().min_by_key(|(_, used)| **used);
            let place = oldest.map_or(0, |(place, _)| place);
            let gone = std::mem::replace(&mut self.digests[place], stat);
            self.places.remove(&gone.id);
            self.other.add(&gone);
            self.used[place] = self.uses;
            place
        };
        self.places.insert(key, place as u32);
        Slot { place: place as u32, key }
    }

    /// Counts a call, and returns the statistics that it counted toward.
    pub(super) fn count(
        &mut self,
        slot: Slot,
        took: Duration,
        failed: bool,
        shards: u64,
        second: u64,
    ) -> &mut DigestStat {
        self.uses += 1;
        let place = slot.place as usize;
        let stat = match self.digests.get_mut(place).filter(|stat| stat.id == slot.key) {
            Some(stat) => {
                self.used[place] = self.uses;
                stat
            }
            None => &mut self.other,
        };
        stat.count(took, failed, shards, second);
        stat
    }

    /// Returns the id, text and database of a slot's digest; `None` if it was evicted.
    pub(super) fn named(&self, slot: Slot) -> Option<(u64, Arc<str>, Option<Arc<str>>)> {
        let stat = self.digests.get(slot.place as usize).filter(|stat| stat.id == slot.key)?;
        Some((stat.id, stat.text.clone(), stat.database.clone()))
    }

    /// Merges this thread's statistics into `totals`.
    pub(super) fn add_to(&self, totals: &mut DigestTotals) {
        totals.other.add(&self.other);
        totals.add(self.digests.iter().filter(|stat| stat.calls > 0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_not_used_for_longest_makes_room() {
        let mut table = DigestTable::default();
        let digest =
            |number: usize| StatementDigest::new(format!("SELECT {number}").as_bytes(), None);
        let first = table.slot(&digest(0));
        for number in 0..DIGESTS_MAX {
            let slot = table.slot(&digest(number));
            table.count(slot, Duration::from_millis(1), false, 2, 7);
            table.count(first, Duration::from_millis(1), true, 1, 7);
        }
        let second = table.slot(&digest(1));
        let newest = table.slot(&digest(DIGESTS_MAX));
        table.count(newest, Duration::from_millis(1), false, 1, 8);
        // This digest has been evicted.
        table.count(second, Duration::from_millis(1), false, 1, 8);
        let mut totals = DigestTotals::default();
        table.add_to(&mut totals);
        assert_eq!(totals.digests.len(), DIGESTS_MAX);
        assert_eq!((totals.other.calls, totals.other.several_shards), (2, 1));
        let all: u64 = totals.digests.iter().map(|stat| stat.calls).sum();
        assert_eq!(all + totals.other.calls, 2 * DIGESTS_MAX as u64 + 2);
        assert!(totals.digests.iter().all(|stat| &*stat.text != "SELECT 1"));
    }
}
