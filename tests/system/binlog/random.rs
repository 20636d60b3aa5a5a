//! Random 64-bit numbers from a seed.

pub(crate) struct Random(shardline_tests::random::Random);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(shardline_tests::random::Random::new(seed))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.any()
    }

    /// Returns a number in `0..limit`.
    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.next() % limit
    }
}
