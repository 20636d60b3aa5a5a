//! Tracks proxy incarnations until they are swept: those that are live, those whose connections
//! must still be fenced, and those whose transaction outcomes may still be queried. This is
//! deterministic, replicated state.

use serde::{Deserialize, Serialize};
use shardline_meta_client::generation::Generation;
use shardline_meta_client::rpc::{INCARNATIONS_MAX, IncarnationState, MarkRefusal};
use shardline_model::id::{Incarnation, ProxyId};
use std::collections::{BTreeMap, BTreeSet};

/// The last incarnation number issued, and the state of each unswept incarnation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Incarnations {
    last: u64,
    /// Swept incarnations are removed from this map.
    known: BTreeMap<Incarnation, IncarnationState>,
}

impl Incarnations {
    /// Creates a registry in which all the given incarnations have ended. New ones are numbered
    /// after them, and within `generation`.
    pub(crate) fn all_ended(ended: &BTreeSet<Incarnation>, generation: Generation) -> Self {
        let known = ended.iter().map(|one| (*one, IncarnationState::Ended)).collect();
        Self { last: ended.last().map_or(0, |last| last.0).max(generation.first()), known }
    }

    /// Starts a new incarnation; `None` if too many are unswept.
    pub(crate) fn begin(&mut self, proxy: ProxyId) -> Option<Incarnation> {
        if self.known.len() >= INCARNATIONS_MAX {
            return None;
        }
        self.last += 1;
        let incarnation = Incarnation(self.last);
        self.known.insert(incarnation, IncarnationState::Live(proxy));
        Some(incarnation)
    }

    /// Marks an incarnation as ended. Even after a release, its statements may be in flight.
    pub(crate) fn end(&mut self, incarnation: Incarnation) {
        match self.known.get_mut(&incarnation) {
            Some(state @ IncarnationState::Live(_)) => *state = IncarnationState::Ended,
            Some(IncarnationState::Ended | IncarnationState::Fenced { .. }) | None => {}
        }
    }

    /// Marks an ended incarnation as fenced on every shard. Idempotent.
    pub(crate) fn mark_fenced(
        &mut self,
        incarnation: Incarnation,
        at_unix_s: u64,
    ) -> Result<(), MarkRefusal> {
        match self.known.get_mut(&incarnation) {
            Some(IncarnationState::Live(_)) => Err(MarkRefusal::Live { incarnation }),
            Some(state @ IncarnationState::Ended) => {
                *state = IncarnationState::Fenced { at_unix_s };
                Ok(())
            }
            Some(IncarnationState::Fenced { .. }) => Ok(()),
            None => self.swept_before(incarnation),
        }
    }

    /// Removes a fenced incarnation that has been fully cleaned up. Idempotent.
    pub(crate) fn mark_swept(&mut self, incarnation: Incarnation) -> Result<(), MarkRefusal> {
        match self.known.get(&incarnation) {
            Some(IncarnationState::Live(_)) => Err(MarkRefusal::Live { incarnation }),
            Some(IncarnationState::Ended) => Err(MarkRefusal::NotFenced { incarnation }),
            Some(IncarnationState::Fenced { .. }) => {
                self.known.remove(&incarnation);
                Ok(())
            }
            None => self.swept_before(incarnation),
        }
    }

    /// Returns all unswept incarnations in ascending order.
    pub(crate) fn all(&self) -> impl Iterator<Item = (Incarnation, IncarnationState)> {
        self.known.iter().map(|(incarnation, state)| (*incarnation, *state))
    }

    fn swept_before(&self, incarnation: Incarnation) -> Result<(), MarkRefusal> {
        let given_out = (1..=self.last).contains(&incarnation.0);
        if given_out { Ok(()) } else { Err(MarkRefusal::Unknown { incarnation }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROXY: ProxyId = ProxyId(3);

    #[test]
    fn one_lives_ends_is_fenced_and_swept_in_this_order() {
        let mut all = Incarnations::default();
        let one = all.begin(PROXY).unwrap();
        assert_eq!(one, Incarnation(1));
        let live = Err(MarkRefusal::Live { incarnation: one });
        assert_eq!((all.mark_fenced(one, 5), all.mark_swept(one)), (live.clone(), live));
        all.end(one);
        assert_eq!(all.mark_swept(one), Err(MarkRefusal::NotFenced { incarnation: one }));
        // The first timestamp is kept.
        for at_unix_s in [5, 6] {
            assert_eq!(all.mark_fenced(one, at_unix_s), Ok(()));
            all.end(one);
            let fenced = IncarnationState::Fenced { at_unix_s: 5 };
            assert_eq!(all.all().collect::<Vec<_>>(), [(one, fenced)]);
        }
        for _ in 0..2 {
            assert_eq!((all.mark_swept(one), all.mark_fenced(one, 7)), (Ok(()), Ok(())));
            assert_eq!(all.all().count(), 0);
        }
        assert_eq!(all.begin(PROXY), Some(Incarnation(2)));
        let incarnation = Incarnation(3);
        assert_eq!(all.mark_swept(incarnation), Err(MarkRefusal::Unknown { incarnation }));
    }

    #[test]
    fn so_many_are_kept_and_no_more() {
        let mut all = Incarnations::default();
        for _ in 0..INCARNATIONS_MAX {
            let one = all.begin(PROXY).unwrap();
            all.end(one);
        }
        assert_eq!(all.begin(PROXY), None);
        let first = Incarnation(1);
        all.mark_fenced(first, 0).unwrap();
        assert_eq!(all.begin(PROXY), None);
        all.mark_swept(first).unwrap();
        assert_eq!(all.begin(PROXY), Some(Incarnation(INCARNATIONS_MAX as u64 + 1)));
    }
}
