//! Collations whose weights come from the servers: every one that [`crate::collation`] does not
//! implement. A key is placed by its `WEIGHT_STRING`, so a server can always compute a row's shard.
//!
//! The weights are a property of the server version and are not stored. Each process caches them:
//! a [`WeightTable`] for common characters, and single strings that the table does not cover. A
//! string that is in neither has no canonical value yet. Its statement then runs on all shards, or
//! a server computes the shard, so no result depends on the cache.

mod learn;
mod table;

pub use learn::{Input, WeightSource};

use crate::sql::quote_identifier;
use parking_lot::Mutex;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    hash::{Hash, Hasher},
    sync::OnceLock,
};
use table::WeightTable;

/// Maximum number of collation names per process. MariaDB 11.8 has about 1,250.
const NAMES_MAX: usize = 8_192;
/// Maximum length of a collation name, in bytes.
const NAME_BYTES_MAX: usize = 64;
/// Maximum number of strings cached per collation, in addition to its weight table.
const CACHED_MAX: usize = 50_000;
/// Maximum number of cache misses queued per collation for lookup on a server.
const MISSED_MAX: usize = 1_000;

static REGISTRY: Mutex<BTreeMap<&'static str, ServerCollation>> = Mutex::new(BTreeMap::new());

/// An interned collation name, with the weights that this process has cached for it.
#[derive(Clone, Copy)]
pub struct ServerCollation(&'static Entry);

#[derive(Default)]
struct Entry {
    name: String,
    table: OnceLock<WeightTable>,
    cached: Mutex<HashMap<String, CollatedText>>,
    missed: Mutex<BTreeSet<String>>,
}

/// A string with its weights. Equality and order are those of its collation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CollatedText {
    /// The original string, for SQL and for display.
    pub text: String,
    /// Bytes that compare as the string does.
    sort_key: Vec<u8>,
    /// The value of [`ServerCollation::hash_sql`].
    pub(crate) hashed: Vec<u8>,
}

impl ServerCollation {
    /// Interns a name such as `utf8mb4_unicode_ci`. Returns None past a limit.
    pub fn named(name: &str) -> Option<Self> {
        let mut registry = REGISTRY.lock();
        if let Some(found) = registry.get(name) {
            return Some(*found);
        }
        if name.len() > NAME_BYTES_MAX || registry.len() >= NAMES_MAX {
            return None;
        }
        let entry = Box::leak(Box::new(Entry { name: name.to_owned(), ..Entry::default() }));
        let collation = Self(entry);
        registry.insert(collation.name(), collation);
        Some(collation)
    }

    /// Returns the collations for which a string was not found in the cache.
    pub fn with_misses() -> Vec<Self> {
        REGISTRY.lock().values().copied().filter(|one| !one.0.missed.lock().is_empty()).collect()
    }

    /// The full name.
    pub fn name(self) -> &'static str {
        &self.0.name
    }

    /// The name of its character set.
    pub fn charset(self) -> &'static str {
        self.name().split('_').next().unwrap_or_default()
    }

    /// Whether the column's bytes are UTF-8.
    pub fn is_utf8(self) -> bool {
        self.charset().starts_with("utf8")
    }

    /// Whether it is a PAD SPACE collation.
    pub fn pads(self) -> bool {
        !self.name().contains("_nopad_") && !self.name().contains("_0900_")
    }

    /// Whether both give a string the same weights, as utf8mb3 and utf8mb4 variants do.
    pub(crate) fn weighs_like(self, other: Self) -> bool {
        let rules = |one: Self| one.name().strip_prefix(one.charset());
        self == other || (self.is_utf8() && other.is_utf8() && rules(self) == rules(other))
    }

    /// Whether the weight table has been read from a server.
    pub fn is_learned(self) -> bool {
        self.0.table.get().is_some()
    }

    /// Returns the weights of `text` from the cache, or records a miss.
    pub(crate) fn look_up(self, text: &str) -> Option<CollatedText> {
        let found = self.0.table.get().and_then(|table| table.collate(text));
        let found = found.or_else(|| self.0.cached.lock().get(text).cloned());
        if found.is_none() {
            let mut missed = self.0.missed.lock();
            if missed.len() < MISSED_MAX {
                missed.insert(text.to_owned());
            }
        }
        found
    }

    /// Converts an SQL string expression to this collation.
    pub fn convert_sql(self, expression: &str) -> String {
        let (charset, name) = (quote_identifier(self.charset()), quote_identifier(self.name()));
        format!("CONVERT({expression} USING {charset}) COLLATE {name}")
    }

    /// Returns the SQL for the bytes that are hashed: the weight string without trailing spaces.
    /// MariaDB pads each level separately, so only the first level is used there.
    pub(crate) fn hash_sql(self, column: &str) -> String {
        let weights = |text: &str| format!("WEIGHT_STRING({text} /*M! LEVEL 1*/)");
        let space = weights(&self.convert_sql("_utf8mb4 x'20'"));
        format!("TRIM(TRAILING {space} FROM {})", weights(column))
    }
}

impl ServerCollation {
    /// Returns the empty string, whose weight string is empty under every collation.
    pub(crate) fn empty_text(self) -> CollatedText {
        let bare =
            || CollatedText { text: String::new(), sort_key: Vec::new(), hashed: Vec::new() };
        self.look_up("").unwrap_or_else(bare)
    }
}

impl fmt::Debug for ServerCollation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl PartialEq for ServerCollation {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.0, other.0)
    }
}

impl Eq for ServerCollation {}

impl Hash for ServerCollation {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name().hash(state);
    }
}

impl Serialize for ServerCollation {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for ServerCollation {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        Self::named(&name).ok_or_else(|| de::Error::custom("not a collation name"))
    }
}

impl PartialEq for CollatedText {
    fn eq(&self, other: &Self) -> bool {
        self.sort_key == other.sort_key
    }
}

impl Eq for CollatedText {}

impl PartialOrd for CollatedText {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for CollatedText {
    fn cmp(&self, other: &Self) -> Ordering {
        self.sort_key.cmp(&other.sort_key)
    }
}

impl Hash for CollatedText {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.sort_key.hash(state);
    }
}
