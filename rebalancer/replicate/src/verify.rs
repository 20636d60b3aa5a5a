//! Compares a table on two servers, chunk by chunk, while one follows the other's writes. A chunk
//! whose checksums differ is compared row by row. A row that differs is read again after the target
//! has applied everything that was committed when it was read.

mod definition;
mod expression;
pub mod programs;
mod row_hash;
pub mod virtual_index;

pub use definition::{
    differing_collation, differing_column, differing_dropped_default, differing_element,
    differing_members, differing_storage, differing_type, has_same_default_collation,
    has_same_foreign_keys, missing_constraint, missing_index,
};
pub use expression::{differing_column_expression, differing_expression};
pub use row_hash::row_hash;

use crate::{
    chunk::{Chunker, KeyedTable},
    key::{KEYS_MAX, Key},
    throttle::JobThrottle,
};
use shardline_codec::Query;
use shardline_mysql::connection::text;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

/// What to do if a copy within the cluster differs from its source.
pub const DIFFERENCE_ADVICE: &str = "look for writes that bypass the proxies, or correct what an \
     in-place ALTER TABLE has left: stale stored generated values with ALTER TABLE .. FORCE, \
     ALGORITHM=COPY, and digits beyond a column's scale with UPDATE .. SET c = c * 1";

/// Rows scanned per checksum.
const CHUNK_ROWS: u64 = 5_000;
/// Maximum number of a chunk's rows that are compared one by one. A target may have any number.
const LISTED_MAX: u64 = 20 * CHUNK_ROWS;
/// The pause before the second recheck. It doubles with each further one.
const RECHECK_PAUSE: Duration = Duration::from_millis(20);

/// A source, and a target that follows it.
pub trait Replication {
    /// Why a step failed.
    type Error;
    /// A session in UTC, with results in utf8mb4 or binary.
    type Session: Query<Error = Self::Error>;
    /// How often a row that keeps changing is read again.
    const RECHECKS: u32;

    /// The sessions on the source and on the target.
    fn sessions(&mut self) -> (&mut Self::Session, &mut Self::Session);

    /// Waits until the target has everything that the source has committed.
    fn catch_up(&mut self) -> impl Future<Output = Result<(), Self::Error>>;
}

/// How a row differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DifferenceKind {
    /// The row exists only on the source.
    Missing,
    /// The row exists only on the target.
    Extra,
    /// The column values differ.
    Changed,
}

impl DifferenceKind {
    /// Compares the versions of a row on the source and on the target.
    pub fn of<T: PartialEq>(source: Option<T>, target: Option<T>) -> Option<Self> {
        match (source, target) {
            (Some(_), None) => Some(Self::Missing),
            (None, Some(_)) => Some(Self::Extra),
            (source, target) => (source != target).then_some(Self::Changed),
        }
    }
}

/// The result of a comparison.
#[derive(Clone, Debug, Default)]
pub struct Compared {
    /// The number of the source's rows in the chunk.
    pub rows: u64,
    /// Whether the checksums differed, as pending changes make them.
    pub was_rechecked: bool,
    /// The rows that differ with no change in flight.
    pub differences: Vec<(Key, DifferenceKind)>,
    /// The rows that changed during every recheck.
    pub undecided: Vec<Key>,
}

/// The hashes of some rows.
pub type Hashes = BTreeMap<Key, String>;

/// The comparison of one table.
#[derive(Debug)]
pub struct Verifier {
    table: KeyedTable,
    hash: String,
    chunker: Chunker,
}

impl Verifier {
    /// `hash` is from [`row_hash`].
    pub fn new(table: KeyedTable, hash: String) -> Self {
        Self { chunker: Chunker::new(&table, Key::new()), table, hash }
    }

    /// Compares the next chunk; `None` after the last one.
    ///
    /// # Errors
    /// A query or a catch-up fails.
    pub async fn next<R: Replication>(
        &mut self,
        pair: &mut R,
        throttle: &JobThrottle,
    ) -> Result<Option<Compared>, R::Error> {
        let begun = Instant::now();
        let (source, target) = pair.sessions();
        let Some(range) = self.chunker.next(source, CHUNK_ROWS).await? else { return Ok(None) };
        let checksum = format!(
            "SELECT COUNT(*), BIT_XOR(CAST(CONV(LEFT({}, 16), 16, 10) AS UNSIGNED)) FROM {} WHERE {}",
            self.hash,
            self.table.from,
            self.table.within(&range)
        );
        let (wanted, found) =
            tokio::join!(source.query(checksum.as_bytes()), target.query(checksum.as_bytes()));
        let (wanted, found) = (wanted?, found?);
        let rows = wanted.first().and_then(|row| text(row, 0)?.parse().ok()).unwrap_or(0);

        let was_rechecked = wanted != found;
        let mut suspects = BTreeSet::new();
        if was_rechecked {
            let (condition, limit) =
                (self.table.key.within(&range), format!(" LIMIT {LISTED_MAX}"));
            let (wanted, found) = tokio::join!(
                self.hashes(source, &condition, &limit),
                self.hashes(target, &condition, &limit)
            );
            let (wanted, found) = (wanted?, found?);
            suspects.extend(
                wanted
                    .keys()
                    .chain(found.keys())
                    .filter(|key| wanted.get(*key) != found.get(*key))
                    .cloned(),
            );
        }
        throttle.yield_to_clients(begun.elapsed()).await;
        Ok(Some(Compared {
            rows,
            was_rechecked,
            ..self.recheck(pair, Vec::from_iter(suspects)).await?
        }))
    }

    /// Reads rows again until they match, or until they differ with no change in flight.
    ///
    /// # Errors
    /// A query or a catch-up fails.
    pub async fn recheck<R: Replication>(
        &self,
        pair: &mut R,
        keys: Vec<Key>,
    ) -> Result<Compared, R::Error> {
        let mut compared = Compared { undecided: keys, ..Compared::default() };
        for attempt in 0..R::RECHECKS {
            let keys = std::mem::take(&mut compared.undecided);
            if keys.is_empty() {
                break;
            }
            if attempt > 0 {
                tokio::time::sleep(RECHECK_PAUSE * (1 << (attempt - 1))).await;
            }
            let before = self.hashes_of(pair.sessions().0, &keys, "").await?;
            pair.catch_up().await?;
            let found = self.hashes_of(pair.sessions().1, &keys, "").await?;
            let after = self.hashes_of(pair.sessions().0, &keys, "").await?;
            for key in keys {
                let [before, found, after] = [&before, &found, &after].map(|it| it.get(&key));
                match DifferenceKind::of(before, found).filter(|_| after != found) {
                    Some(kind) if before == after => compared.differences.push((key, kind)),
                    Some(_) => compared.undecided.push(key),
                    None => {}
                }
            }
        }
        Ok(compared)
    }

    /// Hashes the rows with these keys. `locking` is empty or a locking clause.
    ///
    /// # Errors
    /// A query fails.
    pub async fn hashes_of<Q: Query>(
        &self,
        server: &mut Q,
        keys: &[Key],
        locking: &str,
    ) -> Result<Hashes, Q::Error> {
        let mut hashes = Hashes::new();
        for keys in keys.chunks(KEYS_MAX) {
            hashes.extend(self.hashes(server, &self.table.key.any_of(keys), locking).await?);
        }
        Ok(hashes)
    }

    async fn hashes<Q: Query>(
        &self,
        server: &mut Q,
        condition: &str,
        rest: &str,
    ) -> Result<Hashes, Q::Error> {
        let KeyedTable { from, key, filter } = &self.table;
        let columns = key.selected();
        let sql = format!(
            "SELECT {}, {} FROM {from} WHERE {condition} AND {filter} {rest}",
            columns.join(", "),
            self.hash
        );
        let rows = server.query(sql.as_bytes()).await?;
        let mut hashes = Hashes::new();
        for row in &rows {
            // A damaged cluster may have a key on two shards.
            hashes.entry(key.of_row(row)).or_default().extend(text(row, columns.len()));
        }
        Ok(hashes)
    }
}
