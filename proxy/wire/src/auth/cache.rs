//! The fast authentication cache of `caching_sha2_password`. It stores password digests after full
//! authentication, so that the user's next login costs only 2 hashes.

use std::sync::Arc;

use quick_cache::sync::Cache;

use super::verifier::Sha2Verifier;

/// Maximum number of cached users.
pub const ENTRIES_MAX: usize = 4096;

#[derive(Clone)]
struct Entry {
    /// Fingerprint of the verifier used for the check. A password change invalidates the entry.
    verifier: [u8; 32],
    proof: [u8; 32],
}

/// A bounded cache of password digests by user name, shared by all connections.
pub struct Sha2Cache {
    entries: Cache<Arc<str>, Entry>,
}

impl std::fmt::Debug for Sha2Cache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sha2Cache").field("entries", &self.entries.len()).finish()
    }
}

impl Default for Sha2Cache {
    fn default() -> Self {
        Self { entries: Cache::new(ENTRIES_MAX) }
    }
}

impl Sha2Cache {
    /// Creates an empty cache.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the user's cached digest, if the password was checked against this same verifier.
    pub fn get(&self, user: &str, verifier: &Sha2Verifier) -> Option<[u8; 32]> {
        let entry = self.entries.get(user)?;
        (entry.verifier == verifier.fingerprint()).then_some(entry.proof)
    }

    /// Caches a password digest after full authentication.
    pub fn insert(&self, user: &str, verifier: &Sha2Verifier, proof: [u8; 32]) {
        let entry = Entry { verifier: verifier.fingerprint(), proof };
        self.entries.insert(Arc::from(user), entry);
    }

    /// Empties the cache, as FLUSH PRIVILEGES does.
    pub fn clear(&self) {
        self.entries.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_password_makes_the_entry_useless() {
        let cache = Sha2Cache::new();
        let old = Sha2Verifier::of_password(b"a").unwrap();
        let new = Sha2Verifier::of_password(b"b").unwrap();
        cache.insert("u", &old, [1; 32]);
        assert_eq!(cache.get("u", &old), Some([1; 32]));
        assert_eq!(cache.get("u", &new), None);
        assert_eq!(cache.get("v", &old), None);
        cache.clear();
        assert_eq!(cache.get("u", &old), None);
    }
}
