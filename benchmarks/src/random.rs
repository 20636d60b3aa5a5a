//! Deterministic pseudo-random numbers.

use rand_xoshiro::{
    SplitMix64,
    rand_core::{Rng, SeedableRng},
};

/// A seeded generator.
pub(crate) struct Random(SplitMix64);

impl Random {
    /// Creates a generator.
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix64::seed_from_u64(seed))
    }

    /// Returns a number in `0..end`.
    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.0.next_u64() % end
    }

    /// Appends `groups` groups of 11 digits, as in sysbench's string columns.
    pub(crate) fn digits(&mut self, groups: usize, text: &mut String) {
        for number in 0..groups {
            if number > 0 {
                text.push('-');
            }
            text.push_str(&format!("{:011}", self.below(100_000_000_000)));
        }
    }
}
