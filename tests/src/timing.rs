//! Wall-clock limits. They hold only in runs that ask for them, because a busy machine breaks any
//! of them; every other run has one generous bound that turns a hang into a failure.

use std::time::Duration;

/// A wait that takes longer than this is a hang on any machine.
pub const HANG: Duration = Duration::from_secs(120);

/// Returns `limit` if `SHARDLINE_TIME_LIMITS=1`, and otherwise at least [`HANG`].
pub fn limit(limit: Duration) -> Duration {
    match crate::random::number("SHARDLINE_TIME_LIMITS", 0) {
        0 => limit.max(HANG),
        _ => limit,
    }
}

/// [`limit`] for a number of milliseconds.
pub fn limit_ms(limit_ms: u64) -> Duration {
    limit(Duration::from_millis(limit_ms))
}
