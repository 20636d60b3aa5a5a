//! Idempotency keys: a request that is retried after a lost response gets the stored response
//! instead of running again. No I/O.

use serde_json::Value;
use shardline_admin::secret::SecretHash;
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

/// How long a response is stored.
const LIFE: Duration = Duration::from_secs(3_600);
/// Maximum number of stored responses; the oldest is evicted first.
const KEYS_MAX: usize = 1_000;

/// The state of an idempotency key when a request arrives.
#[derive(Debug)]
pub enum Begun {
    /// The key is new, so the request should run.
    First,
    /// The request already completed with this status and body.
    Again(u16, Value),
    /// The request is still running.
    Running,
    /// The key was used for a different request.
    Other,
}

/// What to store for a key when its request ends.
#[derive(Debug)]
pub enum Remembered {
    /// The request succeeded.
    Done {
        /// HTTP status.
        status: u16,
        /// Response body.
        value: Value,
    },
    /// Nothing is stored, so the request can be retried.
    Nothing,
}

/// The idempotency keys of this process.
#[derive(Debug, Default)]
pub struct Keys {
    known: HashMap<String, Known>,
}

#[derive(Debug)]
struct Known {
    asked: SecretHash,
    since: Instant,
    answer: Option<(u16, Value)>,
}

impl Keys {
    /// Registers the start of a request. `asked` is the hash of the request.
    pub fn begin(&mut self, key: &str, asked: SecretHash, now: Instant) -> Begun {
        self.known.retain(|_, known| now.duration_since(known.since) < LIFE);
        if let Some(known) = self.known.get(key) {
            return match &known.answer {
                _ if known.asked != asked => Begun::Other,
                Some((status, value)) => Begun::Again(*status, value.clone()),
                None => Begun::Running,
            };
        }
        while self.known.len() >= KEYS_MAX {
            let Some(oldest) = self.known.iter().min_by_key(|(_, known)| known.since) else {
                break;
            };
            let oldest = oldest.0.clone();
            self.known.remove(&oldest);
        }
        self.known.insert(key.to_owned(), Known { asked, since: now, answer: None });
        Begun::First
    }

    /// Records the outcome of a request.
    pub fn end(&mut self, key: &str, remembered: Remembered) {
        match remembered {
            Remembered::Done { status, value } => {
                if let Some(known) = self.known.get_mut(key) {
                    known.answer = Some((status, value));
                }
            }
            Remembered::Nothing => {
                self.known.remove(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_request_is_done_once() {
        let (mut keys, now) = (Keys::default(), Instant::now());
        assert!(matches!(keys.begin("k", [1; 32], now), Begun::First));
        assert!(matches!(keys.begin("k", [1; 32], now), Begun::Running));
        assert!(matches!(keys.begin("k", [2; 32], now), Begun::Other));
        keys.end("k", Remembered::Done { status: 202, value: json!(7) });
        assert!(
            matches!(keys.begin("k", [1; 32], now), Begun::Again(202, value) if value == json!(7))
        );
        assert!(matches!(keys.begin("k", [1; 32], now + LIFE), Begun::First));
        keys.end("k", Remembered::Nothing);
        assert!(matches!(keys.begin("k", [1; 32], now + LIFE), Begun::First));
        (0..2 * KEYS_MAX).for_each(|number| drop(keys.begin(&number.to_string(), [0; 32], now)));
        assert!(keys.known.len() <= KEYS_MAX);
    }
}
