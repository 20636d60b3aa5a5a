//! Throttles the copy: enforces the configured rate limit, and slows down while client latency or
//! replica lag is too high. All copies of a job share one throttle.

mod latency;

pub use latency::ClientLatency;

use latency::LatencyThrottle;
use parking_lot::Mutex;
use shardline_meta_client::MetaClient;
use shardline_model::moves;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, SemaphorePermit, watch};

/// Interval between two reports of the load.
pub const LOAD_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a pause checks whether it can end.
const PAUSE_STEP: Duration = Duration::from_millis(100);
/// Default limit on replica lag.
const REPLICA_LAG_MAX_MS: u64 = 10_000;
/// Maximum number of chunks that a job reads concurrently, across all of its moves.
const CHUNKS_AT_ONCE: u32 = 8;

/// A copy with a deadline runs this much faster than it must, which leaves time to verify.
const DEADLINE_RESERVE: f64 = 1.25;

/// A throttle shared by several copies.
#[derive(Debug)]
pub struct JobThrottle {
    throttle: watch::Sender<Throttle>,
    foreground: Mutex<LatencyThrottle>,
    pacer: Mutex<Pacer>,
    begun: Instant,
    turns: Semaphore,
}

impl Default for JobThrottle {
    fn default() -> Self {
        Self {
            throttle: watch::Sender::new(Throttle::default()),
            foreground: Mutex::default(),
            pacer: Mutex::default(),
            begun: Instant::now(),
            turns: Semaphore::new(CHUNKS_AT_ONCE as usize),
        }
    }
}

impl JobThrottle {
    /// Sets the limits that apply to all copies combined.
    pub fn set_throttle(&self, throttle: Throttle) {
        self.throttle.send_if_modified(|old| {
            let changes = *old != throttle;
            *old = throttle;
            changes
        });
    }

    /// Reports client latency and replica lag. Call it once per second.
    pub fn set_load(&self, load: LoadReport) {
        let throttle = self.throttle.borrow().clone();
        let lag = load.replica_lag_ms.zip(throttle.replica_lag_max_ms);
        let lagging = lag.is_some_and(|(lag, most)| lag > most);
        let (now, limit) = (self.begun.elapsed(), throttle.foreground_max_ms);
        self.foreground.lock().observe(now, load.clients, limit, lagging);
    }

    /// Reports the proxies' client latency, and `replica_lag_ms`.
    pub async fn measure(&self, meta: &MetaClient, replica_lag_ms: Option<u64>) {
        // No load reports are available while the catalog has no leader.
        let Ok(status) = meta.cluster_status().await else { return };
        let clients = ClientLatency::of(status.leases.iter().filter_map(|lease| lease.load));
        self.set_load(LoadReport { replica_lag_ms, clients });
    }

    /// Keeps the throttle current with client latency and with `limits`, until it is dropped.
    pub async fn follow(
        &self,
        meta: &MetaClient,
        limits: impl Fn() -> Throttle,
    ) -> std::convert::Infallible {
        loop {
            self.set_throttle(limits());
            self.measure(meta, None).await;
            tokio::time::sleep(LOAD_POLL_INTERVAL).await;
        }
    }

    /// Keeps the duty cycle after work that took `took` and copied nothing, if there are clients.
    pub async fn yield_to_clients(&self, took: Duration) {
        if self.is_throttling() {
            self.pause(0, took).await;
        }
    }

    /// Returns the current duty cycle and the client latency behind it.
    pub fn status(&self) -> ThrottleStatus {
        let foreground = self.foreground.lock();
        ThrottleStatus { share: foreground.share, felt_ms: foreground.felt }
    }

    /// The configured rate limit.
    pub(crate) fn bytes_per_second(&self) -> Option<f64> {
        self.throttle.borrow().max_mbps.filter(|limit| *limit > 0.0).map(|limit| limit * 1e6)
    }

    /// Whether there is client traffic to throttle for.
    pub fn is_throttling(&self) -> bool {
        self.foreground.lock().felt.is_some()
    }

    /// Whether neither clients nor a rate limit slow the job down.
    pub fn is_unlimited(&self) -> bool {
        !self.is_throttling() && self.bytes_per_second().is_none()
    }

    /// Waits for permission to start a chunk; drop the permit when the chunk is done. Under client
    /// load, only one chunk runs at a time.
    pub async fn acquire_chunk_permit(&self) -> Option<SemaphorePermit<'_>> {
        let places = if self.is_throttling() { CHUNKS_AT_ONCE } else { 1 };
        // The semaphore is never closed.
        let turn = self.turns.acquire_many(places).await.ok();
        loop {
            // Cannot fail: `self` holds the sender.
            let _ = self.throttle.subscribe().wait_for(|throttle| !throttle.paused).await;
            if !self.foreground.lock().is_measuring_baseline() {
                return turn;
            }
            tokio::time::sleep(PAUSE_STEP).await;
        }
    }

    /// Sleeps after a chunk of `bytes` that took `took`. Wakes early if the limits change.
    pub async fn pause(&self, bytes: u64, took: Duration) {
        let throttle = self.throttle.borrow().clone();
        let (now, share) = (self.begun.elapsed(), self.foreground.lock().share);
        let is_lagging = self.foreground.lock().is_lagging;
        let needed = throttle.min_mbps.filter(|_| !is_lagging).map_or(0.0, |rate| {
            // 1 MB/s is one byte per microsecond.
            rate * took.as_secs_f64() * 1e6 / bytes.max(1) as f64
        });
        let share = share.max(needed).min(1.0);
        let pause = self.pacer.lock().pause(now, bytes, took, throttle.max_mbps, share);
        let until = Instant::now() + pause;
        while Instant::now() < until {
            let rest = until.saturating_duration_since(Instant::now());
            tokio::time::sleep(rest.min(PAUSE_STEP)).await;
            let now = self.throttle.borrow().clone();
            // The minimum follows the progress of a job with a deadline.
            if (Throttle { min_mbps: throttle.min_mbps, ..now }) != throttle {
                return;
            }
        }
    }
}

/// Limits on the copy. All of them can be changed while it runs.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Throttle {
    /// Whether to stop starting new chunks.
    pub paused: bool,
    /// Maximum copy rate in MB/s (10^6 bytes); `None` is unlimited.
    pub max_mbps: Option<f64>,
    /// The rate below which client latency does not slow the copy, in MB/s.
    pub min_mbps: Option<f64>,
    /// Maximum replica lag in milliseconds; `None` is unlimited.
    pub replica_lag_max_ms: Option<u64>,
    /// Maximum client p99 latency in milliseconds; `None` derives it from the baseline.
    pub foreground_max_ms: Option<f64>,
}

/// Evaluates a job's throttle settings at a time, when `bytes_left` remain to be copied.
pub fn throttle(wanted: &moves::Throttle, unix_s: u64, bytes_left: u64) -> Throttle {
    let minute = u16::try_from(unix_s / 60 % (24 * 60)).unwrap_or(0);
    let on_time = wanted.finish_by_unix_s.map(|deadline| {
        let seconds = deadline.saturating_sub(unix_s).max(1) as f64;
        bytes_left as f64 / 1e6 / seconds * DEADLINE_RESERVE
    });
    let within = |(from, until): (u16, u16)| match from <= until {
        true => (from..until).contains(&minute),
        // The window spans midnight.
        false => minute >= from || minute < until,
    };
    Throttle {
        paused: !wanted.window.is_none_or(within),
        max_mbps: wanted.max_mbps.map(f64::from),
        min_mbps: wanted.min_mbps.map(f64::from).into_iter().chain(on_time).reduce(f64::max),
        replica_lag_max_ms: Some(wanted.lag_max_ms.map_or(REPLICA_LAG_MAX_MS, u64::from)),
        foreground_max_ms: wanted.p99_max_ms.map(f64::from),
    }
}

/// The load measurements that drive throttling.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LoadReport {
    /// Highest replica lag in milliseconds, if known.
    pub replica_lag_ms: Option<u64>,
    /// Client latency; `None` if client traffic is negligible.
    pub clients: Option<ClientLatency>,
}

/// The throttling status of a job.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ThrottleStatus {
    /// Duty cycle: the fraction of the time in which the copies work.
    pub share: f64,
    /// Client p99 latency and its limit, in milliseconds; `None` without client traffic.
    pub felt_ms: Option<(f64, f64)>,
}

/// Decides the pause after each chunk.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    /// When the bytes copied so far are within the rate limit, in microseconds of `now`.
    paid_us: f64,
}

/// Maximum burst credit, in microseconds.
const BURST_US: f64 = 200_000.0;
/// Maximum pause for the duty cycle after one chunk, in microseconds.
const PAUSE_MAX_US: f64 = 2_000_000.0;

impl Pacer {
    /// Returns the pause after a chunk of `bytes` that took `took` and ended at `now`, given the
    /// duty cycle `share`.
    pub(crate) fn pause(
        &mut self,
        now: Duration,
        bytes: u64,
        took: Duration,
        max_mbps: Option<f64>,
        share: f64,
    ) -> Duration {
        let rest = took.as_secs_f64() * 1e6 * (1.0 - share) / share;
        let now_us = now.as_secs_f64() * 1e6;
        let mut debt = 0.0;
        if let Some(limit) = max_mbps.filter(|limit| *limit > 0.0) {
            // 1 MB/s is one byte per microsecond.
            self.paid_us = self.paid_us.max(now_us - BURST_US) + bytes as f64 / limit;
            debt = (self.paid_us - now_us).max(0.0);
        }
        Duration::from_micros(rest.min(PAUSE_MAX_US).max(debt) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_may_go_over_midnight() {
        let paused = |window, minute: u64| {
            let wanted = moves::Throttle { window: Some(window), ..Default::default() };
            throttle(&wanted, minute * 60, 0).paused
        };
        assert!(!paused((60, 300), 60) && paused((60, 300), 300) && paused((60, 300), 59));
        assert!(!paused((1_380, 60), 1_400) && !paused((1_380, 60), 0) && paused((1_380, 60), 60));
        let limit = moves::Throttle { max_mbps: Some(5), ..Default::default() };
        assert_eq!(throttle(&limit, 0, 0).max_mbps, Some(5.0));
    }

    #[test]
    fn a_deadline_raises_the_minimum_rate() {
        let wanted = moves::Throttle {
            min_mbps: Some(2),
            finish_by_unix_s: Some(1_000),
            ..Default::default()
        };
        let rate = |unix_s| throttle(&wanted, unix_s, 800_000_000).min_mbps;
        assert_eq!((rate(0), rate(900), rate(2_000)), (Some(2.0), Some(10.0), Some(1_000.0)));
    }

    #[test]
    fn a_rate_is_kept() {
        let (mut pacer, mut now, mut bytes) = (Pacer::default(), Duration::from_secs(1), 0u64);
        let start = now;
        for _ in 0..100 {
            now += Duration::from_millis(10);
            bytes += 100_000;
            now += pacer.pause(now, 100_000, Duration::from_millis(10), Some(1.0), 1.0);
        }
        let rate = bytes as f64 / (now - start).as_secs_f64();
        assert!((900_000.0..1_050_000.0).contains(&rate), "{rate}");
    }

    #[test]
    fn a_share_of_the_time_is_kept() {
        let pause = |share| {
            let took = Duration::from_millis(10);
            Pacer::default().pause(took, 1, took, None, share)
        };
        assert_eq!(pause(1.0), Duration::ZERO);
        assert_eq!(pause(0.25), Duration::from_millis(30));
    }

    #[test]
    fn who_suffers_is_heard() {
        let pace = JobThrottle::default();
        let throttle = Throttle { replica_lag_max_ms: Some(10), ..Throttle::default() };
        pace.set_throttle(throttle);
        pace.set_load(LoadReport { replica_lag_ms: Some(5), clients: None });
        assert_eq!(pace.status(), ThrottleStatus { share: 1.0, felt_ms: None });
        pace.set_load(LoadReport { replica_lag_ms: Some(50), clients: None });
        assert!(pace.status().share < 1.0);
    }
}
