//! A clock abstraction, so that tests and simulations can control time.

use parking_lot::Mutex;
use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

/// A time source. Use [`Clock::now`] for decisions and [`Clock::unix_ms`] for display.
pub trait Clock: Send + Sync + 'static {
    /// Returns this machine's monotonic time. Never compare it across machines.
    fn now(&self) -> Instant;

    /// Returns the wall clock as Unix time in milliseconds. It may jump.
    fn unix_ms(&self) -> u64;
}

/// The operating system's clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn unix_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        since.map_or(0, |since| since.as_millis() as u64)
    }
}

/// A clock that only [`ManualClock::advance`] moves. Clones share the same time.
#[derive(Clone, Debug)]
pub struct ManualClock {
    start: Instant,
    elapsed: Arc<Mutex<Duration>>,
}

impl Default for ManualClock {
    fn default() -> Self {
        Self { start: Instant::now(), elapsed: Arc::default() }
    }
}

impl ManualClock {
    /// Moves the time forward.
    pub fn advance(&self, by: Duration) {
        *self.elapsed.lock() += by;
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Instant {
        self.start + *self.elapsed.lock()
    }

    fn unix_ms(&self) -> u64 {
        self.elapsed.lock().as_millis() as u64
    }
}

/// The system time, in seconds since the Unix epoch.
pub fn unix_s() -> u64 {
    SystemClock.unix_ms() / 1_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manual_clock_moves_only_when_told() {
        let clock = ManualClock::default();
        let (start, copy) = (clock.now(), clock.clone());
        assert_eq!(clock.now(), start);
        copy.advance(Duration::from_millis(1_500));
        assert_eq!(clock.now() - start, Duration::from_millis(1_500));
        assert_eq!(clock.unix_ms(), 1_500);
        assert!(SystemClock.unix_ms() > 1_600_000_000_000);
    }
}
