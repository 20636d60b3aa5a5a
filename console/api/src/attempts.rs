//! Login rate limiting: exponential backoff after failed password attempts. No I/O.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

/// Failed attempts for one user before backoff starts.
const FREE_OF_USER: u32 = 5;
/// Failed attempts from one address before backoff starts.
const FREE_OF_ADDRESS: u32 = 20;
/// Initial backoff; each further failure doubles it.
const WAIT_MIN: Duration = Duration::from_secs(1);
/// Maximum backoff, kept short so that an attacker cannot lock a user out for long.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The failure count of a user or address resets after this long without a failure.
const FORGET: Duration = Duration::from_secs(900);
/// Maximum number of user names and addresses tracked.
const KNOWN_MAX: usize = 10_000;

/// Failed login attempts, by user name and by address.
#[derive(Debug, Default)]
pub struct LoginThrottle {
    known: HashMap<String, FailureRecord>,
}

#[derive(Clone, Copy, Debug)]
struct FailureRecord {
    wrong: u32,
    last: Instant,
    until: Instant,
}

impl LoginThrottle {
    /// Returns the time until the next attempt is allowed; `None` if it is allowed now.
    pub fn wait(&self, user: &str, address: &str, now: Instant) -> Option<Duration> {
        let until = [key_of_user(user), key_of_address(address)]
            .iter()
            .filter_map(|key| self.known.get(key))
            .map(|record| record.until)
            .max()?;
        until.checked_duration_since(now).filter(|wait| !wait.is_zero())
    }

    /// Records a failed attempt.
    pub fn record_failure(&mut self, user: &str, address: &str, now: Instant) {
        self.note(key_of_user(user), FREE_OF_USER, now);
        self.note(key_of_address(address), FREE_OF_ADDRESS, now);
    }

    /// Records a successful login. The address keeps its failure count, so that logging in to one
    /// account does not allow more guesses at others.
    pub fn right(&mut self, user: &str) {
        self.known.remove(&key_of_user(user));
    }

    fn note(&mut self, key: String, free: u32, now: Instant) {
        if self.known.len() >= KNOWN_MAX && !self.known.contains_key(&key) {
            self.known.retain(|_, record| now.duration_since(record.last) < FORGET);
            // Still full, probably of made-up names. The per-address record limits those.
            if self.known.len() >= KNOWN_MAX {
                return;
            }
        }
        let record =
            self.known.entry(key).or_insert(FailureRecord { wrong: 0, last: now, until: now });
        if now.duration_since(record.last) >= FORGET {
            record.wrong = 0;
        }
        record.wrong += 1;
        record.last = now;
        if record.wrong >= free {
            let doubled = WAIT_MIN.saturating_mul(1 << (record.wrong - free).min(10));
            record.until = now + doubled.min(WAIT_MAX);
        }
    }
}

fn key_of_user(user: &str) -> String {
    let cut = user.floor_char_boundary(128);
    format!("u:{}", &user[..cut])
}

fn key_of_address(address: &str) -> String {
    format!("a:{address}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_grow_and_end() {
        let (mut attempts, begin) = (LoginThrottle::default(), Instant::now());
        for _ in 0..FREE_OF_USER - 1 {
            attempts.record_failure("li", "1.2.3.4", begin);
        }
        assert_eq!(attempts.wait("li", "1.2.3.4", begin), None);
        attempts.record_failure("li", "1.2.3.4", begin);
        assert_eq!(attempts.wait("li", "9.9.9.9", begin), Some(WAIT_MIN), "from anywhere");
        assert_eq!(attempts.wait("wang", "1.2.3.4", begin), None, "others may");
        (0..20).for_each(|_| attempts.record_failure("li", "1.2.3.4", begin));
        assert_eq!(attempts.wait("li", "9.9.9.9", begin), Some(WAIT_MAX));
        assert!(attempts.wait("wang", "1.2.3.4", begin).is_some(), "the address waits too");
        assert_eq!(attempts.wait("li", "9.9.9.9", begin + WAIT_MAX), None);
        attempts.right("li");
        assert_eq!(attempts.wait("li", "9.9.9.9", begin), None);
    }

    #[test]
    fn invented_names_do_not_fill_the_memory() {
        let (mut attempts, begin) = (LoginThrottle::default(), Instant::now());
        (0..2 * KNOWN_MAX)
            .for_each(|number| attempts.record_failure(&number.to_string(), "1.2.3.4", begin));
        assert!(attempts.known.len() <= KNOWN_MAX);
        assert!(attempts.wait("new", "1.2.3.4", begin).is_some());
        attempts.record_failure("later", "5.6.7.8", begin + FORGET);
        assert_eq!(attempts.known.len(), 2);
    }
}
