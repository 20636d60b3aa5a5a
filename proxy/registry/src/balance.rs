//! Decides when a busy session moves to a less loaded thread. No I/O and no clock.

use std::time::{Duration, Instant};

/// A session reports once per this many commands.
pub(crate) const REPORT_COMMANDS: u32 = 64;
/// The period over which a thread's commands are counted.
const WINDOW: Duration = Duration::from_secs(1);
/// A thread with fewer commands per second has time to spare, and keeps its sessions.
const BUSY_RATE: f64 = 500.0;

/// The command rates of the session threads.
#[derive(Debug)]
pub(crate) struct Balance {
    since: Instant,
    counts: Vec<u32>,
    /// Commands per second in the last window, corrected for the moves since.
    rates: Vec<f64>,
}

impl Balance {
    pub(crate) fn new(threads: usize, now: Instant) -> Self {
        Balance { since: now, counts: vec![0; threads], rates: vec![0.0; threads] }
    }

    /// Counts `commands` that a session of `thread` ran in `took`, and returns its next thread.
    pub(crate) fn report(
        &mut self,
        now: Instant,
        thread: usize,
        commands: u32,
        took: Duration,
    ) -> usize {
        let window = now.duration_since(self.since);
        if window >= WINDOW {
            for (rate, count) in self.rates.iter_mut().zip(&mut self.counts) {
                *rate = f64::from(std::mem::take(count)) / window.as_secs_f64();
            }
            self.since = now;
        }
        self.counts[thread] = self.counts[thread].saturating_add(commands);
        let by_rate = |one: &usize, other: &usize| self.rates[*one].total_cmp(&self.rates[*other]);
        let idlest = (0..self.rates.len()).min_by(by_rate).unwrap_or(thread);
        let (own, rate) = (f64::from(commands) / took.as_secs_f64(), self.rates[thread]);
        // The move must narrow a gap that is too wide to be noise.
        let gap = rate - self.rates[idlest];
        if rate < BUSY_RATE || gap < rate / 4.0 || gap < own * 1.5 {
            return thread;
        }
        self.rates[thread] -= own;
        self.rates[idlest] += own;
        idlest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs sessions that start on thread 0 for 5 s. Returns their threads and the number of moves.
    fn run(sessions: usize, report_ms: u64) -> (Vec<usize>, usize) {
        let (start, took) = (Instant::now(), Duration::from_millis(report_ms));
        let (mut balance, mut threads, mut moves) = (Balance::new(2, start), vec![0; sessions], 0);
        for report in 1..=(5_000 / report_ms) as u32 {
            for thread in &mut threads {
                let next = balance.report(start + took * report, *thread, REPORT_COMMANDS, took);
                moves += usize::from(next != std::mem::replace(thread, next));
            }
        }
        (threads, moves)
    }

    #[test]
    fn busy_sessions_spread_once() {
        assert_eq!(run(4, 50), (vec![1, 1, 0, 0], 2));
        assert_eq!(run(3, 50).1, 1);
    }

    #[test]
    fn a_single_session_and_slow_ones_stay() {
        assert_eq!(run(1, 10).1, 0);
        assert_eq!(run(4, 1_000).1, 0);
    }
}
