//! Bounded exponential backoff. Jitter keeps clients that lost the same server from all retrying at
//! the same time.

use rand_xoshiro::{
    SplitMix64,
    rand_core::{Rng, SeedableRng},
};
use std::{
    hash::{BuildHasher, RandomState},
    time::Duration,
};

/// Bounds of the delay between retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackoffConfig {
    /// First delay before jitter, in milliseconds; at least 1.
    pub first_ms: u64,
    /// Maximum delay, in milliseconds.
    pub longest_ms: u64,
}

impl BackoffConfig {
    /// Builds a randomly seeded sequence of delays.
    pub fn build(self) -> Backoff {
        Backoff::seeded(self, RandomState::new().hash_one(0_u8))
    }
}

/// A sequence of retry delays. The base doubles each time; each delay is 50-100% of it.
#[derive(Clone, Debug)]
pub struct Backoff {
    config: BackoffConfig,
    attempt: u32,
    random: SplitMix64,
}

impl Backoff {
    /// Creates a deterministic sequence, for tests and simulations.
    pub fn seeded(config: BackoffConfig, seed: u64) -> Self {
        Self { config, attempt: 0, random: SplitMix64::seed_from_u64(seed) }
    }

    /// Returns the next delay.
    pub fn next_delay(&mut self) -> Duration {
        let doubled = self.config.first_ms.max(1).saturating_mul(1 << self.attempt.min(32));
        self.attempt = self.attempt.saturating_add(1);
        let base_us = doubled.min(self.config.longest_ms.max(1)).saturating_mul(1_000);
        let half_us = base_us / 2;
        Duration::from_micros(half_us + self.random.next_u64() % (base_us - half_us + 1))
    }

    /// Returns to the first delay. Call it after a success.
    pub fn reset(&mut self) {
        self.attempt = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_the_bound_and_never_pass_it() {
        let config = BackoffConfig { first_ms: 10, longest_ms: 100 };
        for seed in 0..200 {
            let mut backoff = Backoff::seeded(config, seed);
            for base_ms in [10, 20, 40, 80, 100, 100, 100] {
                let delay = backoff.next_delay();
                assert!(delay <= Duration::from_millis(base_ms), "{delay:?} over {base_ms}");
                assert!(delay >= Duration::from_millis(base_ms / 2), "{delay:?} under half");
            }
            backoff.reset();
            assert!(backoff.next_delay() <= Duration::from_millis(10));
        }
    }

    #[test]
    fn extreme_bounds_do_not_overflow() {
        let mut backoff =
            BackoffConfig { first_ms: u64::MAX, longest_ms: u64::MAX / 1_000 }.build();
        for _ in 0..100 {
            backoff.next_delay();
        }
        assert!(BackoffConfig { first_ms: 0, longest_ms: 0 }.build().next_delay().as_millis() < 2);
    }
}
