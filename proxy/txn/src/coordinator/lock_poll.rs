//! The backoff of a writer that polls for another transaction's lock.

use super::{LOCK_TIMEOUT, RETRY_PAUSE};
use std::time::{Duration, Instant};

/// Delay before the first retry of a lock check. Most holders are decided within a few milliseconds.
const LOCK_POLL_MIN: Duration = Duration::from_millis(1);

/// Returns the delay before the next lock check of a writer that has waited for `waited`.
pub fn lock_poll_pause(waited: Duration) -> Duration {
    waited.clamp(LOCK_POLL_MIN, RETRY_PAUSE)
}

/// Returns the time of the next lock check of a wait that times out at `until`.
pub(super) fn next_lock_poll(now: Instant, until: Instant) -> Instant {
    now + lock_poll_pause(LOCK_TIMEOUT.saturating_sub(until.saturating_duration_since(now)))
}
