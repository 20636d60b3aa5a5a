//! Tells from fingerprints of the definitions which shards have applied a change. An operator may
//! edit a table that rejects it, so a new definition alone is no proof. No I/O.

use shardline_model::id::ShardId;
use std::collections::{BTreeMap, BTreeSet};

type Fingerprints = BTreeMap<ShardId, u64>;

/// What a driver has learned from its attempts.
#[derive(Default)]
pub(super) struct Attempts {
    /// The shards that answered the last attempt with an error.
    rejected: BTreeSet<ShardId>,
    /// The definitions that were found after such an error.
    edited: Fingerprints,
}

impl Attempts {
    pub(super) fn record(&mut self, shard: ShardId, is_rejected: bool) {
        if is_rejected {
            self.rejected.insert(shard);
        } else {
            self.rejected.remove(&shard);
        }
    }

    /// Whether `shard` has applied a change that runs on `first` before all others.
    pub(super) fn has_applied(
        &mut self,
        shard: ShardId,
        first: ShardId,
        before: &Fingerprints,
        now: &Fingerprints,
    ) -> bool {
        let own = now.get(&shard);
        if own == self.edited.get(&shard).or(before.get(&shard)) {
            return false;
        }
        let has_old = own == before.get(&first);
        let is_edited = has_old || (self.rejected.contains(&shard) && own != now.get(&first));
        self.edited.extend(own.filter(|_| is_edited).map(|own| (shard, *own)));
        !is_edited
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_of_a_rejecting_shard_is_not_the_change() {
        let (first, second) = (ShardId(1), ShardId(2));
        let before = Fingerprints::from([(first, 10), (second, 11)]);
        let mut attempts = Attempts::default();
        for (is_rejected, now, expected) in [
            (false, 11, false),
            (false, 10, false),
            (true, 12, false),
            (false, 12, false),
            (false, 22, true),
            (true, 20, true),
        ] {
            attempts.record(second, is_rejected);
            let now = Fingerprints::from([(first, 20), (second, now)]);
            assert_eq!(attempts.has_applied(second, first, &before, &now), expected, "{now:?}");
        }
    }
}
