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
pub enum KeyState {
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
pub enum KeyOutcome {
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
pub struct IdempotencyKeys {
    known: HashMap<String, KeyEntry>,
}

#[derive(Debug)]
struct KeyEntry {
    asked: SecretHash,
    since: Instant,
    answer: Option<(u16, Value)>,
}

impl IdempotencyKeys {
    /// Registers the start of a request. `asked` is the hash of the request.
    pub fn begin(&mut self, key: &str, asked: SecretHash, now: Instant) -> KeyState {
        self.known.retain(|_, known| now.duration_since(known.since) < LIFE);
        if let Some(known) = self.known.get(key) {
            return match &known.answer {
                _ if known.asked != asked => KeyState::Other,
                Some((status, value)) => KeyState::Again(*status, value.clone()),
                None => KeyState::Running,
            };
        }
        while self.known.len() >= KEYS_MAX {
            let Some(oldest) = self.known.iter().min_by_key(|(_, known)| known.since) else {
                break;
            };
            let oldest = oldest.0.clone();
            self.known.remove(&oldest);
        }
        self.known.insert(key.to_owned(), KeyEntry { asked, since: now, answer: None });
        KeyState::First
    }

    /// Records the outcome of a request.
    pub fn end(&mut self, key: &str, remembered: KeyOutcome) {
        match remembered {
            KeyOutcome::Done { status, value } => {
                if let Some(known) = self.known.get_mut(key) {
                    known.answer = Some((status, value));
                }
            }
            KeyOutcome::Nothing => {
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
        let (mut keys, now) = (IdempotencyKeys::default(), Instant::now());
        assert!(matches!(keys.begin("k", [1; 32], now), KeyState::First));
        assert!(matches!(keys.begin("k", [1; 32], now), KeyState::Running));
        assert!(matches!(keys.begin("k", [2; 32], now), KeyState::Other));
        keys.end("k", KeyOutcome::Done { status: 202, value: json!(7) });
        assert!(
            matches!(keys.begin("k", [1; 32], now), KeyState::Again(202, value) if value == json!(7))
        );
        assert!(matches!(keys.begin("k", [1; 32], now + LIFE), KeyState::First));
        keys.end("k", KeyOutcome::Nothing);
        assert!(matches!(keys.begin("k", [1; 32], now + LIFE), KeyState::First));
        (0..2 * KEYS_MAX).for_each(|number| drop(keys.begin(&number.to_string(), [0; 32], now)));
        assert!(keys.known.len() <= KEYS_MAX);
    }
}
