//! Keeps a uniform per-minute reservoir sample of each thread's transactions, with the shard keys
//! that they accessed. The samples are used to evaluate a planned placement.

use rand_xoshiro::{
    SplitMix64,
    rand_core::{Rng, SeedableRng},
};
use shardline_model::sample::{SAMPLED_STATEMENTS_MAX, SampledStatement, SampledTransaction};
use std::collections::VecDeque;

/// Transactions sampled per minute, divided among all threads.
const KEPT_MAX: usize = 128;
/// Number of minutes for which samples are retained.
pub const SAMPLED_MINUTES: usize = 240;

/// Whether a session's current transaction is sampled.
#[derive(Clone, Debug, Default)]
pub(super) enum Sampling {
    /// Not decided: the transaction has not accessed any rows yet.
    #[default]
    Open,
    /// The transaction is not sampled.
    Passed,
    /// The transaction is sampled.
    Drawn(Box<SampledTransaction>),
}

impl Sampling {
    /// Records a statement if the transaction is sampled.
    pub(super) fn add(&mut self, statement: impl FnOnce() -> SampledStatement) {
        if let Self::Drawn(transaction) = self
            && transaction.statements.len() < SAMPLED_STATEMENTS_MAX
        {
            transaction.statements.push(statement());
        }
    }
}

/// One minute's transaction sample.
#[derive(Clone, Debug, Default)]
pub struct SampledMinute {
    /// Start of the minute, in Unix seconds.
    pub unix_s: u64,
    /// Total number of transactions in the minute.
    pub seen: u64,
    /// The sampled transactions.
    pub kept: Vec<SampledTransaction>,
}

/// One thread's transaction samples.
#[derive(Debug)]
pub(super) struct KeySamples {
    kept_max: usize,
    now: SampledMinute,
    past: VecDeque<SampledMinute>,
    random: SplitMix64,
}

impl Default for KeySamples {
    fn default() -> Self {
        let (now, past) = (SampledMinute::default(), VecDeque::new());
        Self { kept_max: KEPT_MAX, now, past, random: SplitMix64::seed_from_u64(0) }
    }
}

impl KeySamples {
    /// Creates the sampler for one of `threads` threads.
    pub(super) fn of_threads(threads: usize) -> Self {
        Self { kept_max: (KEPT_MAX / threads.max(1)).max(8), ..Self::default() }
    }

    /// Returns a pseudorandom number below `end`.
    fn below(&mut self, end: u64) -> u64 {
        ((u128::from(self.random.next_u64()) * u128::from(end)) >> 64) as u64
    }

    /// Decides whether to sample a new transaction; all in a minute are equally likely.
    pub(super) fn draw(&mut self) -> Sampling {
        self.now.seen += 1;
        let (seen, kept_max) = (self.now.seen, self.kept_max as u64);
        match seen <= kept_max || self.below(seen) < kept_max {
            true => Sampling::Drawn(Box::default()),
            false => Sampling::Passed,
        }
    }

    /// Stores a finished transaction, replacing a random one if the reservoir is full.
    pub(super) fn keep(&mut self, transaction: SampledTransaction) {
        if self.now.kept.len() < self.kept_max {
            self.now.kept.push(transaction);
            return;
        }
        let place = self.below(self.kept_max as u64) as usize;
        if let Some(kept) = self.now.kept.get_mut(place) {
            *kept = transaction;
        }
    }

    /// Advances the clock, starting a new minute if needed.
    pub(super) fn tick(&mut self, unix_s: u64) {
        let minute = unix_s / 60 * 60;
        if self.now.unix_s == minute {
            return;
        }
        let new = SampledMinute { unix_s: minute, ..SampledMinute::default() };
        let old = std::mem::replace(&mut self.now, new);
        if old.kept.is_empty() {
            return;
        }
        if self.past.len() >= SAMPLED_MINUTES {
            self.past.pop_front();
        }
        self.past.push_back(old);
    }

    /// Returns the minutes that have samples, oldest first.
    pub(super) fn all(&self) -> impl Iterator<Item = &SampledMinute> {
        self.past.iter().chain([&self.now]).filter(|minute| !minute.kept.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_transaction_of_a_minute_is_kept_as_probably_and_memory_is_bounded() {
        let mut samples = KeySamples::of_threads(2);
        samples.tick(60);
        for number in 0..100_000 {
            let mut sampling = samples.draw();
            sampling.add(|| SampledStatement {
                digest: number,
                writes: false,
                reached: Vec::new(),
                shards: Vec::new(),
            });
            if let Sampling::Drawn(transaction) = sampling {
                samples.keep(*transaction);
            }
        }
        let minute = samples.all().next().expect("a minute");
        assert_eq!((minute.unix_s, minute.seen, minute.kept.len()), (60, 100_000, 64));
        let numbers = minute.kept.iter().map(|kept| kept.statements[0].digest);
        let mean = numbers.sum::<u64>() / 64;
        assert!((35_000..65_000).contains(&mean), "{mean}");
        for minute in 2..1_000 {
            samples.tick(minute * 60);
            samples.keep(SampledTransaction::default());
        }
        assert_eq!(samples.all().count(), SAMPLED_MINUTES + 1);
        assert_eq!(samples.all().last().map(|minute| minute.unix_s), Some(999 * 60));
    }
}
