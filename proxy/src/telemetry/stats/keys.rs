//! A few transactions of each minute, drawn evenly of all that a thread has served, with the keys that they
//! reached: what a placement that is planned is tried with.

use shardline_model::sample::{SAMPLED_STATEMENTS_MAX, SampledStatement, SampledTransaction};
use std::collections::VecDeque;

/// Transactions that all threads together keep of a minute.
const KEPT_MAX: usize = 128;
/// Minutes that are kept.
pub const SAMPLED_MINUTES: usize = 240;

/// Whether the transaction that a session is in is kept.
#[derive(Clone, Debug, Default)]
pub(super) enum Sampling {
    /// It has not begun, as far as rows go.
    #[default]
    Open,
    /// It is not.
    Passed,
    /// It is.
    Drawn(Box<SampledTransaction>),
}

impl Sampling {
    /// Adds a statement to a transaction that is kept.
    pub(super) fn add(&mut self, statement: impl FnOnce() -> SampledStatement) {
        if let Self::Drawn(transaction) = self
            && transaction.statements.len() < SAMPLED_STATEMENTS_MAX
        {
            transaction.statements.push(statement());
        }
    }
}

/// Transactions of one minute.
#[derive(Clone, Debug, Default)]
pub struct SampledMinute {
    /// Its begin, in seconds since 1970.
    pub unix_s: u64,
    /// How many there were.
    pub seen: u64,
    /// Some of them.
    pub kept: Vec<SampledTransaction>,
}

/// Those of one thread.
#[derive(Debug)]
pub(super) struct KeySamples {
    kept_max: usize,
    now: SampledMinute,
    past: VecDeque<SampledMinute>,
    random: u64,
}

impl Default for KeySamples {
    fn default() -> Self {
        let (now, past) = (SampledMinute::default(), VecDeque::new());
        Self { kept_max: KEPT_MAX, now, past, random: 0x9E37_79B9_7F4A_7C15 }
    }
}

impl KeySamples {
    /// Those of one of so many threads.
    pub(super) fn of_threads(threads: usize) -> Self {
        Self { kept_max: (KEPT_MAX / threads.max(1)).max(8), ..Self::default() }
    }

    /// A number below `end`.
    fn below(&mut self, end: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        ((u128::from(self.random) * u128::from(end)) >> 64) as u64
    }

    /// Whether a transaction that begins is to be kept: each of a minute with the same probability.
    pub(super) fn draw(&mut self) -> Sampling {
        self.now.seen += 1;
        let (seen, kept_max) = (self.now.seen, self.kept_max as u64);
        match seen <= kept_max || self.below(seen) < kept_max {
            true => Sampling::Drawn(Box::default()),
            false => Sampling::Passed,
        }
    }

    /// Keeps one that has ended.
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

    /// It is this second.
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

    /// All that are kept, the oldest first.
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
