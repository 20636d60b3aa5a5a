//! Adapts the copy's duty cycle to client latency. Synchronous; the caller polls the proxies and
//! passes in one report per second.

use shardline_meta_client::rpc::ProxyLoad;
use std::time::Duration;

/// Proxies that run fewer statements per second than this are ignored.
const STATEMENTS_MIN: u32 = 10;
/// The default latency limit is this multiple of the baseline...
const TOO_LONG: f64 = 2.0;
/// ...and at least this many milliseconds, which no application notices.
const TOO_LONG_MS: f64 = 5.0;
/// Above this fraction of the limit, the copy does not speed up.
const NEAR: f64 = 0.8;
/// How long a baseline is valid. The copies then pause so that a new one can be measured.
const BASELINE_TTL: Duration = Duration::from_secs(300);
/// Length of that pause; longer than the window over which a proxy reports latency.
const REST: Duration = Duration::from_secs(6);
/// Initial duty cycle under client load.
const SHARE_FIRST: f64 = 0.25;
/// Minimum duty cycle, so that a copy always finishes.
const SHARE_MIN: f64 = 0.1;
/// The same while a replica lags.
const LAGGING_SHARE_MIN: f64 = 0.02;

/// Client p99 latency in milliseconds, the highest of all proxies.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ClientLatency {
    /// The p99 latency in the last second.
    pub p99_ms: f64,
    /// The median of the per-second p99 latencies over the last few seconds.
    pub usual_p99_ms: f64,
}

impl ClientLatency {
    /// Combines the proxies' reports. Returns `None` if client traffic is negligible.
    pub fn of(loads: impl IntoIterator<Item = ProxyLoad>) -> Option<Self> {
        let ms = |us: u32| f64::from(us) / 1_000.0;
        let busy = loads.into_iter().filter(|load| load.statements >= STATEMENTS_MIN);
        let one =
            |load: ProxyLoad| Self { p99_ms: ms(load.p99_us), usual_p99_ms: ms(load.usual_p99_us) };
        busy.map(one).reduce(|a, b| Self {
            p99_ms: a.p99_ms.max(b.p99_ms),
            usual_p99_ms: a.usual_p99_ms.max(b.usual_p99_ms),
        })
    }
}

/// Controls the duty cycle of a copy.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct LatencyThrottle {
    /// Fraction of the time in which the copy works, from `SHARE_MIN` to 1.
    pub(crate) share: f64,
    /// Baseline p99 latency without a copy, in milliseconds, and when it was measured.
    calm: Option<(f64, Duration)>,
    rests_until: Option<Duration>,
    /// Current p99 latency and its limit, in milliseconds; `None` without client traffic.
    pub(crate) felt: Option<(f64, f64)>,
    /// Whether a replica lags too much.
    pub(crate) is_lagging: bool,
}

impl Default for LatencyThrottle {
    fn default() -> Self {
        Self { share: 1.0, calm: None, rests_until: None, felt: None, is_lagging: false }
    }
}

impl LatencyThrottle {
    /// Whether copying is paused to measure a new baseline.
    pub(crate) fn is_measuring_baseline(&self) -> bool {
        self.rests_until.is_some()
    }

    /// Takes one report per second. `limit_ms` is the operator's limit; `lagging` is replica lag.
    pub(crate) fn observe(
        &mut self,
        now: Duration,
        clients: Option<ClientLatency>,
        limit_ms: Option<f64>,
        lagging: bool,
    ) {
        self.is_lagging = lagging;
        let Some(clients) = clients else {
            let share = if lagging { self.slower() } else { 1.0 };
            *self = Self { share, is_lagging: lagging, ..Self::default() };
            return;
        };
        let first = self.calm.is_none();
        let limit = limit_ms.unwrap_or_else(|| self.limit(now, clients.usual_p99_ms));
        self.felt = Some((clients.p99_ms, limit));
        // Ignore a spike that lasts only one second.
        let felt = clients.p99_ms.min(clients.usual_p99_ms);
        self.share = if first && self.calm.is_some() {
            self.share.min(SHARE_FIRST)
        } else if self.is_measuring_baseline() {
            self.share
        } else if lagging || felt > limit {
            self.slower()
        } else if felt > limit * NEAR {
            self.share
        } else {
            (self.share * 1.25 + 0.01).min(1.0)
        };
    }

    fn slower(&self) -> f64 {
        (self.share * 0.6).max(if self.is_lagging { LAGGING_SHARE_MIN } else { SHARE_MIN })
    }

    /// Updates the baseline and derives the latency limit. The first call precedes the copy.
    fn limit(&mut self, now: Duration, usual_ms: f64) -> f64 {
        match (self.calm, self.rests_until) {
            (None, _) => self.calm = Some((usual_ms, now)),
            (Some(_), Some(until)) if now >= until => {
                self.calm = Some((usual_ms, now));
                self.rests_until = None;
            }
            (Some((_, heard)), None) if now >= heard + BASELINE_TTL => {
                self.rests_until = Some(now + REST);
            }
            (Some(_), Some(_) | None) => {}
        }
        let calm = self.calm.map_or(usual_ms, |(calm, _)| calm);
        (calm * TOO_LONG).max(TOO_LONG_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates clients whose latency grows with the copy's duty cycle.
    fn felt(calm: f64, copy: &LatencyThrottle) -> Option<ClientLatency> {
        let p99_ms =
            if copy.is_measuring_baseline() { calm } else { calm * (1.0 + 4.0 * copy.share) };
        Some(ClientLatency { p99_ms, usual_p99_ms: p99_ms })
    }

    #[test]
    fn clients_wait_at_most_twice_as_long() {
        let mut copy = LatencyThrottle::default();
        copy.observe(
            Duration::ZERO,
            Some(ClientLatency { p99_ms: 5.0, usual_p99_ms: 4.0 }),
            None,
            false,
        );
        assert_eq!((copy.share, copy.felt), (SHARE_FIRST, Some((5.0, 8.0))));
        let mut over = 0;
        for second in 1..200 {
            copy.observe(Duration::from_secs(second), felt(4.0, &copy), None, false);
            over += u32::from(4.0 * (1.0 + 4.0 * copy.share) > 8.5);
        }
        assert!(over < 10 && copy.share > 0.05, "{over} {copy:?}");
    }

    #[test]
    fn what_is_usual_is_heard_again_while_the_copy_rests() {
        let mut copy = LatencyThrottle::default();
        copy.observe(
            Duration::ZERO,
            Some(ClientLatency { p99_ms: 2.0, usual_p99_ms: 2.0 }),
            None,
            false,
        );
        // Daytime load starts: latency quadruples regardless of the copy.
        let mut rested = 0;
        for second in 1..330 {
            copy.observe(Duration::from_secs(second), felt(8.0, &copy), None, false);
            rested += u32::from(copy.is_measuring_baseline());
        }
        assert_eq!(rested, 6);
        assert!(copy.share > 0.05 && copy.felt.unwrap().1 > 11.0, "{copy:?}");
    }

    #[test]
    fn nobody_is_waited_for_and_limits_of_people_come_first() {
        let mut copy = LatencyThrottle::default();
        copy.observe(Duration::ZERO, None, None, false);
        assert_eq!(copy.share, 1.0);
        for second in 1..20 {
            let clients = Some(ClientLatency { p99_ms: 3.0, usual_p99_ms: 3.0 });
            copy.observe(Duration::from_secs(second), clients, Some(2.0), false);
        }
        assert_eq!((copy.share, copy.is_measuring_baseline()), (SHARE_MIN, false));
        copy.observe(Duration::from_secs(30), None, None, true);
        assert!(copy.share < 1.0);
        let quiet = ProxyLoad { statements: 1, p99_us: 9_000_000, ..ProxyLoad::default() };
        let busy = ProxyLoad { statements: 100, p99_us: 2_000, ..ProxyLoad::default() };
        assert_eq!(ClientLatency::of([quiet, busy]).unwrap().p99_ms, 2.0);
        assert_eq!(ClientLatency::of([quiet]), None);
    }
}
